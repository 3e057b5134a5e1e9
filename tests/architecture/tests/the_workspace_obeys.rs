//! The real workspace against every rule of this package. `ROLLCALL_TEST_REWRITE=1` rewrites the generated pages instead of
//! comparing them; `cargo xtask fix` sets it.

#![allow(clippy::unwrap_used, clippy::expect_used)]

use rollcall_test_architecture::layers::LayerTable;
use rollcall_test_architecture::sources::SourceFile;
use rollcall_test_architecture::workspace::{self, from_root, root};
use rollcall_test_architecture::{
    Breaches, bans, clocks, examples, formats, manual, metric_names, modules, pages, sources,
};
use std::path::{Path, PathBuf};
use std::process::Command;

fn assert_none(breaches: Breaches) {
    assert!(breaches.is_empty(), "{} breaches:\n{}", breaches.len(), breaches.join("\n"));
}

fn load(path: &Path) -> SourceFile {
    SourceFile { path: from_root(path), text: workspace::read(path).unwrap() }
}

/// What people write; generated code is held to where it comes from.
fn sources_under(folders: &[&str], endings: &[&str]) -> Vec<SourceFile> {
    let files: Vec<SourceFile> = folders
        .iter()
        .flat_map(|folder| workspace::files_under(&root().join(folder), endings).unwrap())
        .map(|path| load(&path))
        .filter(|file| !file.text.starts_with("// This file is @generated"))
        .collect();
    assert!(files.len() > 20, "the sources were not found");

    files
}

/// Every file that git knows, or that it would take in.
fn project_files() -> Vec<PathBuf> {
    let output = Command::new("git")
        .args(["ls-files", "-z", "--cached", "--others", "--exclude-standard"])
        .current_dir(root())
        .output()
        .unwrap();
    assert!(output.status.success(), "git ls-files failed: {}", String::from_utf8_lossy(&output.stderr));

    let names = String::from_utf8(output.stdout).unwrap();
    names.split('\0').filter(|name| !name.is_empty()).map(|name| root().join(name)).filter(|p| p.is_file()).collect()
}

#[test]
fn dependencies_follow_the_declared_layers() {
    let table = LayerTable::parse(&workspace::read(&root().join("tests/architecture/layers.toml")).unwrap()).unwrap();
    let packages = workspace::packages().unwrap();
    assert!(packages.len() > 15, "cargo reported too few packages");
    assert_none(table.breaches(&packages));
}

#[test]
fn no_duration_comes_from_a_wall_clock() {
    assert_none(clocks::breaches(&sources_under(&["crates"], &["rs"])));
    let text = "let age = wall_clock().unix_ms() - then;".to_owned();
    assert_eq!(clocks::breaches(&[SourceFile { path: "crates/mqtt/broker/src/a.rs".to_owned(), text }]).len(), 1);
}

#[test]
fn no_node_checks_a_format_that_it_needs_to_serve() {
    let table = workspace::read(&root().join(formats::TABLE)).unwrap();
    assert_none(formats::breaches(&table, &sources_under(&["crates"], &["rs"])));
}

#[test]
fn only_the_platform_crate_depends_on_the_operating_system() {
    // A plain `fsync` does not reach the disk on macOS.
    let banned = ["target_os", "read_to_string(\"/proc", "read_to_string(\"/sys", "fsync(", "fdatasync("];
    let exempt = ["crates/base/platform/", "crates/tools/xtask/"];
    let is_checked = |path: &str| path.contains("/src/") && !exempt.iter().any(|folder| path.starts_with(folder));
    let breach = |file: &SourceFile| {
        let code = file.text.split("#[cfg(test)]\nmod tests {").next()?;
        let found = banned.iter().find(|text| code.contains(**text))?;
        Some(format!("{} has `{found}`: see crates/base/platform/src/lib.rs", file.path))
    };

    let files = sources_under(&["crates"], &["rs"]);
    assert_none(files.iter().filter(|file| is_checked(&file.path)).filter_map(breach).collect());
}

#[test]
fn every_crate_forbids_unsafe_code() {
    let roots: Vec<SourceFile> =
        workspace::packages().unwrap().iter().flat_map(|package| &package.roots).map(|path| load(path)).collect();
    assert!(roots.len() > 15, "cargo reported too few crate roots");
    assert_none(sources::breaches_of_safety(&roots));
}

#[test]
fn no_test_is_in_a_target_that_never_runs_tests() {
    let packages = workspace::packages().unwrap();
    let folders = packages.iter().flat_map(|package| &package.untested);
    let files = folders.flat_map(|folder| workspace::files_under(folder, &["rs"]).unwrap());
    assert_none(sources::breaches_of_silence(&files.map(|path| load(&path)).collect::<Vec<_>>()));
}

#[test]
fn no_example_in_a_comment_is_left_uncompiled() {
    assert_none(sources::breaches_of_doc_examples(&sources_under(&["crates", "tests"], &["rs"])));
}

#[test]
fn each_value_has_its_own_let() {
    assert_none(sources::breaches_of_joined_bindings(&sources_under(&["crates", "tests"], &["rs"])));
}

#[test]
fn every_file_starts_with_a_header_comment() {
    assert_none(sources::breaches_of_heads(&sources_under(&["crates", "tests"], &["rs"])));
}

#[test]
fn no_source_file_exceeds_the_line_limit() {
    let code: Vec<SourceFile> = sources_under(&["crates", "tests"], &["rs"])
        .into_iter()
        .filter(|file| !file.path.contains("/tests/"))
        .collect();
    assert_none(sources::breaches_of_size(&code));
}

