//! Selects the member of a shared subscription that receives a message (MQTT 5.0, 4.8.2).
//!
//! Selection happens in two steps with the same strategy. The publisher's node selects a node, weighted by member
//! count; nodes with only offline members are selected only if no others remain. That node then selects one of its own
//! members. If the selected node or member disappears before it accepts the message, the selection is repeated without
//! it: [`Group::choose`] takes the set of candidates already tried.

use crate::Affinity;
use std::{
    collections::{BTreeMap, BTreeSet},
    num::NonZeroU32,
    sync::atomic::{AtomicU64, Ordering},
};
use xxhash_rust::xxh3::xxh3_64;

/// The maximum weight of a node in rendezvous hashing. A node's weight is its number of shared-subscription members, up
/// to this limit.
const AFFINITY_WEIGHT_MAX: u32 = 64;
/// The upper half of a [`Strategy::status_hash`]. Nodes send it to each other.
const STATUS_TAG: u64 = 0x7374_6174;

/// How a member of a shared subscription is selected.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum Strategy {
    #[default]
    RoundRobin,
    Random,
    /// Hashes the publisher's client id, which selects the same member as long as the membership is unchanged.
    HashOfClient,
}

impl Strategy {
    /// Returns the hash for a client's will, and for its messages on the will's topic. All of them go to one member, so
    /// that it sees the client's status in order.
    #[must_use]
    pub fn status_hash(self, client_id: &str) -> u64 {
        let hash = hash_of_client(client_id);
        if self == Strategy::HashOfClient { hash } else { (STATUS_TAG << u32::BITS) | (hash >> u32::BITS) }
    }

    /// Returns the strategy for a message that has this hash.
    #[must_use]
    #[inline]
    pub fn for_hash(self, client_hash: u64) -> Strategy {
        if client_hash >> u32::BITS == STATUS_TAG { Strategy::HashOfClient } else { self }
    }
}

/// Returns the hash that [`Strategy::HashOfClient`] uses. Nodes send it to each other, so all must compute it the same
/// way.
#[must_use]
pub fn hash_of_client(client_id: &str) -> u64 {
    xxh3_64(client_id.as_bytes())
}

/// Returns a hash by which a connection recognizes its will's topic. A collision only keeps a message's member.
#[must_use]
pub fn hash_of_topic(topic: &str) -> NonZeroU32 {
    NonZeroU32::new(xxh3_64(topic.as_bytes()) as u32).unwrap_or(NonZeroU32::MIN)
}

/// The inputs that a selection strategy may use.
#[derive(Clone, Copy, Debug)]
pub struct SelectionInput {
    /// A random number, for [`Strategy::Random`].
    pub random: u64,
    /// A hash of the publisher's client id, for [`Strategy::HashOfClient`].
    pub client_hash: u64,
}

/// One node's view of the members of a shared subscription. `M` identifies either a single session, or a node or inbox
/// group that stands for several subscribers.
#[derive(Debug)]
pub struct Group<M> {
    members: BTreeMap<M, Member>,
    /// The round-robin counter. It is atomic so that selection needs only a shared reference.
    round_robin_counter: AtomicU64,
}

#[derive(Clone, Copy, Debug, Default)]
struct Member {
    weight: u32,
    offline: bool,
}

impl<M> Default for Group<M> {
    fn default() -> Self {
        Group { members: BTreeMap::new(), round_robin_counter: AtomicU64::new(0) }
    }
}

impl<M: Clone> Clone for Group<M> {
    fn clone(&self) -> Self {
        Group {
            members: self.members.clone(),
            round_robin_counter: AtomicU64::new(self.round_robin_counter.load(Ordering::Relaxed)),
        }
    }
}

impl<M: Ord + Clone> Group<M> {
    /// Sets the number of subscribers that this member represents. A weight of 0 removes the member.
    pub fn set(&mut self, member: M, weight: u32) {
        self.set_member(member, weight, false);
    }

