//! An index that finds the rules that could match a request.
//!
//! For each action, rules are indexed by exact user name or client id, by first topic level, by a leading `${ClientId}`
//! or `${Username}` in the topic, by name prefix, or by network. All other rules are always candidates. Candidates are
//! returned in evaluation order, so the first match is the same as without the index.

use super::Action;
use super::network::{Block, Network};
use super::pattern::TextPattern;
use super::request::Request;
use super::rule::Rule;
use super::topic::Beginning;
use std::collections::BTreeMap;

/// The number of distinct name or network prefix lengths that are indexed. Rules with rarer lengths are scanned
/// linearly.
const LENGTHS_MAX: usize = 6;
/// The maximum number of candidate lists per request: three for exact keys, one for unindexed rules, two for topics
/// that start with a variable, and one per prefix length in each of the three prefix indexes.
const LISTS_MAX: usize = 4 + 2 + 3 * LENGTHS_MAX;

/// The positions of the rules, indexed separately for each action.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(super) struct Index {
    of_action: [Places; 3],
    /// The index for connect requests without a client id.
    of_account: Places,
}

/// The rule positions for one action. Besides `all`, each rule is in one list, or in one list per distinct topic
/// prefix.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
struct Places {
    all: Vec<u32>,
    by_username: BTreeMap<Box<str>, Vec<u32>>,
    by_client_id: BTreeMap<Box<str>, Vec<u32>>,
    by_level: BTreeMap<Box<str>, Vec<u32>>,
    /// Rules with a topic that starts with `${ClientId}`.
    by_own_client_id: Vec<u32>,
    /// Rules with a topic that starts with `${Username}`.
    by_own_username: Vec<u32>,
    by_username_beginning: ByLength<usize, Box<str>>,
    by_client_beginning: ByLength<usize, Box<str>>,
    by_network: ByLength<Block, Network>,
    others: Vec<u32>,
}

/// A rule to be indexed, with its position in the evaluation order.
struct Named<'r> {
    place: u32,
    rule: &'r Rule,
    /// Whether lookups provide a client id and a topic, respectively.
    has_client: bool,
    has_topic: bool,
}

impl Index {
    pub(super) fn of(rules: &[Rule]) -> Self {
        let places = |action: Action, has_client: bool| {
            let has_topic = action != Action::Connect;
            let of_action = (0_u32..).zip(rules).filter(|(_, rule)| rule.actions[action as usize]);
            let named = of_action.map(|(place, rule)| Named { place, rule, has_client, has_topic });
            Places::of(&named.collect::<Vec<_>>())
        };
        Index {
            of_action: [Action::Connect, Action::Pub, Action::Sub].map(|action| places(action, true)),
            of_account: places(Action::Connect, false),
        }
    }

