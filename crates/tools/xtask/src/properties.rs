//! Finds the property tests by scanning the sources, so that a long property test run can skip most other tests.

use std::path::Path;

/// Returns test name filters that match the tests of all files under `folders` that use proptest.
pub(crate) fn filters(folders: &[&str]) -> Vec<String> {
    let mut filters = Vec::new();
    folders.iter().for_each(|folder| collect_filters(Path::new(folder), &mut filters));
    filters
}

fn collect_filters(folder: &Path, filters: &mut Vec<String>) {
    for entry in std::fs::read_dir(folder).into_iter().flatten().flatten() {
        let path = entry.path();
        if path.is_dir() {
            collect_filters(&path, filters);
        } else if path.extension().is_some_and(|extension| extension == "rs")
            && let Some(module) = path.file_stem().and_then(|stem| stem.to_str())
            && let Ok(text) = std::fs::read_to_string(&path)
        {
            filters.extend(filters_for_file(module, &text));
        }
    }
}

/// Returns the test name filters for one source file, normally just its module name. For `main.rs`, `lib.rs` and
/// `mod.rs`, whose names are not part of the test path, returns each test's name.
fn filters_for_file(module: &str, text: &str) -> Vec<String> {
    if !text.contains("use proptest::") {
        return Vec::new();
    }

    if !["main", "lib", "mod"].contains(&module) {
        return vec![format!("{module}::")];
    }

    let name = |after: &str| Some(after.split_once("fn ")?.1.split_once('(')?.0.to_owned());
    text.split("#[test]\n").skip(1).filter_map(name).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_tests_of_files_with_properties_are_found() {
        let text = "//! One.\nuse proptest::prelude::*;\nproptest! {\n    #[test]\n    fn one(a: u8) {}\n}\n";
        assert_eq!(filters_for_file("leases", text), ["leases::"]);
        assert_eq!(filters_for_file("main", text), ["one"]);
        assert_eq!(filters_for_file("leases", "//! No properties."), [""; 0]);
    }

    #[test]
    fn the_workspace_has_property_tests() {
        let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../state/quota");
        assert!(filters(&[&root.to_string_lossy()]).contains(&"levels::".to_owned()));
    }
}
