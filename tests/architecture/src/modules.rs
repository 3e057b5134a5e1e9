//! The structure inside one crate: its top-level modules form no cycle, and no type has methods in many files.

use crate::Breaches;
use crate::sources::SourceFile;
use std::collections::{BTreeMap, BTreeSet};

const FILES_PER_TYPE_MAX: usize = 5;

type ModuleTexts<'a> = BTreeMap<&'a str, Vec<&'a str>>;
type ImportGraph<'a> = BTreeMap<&'a str, BTreeSet<&'a str>>;

/// Reports the types under `source_folder` with inherent methods in more than `FILES_PER_TYPE_MAX` files.
#[must_use]
pub fn scattered_types(source_folder: &str, files: &[SourceFile]) -> Breaches {
    let files = Vec::from_iter(files.iter().filter(|file| file.path.starts_with(source_folder)));
    let mut definitions: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
    for file in &files {
        for name in file.text.lines().filter_map(defined_type) {
            definitions.entry(name).or_default().push(&file.path);
        }
    }

    let mut files_of: BTreeMap<(&str, &str), BTreeSet<&str>> = BTreeMap::new();
    for file in &files {
        for name in file.text.split("\nimpl").skip(1).filter_map(inherent_type) {
            let candidates = definitions.get(name).into_iter().flatten().copied();
            let definition = candidates.max_by_key(|path| closeness(file, name, path)).unwrap_or(source_folder);
            files_of.entry((definition, name)).or_default().insert(&file.path);
        }
    }

    files_of.retain(|_, files| files.len() > FILES_PER_TYPE_MAX);
    files_of
        .iter()
        .map(|((path, name), files)| format!("{path}: {name} has methods in {} files: split it", files.len()))
        .collect()
}

fn defined_type(line: &str) -> Option<&str> {
    let item = if line.starts_with("pub") { line.split_once(' ')?.1 } else { line };
    item.strip_prefix("struct ").or_else(|| item.strip_prefix("enum ")).map(first_word)
}

/// Takes the text after the keyword `impl`. Returns `None` for the implementation of a trait.
fn inherent_type(text: &str) -> Option<&str> {
    let header = text.split_once('{')?.0;
    let mut depth = 0;
    let (generics_end, _) = header.char_indices().find(|&(at, character)| {
        depth += i32::from(character == '<') - i32::from(character == '>' && !header[..at].ends_with('-'));
        depth == 0 && character.is_whitespace()
    })?;

    let mut words = header[generics_end..].split_whitespace();
    let name = words.next()?.split('<').next()?.rsplit("::").next()?;
    words.all(|word| word != "for").then_some(name)
}

/// Ranks the definitions of one name: the file's own, then the one that it imports, then the nearest by folder.
fn closeness(file: &SourceFile, name: &str, definition: &str) -> (bool, bool, usize) {
    let module = definition.rsplit('/').map(first_word).find(|part| *part != "mod").unwrap_or_default();
    let imports = file.text.split(&format!("{module}::")).skip(1).any(|path| match path.strip_prefix('{') {
        Some(list) => list.split('}').next().unwrap_or_default().split(',').any(|item| item.trim() == name),
        None => first_word(path) == name,
    });
    let common_folders = file.path.split('/').zip(definition.split('/')).take_while(|(one, other)| one == other);
    (file.path == definition, imports, common_folders.count())
}

/// Reports the top-level modules under `source_folder` that are in an import cycle.
#[must_use]
pub fn import_cycles(source_folder: &str, files: &[SourceFile]) -> Breaches {
    let imports = import_graph(&by_module(source_folder, files));
    let cyclic = imports.keys().filter(|module| reaches(&imports, module, module));
    let breaches = cyclic.map(|module| {
        let through = Vec::from_iter(imports[module].iter().filter(|used| reaches(&imports, used, module)));
        format!("{source_folder}{module} is in an import cycle through {through:?}")
    });
    breaches.collect()
}

/// Reports the names that are imported from the crate root, which hides their module from the reader.
#[must_use]
pub fn root_imports(source_folder: &str, files: &[SourceFile]) -> Breaches {
    let modules = by_module(source_folder, files);
    let names = modules.values().flatten().flat_map(|text| imported(text)).filter(|name| !modules.contains_key(name));
    names.map(|name| format!("import {name} from its module, not from the root")).collect()
}

/// Removes the unit tests, which may exercise a module through the modules above it.
#[must_use]
pub fn without_tests(mut files: Vec<SourceFile>) -> Vec<SourceFile> {
    files.retain(|file| !["_test.rs", "tests.rs"].iter().any(|ending| file.path.ends_with(ending)));
    for file in &mut files {
        if let Some(start) = file.text.find("mod tests {") {
            file.text.truncate(start);
        }
    }
    files
}

