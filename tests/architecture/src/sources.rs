//! What every source file owes its reader: a head that says what it is for, a size that one can hold in mind, no
//! unsafe code.

use crate::Breaches;

/// A file above this many lines is refused.
pub const LINES_MAX: usize = 700;
/// Above this many lines a file is a question whether two things live in it.
pub const LINES_AIM: usize = 400;
/// A head says what a file is for in no fewer characters than this.
pub const HEAD_CHARACTERS_MIN: usize = 15;

/// One source file: its path from the root, and its text.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct SourceFile {
    /// Path from the workspace's root.
    pub path: String,
    /// Its text.
    pub text: String,
}

/// Files that do not open with `//!` and a sentence of substance.
#[must_use]
pub fn breaches_of_heads(files: &[SourceFile]) -> Breaches {
    files
        .iter()
        .filter(|file| head(&file.text).chars().count() < HEAD_CHARACTERS_MIN)
        .map(|file| format!("{}: the first line must start a head (`//! …`) that says what the file is for", file.path))
        .collect()
}

/// The text of the leading `//!` lines.
fn head(text: &str) -> String {
    let lines = text.lines().map_while(|line| line.strip_prefix("//!")).map(str::trim);
    lines.collect::<Vec<_>>().join(" ").trim().to_owned()
}

/// Files that are too long. When there is one, all files above the aim are listed after it.
#[must_use]
pub fn breaches_of_size(files: &[SourceFile]) -> Breaches {
    let lines = |file: &SourceFile| file.text.lines().count();
    let mut too_long: Vec<_> = files.iter().filter(|file| lines(file) > LINES_MAX).collect();
    if too_long.is_empty() {
        return Breaches::new();
    }

    too_long.sort_by_key(|file| std::cmp::Reverse(lines(file)));
    let mut breaches: Breaches = too_long
        .iter()
        .map(|file| format!("{}: {} lines, at most {LINES_MAX}: split it by what it holds", file.path, lines(file)))
        .collect();

    let mut long: Vec<_> = files.iter().filter(|file| (LINES_AIM + 1..=LINES_MAX).contains(&lines(file))).collect();
    long.sort_by_key(|file| std::cmp::Reverse(lines(file)));
    breaches.extend(long.iter().map(|file| format!("  (also above {LINES_AIM}: {}, {})", file.path, lines(file))));
    breaches
}

/// Roots of crates that do not forbid unsafe code.
#[must_use]
pub fn breaches_of_safety(roots: &[SourceFile]) -> Breaches {
    roots
        .iter()
        .filter(|file| !file.text.lines().any(|line| line.trim() == "#![forbid(unsafe_code)]"))
        .map(|file| format!("{}: #![forbid(unsafe_code)] is missing", file.path))
        .collect()
}

/// Tests in crates whose unit tests are switched off: nobody would notice that they never run.
#[must_use]
pub fn breaches_of_silence(untested: &[SourceFile]) -> Breaches {
    untested
        .iter()
        .filter(|file| file.text.lines().any(|line| line.trim() == "#[test]"))
        .map(|file| format!("{}: its tests never run, since the manifest says `test = false`", file.path))
        .collect()
}

/// Code in documentation comments that claims to be Rust: no proof compiles it.
#[must_use]
pub fn breaches_of_doc_examples(files: &[SourceFile]) -> Breaches {
    let mut breaches = Breaches::new();
    for file in files {
        let mut inside = false;
        for (number, line) in file.text.lines().enumerate() {
            let line = line.trim_start();
            let Some(comment) = line.strip_prefix("///").or_else(|| line.strip_prefix("//!")) else { continue };
            let Some(language) = comment.trim_start().strip_prefix("```") else { continue };

            let is_rust = ["", "rust", "no_run", "should_panic", "compile_fail"].contains(&language.trim());
            if !inside && is_rust {
                breaches.push(format!(
                    "{}:{}: an example that is never compiled: make it a test, or call it text",
                    file.path,
                    number + 1
                ));
            }

            inside = !inside;
        }
    }

    breaches
}

/// Statements that bind a tuple pattern to a tuple of separate values, each of which should have its own `let`.
#[must_use]
pub fn breaches_of_joined_bindings(files: &[SourceFile]) -> Breaches {
    let mut breaches = Breaches::new();
    for file in files {
        for (start, keyword) in file.text.match_indices(" let ") {
            let before = &file.text[..start];
            let starts_line = before.trim_end_matches(' ').ends_with('\n');

            if starts_line && joins_values(&file.text[start + keyword.len()..]).is_some() {
                breaches.push(format!("{}:{}: give each value its own `let`", file.path, before.lines().count()));
            }
        }
    }
    breaches
}

