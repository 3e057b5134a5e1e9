//! This node's verifiers for password hashes in an authenticator's backend, and the contents of their cache file.
//!
//! The file is the id of the key, followed by verifiers. It needs no checksum, because a damaged verifier matches no
//! password. A verifier covers the stored hash, so it never becomes wrong.
//!
//! Nodes fetch each other's verifiers in pages: first the whole set, and then only the peer's own new matches, so that
//! full sets do not exchange evicted verifiers forever. A request is the id of the key and a cursor. A response is the
//! same, followed by verifiers.

use super::key::{PasswordDigest, VerifierKey};
use parking_lot::{Mutex, RwLock};
use rollcall_cluster::VerifierKeyId;
use std::{
    collections::{BTreeSet, VecDeque},
    mem,
};

const RECORD_BYTES: usize = 16;
const VERIFIERS_MAX: usize = if cfg!(test) { 8 } else { 1_000_000 };
/// The maximum number of matches that wait for the next update, or for the key.
const PENDING_MAX: usize = 65_536;
/// A peer that has missed more of this node's matches fetches the whole set again.
const RECENT_MAX: usize = if cfg!(test) { 4 } else { 65_536 };
const PAGE_VERIFIERS_MAX: usize = if cfg!(test) { 2 } else { 4096 };
const SCAN_END: Record = [0xff; RECORD_BYTES];

type Record = [u8; RECORD_BYTES];

/// How much of a peer's set this node has fetched.
#[derive(Clone, Copy, Default)]
pub struct VerifierCursor {
    set_id: Record,
    /// The number of the peer's own matches that this node has, or gets from the scan.
    matches: u128,
    scan_from: Record,
}

impl VerifierCursor {
    fn encode(self, key: VerifierKeyId, verifiers: &[Record]) -> Vec<u8> {
        [&[key, self.set_id, self.matches.to_be_bytes(), self.scan_from], verifiers].concat().into_flattened()
    }

    /// Returns `None` if the message is malformed or for another key.
    fn decode(expected_key: VerifierKeyId, message: &[u8]) -> Option<(Self, &[Record])> {
        let ([key, set_id, matches, scan_from, verifiers @ ..], []) = message.as_chunks() else { return None };
        let cursor = VerifierCursor { set_id: *set_id, matches: u128::from_be_bytes(*matches), scan_from: *scan_from };
        (*key == expected_key).then_some((cursor, verifiers))
    }
}

#[derive(Default)]
struct VerifierSet {
    key: VerifierKeyId,
    /// Random, so that a cursor from before a restart or a new key is not continued.
    id: Record,
    verifiers: BTreeSet<Record>,
    /// The number of this node's own matches, and the last of them.
    matches: u128,
    recent: VecDeque<Record>,
    /// Verifiers that the file lacks.
    unwritten: Vec<Record>,
    /// `None` if the file must be replaced.
    file_bytes: Option<usize>,
}

impl VerifierSet {
    fn new(key: VerifierKeyId) -> Self {
        VerifierSet { key, id: rand::random(), ..VerifierSet::default() }
    }

    fn add(&mut self, key: VerifierKeyId, verifiers: &[Record]) {
        if self.key != key {
            *self = VerifierSet::new(key);
        }

        for verifier in verifiers {
            if !self.verifiers.contains(verifier) {
                self.insert(*verifier);
                if self.unwritten.len() < VERIFIERS_MAX {
                    self.unwritten.push(*verifier);
                }
            }
        }
    }

    fn record_matches(&mut self, verifiers: &[Record]) {
        self.matches += verifiers.len() as u128;
        self.recent.extend(verifiers);
        self.recent.drain(..self.recent.len().saturating_sub(RECENT_MAX));
    }

    /// Returns the next page, and advances the cursor.
    fn page(&self, cursor: &mut VerifierCursor) -> Vec<Record> {
        let oldest = self.matches - self.recent.len() as u128;
        if cursor.set_id != self.id || !(oldest..=self.matches).contains(&cursor.matches) {
            *cursor = VerifierCursor { set_id: self.id, matches: self.matches, scan_from: Record::default() };
        }

        let recent = self.recent.range((cursor.matches - oldest) as usize..);
        let mut page: Vec<_> = recent.take(PAGE_VERIFIERS_MAX).copied().collect();
        cursor.matches += page.len() as u128;

        let mut scan = self.verifiers.range(cursor.scan_from..SCAN_END).copied();
        page.extend(scan.by_ref().take(PAGE_VERIFIERS_MAX - page.len()));
        cursor.scan_from = scan.next().unwrap_or(SCAN_END);
        page
    }