fn by_module<'a>(source_folder: &str, files: &'a [SourceFile]) -> ModuleTexts<'a> {
    let mut modules = ModuleTexts::new();
    for file in files {
        if let Some(path) = file.path.strip_prefix(source_folder) {
            modules.entry(first_word(path)).or_default().push(&file.text);
        }
    }
    modules
}

fn import_graph<'a>(modules: &ModuleTexts<'a>) -> ImportGraph<'a> {
    let mut module_of = re_exports(modules);
    module_of.extend(modules.keys().map(|module| (*module, *module)));

    let mut imports = ImportGraph::new();
    for (module, texts) in modules {
        let used = texts.iter().flat_map(|text| imported(text)).filter_map(|name| module_of.get(name).copied());
        imports.insert(module, used.filter(|used| used != module).collect());
    }

    imports
}

/// Maps each name that the crate root imports to the module that it comes from.
fn re_exports<'a>(modules: &ModuleTexts<'a>) -> BTreeMap<&'a str, &'a str> {
    let mut module_of = BTreeMap::new();
    let roots = ["lib", "main"].into_iter().filter_map(|root| modules.get(root)).flatten();
    for statement in roots.flat_map(|text| text.split(';')) {
        let Some((_, path)) = statement.rsplit_once("use ") else { continue };
        let path = path.trim_start_matches("crate::");
        let Some((module, texts)) = modules.get_key_value(first_word(path)) else { continue };
        module_of.extend(path.split(is_separator).map(|name| (name, *module)));

        if path.ends_with('*') {
            let items = texts.iter().flat_map(|text| text.lines()).filter_map(|line| line.strip_prefix("pub "));
            module_of.extend(items.filter_map(|item| Some((first_word(item.split_once(' ')?.1), *module))));
        }
    }

    module_of
}

/// Returns true if `from` imports `to`, directly or through other modules.
fn reaches(imports: &ImportGraph<'_>, from: &str, to: &str) -> bool {
    let mut seen = BTreeSet::new();
    let mut pending = vec![from];
    while let Some(module) = pending.pop() {
        pending.extend(imports[module].iter().copied().filter(|used| seen.insert(*used)));
    }
    seen.contains(to)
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
    text.split(is_separator).next().unwrap_or_default()
}

fn is_separator(character: char) -> bool {
    !character.is_alphanumeric() && character != '_'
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
        assert_eq!(root_imports("src/", &[file("src/b.rs", "use crate::X;")]).len(), 1);
    }

    #[test]
    fn a_cycle_through_re_exports_is_reported() {
        let files = [
            file("src/lib.rs", "pub use a::{W, inner::X};\npub use b::*;"),
            file("src/a.rs", "use crate::Y;"),
            file("src/b.rs", "use crate::X;\npub struct Y;"),
        ];
        assert_eq!(import_cycles("src/", &files).len(), 2);
    }

    #[test]
    fn only_the_modules_in_a_cycle_are_reported() {
        let files = [file("a.rs", "use crate::b;"), file("b.rs", "use crate::a;"), file("c.rs", "use crate::a;")];
        let expected = [r#"a is in an import cycle through ["b"]"#, r#"b is in an import cycle through ["a"]"#];
        assert_eq!(import_cycles("", &files), expected);
    }

    fn six_files(folder: &str, text: &str) -> Vec<SourceFile> {
        (0..6).map(|number| file(&format!("{folder}{number}.rs"), &format!("//! Head.\n{text} {{\n}}"))).collect()
    }

    #[test]
    fn a_type_may_have_methods_in_five_files() {
        for header in ["impl Big", "impl Big<'_>", "impl<F: Fn() -> Vec<u8>> a::Big<F>", "impl<T> Big<T>\nwhere T: Ord"]
        {
            let files = six_files("src/", header);
            assert!(scattered_types("src/", &files[..5]).is_empty());
            assert_eq!(scattered_types("src/", &files), ["src/: Big has methods in 6 files: split it"]);
            assert!(scattered_types("other/", &files).is_empty());
        }
    }

    #[test]
    fn trait_implementations_do_not_count() {
        assert!(scattered_types("", &six_files("", "impl<T> From<T>\n    for Big")).is_empty());
    }

    #[test]
    fn types_of_the_same_name_are_counted_apart() {
        assert!(scattered_types("", &six_files("", "pub(crate) struct Big;\nimpl Big")).is_empty());
        for (import, definition) in [("super::*", "a/mod.rs"), ("crate::b::{Any, Big}", "b.rs")] {
            let mut files = six_files("a/", &format!("use {import};\nimpl Big"));
            files.extend([file("a/mod.rs", "struct Big;"), file("b.rs", "pub enum Big {}")]);
            assert_eq!(scattered_types("", &files), [format!("{definition}: Big has methods in 6 files: split it")]);
        }
    }
}
