//! The filters of a subscription table, stored as a trie of interned topic levels with all nodes in one array.
//!
//! A node costs 24 bytes, plus 8 in the hash index that finds it by parent and level. A filter allocates only for new
//! level strings. Wildcard children have their own fields, so a hash lookup is needed only for nodes with literal
//! children. The node at which a filter ends stores the index of the filter's subscriber list, which the trie does not
//! interpret.

use crate::{
    id_table::{IdTable, NONE},
    levels::{LevelInterner, split_first_level, split_levels},
    matching::is_dollar_topic,
};
use xxhash_rust::xxh3::xxh3_64_with_seed;

const ROOT: u32 = 0;
/// Reserved level ids for `+` and `#`. Interned levels never reach these values.
const PLUS: u32 = NONE - 1;
const HASH: u32 = NONE - 2;

/// A trie of topic filters. Matching follows at most two branches per level.
#[derive(Clone, Debug)]
pub(crate) struct Trie {
    levels: LevelInterner,
    nodes: Vec<Node>,
    free_nodes: Vec<u32>,
    index: IdTable,
    seed: u64,
}

/// One topic level in the trie. `parent`, `plus` and `hash` are indexes of other nodes.
#[derive(Clone, Debug)]
struct Node {
    parent: u32,
    level: u32,
    /// The number of children that are not wildcards.
    literal_children: u32,
    plus: u32,
    hash: u32,
    /// The index of the subscriber list of the filter that ends at this trie node.
    slot: u32,
}

impl Node {
    fn new(parent: u32, level: u32) -> Self {
        Node { parent, level, literal_children: 0, plus: NONE, hash: NONE, slot: NONE }
    }

    fn is_unused(&self) -> bool {
        self.literal_children == 0 && self.plus == NONE && self.hash == NONE && self.slot == NONE
    }
}

impl Trie {
    pub(crate) fn with_seed(seed: u64) -> Self {
        Trie {
            levels: LevelInterner::new(seed),
            nodes: vec![Node::new(NONE, NONE)],
            free_nodes: Vec::new(),
            index: IdTable::default(),
            seed,
        }
    }

    pub(crate) fn seed(&self) -> u64 {
        self.seed
    }

    /// Returns true if any filter has ever been added.
    pub(crate) fn has_allocated_nodes(&self) -> bool {
        self.nodes.len() > 1
    }

    /// Returns the index of the subscriber list of the filter that ends at `node`, or [`NONE`] if no filter ends there.
    pub(crate) fn slot(&self, node: u32) -> u32 {
        self.nodes[node as usize].slot
    }

    pub(crate) fn set_slot(&mut self, node: u32, end: u32) {
        self.nodes[node as usize].slot = end;
    }

    /// Returns the node at which `filter` ends, creating any missing nodes.
    pub(crate) fn find_or_add(&mut self, filter: &str) -> u32 {
        let mut node = ROOT;
        for level in split_levels(filter) {
            node = self.find_or_add_child(node, level);
        }
        node
    }

    /// Calls `visit` for each trie node that matches a valid topic name, passing the index of the node's subscriber
    /// list, or [`NONE`] if no filter ends at that node.
    pub(crate) fn for_each_match(&self, topic: &str, mut visit: impl FnMut(u32)) {
        // A depth-first search, which leaves a `+` for later if the level also matches literally.
        let mut forks = Vec::new();
        let mut next = Some((ROOT, Some(topic)));

        while let Some((id, unread)) = next.take().or_else(|| forks.pop()) {
            let node = &self.nodes[id as usize];
            let wildcards = id != ROOT || !is_dollar_topic(topic);
            if wildcards && node.hash != NONE {
                visit(self.slot(node.hash)); // `#` includes the parent level: "a/#" matches "a"
            }

            let Some((level, rest)) = unread.map(split_first_level) else {
                visit(node.slot);
                continue;
            };

            next = (wildcards && node.plus != NONE).then_some((node.plus, rest));
            if node.literal_children > 0
                && let Some(child) = self.levels.find(level).and_then(|level| self.literal_child(id, level))
            {
                forks.extend(next.replace((child, rest)));
            }
        }
    }