    /// Evicts the next verifier if the set is full, which is a random choice.
    fn insert(&mut self, verifier: Record) {
        if self.verifiers.len() >= VERIFIERS_MAX
            && let Some(next) = self.verifiers.range(verifier..).next().or(self.verifiers.first()).copied()
        {
            self.verifiers.remove(&next);
        }
        self.verifiers.insert(verifier);
    }
}

pub enum VerifierFileUpdate {
    Append(Vec<u8>),
    Replace(Vec<u8>),
}

#[derive(Default)]
pub struct ExternalVerifiers {
    set: RwLock<VerifierSet>,
    pending: Mutex<Vec<PasswordDigest>>,
}

impl ExternalVerifiers {
    /// Evicted verifiers stay in the file until it reaches this size.
    pub const FILE_BYTES_MAX: usize = 2 * VERIFIERS_MAX * RECORD_BYTES;

    /// Loads the contents of the file. Call it before the first update or fetch.
    pub fn load(&self, file: &[u8]) {
        let ([key, verifiers @ ..], torn) = file.as_chunks() else { return };
        let file_bytes = torn.is_empty().then_some(file.len());
        let mut set = VerifierSet { file_bytes, ..VerifierSet::new(*key) };
        verifiers.iter().for_each(|verifier| set.insert(*verifier));
        *self.set.write() = set;
    }

    /// Makes the next update replace the file, as is necessary after a failed write.
    pub fn invalidate_file(&self) {
        self.set.write().file_bytes = None;
    }

    pub(super) fn contains(&self, key: &VerifierKey, digest: PasswordDigest) -> bool {
        let verifier = key.verifier(digest).0;
        self.set.read().verifiers.contains(&verifier)
    }

    pub(super) fn offer(&self, digest: PasswordDigest) {
        let mut pending = self.pending.lock();
        if pending.len() < PENDING_MAX {
            pending.push(digest);
        }
    }

    pub(super) fn request(key: &VerifierKey, cursor: VerifierCursor) -> Vec<u8> {
        cursor.encode(key.id, &[])
    }

    /// Handles a peer's request. The response is empty unless both nodes have the same key.
    #[must_use]
    pub fn respond(&self, request: &[u8]) -> Vec<u8> {
        let set = self.set.read();
        let Some((mut cursor, _)) = VerifierCursor::decode(set.key, request) else { return Vec::new() };
        let page = set.page(&mut cursor);
        cursor.encode(set.key, &page)
    }

    pub(super) fn merge(&self, key: &VerifierKey, response: &[u8], cursor: &mut VerifierCursor) -> bool {
        let Some((next, verifiers)) = VerifierCursor::decode(key.id, response) else { return false };
        self.set.write().add(key.id, verifiers);
        *cursor = next;
        verifiers.len() >= PAGE_VERIFIERS_MAX
    }

