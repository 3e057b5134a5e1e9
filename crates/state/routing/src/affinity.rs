//! Rendezvous hashing of client ids. Every node that knows the same candidates assigns a client to the same one. When a
//! candidate joins or leaves, only the clients that it gains or loses are reassigned.

use xxhash_rust::xxh3::xxh3_64_with_seed;

const SEED: u64 = 0;

/// The hash of a client id, which is the same on all nodes.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Affinity(u64);

impl Affinity {
    #[must_use]
    pub fn of(client_id: &str) -> Affinity {
        Affinity(xxh3_64_with_seed(client_id.as_bytes(), SEED))
    }

    /// Returns the candidate's score for this client. The candidate with the highest score is selected.
    #[must_use]
    pub fn score(self, candidate: &[u8]) -> u64 {
        xxh3_64_with_seed(candidate, self.0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeMap;

    fn keeper(client: &str, candidates: &[&'static str]) -> &'static str {
        let affinity = Affinity::of(client);
        candidates.iter().copied().max_by_key(|candidate| affinity.score(candidate.as_bytes())).unwrap_or_default()
    }

    #[test]
    fn clients_are_balanced_and_only_those_of_a_removed_member_move() {
        let mut shares: BTreeMap<&str, u32> = BTreeMap::new();
        for client in (0..3000).map(|n| format!("client-{n}")) {
            let before = keeper(&client, &["a", "b", "c"]);
            *shares.entry(before).or_default() += 1;
            let after = keeper(&client, &["c", "a"]);
            assert!(before == "b" || before == after, "{client} moved from {before} to {after}");
        }
        assert!(shares.values().all(|share| (800..1200).contains(share)), "{shares:?}");
    }

    #[test]
    fn the_choice_is_the_same_in_every_release() {
        // Two releases serve one cluster side by side.
        assert_eq!(Affinity::of("car").score(b"member"), 13_723_009_188_449_768_900);
    }
}
