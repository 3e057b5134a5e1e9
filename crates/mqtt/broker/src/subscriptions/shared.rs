//! Stores the local members of shared subscriptions and chooses the member that receives a message.
//!
//! A *group* is one shared subscription. Its *key*, also called its name, is its filter with the id of its condition.
//! Groups and sessions are also identified by `u64` numbers that are local to this node.

use crate::{client_session::ClientSession, subscriptions::options::SubscriptionOptions};
use rollcall_routing::{Affinity, Strategy, SubscriptionCondition, is_passed_over, shortest_wait};
use rollcall_types::{QoS, split_share_key};
use smallvec::SmallVec;
use std::{
    collections::{BTreeMap, HashMap, hash_map::RandomState},
    hash::BuildHasher as _,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
};

/// The random draws for a member that can take a message. After them, the next such member is chosen.
const DRAWS_MAX: usize = 8;
/// Maximum members whose loads are compared for one message.
const COMPARED_MEMBERS_MAX: usize = 32;

/// All shared subscription groups with members on this node.
#[derive(Debug, Default)]
pub(crate) struct SharedGroups {
    by_number: BTreeMap<u64, SharedGroup>,
    /// Maps the [`rollcall_types::share_key`] to the group number.
    by_name: HashMap<Arc<str>, u64>,
    /// Maps a session number to the keys of the session's shared subscriptions.
    by_session: HashMap<u64, Vec<Arc<str>>>,
    last_number: u64,
    /// Total number of members in all groups.
    count: usize,
    strategy: Strategy,
    /// The source of randomness for the random strategy. Clients cannot predict its output.
    random_state: RandomState,
}