    /// Like [`Group::set`], for subscribers that are all offline. They are selected only if no connected member is
    /// available.
    pub fn set_offline(&mut self, member: M, weight: u32) {
        self.set_member(member, weight, true);
    }

    pub(crate) fn set_member(&mut self, member: M, weight: u32, away: bool) {
        if weight == 0 {
            self.members.remove(&member);
        } else {
            let member = self.members.entry(member).or_default();
            member.weight = weight;
            member.offline = away;
        }
    }

    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.members.is_empty()
    }

    #[must_use]
    pub fn contains(&self, member: &M) -> bool {
        self.members.contains_key(member)
    }

    /// Returns each member and whether it is connected.
    pub fn members(&self) -> impl Iterator<Item = (M, bool)> {
        self.members.iter().map(|(member, state)| (member.clone(), !state.offline))
    }

    /// Returns the sum of all member weights.
    #[must_use]
    pub fn weight(&self) -> u64 {
        self.members.values().map(|member| u64::from(member.weight)).sum()
    }

    /// Advances the round robin, and returns its previous position.
    pub fn next_turn(&self) -> u64 {
        self.round_robin_counter.fetch_add(1, Ordering::Relaxed)
    }

    /// Selects the member that receives all messages about one client, preferring connected members. Returns `None` if
    /// the group is empty. `name` must return the same id for a member on every node, so that nodes with the same
    /// membership select the same member.
    pub fn choose_by_affinity(&self, of: Affinity, name: impl Fn(&M) -> u64) -> Option<M> {
        let all_away = self.members.values().all(|state| state.offline);
        let eligible = self.members.iter().filter(|(_, state)| all_away || !state.offline);
        let drawn = |(member, state): &(&M, &Member)| {
            let draws = (0..state.weight.min(AFFINITY_WEIGHT_MAX)).map(|draw_index| {
                let mut candidate = [0; 12];
                candidate[..8].copy_from_slice(&name(member).to_le_bytes());
                candidate[8..].copy_from_slice(&draw_index.to_le_bytes());
                of.score(&candidate)
            });

            draws.max()
        };

        eligible.max_by_key(drawn).map(|(member, _)| member.clone())
    }

    /// Selects a member that is not in `tried`, preferring connected members. Returns `None` if there is none.
    pub fn choose(&self, strategy: Strategy, draw: SelectionInput, tried: &BTreeSet<M>) -> Option<M> {
        self.choose_ranked(strategy, draw, tried, M::clone)
    }

    /// Like [`Group::choose`], for members that different nodes identify by different keys. Hash-based selection picks
    /// the same member on all nodes, provided that `rank` orders the members the same way on all nodes.
    pub fn choose_ranked<K: Ord>(
        &self,
        strategy: Strategy,
        draw: SelectionInput,
        tried: &BTreeSet<M>,
        rank: impl Fn(&M) -> K,
    ) -> Option<M> {
        let untried = || self.members.iter().filter(|(member, _)| !tried.contains(*member));
        let all_away = untried().all(|(_, state)| state.offline);
        let eligible = || untried().filter(|(_, state)| all_away || !state.offline);
        let weight: u64 = eligible().map(|(_, state)| u64::from(state.weight)).sum();
        if weight == 0 {
            return None;
        }

        let mut place = match strategy {
            Strategy::RoundRobin => self.next_turn() % weight,
            Strategy::Random => draw.random % weight,
            Strategy::HashOfClient => draw.client_hash % weight,
        };

        let mut serves = |(member, state): (&M, &Member)| {
            if place < u64::from(state.weight) {
                return Some(member.clone());
            }
            place -= u64::from(state.weight);
            None
        };

        if strategy == Strategy::HashOfClient {
            let mut ranked: Vec<_> = eligible().collect();
            ranked.sort_by_key(|(member, _)| rank(member));
            return ranked.into_iter().find_map(serves);
        }

        eligible().find_map(&mut serves)
    }
}
