//! An index that finds the rules that could match a request.
//!
//! For each action, rules are indexed by exact user name or client id, by first topic level, by a leading `${ClientId}`
//! or `${Username}` in the topic, by name prefix, or by network. All other rules are always candidates. Candidates are
//! returned in evaluation order, so the first match is the same as without the index.

use super::Action;
use super::network::{Netmask, Network};
use super::request::AccessRequest;
use super::rule::Rule;
use rollcall_expression::{TextPattern, TopicPrefix};
use std::collections::BTreeMap;

/// The number of distinct name or network prefix lengths that are indexed. Rules with rarer lengths are scanned
/// linearly.
const PREFIX_LENGTHS_MAX: usize = 6;
/// The maximum number of rule lists that one authorization request looks at: three for exact matches, one for unindexed
/// rules, two for topics that start with a variable, and one per prefix length in each of the three prefix indexes.
const CANDIDATE_LISTS_MAX: usize = 4 + 2 + 3 * PREFIX_LENGTHS_MAX;

/// An index of the policy rules for each action. It refers to a rule by its position in the evaluation order.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(super) struct RuleIndex {
    by_action: [ActionIndex; 3],
    /// The index for connect requests without a client id.
    without_client_id: ActionIndex,
}

/// The index of the rules for one action, as lists of positions in the evaluation order. Every rule is in `all`. It is
/// also in one other list, or in one list for each of its distinct topic prefixes.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
struct ActionIndex {
    all: Vec<u32>,
    by_username: BTreeMap<Box<str>, Vec<u32>>,
    by_client_id: BTreeMap<Box<str>, Vec<u32>>,
    by_first_level: BTreeMap<Box<str>, Vec<u32>>,
    /// Rules with a topic that starts with `${ClientId}`.
    client_id_topics: Vec<u32>,
    /// Rules with a topic that starts with `${Username}`.
    username_topics: Vec<u32>,
    by_username_prefix: PrefixIndex<usize, Box<str>>,
    by_client_id_prefix: PrefixIndex<usize, Box<str>>,
    by_network: PrefixIndex<Netmask, Network>,
    unindexed: Vec<u32>,
}

/// A rule to be indexed, with its position in the evaluation order.
struct IndexEntry<'r> {
    position: u32,
    rule: &'r Rule,
    /// Whether the requests that use this index have a client id (`has_client`) and a topic (`has_topic`).
    has_client: bool,
    has_topic: bool,
}

impl RuleIndex {
    pub(super) fn build(rules: &[Rule]) -> Self {
        let places = |action: Action, has_client: bool| {
            let has_topic = action != Action::Connect;
            let of_action = (0_u32..).zip(rules).filter(|(_, rule)| rule.actions[action as usize]);
            let named = of_action.map(|(position, rule)| IndexEntry { position, rule, has_client, has_topic });
            ActionIndex::build(&named.collect::<Vec<_>>())
        };

        RuleIndex {
            by_action: [Action::Connect, Action::Pub, Action::Sub].map(|action| places(action, true)),
            without_client_id: places(Action::Connect, false),
        }
    }