/// One shared subscription, identified by its group name, filter and condition.
#[derive(Debug)]
struct SharedGroup {
    name: Arc<str>,
    members: Vec<(Arc<ClientSession>, SubscriptionOptions)>,
    round_robin_counter: AtomicUsize,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct JoinOutcome {
    pub(crate) group: u64,
    /// The group is new, so the caller must add its filter to the match table.
    pub(crate) is_new_group: bool,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum LeaveOutcome {
    NotMember,
    MembersRemain,
    /// The last member has left, so the group with this number no longer exists.
    GroupDeleted(u64),
}

/// The members of one group on this node, as they are announced to the other nodes.
pub(crate) struct MemberCounts {
    /// The connected members to which this node delivers directly, or the offline ones if none is connected.
    pub(crate) direct: u32,
    /// True if `direct` counts offline members.
    pub(crate) are_offline: bool,
    /// The members that receive QoS 1 and 2 messages through their inbox.
    pub(crate) with_inbox: u32,
}

impl SharedGroups {
    pub(crate) fn new(strategy: Strategy) -> Self {
        SharedGroups { strategy, ..SharedGroups::default() }
    }

    /// Adds the session to the group with this key, or updates its options if it is a member. Creates a missing group.
    pub(crate) fn join(
        &mut self,
        session: &Arc<ClientSession>,
        key: &str,
        options: SubscriptionOptions,
    ) -> JoinOutcome {
        let (number, is_new_group) = match self.by_name.get(key) {
            Some(number) => (*number, false),
            None => {
                self.last_number += 1;
                self.by_name.insert(Arc::from(key), self.last_number);
                (self.last_number, true)
            }
        };

        let group = self.by_number.entry(number).or_insert_with(|| SharedGroup {
            name: Arc::from(key),
            members: Vec::new(),
            round_robin_counter: AtomicUsize::new(0),
        });

        match group.members.iter_mut().find(|(member, _)| member.number == session.number) {
            Some((_, member_options)) => *member_options = options,
            None => {
                group.members.push((session.clone(), options));
                self.by_session.entry(session.number).or_default().push(group.name.clone());
                self.count += 1;
            }
        }

        JoinOutcome { group: number, is_new_group }
    }

    /// Removes the session from the group with this key, and deletes the group if no member remains.
    pub(crate) fn leave(&mut self, session: u64, key: &str) -> LeaveOutcome {
        let Some(&number) = self.by_name.get(key) else { return LeaveOutcome::NotMember };
        let Some(group) = self.by_number.get_mut(&number) else { return LeaveOutcome::NotMember };
        let Some(index) = group.members.iter().position(|(member, _)| member.number == session) else {
            return LeaveOutcome::NotMember;
        };

        group.members.remove(index);
        self.count -= 1;

        if let Some(keys) = self.by_session.get_mut(&session) {
            keys.retain(|other_key| **other_key != *key);
            if keys.is_empty() {
                self.by_session.remove(&session);
            }
        }

        if !group.members.is_empty() {
            return LeaveOutcome::MembersRemain;
        }

        self.by_number.remove(&number);
        self.by_name.remove(key);
        LeaveOutcome::GroupDeleted(number)
    }

    /// Returns the keys of the session's groups.
    pub(crate) fn filters_of(&self, session: u64) -> &[Arc<str>] {
        self.by_session.get(&session).map_or(&[], Vec::as_slice)
    }

    /// Returns the key and options of the session's shared subscription with this filter.
    pub(crate) fn find(&self, session: u64, filter: &str) -> Option<(&Arc<str>, &SubscriptionOptions)> {
        let key = self.filters_of(session).iter().find(|key| split_share_key(key).0 == filter)?;
        let group = self.by_number.get(self.by_name.get(key)?)?;
        group.members.iter().find(|(member, _)| member.number == session).map(|(_, options)| (key, options))
    }

    /// Returns the group's condition, which all its members have.
    pub(crate) fn condition(&self, group: u64) -> Option<&Arc<SubscriptionCondition>> {
        self.by_number.get(&group)?.members.first()?.1.condition.as_ref()
    }

    /// Returns the keys of a session's shared subscriptions, with their options.
    pub(crate) fn options_of(&self, session: u64) -> impl Iterator<Item = (&str, &SubscriptionOptions)> {
        self.filters_of(session).iter().filter_map(move |key| {
            let group = self.by_number.get(self.by_name.get(key)?)?;
            let (_, options) = group.members.iter().find(|(member, _)| member.number == session)?;
            Some((&**key, options))
        })
    }

    pub(crate) fn sessions_of(&self, key: &str) -> impl Iterator<Item = &Arc<ClientSession>> {
        let group = self.by_name.get(key).and_then(|number| self.by_number.get(number));
        group.into_iter().flat_map(|group| group.members.iter().map(|(member, _)| member))
    }

    pub(crate) fn members_of(&self, group: u64) -> &[(Arc<ClientSession>, SubscriptionOptions)] {
        self.by_number.get(&group).map_or_default(|group| group.members.as_slice())
    }

    /// Returns the connected members, and whether each receives QoS 1 and 2 messages through its inbox.
    pub(crate) fn connected_members(&self, key: &str) -> impl Iterator<Item = (&Arc<ClientSession>, bool)> {
        let group = self.by_name.get(key).and_then(|number| self.by_number.get(number));
        let connected = group.into_iter().flat_map(|group| &group.members).filter(|(member, _)| member.is_connected());
        connected.map(|member| (&member.0, !receives_directly(member, QoS::AtLeastOnce)))
    }

    /// Returns the members of all groups, each with its group's key.
    pub(crate) fn all_members(&self) -> impl Iterator<Item = (&Arc<str>, &Arc<ClientSession>)> {
        self.by_number.values().flat_map(|group| group.members.iter().map(|(member, _)| (&group.name, member)))
    }

    pub(crate) fn len(&self) -> usize {
        self.count
    }

    /// Returns the key of a group.
    pub(crate) fn name(&self, group: u64) -> Option<&Arc<str>> {
        self.by_number.get(&group).map(|group| &group.name)
    }

    /// Returns the number of the group with this key.
    pub(crate) fn number(&self, key: &str) -> Option<u64> {
        self.by_name.get(key).copied()
    }

    /// Counts the members of the group with this key. All counts are 0 if it does not exist.
    pub(crate) fn member_counts(&self, key: &str) -> MemberCounts {
        let mut connected = 0;
        let mut offline = 0;
        let mut with_inbox = 0;
        let group = self.by_name.get(key).and_then(|number| self.by_number.get(number));
        for (member, options) in group.iter().flat_map(|group| &group.members) {
            let is_connected = member.is_connected();
            if member.reads_from_inbox(options.matched_qos()) {
                with_inbox += 1;
            } else if is_connected {
                connected += 1;
            } else {
                offline += 1;
            }
        }

        if connected > 0 {
            MemberCounts { direct: connected, are_offline: false, with_inbox }
        } else {
            MemberCounts { direct: offline, are_offline: offline > 0, with_inbox }
        }
    }

    /// Chooses the member that receives a message, preferring connected members.
    ///
    /// If the message is an event about a client, such as its connect, `affinity` is the hash of that client's id, so
    /// that all its events go to one member. For other messages it is `None`, and the configured strategy chooses. Only
    /// that case uses `client_hash`, the hash of the publisher's client id.
    pub(crate) fn choose_by_affinity(
        &self,
        group: u64,
        qos: QoS,
        affinity: Option<Affinity>,
        client_hash: u64,
    ) -> Option<&(Arc<ClientSession>, SubscriptionOptions)> {
        let Some(affinity) = affinity else {
            let tried = 0;
            return self.choose(group, qos, client_hash, tried);
        };

        // Rendezvous hashing: each member gets a score for this client, and the highest score wins.
        let members = self.by_number.get(&group)?.members.iter().filter(|member| receives_directly(member, qos));
        let score = |(member, _): &&(Arc<ClientSession>, SubscriptionOptions)| {
            affinity.score(member.client_id.as_str().as_bytes())
        };
        let best_connected = members.clone().filter(|(member, _)| member.is_connected()).max_by_key(score);
        best_connected.or_else(|| members.max_by_key(score))
    }

    /// Chooses a member by the configured strategy, preferring connected members that can take the message. Returns
    /// `None` if no member receives this QoS directly from this node.
    ///
    /// `client_hash` is the hash of the publisher's client id. `tried` is the number of members that could not accept
    /// this message.
    pub(crate) fn choose(
        &self,
        group: u64,
        qos: QoS,
        client_hash: u64,
        tried: usize,
    ) -> Option<&(Arc<ClientSession>, SubscriptionOptions)> {
        let group = self.by_number.get(&group)?;
        if let [only] = group.members.as_slice() {
            return receives_directly(only, qos).then_some(only);
        }

        let count = group.members.len();
        let next_turn = || group.round_robin_counter.fetch_add(1, Ordering::Relaxed);

        // The search for a member starts at `start_index`, taken modulo `count`.
        let strategy = self.strategy.for_hash(client_hash);
        let start_index = match strategy {
            Strategy::RoundRobin => next_turn(),
            // Drawing again keeps the member after a slow one from getting that one's share too.
            Strategy::Random => {
                let draw = || index_among(self.random_state.hash_one(next_turn()), count);
                let is_best = |index: &usize| group.steps_to_available_member(*index, qos).is_none_or(|step| step == 0);
                std::iter::repeat_with(draw).take(DRAWS_MAX).find(is_best).unwrap_or_else(draw)
            }
            Strategy::HashOfClient => {
                if let Some(member) = group.connected_member_by_hash(qos, client_hash, tried) {
                    return Some(member);
                }

                // No member is connected, so the search below starts here and finds an offline one.
                index_among(client_hash, count)
            }
        };

        // On the first attempt, skip ahead to a member that has capacity. A retry does not, because that could choose
        // the same member again, whose queue is full. `HashOfClient` does not either, because it ignores the load.
        if tried == 0
            && strategy != Strategy::HashOfClient
            && let Some(step) = group.steps_to_available_member(start_index, qos)
        {
            // Advance the counter past the skipped members. Otherwise the member after a slow one would also get the
            // slow one's turns.
            if step > 0 {
                group.round_robin_counter.fetch_add(step, Ordering::Relaxed);
            }
            return Some(&group.members[start_index.wrapping_add(step) % count]);
        }

        // Take the first connected member from `start_index` on, or else the first offline one.
        let member_at_step = |step: usize| &group.members[start_index.wrapping_add(step) % count];
        let mut members = (0..count).map(member_at_step).filter(|member| receives_directly(member, qos));
        members.clone().find(|(member, _)| member.is_connected()).or_else(|| members.next())
    }
}

impl SharedGroup {
    /// Returns the connected member that the publisher's hash selects, skipping one member per failed attempt. Offline
    /// members are left out, because the publisher's node counted only connected ones when it chose this node.
    fn connected_member_by_hash(
        &self,
        qos: QoS,
        client_hash: u64,
        tried: usize,
    ) -> Option<&(Arc<ClientSession>, SubscriptionOptions)> {
        let mut connected =
            self.members.iter().filter(|member| member.0.is_connected() && receives_directly(member, qos));
        let connected_count = connected.clone().count();
        let shifted_hash = client_hash.wrapping_add(u64::try_from(tried).unwrap_or(0));
        connected.nth(index_among(shifted_hash, connected_count))
    }

    /// Searches the members from the index `first` on, and returns the number of steps to the first connected one that
    /// can take a message at once. If all are busy, it chooses the first whose estimated wait is not much longer than
    /// the shortest. Returns `None` if no connected member receives this QoS directly.
    fn steps_to_available_member(&self, first: usize, qos: QoS) -> Option<usize> {
        let count = self.members.len();

        // The step and the estimated wait of each busy member.
        let mut waits = SmallVec::<(usize, u64), 8>::new();

        for step in 0..count {
            let member = &self.members[first.wrapping_add(step) % count];
            if !member.0.is_connected() || !receives_directly(member, qos) {
                continue;
            }

            let wait_ms = member.0.wait_ms();
            if wait_ms == 0 {
                return Some(step);
            }

            waits.push((step, wait_ms));
            if waits.len() == COMPARED_MEMBERS_MAX {
                break;
            }
        }

        let shortest_ms = shortest_wait(waits.iter().map(|(_, wait_ms)| *wait_ms))?;
        waits.iter().find(|(_, wait_ms)| !is_passed_over(*wait_ms, shortest_ms)).map(|(step, _)| *step)
    }
}

/// Returns true if this node delivers messages of this QoS to the member. Otherwise the member's inbox group does.
fn receives_directly((member, options): &(Arc<ClientSession>, SubscriptionOptions), qos: QoS) -> bool {
    !member.reads_from_inbox(options.matched_qos().min(qos))
}

/// Maps a number to an index below `among`.
fn index_among(number: u64, among: usize) -> usize {
    let among = u64::try_from(among).unwrap_or(u64::MAX).max(1);
    usize::try_from(number % among).unwrap_or(0)
}