#[test]
fn no_crate_has_an_import_cycle() {
    let files = modules::without_tests(sources_under(&["crates", "tests"], &["rs"]));
    let packages = workspace::packages().unwrap();
    let breaches = packages
        .iter()
        .flat_map(|package| modules::import_cycles(&format!("{}/src/", from_root(&package.dir)), &files));
    assert_none(breaches.collect());
}

#[test]
fn no_type_has_methods_in_more_than_five_files() {
    let files = modules::without_tests(sources_under(&["crates"], &["rs"]));
    let packages = workspace::packages().unwrap();
    let breaches = packages
        .iter()
        .flat_map(|package| modules::scattered_types(&format!("{}/src/", from_root(&package.dir)), &files));
    assert_none(breaches.collect());
}

#[test]
fn the_broker_has_no_cycles_or_root_imports() {
    let files = sources_under(&["crates/mqtt/broker/src"], &["rs"]);
    assert_none(modules::import_cycles("crates/mqtt/broker/src/", &files));
    assert_none(modules::root_imports("crates/mqtt/broker/src/", &files));
}

#[test]
fn pure_crates_ban_nondeterministic_calls() {
    let root_bans = workspace::read(&root().join("clippy.toml")).unwrap();
    let mut breaches = Breaches::new();
    for name in [
        "base/types",
        "base/filters",
        "base/search",
        "base/expression",
        "state/presence",
        "state/session",
        "state/routing",
        "state/inbox",
        "state/cluster",
        "state/quota",
        "mqtt/client-rules",
    ] {
        let place = format!("crates/{name}/clippy.toml");
        match workspace::read(&root().join(&place)) {
            Ok(own) => {
                breaches.extend(bans::breaches_of_repetition(&place, &own, &root_bans));
                breaches.extend(bans::breaches_of_purity(&place, &own));
            }
            Err(error) => breaches.push(error),
        }
    }
    assert_none(breaches);
}

#[test]
fn every_clippy_file_repeats_the_bans_of_the_root() {
    let root_bans = workspace::read(&root().join("clippy.toml")).unwrap();
    let own_files = project_files().into_iter().filter(|path| path.ends_with("clippy.toml"));
    let breaches = own_files.map(|path| (from_root(&path), workspace::read(&path).unwrap()));
    assert_none(breaches.flat_map(|(place, own)| bans::breaches_of_repetition(&place, &own, &root_bans)).collect());
}

#[test]
fn pages_name_only_files_that_exist() {
    let mut names = workspace::files_under(&root().join("docs"), &["md"]).unwrap();
    names.extend(
        ["README.md", "CONTRIBUTING.md", "CHANGELOG.md", "helm/rollcall/README.md"].map(|name| root().join(name)),
    );
    assert!(names.len() > 8, "the pages were not found");
    let breaches = names.iter().map(|path| load(path));
    assert_none(breaches.flat_map(|p| pages::breaches(&p.path, &p.text, |name| root().join(name).exists())).collect());
}

#[test]
fn the_manual_stays_within_its_word_limit() {
    assert_none(manual::excess_words(&sources_under(&["docs"], &["md"])));
}

#[test]
fn every_page_is_in_the_table_of_contents() {
    assert_none(manual::unlisted_pages(&sources_under(&["docs"], &["md"])));
}

#[test]
fn every_anchor_in_a_link_matches_a_heading() {
    let pages = project_files().into_iter().filter(|path| path.extension().is_some_and(|ending| ending == "md"));
    assert_none(manual::broken_anchors(&pages.map(|path| load(&path)).collect::<Vec<_>>()));
}

#[test]
fn messages_alarms_and_the_chart_refer_to_existing_pages() {
    let pages = sources_under(&["docs"], &["md"]);
    let endings = ["rs", "js", "html", "json", "toml", "yaml", "yml", "tpl", "txt"];
    let files = sources_under(&["crates", "helm", "deploy"], &endings);
    assert_none(files.iter().flat_map(|file| manual::broken_references(file, &pages)).collect());
}

#[test]
fn pages_link_every_example_or_show_it_as_it_is_run() {
    let pages = sources_under(&["docs"], &["md"]);
    let mut shown: Vec<String> =
        pages.iter().flat_map(|page| examples::blocks(&page.text)).map(|(name, _)| name).collect();
    shown.extend(pages.iter().flat_map(|page| pages::names_in(&page.path, &page.text)));

    let files = workspace::files_under(&root().join("docs/examples"), &["py", "sh", "go"]).unwrap();
    assert!(files.len() >= 3, "the examples were not found");

    let mut breaches: Breaches = files
        .iter()
        .map(|path| from_root(path))
        .filter(|name| !shown.contains(name))
        .map(|name| format!("{name} is an example that no page shows or links"))
        .collect();

    let read = |name: &str| std::fs::read_to_string(root().join(name)).ok();
    breaches.extend(pages.iter().flat_map(|page| examples::breaches(&page.path, &page.text, read)));
    assert_none(breaches);
}

#[test]
fn every_metric_is_described_in_the_metrics_reference() {
    let metrics = metric_names::metrics(&sources_under(&["crates"], &["rs"]));
    assert!(metrics.len() > 60, "the metrics were not found: {:?}", metrics.keys());
    assert_eq!(metric_names::ESSENTIAL.into_iter().find(|name| !metrics.contains_key(*name)), None);

    let path = root().join(metric_names::PAGE);
    let page = workspace::read(&path).unwrap();
    if std::env::var_os("ROLLCALL_TEST_REWRITE").is_some_and(|value| value == "1") {
        std::fs::write(&path, metric_names::rendered(&page, &metrics)).unwrap();
    }
    assert_none(metric_names::breaches(&workspace::read(&path).unwrap(), &metrics));
}
