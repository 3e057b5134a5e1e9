//! Checks the manual as a whole: its length, its table of contents, and the links to its pages and headings.

use crate::Breaches;
use crate::pages::{links, prose};
use crate::sources::SourceFile;

/// The limit for all handwritten user pages together, counted as by `wc -w`.
const MAX_WORDS: usize = 50_000;
/// The pages for contributors, and the large generated references.
const NOT_COUNTED: [&str; 6] = [
    "docs/internals/",
    "docs/decisions/",
    "docs/reference/cli.md",
    "docs/reference/configuration.md",
    "docs/reference/metrics.md",
    "docs/reference/mqtt-conformance.md",
];
const SUMMARY: &str = "docs/SUMMARY.md";
/// A message can name a page by its quoted title. In Rust source, this text follows the title.
const AFTER_TITLE: &str = r#"\" in the manual"#;

/// Reports a manual that exceeds the word limit.
#[must_use]
pub fn excess_words(pages: &[SourceFile]) -> Breaches {
    let counted = pages.iter().filter(|page| !NOT_COUNTED.iter().any(|start| page.path.starts_with(start)));
    let words: usize = counted.map(|page| page.text.split_whitespace().count()).sum();
    if words <= MAX_WORDS {
        return Breaches::new();
    }
    vec![format!("the user pages have {words} words, and the limit is {MAX_WORDS}: leave out what users do not need")]
}

/// Reports the pages that the table of contents omits. They would be missing from the site.
#[must_use]
pub fn unlisted_pages(pages: &[SourceFile]) -> Breaches {
    let listed = find(pages, SUMMARY).map(|summary| links(SUMMARY, &summary.text)).unwrap_or_default();
    pages
        .iter()
        .filter(|page| page.path != SUMMARY && !listed.iter().any(|(file, _)| *file == page.path))
        .map(|page| format!("{} is not listed in {SUMMARY}", page.path))
        .collect()
}

/// Reports the links between pages whose anchor matches no heading.
#[must_use]
pub fn broken_anchors(pages: &[SourceFile]) -> Breaches {
    let mut breaches = Breaches::new();
    for page in pages {
        for (file, anchor) in links(&page.path, &page.text) {
            if find(pages, &file).is_some_and(|target| !has_anchor(target, &anchor)) {
                breaches.push(format!("{} links to {file}#{anchor}, but that page has no such heading", page.path));
            }
        }
    }

    breaches
}

/// Reports the pages and headings that a source file names by path, URL or title, and that do not exist.
#[must_use]
pub fn broken_references(file: &SourceFile, pages: &[SourceFile]) -> Breaches {
    let in_word = |c: char| c.is_alphanumeric() || "-_".contains(c);
    let mut missing = Vec::new();
    for (start, _) in file.text.match_indices("docs/") {
        let (before, rest) = file.text.split_at(start);
        let link = rest.split(|c: char| !in_word(c) && !"/.#".contains(c)).next().unwrap_or("").trim_end_matches('.');
        let (path, anchor) = link.split_once('#').unwrap_or((link, ""));
        let is_page = !before.ends_with(in_word) && path.contains(".md");
        if is_page && !find(pages, path).is_some_and(|page| has_anchor(page, anchor)) {
            missing.push(link);
        }
    }

    for (end, _) in file.text.match_indices(AFTER_TITLE) {
        let title = file.text.split_at(end).0.rsplit('"').next().unwrap_or("");
        if !pages.iter().any(|page| headings(page).any(|heading| heading == title)) {
            missing.push(title);
        }
    }

    missing.iter().map(|name| format!("{} refers to `{name}`, which is not in the manual", file.path)).collect()
}

fn find<'a>(pages: &'a [SourceFile], path: &str) -> Option<&'a SourceFile> {
    pages.iter().find(|page| page.path == path)
}

fn headings(page: &SourceFile) -> impl Iterator<Item = &str> {
    prose(&page.text).filter_map(|line| line.strip_prefix('#')?.trim_start_matches('#').strip_prefix(' '))
}

/// The numbered anchors of repeated headings do not count, because a new heading would change their target.
fn has_anchor(page: &SourceFile, anchor: &str) -> bool {
    anchor.is_empty() || headings(page).any(|heading| anchor_of(heading) == anchor)
}

/// Derives the anchor as GitHub and mdBook do.
fn anchor_of(heading: &str) -> String {
    let kept: String = heading.trim().chars().filter(|c| c.is_alphanumeric() || " -_".contains(*c)).collect();
    kept.to_lowercase().replace(' ', "-")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn file(path: &str, text: &str) -> SourceFile {
        SourceFile { path: path.to_owned(), text: text.to_owned() }
    }

    #[test]
    fn only_user_pages_count_toward_the_word_limit() {
        let with = |path: &str| excess_words(&[file("docs/a.md", &"word ".repeat(MAX_WORDS)), file(path, "more")]);
        assert!(with("docs/internals/b.md").is_empty());
        assert_eq!(with("docs/reference/http.md").len(), 1);
    }

    #[test]
    fn a_page_outside_the_table_of_contents_is_reported() {
        let pages = [file(SUMMARY, "- [A](x/a.md)"), file("docs/x/a.md", ""), file("docs/a.md", "")];
        assert_eq!(unlisted_pages(&pages), ["docs/a.md is not listed in docs/SUMMARY.md"]);
    }

    #[test]
    fn an_anchor_must_match_a_heading_outside_code_blocks() {
        let target = "## A node's `$data_dir`\n```sh\n# comment\n```\n";
        let broken = |text: &str| broken_anchors(&[file("docs/a.md", target), file("docs/x/b.md", text)]).len();
        assert_eq!(broken("# Own\n[a](../a.md#a-nodes-data_dir), [b](#own), [c](../a.md)"), 0);
        assert_eq!(broken("[a](../a.md#comment), [b](#own)"), 2);
    }

    #[test]
    fn references_by_path_url_and_title_are_checked() {
        let broken = |text: &str| broken_references(&file("a.rs", text), &[file("docs/a.md", "# Back up")]).len();
        assert_eq!(broken(r#"docs/a.md#back-up. other-docs/b.md, \"Back up\" in the manual"#), 0);
        assert_eq!(broken(r#"docs/b.md, https://example.org/docs/a.md#gone, \"Gone\" in the manual"#), 3);
    }
}