    pub(super) fn update(&self, key: &VerifierKey) -> Option<VerifierFileUpdate> {
        let pending = mem::take(&mut *self.pending.lock());
        let matches: Vec<_> = pending.into_iter().map(|digest| key.verifier(digest).0).collect();
        let mut set = self.set.write();

        // A node that replays its log may see an older key, which must not discard the loaded verifiers.
        if !matches.is_empty() {
            set.add(key.id, &matches);
            set.record_matches(&matches);
        }

        let new = mem::take(&mut set.unwritten);
        if new.is_empty() {
            return None;
        }

        set.file_bytes = set.file_bytes.map(|bytes| bytes + new.len() * RECORD_BYTES);
        if set.file_bytes.is_some_and(|bytes| bytes <= Self::FILE_BYTES_MAX) {
            return Some(VerifierFileUpdate::Append(new.into_flattened()));
        }

        let records: Vec<_> = [&set.key].into_iter().chain(&set.verifiers).copied().collect();
        set.file_bytes = Some(records.len() * RECORD_BYTES);
        Some(VerifierFileUpdate::Replace(records.into_flattened()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn digest(password: u8) -> PasswordDigest {
        PasswordDigest::new(&[password], "$hash")
    }

    /// Restarts, and stores one match.
    fn store(file: &mut Vec<u8>, key: u8, password: u8) {
        let verifiers = ExternalVerifiers::default();
        verifiers.load(file);
        verifiers.offer(digest(password));
        match verifiers.update(&VerifierKey::new([key; 32])).unwrap() {
            VerifierFileUpdate::Append(bytes) => file.extend(bytes),
            VerifierFileUpdate::Replace(bytes) => *file = bytes,
        }
    }

    fn accepted(file: &[u8], key: u8) -> Vec<u8> {
        let verifiers = ExternalVerifiers::default();
        let key = VerifierKey::new([key; 32]);
        verifiers.load(file);
        (0..40).filter(|password| verifiers.contains(&key, digest(*password))).collect()
    }

    #[test]
    fn damage_loses_only_the_damaged_verifiers() {
        let mut file = b"junk".to_vec();
        (0..3).for_each(|password| store(&mut file, 1, password));
        file[RECORD_BYTES] ^= 1;
        file.pop();
        store(&mut file, 1, 3);
        assert_eq!(accepted(&file, 1), [1, 3]);
    }

    fn record(node: &ExternalVerifiers, key: &VerifierKey, passwords: std::ops::Range<u8>) {
        passwords.for_each(|password| node.offer(digest(password)));
        node.update(key);
    }

    fn fetch(to: &ExternalVerifiers, from: &ExternalVerifiers, key: &VerifierKey, cursor: &mut VerifierCursor) {
        while to.merge(key, &from.respond(&ExternalVerifiers::request(key, *cursor)), cursor) {}
    }

    #[test]
    fn a_peer_catches_up_after_any_gap_and_serves_a_new_node() {
        let key = VerifierKey::new([1; 32]);
        for (missed, restarts) in [(0, false), (3, false), (5, false), (3, true)] {
            let ([mut origin, peer, new], mut cursor): ([ExternalVerifiers; 3], _) = Default::default();
            record(&origin, &key, 0..3);
            fetch(&peer, &origin, &key, &mut cursor);

            if restarts {
                origin = ExternalVerifiers::default();
            }

            record(&origin, &key, 3..3 + missed);
            fetch(&peer, &origin, &key, &mut cursor);

            let request = ExternalVerifiers::request(&key, cursor);
            assert_eq!(origin.respond(&request), request, "nothing is sent again");

            fetch(&new, &peer, &key, &mut VerifierCursor::default());
            let Some(VerifierFileUpdate::Replace(file)) = new.update(&key) else { panic!("no file is written") };
            assert_eq!(accepted(&file, 1), Vec::from_iter(0..3 + missed));
        }
    }

    #[test]
    fn messages_for_another_key_and_malformed_ones_are_ignored() {
        let [key, other] = [[1; 32], [2; 32]].map(VerifierKey::new);
        let ([origin, peer], mut cursor): ([ExternalVerifiers; 2], _) = Default::default();
        record(&origin, &key, 0..1);
        assert!(origin.respond(&ExternalVerifiers::request(&other, cursor)).is_empty());

        let response = origin.respond(&ExternalVerifiers::request(&key, cursor));
        peer.merge(&other, &response, &mut cursor);
        assert!(peer.update(&other).is_none());

        peer.merge(&key, &[&response[..], b"x"].concat(), &mut cursor);
        assert!(peer.update(&key).is_none());
    }

    #[test]
    fn a_new_key_discards_the_old_verifiers() {
        let mut file = Vec::new();
        store(&mut file, 1, 0);
        assert!(accepted(&file, 2).is_empty());
        store(&mut file, 2, 1);
        assert_eq!((accepted(&file, 1), accepted(&file, 2)), (vec![], vec![1]));
    }

    #[test]
    fn the_set_and_the_file_are_bounded() {
        let mut file = Vec::new();
        for password in 0..40 {
            store(&mut file, 1, password);
            assert!(accepted(&file, 1).contains(&password) && file.len() <= ExternalVerifiers::FILE_BYTES_MAX);
        }
        assert_eq!(accepted(&file, 1).len(), VERIFIERS_MAX);
    }
}