    /// Returns the positions of the rules that may match, in evaluation order. Does not allocate.
    pub(super) fn candidates(&self, request: &Request<'_>, client_id: &str, topic: &str) -> Candidates<'_> {
        let of = &self.of_action[request.action as usize];
        let level = topic.split('/').next().unwrap_or(topic);
        let mut lists = Candidates::default();
        // A filter that starts with a wildcard can overlap rules with any first level.
        if matches!(level, "+" | "#") {
            lists.add(&of.all);
            return lists;
        }
        of.of_account(request, &mut lists);
        lists.add(of.by_client_id.get(client_id).map_or(&[], Vec::as_slice));
        lists.add(of.by_level.get(level).map_or(&[], Vec::as_slice));
        // If the name spans several levels, a filter can match it with a wildcard after the first level.
        let may_begin_with = |name: &str| topic.starts_with(name) || name.contains('/');
        if may_begin_with(client_id) {
            lists.add(&of.by_own_client_id);
        }
        if may_begin_with(request.username) {
            lists.add(&of.by_own_username);
        }
        of.by_client_beginning.find(|all, length| all.get(client_id.get(..*length)?), &mut lists);
        lists
    }

    /// Like `candidates`, for a connect request without a client id.
    pub(super) fn candidates_of_account(&self, request: &Request<'_>) -> Candidates<'_> {
        let mut lists = Candidates::default();
        self.of_account.of_account(request, &mut lists);
        lists
    }
}

impl Places {
    fn of(rules: &[Named<'_>]) -> Self {
        let mut places = Places { all: rules.iter().map(|named| named.place).collect(), ..Places::default() };
        let mut rest = Vec::new();
        for named in rules {
            if !places.add_exact(named) {
                rest.push(named);
            }
        }
        let rest = places.by_client_beginning.fill(rest, |named| named.client_beginning());
        let rest = places.by_username_beginning.fill(rest, |named| beginning(named.rule.username.as_ref()));
        let rest = places.by_network.fill(rest, |named| named.rule.network.map(|network| (network.block(), network)));
        places.others = rest.into_iter().map(|named| named.place).collect();
        places
    }

    /// Indexes the rule by exact user name, exact client id or topic prefix. Returns false if it has none of them.
    fn add_exact(&mut self, named: &Named<'_>) -> bool {
        let Named { place, rule, has_client, has_topic } = *named;
        if let Some(username) = rule.username.as_ref().and_then(TextPattern::exact) {
            self.by_username.entry(username.into()).or_default().push(place);
            return true;
        }
        if let Some(client_id) = rule.client_id.as_ref().filter(|_| has_client).and_then(TextPattern::exact) {
            self.by_client_id.entry(client_id.into()).or_default().push(place);
            return true;
        }
        let beginnings: Option<Vec<Beginning<'_>>> =
            rule.resources.iter().map(|resource| resource.beginning()).collect();
        let Some(beginnings) = beginnings.filter(|all| has_topic && !all.is_empty()) else { return false };
        for beginning in beginnings {
            let list = match beginning {
                Beginning::Level(level) => self.by_level.entry(level.into()).or_default(),
                Beginning::ClientId => &mut self.by_own_client_id,
                Beginning::Username => &mut self.by_own_username,
            };
            if list.last() != Some(&place) {
                list.push(place);
            }
        }
        true
    }

    /// Adds the candidates that do not depend on the client id or the topic.
    fn of_account<'i>(&'i self, request: &Request<'_>, lists: &mut Candidates<'i>) {
        lists.add(&self.others);
        lists.add(self.by_username.get(request.username).map_or(&[], Vec::as_slice));
        self.by_username_beginning.find(|all, length| all.get(request.username.get(..*length)?), lists);
        self.by_network.find(|all, block| all.get(&block.of(request.ip)?), lists);
    }
}

impl Named<'_> {
    fn client_beginning(&self) -> Option<(usize, Box<str>)> {
        beginning(self.rule.client_id.as_ref().filter(|_| self.has_client))
    }
}

/// Returns the length and the text of the pattern's literal prefix.
fn beginning(pattern: Option<&TextPattern>) -> Option<(usize, Box<str>)> {
    pattern.and_then(TextPattern::beginning).map(|text| (text.len(), text.into()))
}

/// Rule positions keyed by a name prefix or a network prefix.
#[derive(Clone, PartialEq, Eq, Debug)]
struct ByLength<L, K> {
    lengths: Vec<L>,
    places: BTreeMap<K, Vec<u32>>,
}

impl<L, K> Default for ByLength<L, K> {
    fn default() -> Self {
        ByLength { lengths: Vec::new(), places: BTreeMap::new() }
    }
}

impl<L: Ord, K: Ord> ByLength<L, K> {
    /// Indexes the rules whose key has one of the most common lengths, and returns the other rules.
    fn fill<'n, 'r>(
        &mut self,
        rules: Vec<&'n Named<'r>>,
        key: impl Fn(&Named<'r>) -> Option<(L, K)>,
    ) -> Vec<&'n Named<'r>> {
        let mut counts: BTreeMap<L, usize> = BTreeMap::new();
        for (length, _) in rules.iter().filter_map(|named| key(named)) {
            *counts.entry(length).or_default() += 1;
        }
        let mut counts: Vec<(L, usize)> = counts.into_iter().collect();
        counts.sort_by_key(|(_, count)| std::cmp::Reverse(*count));
        self.lengths = counts.into_iter().take(LENGTHS_MAX).map(|(length, _)| length).collect();
        let mut rest = Vec::new();
        for named in rules {
            match key(named) {
                Some((length, key)) if self.lengths.contains(&length) => {
                    self.places.entry(key).or_default().push(named.place);
                }
                _ => rest.push(named),
            }
        }
        rest
    }

    /// Looks up the request's prefix for each indexed length and adds the resulting lists to `lists`.
    fn find<'i>(
        &'i self,
        look: impl Fn(&'i BTreeMap<K, Vec<u32>>, &L) -> Option<&'i Vec<u32>>,
        lists: &mut Candidates<'i>,
    ) {
        self.lengths.iter().filter_map(|length| look(&self.places, length)).for_each(|list| lists.add(list));
    }
}

/// An iterator that merges sorted lists of rule positions.
pub(super) struct Candidates<'a> {
    lists: [&'a [u32]; LISTS_MAX],
    count: usize,
}

impl Default for Candidates<'_> {
    fn default() -> Self {
        Candidates { lists: [&[]; LISTS_MAX], count: 0 }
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
