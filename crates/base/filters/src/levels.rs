//! Interns topic levels: each distinct string is stored once and reference-counted.

use crate::id_table::{IdTable, NONE};
use xxhash_rust::xxh3::xxh3_64_with_seed;

/// Returns the same levels as `text.split('/')`. Levels are short, so a plain scan is cheaper than its search.
pub(crate) fn split_levels(text: &str) -> impl Iterator<Item = &str> {
    let mut unread = Some(text);

    std::iter::from_fn(move || {
        let (level, rest) = split_first_level(unread?);
        unread = rest;
        Some(level)
    })
}

/// Returns the first level, and the others if there are any.
#[inline]
pub(crate) fn split_first_level(text: &str) -> (&str, Option<&str>) {
    match text.bytes().position(|byte| byte == b'/') {
        Some(slash) => (&text[..slash], Some(&text[slash + 1..])),
        None => (text, None),
    }
}

/// Maps topic level strings to ids. A secret hash seed prevents hash flooding by clients and does not affect any
/// result.
#[derive(Clone, Debug, Default)]
pub(crate) struct LevelInterner {
    entries: Vec<Level>,
    free: Vec<u32>,
    index: IdTable,
    seed: u64,
}

#[derive(Clone, Debug)]
struct Level {
    text: Box<str>,
    ref_count: u32,
}

impl LevelInterner {
    pub(crate) fn new(seed: u64) -> Self {
        LevelInterner { seed, ..LevelInterner::default() }
    }

    #[inline]
    pub(crate) fn find(&self, text: &str) -> Option<u32> {
        self.index.find(xxh3_64_with_seed(text.as_bytes(), self.seed), |id| *self.entries[id as usize].text == *text)
    }

    pub(crate) fn text(&self, id: u32) -> &str {
        &self.entries[id as usize].text
    }

    /// Interns `text`, increments its reference count and returns its id.
    pub(crate) fn acquire(&mut self, text: &str) -> u32 {
        if let Some(id) = self.find(text) {
            self.entries[id as usize].ref_count += 1;
            return id;
        }

        let level = Level { text: text.into(), ref_count: 1 };
        let id = match self.free.pop() {
            Some(id) => {
                self.entries[id as usize] = level;
                id
            }
            None => {
                self.entries.push(level);
                u32::try_from(self.entries.len() - 1).unwrap_or(NONE)
            }
        };

        let known = &self.entries;
        let seed = self.seed;
        self.index.insert(id, |id| xxh3_64_with_seed(known[id as usize].text.as_bytes(), seed));
        id
    }

    /// Decrements a level's reference count and frees the level when the count reaches zero.
    pub(crate) fn release(&mut self, id: u32) {
        let level = &mut self.entries[id as usize];
        level.ref_count -= 1;
        if level.ref_count == 0 {
            let known = &self.entries;
            let seed = self.seed;
            self.index.remove(id, |id| xxh3_64_with_seed(known[id as usize].text.as_bytes(), seed));
            self.entries[id as usize].text = Box::default();
            self.free.push(id);
        }
    }
}

#[cfg(test)]
mod tests {
    #[test]
    fn levels_are_split_at_every_slash() {
        for text in ["", "/", "a", "a/", "/a", "a//b", "größe/温度/+/#"] {
            assert!(super::split_levels(text).eq(text.split('/')), "{text:?}");
        }
    }
}
