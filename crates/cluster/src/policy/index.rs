//! Which rules a request can match at all: those of its action that name its user, its client, the first level of its topic,
//! the beginning of one of the names, or its network, those of topics that begin with its own names, and those that name none
//! of them. In the order of evaluation, so that the first match stays the first.

use super::Action;
use super::network::{Block, Network};
use super::pattern::TextPattern;
use super::request::Request;
use super::rule::Rule;
use super::topic::Beginning;
use std::collections::BTreeMap;

/// Lengths of beginnings, and of networks, that are looked up; rules of rarer ones are looked at one by one.
const LENGTHS_MAX: usize = 6;
/// Lists that one request can have: four of what is named exactly or not at all, two of its own topics, and those of the
/// lengths.
const LISTS_MAX: usize = 4 + 2 + 3 * LENGTHS_MAX;

/// Places of rules by what they name, for each action.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(super) struct Index {
    of_action: [Places; 3],
    /// For an account that connects as whichever client.
    of_account: Places,
}

/// Each place is in one of these, or in some lists of what topics begin with.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
struct Places {
    all: Vec<u32>,
    by_username: BTreeMap<Box<str>, Vec<u32>>,
    by_client_id: BTreeMap<Box<str>, Vec<u32>>,
    by_level: BTreeMap<Box<str>, Vec<u32>>,
    /// Topics begin with the client id of the request.
    by_own_client_id: Vec<u32>,
    /// Topics begin with its user name.
    by_own_username: Vec<u32>,
    by_username_beginning: ByLength<usize, Box<str>>,
    by_client_beginning: ByLength<usize, Box<str>>,
    by_network: ByLength<Block, Network>,
    others: Vec<u32>,
}

/// What a rule says of the names that are looked up.
struct Named<'r> {
    place: u32,
    rule: &'r Rule,
    /// Whether the client and the topic are known when it is looked up.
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

    /// Places of the rules that may match, in order. Allocates nothing.
    pub(super) fn candidates(&self, request: &Request<'_>, client_id: &str, topic: &str) -> Candidates<'_> {
        let of = &self.of_action[request.action as usize];
        let level = topic.split('/').next().unwrap_or(topic);
        let mut lists = Candidates::default();
        // A filter that begins with a wildcard touches rules of every first level.
        if matches!(level, "+" | "#") {
            lists.add(&of.all);
            return lists;
        }
        of.of_account(request, &mut lists);
        lists.add(of.by_client_id.get(client_id).map_or(&[], Vec::as_slice));
        lists.add(of.by_level.get(level).map_or(&[], Vec::as_slice));
        // Behind the first level a filter may have a wildcard where the name goes on.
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

    /// The same for an account that connects as whichever client.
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

    /// `false` where the rule names nothing exactly.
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

    /// What is found without the client and the topic.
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

/// What all texts begin with that the pattern matches, with its length.
fn beginning(pattern: Option<&TextPattern>) -> Option<(usize, Box<str>)> {
    pattern.and_then(TextPattern::beginning).map(|text| (text.len(), text.into()))
}

/// Places by a key of some length: of a text its beginning, of an address its network.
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
    /// Takes those that have a key of one of the commonest lengths, and gives back the others.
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

    /// The lists of what the request has at each length.
    fn find<'i>(
        &'i self,
        look: impl Fn(&'i BTreeMap<K, Vec<u32>>, &L) -> Option<&'i Vec<u32>>,
        lists: &mut Candidates<'i>,
    ) {
        self.lengths.iter().filter_map(|length| look(&self.places, length)).for_each(|list| lists.add(list));
    }
}

/// Sorted lists of places, read as one.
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
