//! Converts topics to keys of a sorted map, in which every topic comes directly before its subtopics.
//!
//! The level separator is U+0000, which no topic contains and which sorts before every other character. With `/` as the
//! separator, `a!b` would sort between `a` and `a/b`, and a subtree would not be a contiguous range.

/// The character that replaces `/` in keys.
pub(crate) const SEPARATOR: char = '\0';

pub(crate) fn key_of(topic: &str) -> Box<str> {
    topic.replace('/', "\0").into_boxed_str()
}

pub(crate) fn topic_of(key: &str) -> String {
    key.replace(SEPARATOR, "/")
}

/// Returns the smallest key that sorts after the key `prefix` and all of its subtopics.
pub(crate) fn key_after_subtree(prefix: &str) -> String {
    format!("{prefix}\u{1}")
}

/// Returns the smallest key that sorts after `key`.
pub(crate) fn key_after(key: &str) -> String {
    format!("{key}{SEPARATOR}")
}