    /// Returns the node for `filter` if it is a stored filter or a prefix of one.
    pub(crate) fn find(&self, filter: &str) -> Option<u32> {
        let mut node = ROOT;
        for level in split_levels(filter) {
            node = match level {
                "+" => self.nodes[node as usize].plus,
                "#" => self.nodes[node as usize].hash,
                name => self.literal_child(node, self.levels.find(name)?)?,
            };

            if node == NONE {
                return None;
            }
        }

        Some(node)
    }

    #[inline]
    fn literal_child(&self, parent: u32, level: u32) -> Option<u32> {
        self.index.find(hash(parent, level, self.seed), |id| {
            let node = &self.nodes[id as usize];
            node.parent == parent && node.level == level
        })
    }

    fn find_or_add_child(&mut self, parent: u32, level: &str) -> u32 {
        let present = match level {
            "+" => Some(self.nodes[parent as usize].plus).filter(|node| *node != NONE),
            "#" => Some(self.nodes[parent as usize].hash).filter(|node| *node != NONE),
            name => self.levels.find(name).and_then(|level| self.literal_child(parent, level)),
        };
        if let Some(present) = present {
            return present;
        }

        let number = match level {
            "+" => PLUS,
            "#" => HASH,
            name => self.levels.acquire(name),
        };

        let node = Node::new(parent, number);
        let id = match self.free_nodes.pop() {
            Some(id) => {
                self.nodes[id as usize] = node;
                id
            }
            None => {
                self.nodes.push(node);
                u32::try_from(self.nodes.len() - 1).unwrap_or(NONE)
            }
        };

        let above = &mut self.nodes[parent as usize];
        match number {
            PLUS => above.plus = id,
            HASH => above.hash = id,
            _ => {
                above.literal_children += 1;
                let nodes = &self.nodes;
                let seed = self.seed;
                self.index.insert(id, |id| node_hash(nodes, seed, id));
            }
        }

        id
    }

    /// Removes the filter that ends at node `id`, and frees the nodes that become unused.
    pub(crate) fn remove(&mut self, mut id: u32) {
        self.nodes[id as usize].slot = NONE;
        while id != ROOT && self.nodes[id as usize].is_unused() {
            let Node { parent, level, .. } = self.nodes[id as usize];
            match level {
                PLUS => self.nodes[parent as usize].plus = NONE,
                HASH => self.nodes[parent as usize].hash = NONE,
                level => {
                    let nodes = &self.nodes;
                    let seed = self.seed;
                    self.index.remove(id, |id| node_hash(nodes, seed, id));
                    self.nodes[parent as usize].literal_children -= 1;
                    self.levels.release(level);
                }
            }

            self.free_nodes.push(id);
            id = parent;
        }
    }

    /// Returns true if `test` accepts the levels and the subscriber list index of any stored filter.
    pub(crate) fn any_filter(&self, mut test: impl FnMut(&[&str], u32) -> bool) -> bool {
        let mut levels = Vec::new();
        (0_u32..).zip(&self.nodes).filter(|(_, node)| node.slot != NONE).any(|(id, node)| {
            self.read_levels(id, &mut levels);
            test(&levels, node.slot)
        })
    }

    /// Returns the text of the filter that ends at node `id`.
    pub(crate) fn filter_text(&self, id: u32) -> String {
        let mut levels = Vec::new();
        self.read_levels(id, &mut levels);
        levels.join("/")
    }

    fn read_levels<'a>(&'a self, mut id: u32, levels: &mut Vec<&'a str>) {
        levels.clear();
        while id != ROOT {
            let node = &self.nodes[id as usize];
            levels.push(match node.level {
                PLUS => "+",
                HASH => "#",
                level => self.levels.text(level),
            });
            id = node.parent;
        }

        levels.reverse();
    }

    /// Returns the number of nodes in use, including the root, and the number allocated.
    #[cfg(test)]
    pub(crate) fn node_counts(&self) -> (usize, usize) {
        (self.nodes.len() - self.free_nodes.len(), self.nodes.len())
    }
}

fn node_hash(nodes: &[Node], seed: u64, id: u32) -> u64 {
    let node = &nodes[id as usize];
    hash(node.parent, node.level, seed)
}

fn hash(parent: u32, level: u32, seed: u64) -> u64 {
    xxh3_64_with_seed(&(u64::from(parent) << 32 | u64::from(level)).to_le_bytes(), seed)
}