/// Returns `Some` if the text after `let` has the form `(…) = (…);`.
fn joins_values(statement: &str) -> Option<&str> {
    let after_pattern = skip_parentheses(statement)?;
    let value = after_pattern.strip_prefix(" =")?.trim_start();
    skip_parentheses(value)?.strip_prefix(';')
}

/// Returns the text after the parenthesized group that it starts with.
fn skip_parentheses(text: &str) -> Option<&str> {
    let inside = text.strip_prefix('(')?;

    let mut depth = 1;
    for (position, parenthesis) in inside.match_indices(['(', ')']) {
        depth += if parenthesis == "(" { 1 } else { -1 };
        if depth == 0 {
            return Some(&inside[position + 1..]);
        }
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;

    fn file(path: &str, text: &str) -> SourceFile {
        SourceFile { path: path.to_owned(), text: text.to_owned() }
    }

    #[test]
    fn a_file_must_start_with_a_nonempty_header_comment() {
        let good = file("a.rs", "//! Client ids, and the slice each belongs to.\n\nuse x;\n");
        let late = file("b.rs", "use x;\n//! Client ids, and the slice each belongs to.\n");
        let thin = file("c.rs", "//! Types.\n");
        let none = file("d.rs", "");
        let breaches = breaches_of_heads(&[good, late, thin, none]);
        assert_eq!(breaches.len(), 3, "{breaches:?}");
        assert!(breaches[0].starts_with("b.rs") && breaches[1].starts_with("c.rs") && breaches[2].starts_with("d.rs"));
    }

    #[test]
    fn a_file_above_the_line_limit_fails_and_other_long_files_are_listed() {
        let of = |lines: usize| "x\n".repeat(lines);
        let just_right = file("a.rs", &of(LINES_MAX));
        assert_eq!(breaches_of_size(std::slice::from_ref(&just_right)), Breaches::new());
        let breaches = breaches_of_size(&[just_right, file("b.rs", &of(LINES_MAX + 1)), file("c.rs", &of(LINES_AIM))]);
        assert_eq!(breaches.len(), 2, "{breaches:?}");
        assert!(breaches[0].starts_with("b.rs: 701 lines"), "{breaches:?}");
        assert!(breaches[1].contains("a.rs, 700"), "{breaches:?}");
    }

    #[test]
    fn a_let_may_take_a_tuple_apart_but_not_join_values() {
        let breaches =
            |statement: &str| breaches_of_joined_bindings(&[file("a.rs", &format!("fn f() {{\n    {statement}\n}}"))]);

        assert_eq!(breaches("let (a, b) = (f(), 1);"), ["a.rs:2: give each value its own `let`"]);
        assert_eq!(breaches("let (a, (b, c)) =\n        (1, f());").len(), 1);

        assert_eq!(breaches("let (a, b) = f();"), Breaches::new());
        assert_eq!(breaches("let (a, b) = (0..9).partition(f);"), Breaches::new());
        assert_eq!(breaches("let (Some(a), Some(b)) = (a, b) else { return };"), Breaches::new());
    }

    #[test]
    fn a_test_that_never_runs_is_found() {
        let files = [file("a.rs", "//! x\n\nfn test() {}\n"), file("b.rs", "//! x\n    #[test]\n    fn f() {}\n")];
        let breaches = breaches_of_silence(&files);
        assert_eq!(breaches.len(), 1, "{breaches:?}");
        assert!(breaches[0].starts_with("b.rs"), "{breaches:?}");
    }

    #[test]
    fn an_example_that_nobody_compiles_is_found() {
        let text = file("a.rs", "//! ```text\n//! a -> b\n//! ```\n");
        let rust = file("b.rs", "//! x\n    /// ```\n    /// f();\n    /// ```\n");
        let breaches = breaches_of_doc_examples(&[text, rust]);
        assert_eq!(breaches.len(), 1, "{breaches:?}");
        assert!(breaches[0].starts_with("b.rs:2:"), "{breaches:?}");
    }

    #[test]
    fn a_root_without_the_ban_on_unsafe_code_is_found() {
        let good = file("a.rs", "//! x\n\n#![forbid(unsafe_code)]\n");
        let softer = file("b.rs", "//! x\n\n#![deny(unsafe_code)]\n");
        assert_eq!(breaches_of_safety(&[good, softer]), ["b.rs: #![forbid(unsafe_code)] is missing"]);
    }
}
