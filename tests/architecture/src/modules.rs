//! The structure inside one crate: its top-level modules form no cycle, and no type has methods in many files.

use crate::Breaches;
use crate::sources::SourceFile;
use std::collections::{BTreeMap, BTreeSet};

const FILES_PER_TYPE_MAX: usize = 5;

/// Reports the types with inherent methods in more than `FILES_PER_TYPE_MAX` files.
#[must_use]
pub fn scattered_types(files: &[SourceFile]) -> Breaches {
    let mut files_of: BTreeMap<&str, BTreeSet<&str>> = BTreeMap::new();
    for file in files {
        let types = file.text.lines().filter_map(|line| line.strip_prefix("impl ")?.strip_suffix(" {"));
        for name in types.filter(|name| !name.contains(" for ")) {
            files_of.entry(name).or_default().insert(&file.path);
        }
    }
    files_of.retain(|_, files| files.len() > FILES_PER_TYPE_MAX);
    files_of.iter().map(|(name, files)| format!("{name} has methods in {} files: split it", files.len())).collect()
}

/// Reports the top-level modules under `source_folder` that are part of an import cycle or depend on one.
#[must_use]
pub fn import_cycles(source_folder: &str, files: &[SourceFile]) -> Breaches {
    let mut imports: BTreeMap<&str, BTreeSet<&str>> = BTreeMap::new();
    for file in files {
        let Some(path) = file.path.strip_prefix(source_folder) else { continue };
        let module = first_word(path);
        imports.entry(module).or_default().extend(imported(&file.text).into_iter().filter(|used| *used != module));
    }
    // An import of a name that the root re-exports would hide its module.
    let hidden = imports.values().flatten().filter(|used| !imports.contains_key(*used));
    let mut breaches: Breaches =
        hidden.map(|name| format!("import {name} from its module, not from the root")).collect();
    while let Some(leaf) =
        imports.iter().find(|(_, used)| used.iter().all(|used| !imports.contains_key(used))).map(|(module, _)| *module)
    {
        imports.remove(leaf);
    }
    breaches.extend(imports.keys().map(|module| format!("{module} is in an import cycle, or depends on one")));
    breaches
}

/// The first segment of every `crate::` path outside comments.
fn imported(text: &str) -> Vec<&str> {
    let mut modules = Vec::new();
    for (at, prefix) in text.match_indices("crate::") {
        if text[..at].rsplit('\n').next().is_some_and(|line| line.contains("//")) {
            continue;
        }
        let path = &text[at + prefix.len()..];
        if !path.starts_with('{') {
            modules.push(first_word(path));
            continue;
        }
        let mut depth = 0;
        for (at, character) in path.char_indices() {
            depth += i32::from(character == '{') - i32::from(character == '}');
            match (depth, character) {
                (0, _) => break,
                (1, '{' | ',') => modules.push(first_word(path[at + 1..].trim_start())),
                _ => {}
            }
        }
    }
    modules.retain(|module| !module.is_empty());
    modules
}

fn first_word(text: &str) -> &str {
    text.split(|c: char| !c.is_alphanumeric() && c != '_').next().unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn file(path: &str, text: &str) -> SourceFile {
        SourceFile { path: path.to_owned(), text: text.to_owned() }
    }

    #[test]
    fn a_cycle_is_reported_and_a_chain_is_not() {
        let a = || file("src/a/mod.rs", "use crate::{a::X, b::{Y, Z},\n c::W,\n};");
        let c = || file("src/c.rs", "/// See [`crate::a`].");
        assert!(import_cycles("src/", &[a(), file("src/b.rs", "use crate::c::W;"), c()]).is_empty());
        assert_eq!(import_cycles("src/", &[a(), file("src/b.rs", "use crate::a::X;"), c()]).len(), 2);
        assert_eq!(import_cycles("src/", &[file("src/b.rs", "use crate::X;")]).len(), 1);
    }

    #[test]
    fn a_type_may_have_methods_in_five_files() {
        let files: Vec<_> = (0..6).map(|number| file(&format!("{number}.rs"), "impl Big {\n}")).collect();
        assert!(scattered_types(&files[..5]).is_empty());
        assert_eq!(scattered_types(&files).len(), 1);
    }
}
