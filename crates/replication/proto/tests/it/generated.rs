//! The Rust code of `proto/`, without protoc. Written when `ROLLCALL_TEST_REWRITE=1` is set, and compared otherwise.

use std::path::{Path, PathBuf};

const OF_THE_PACKAGE: &str = "rollcall.mesh.v1.rs";

#[test]
fn the_generated_code_is_that_of_the_proto_files() {
    let package = Path::new(env!("CARGO_MANIFEST_DIR"));
    let root = package.join("../../../proto");
    let entries = std::fs::read_dir(root.join("rollcall/mesh/v1")).unwrap();
    let mut files: Vec<PathBuf> = entries.map(|entry| entry.unwrap().path()).collect();
    files.retain(|path| path.extension().is_some_and(|ending| ending == "proto"));
    files.sort();
    let descriptors = protox::compile(&files, [&root]).unwrap();
    let folder = tempfile::tempdir().unwrap();
    // Payloads stay slices of the buffer they arrived in.
    let builder = tonic_prost_build::configure().bytes(".").codec_path("crate::codec::MessageCodec");
    builder.out_dir(folder.path()).compile_fds(descriptors).unwrap();
    let wanted = std::fs::read_to_string(folder.path().join(OF_THE_PACKAGE)).unwrap();

    let path = package.join("src/generated.rs");
    if std::env::var_os("ROLLCALL_TEST_REWRITE").is_some_and(|value| value == "1") {
        std::fs::write(&path, &wanted).unwrap();
    }
    let found = std::fs::read_to_string(&path).unwrap_or_default();
    assert!(found == wanted, "src/generated.rs is out of date: cargo xtask fix");
}