    /// Returns the positions of the rules that may match, in evaluation order. Does not allocate.
    pub(super) fn candidates(&self, request: &AccessRequest<'_>, client_id: &str, topic: &str) -> Candidates<'_> {
        let of = &self.by_action[request.action as usize];
        let level = topic.split('/').next().unwrap_or(topic);
        let mut lists = Candidates::default();

        // A filter that starts with a wildcard can overlap rules with any first level.
        if matches!(level, "+" | "#") {
            lists.add(&of.all);
            return lists;
        }

        of.add_user_candidates(request, &mut lists);
        lists.add(of.by_client_id.get(client_id).map_or(&[], Vec::as_slice));
        lists.add(of.by_first_level.get(level).map_or(&[], Vec::as_slice));

        // A client id or user name that contains `/` spans several topic levels, so a filter can match its later levels
        // with a wildcard.
        let may_begin_with = |name: &str| topic.starts_with(name) || name.contains('/');
        if may_begin_with(client_id) {
            lists.add(&of.client_id_topics);
        }

        if may_begin_with(request.username) {
            lists.add(&of.username_topics);
        }

        of.by_client_id_prefix.add_candidates(|all, length| all.get(client_id.get(..*length)?), &mut lists);
        lists
    }

    /// Like `candidates`, for a connect request without a client id.
    pub(super) fn candidates_without_client_id(&self, request: &AccessRequest<'_>) -> Candidates<'_> {
        let mut lists = Candidates::default();
        self.without_client_id.add_user_candidates(request, &mut lists);
        lists
    }
}

impl ActionIndex {
    fn build(rules: &[IndexEntry<'_>]) -> Self {
        let mut places =
            ActionIndex { all: rules.iter().map(|named| named.position).collect(), ..ActionIndex::default() };
        let mut rest = Vec::new();
        for named in rules {
            if !places.add_exact(named) {
                rest.push(named);
            }
        }

        let rest = places.by_client_id_prefix.insert_rules(rest, |named| named.client_id_prefix());
        let rest = places.by_username_prefix.insert_rules(rest, |named| prefix_key(named.rule.username.as_ref()));
        let rest = places
            .by_network
            .insert_rules(rest, |named| named.rule.network.map(|network| (network.netmask(), network)));
        places.unindexed = rest.into_iter().map(|named| named.position).collect();
        places
    }

    /// Indexes the rule by exact user name, exact client id or topic prefix. Returns false if it has none of them.
    fn add_exact(&mut self, named: &IndexEntry<'_>) -> bool {
        let IndexEntry { position, rule, has_client, has_topic } = *named;
        if let Some(username) = rule.username.as_ref().and_then(TextPattern::as_literal) {
            self.by_username.entry(username.into()).or_default().push(position);
            return true;
        }

        if let Some(client_id) = rule.client_id.as_ref().filter(|_| has_client).and_then(TextPattern::as_literal) {
            self.by_client_id.entry(client_id.into()).or_default().push(position);
            return true;
        }

        let beginnings: Option<Vec<TopicPrefix<'_>>> =
            rule.resources.iter().map(|resource| resource.prefix()).collect();
        let Some(beginnings) = beginnings.filter(|all| has_topic && !all.is_empty()) else { return false };
        for beginning in beginnings {
            let list = match beginning {
                TopicPrefix::Level(level) => self.by_first_level.entry(level.into()).or_default(),
                TopicPrefix::ClientId => &mut self.client_id_topics,
                TopicPrefix::Username => &mut self.username_topics,
            };
            if list.last() != Some(&position) {
                list.push(position);
            }
        }

        true
    }

    /// Adds the lists of rules that may match the request and are not indexed by client id or topic.
    fn add_user_candidates<'i>(&'i self, request: &AccessRequest<'_>, lists: &mut Candidates<'i>) {
        lists.add(&self.unindexed);
        lists.add(self.by_username.get(request.username).map_or(&[], Vec::as_slice));
        self.by_username_prefix.add_candidates(|all, length| all.get(request.username.get(..*length)?), lists);
        self.by_network.add_candidates(|all, block| all.get(&block.network_of(request.ip)?), lists);
    }
}

impl IndexEntry<'_> {
    fn client_id_prefix(&self) -> Option<(usize, Box<str>)> {
        prefix_key(self.rule.client_id.as_ref().filter(|_| self.has_client))
    }
}

/// Returns the length and the text of the pattern's literal prefix.
fn prefix_key(pattern: Option<&TextPattern>) -> Option<(usize, Box<str>)> {
    pattern.and_then(TextPattern::literal_prefix).map(|text| (text.len(), text.into()))
}

/// Rule positions keyed by a name prefix or a network prefix.
#[derive(Clone, PartialEq, Eq, Debug)]
struct PrefixIndex<L, K> {
    lengths: Vec<L>,
    positions: BTreeMap<K, Vec<u32>>,
}

impl<L, K> Default for PrefixIndex<L, K> {
    fn default() -> Self {
        PrefixIndex { lengths: Vec::new(), positions: BTreeMap::new() }
    }
}

impl<L: Ord, K: Ord> PrefixIndex<L, K> {
    /// Indexes the rules whose name or network prefix has one of the most common lengths, and returns the other rules.
    fn insert_rules<'n, 'r>(
        &mut self,
        rules: Vec<&'n IndexEntry<'r>>,
        key: impl Fn(&IndexEntry<'r>) -> Option<(L, K)>,
    ) -> Vec<&'n IndexEntry<'r>> {
        let mut counts: BTreeMap<L, usize> = BTreeMap::new();
        for (length, _) in rules.iter().filter_map(|named| key(named)) {
            *counts.entry(length).or_default() += 1;
        }

        let mut counts: Vec<(L, usize)> = counts.into_iter().collect();
        counts.sort_by_key(|(_, count)| std::cmp::Reverse(*count));
        self.lengths = counts.into_iter().take(PREFIX_LENGTHS_MAX).map(|(length, _)| length).collect();

        let mut rest = Vec::new();
        for named in rules {
            match key(named) {
                Some((length, key)) if self.lengths.contains(&length) => {
                    self.positions.entry(key).or_default().push(named.position);
                }
                _ => rest.push(named),
            }
        }

        rest
    }

    /// Looks up the request's prefix for each indexed length and adds the resulting lists to `lists`.
    fn add_candidates<'i>(
        &'i self,
        look: impl Fn(&'i BTreeMap<K, Vec<u32>>, &L) -> Option<&'i Vec<u32>>,
        lists: &mut Candidates<'i>,
    ) {
        self.lengths.iter().filter_map(|length| look(&self.positions, length)).for_each(|list| lists.add(list));
    }
}

/// An iterator that merges sorted lists of rule positions.
pub(super) struct Candidates<'a> {
    lists: [&'a [u32]; CANDIDATE_LISTS_MAX],
    count: usize,
}

impl Default for Candidates<'_> {
    fn default() -> Self {
        Candidates { lists: [&[]; CANDIDATE_LISTS_MAX], count: 0 }
    }
}

impl<'a> Candidates<'a> {
    fn add(&mut self, list: &'a [u32]) {
        if !list.is_empty()
            && let Some(free) = self.lists.get_mut(self.count)
        {
            *free = list;
            self.count += 1;
        }
    }
}

impl Iterator for Candidates<'_> {
    type Item = usize;

    fn next(&mut self) -> Option<usize> {
        let lists = self.lists.get_mut(..self.count)?;
        let next = lists.iter().filter_map(|list| list.first()).min().copied()?;
        for list in lists {
            if let [first, rest @ ..] = *list
                && *first == next
            {
                *list = rest;
            }
        }

        usize::try_from(next).ok()
    }
}
