//! Seeded histories against an oracle that keeps every disconnect and recomputes everything after each step.

use crate::world::{World, fleet, id, patterns, rule, site};
use rollcall_fleets::{Alert, AlertCondition, AlertId, AlertQuery, AlertRule, Fleet, FleetCommand, Lookahead, Mute};
use rollcall_types::DisconnectReason;
use std::collections::{BTreeMap, BTreeSet};

const CLIENTS: [&str; 6] = ["a1", "a2", "a3", "b1", "b2", "b3"];
const OFFLINE: AlertCondition = AlertCondition::Offline { for_s: 10 };
/// The grace period of rules of up to ten seconds.
const GRACE_MS: u64 = 10_000;
const FLEETS: [&str; 3] = ["f", "g", "h"];

/// The names of a rule and a client.
type Key = (String, String);

pub(crate) struct Random(pub(crate) u64);

impl Random {
    pub(crate) fn below(&mut self, limit: u32) -> u32 {
        self.0 = self.0.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        (self.0 >> 33) as u32 % limit
    }

    pub(crate) fn pick<T: Copy>(&mut self, choices: &[T]) -> T {
        choices[self.below(choices.len() as u32) as usize]
    }
}

#[derive(Default)]
struct Oracle {
    retired: BTreeSet<&'static str>,
    /// The disconnects that each rule has seen since the client joined its fleet.
    disconnects: BTreeMap<Key, Vec<u64>>,
    /// The end of the last outage.
    resumed_at: Option<u64>,
    disconnects_count_from: u64,
    open: BTreeSet<Key>,
    announced: BTreeSet<Key>,
    /// What a subscriber knows from the events.
    received: BTreeMap<Key, AlertId>,
    ids: BTreeSet<AlertId>,
}

fn key(alert: &Alert) -> Key {
    (alert.rule.name.clone(), alert.client_id().unwrap().to_string())
}

impl Oracle {
    fn is_member(&self, world: &World, fleet: &str, client: &str) -> bool {
        let Some(Fleet { selector, .. }) = world.definitions.fleet(fleet) else { return false };
        let connection = world.clients.connections.get(client);
        let identity = world.clients.identities.get(client);
        (connection.is_some() || identity.is_some())
            && !self.retired.contains(client)
            && selector.client_ids.iter().all(|it| client.starts_with(it.as_str().trim_end_matches('*')))
            && selector.users.iter().all(|user| connection.is_some_and(|it| it.user == user.as_str()))
            && (selector.properties.is_empty() || identity == Some(&selector.properties))
    }

    fn holds(&self, world: &World, rule: &AlertRule, key: &Key) -> bool {
        let now = world.clients.now.0;
        let is_open = self.open.contains(key);
        match rule.condition {
            AlertCondition::Offline { for_s } => {
                let ms = u64::from(for_s) * 1000;
                let earliest = self.resumed_at.map_or(0, |at| at + GRACE_MS);
                let offline = world.clients.connections.get(key.1.as_str()).filter(|it| it.ended.is_some());
                offline.is_some_and(|it| now >= it.since.0 + ms && (is_open || now >= earliest))
            }
            AlertCondition::Flapping { count, window_s } => {
                let times = self.disconnects.get(key).into_iter().flatten();
                let recent = times.filter(|at| now - **at < u64::from(window_s) * 1000).count() as u32;
                recent >= count || (is_open && recent > count / 2)
            }
            _ => unreachable!(),
        }
    }

    fn remove_rules(&mut self, world: &mut World, prefix: &str) {
        world.definitions.rules.retain(|rule| !rule.name.starts_with(prefix));
        self.disconnects.retain(|key, _| !key.0.starts_with(prefix));
        self.open.retain(|key| !key.0.starts_with(prefix));
        self.announced.retain(|key| !key.0.starts_with(prefix));
    }

    fn step(&mut self, world: &mut World, random: &mut Random) {
        let client = random.pick(&CLIENTS);
        let name = random.pick(&FLEETS);

        let is_online = world.clients.connections.get(client).is_some_and(|it| it.ended.is_none());
        let now = world.clients.now.0;
        let exists = world.definitions.fleet(name).is_some();
        match random.below(24) {
            0 => world.register(client, random.pick(&[None, Some("x"), Some("y")])),
            1 => {
                let mut new = fleet(name, &[random.pick(&["*", "*", "a*", "b*"])]);
                match random.below(4) {
                    0 => new.selector.users = patterns(&["alice"]),
                    1 => new.selector.properties = site("x"),
                    _ => {}
                }

                world.definitions.fleets.retain(|fleet| fleet.name != name);
                world.define(|it| it.fleets.push(new));
            }
            2 if name != "f" => {
                self.remove_rules(world, name);
                world.define(|it| it.fleets.retain(|fleet| fleet.name != name));
            }
            3 | 4 if exists => {
                let flapping =
                    AlertCondition::Flapping { count: 2 + random.below(2), window_s: 30 + random.below(200) };
                let offline = AlertCondition::Offline { for_s: 1 + random.below(10) };

                // Fleets share a device's disconnects, which would make one fleet's alerts depend on another's rules.
                let new = rule(name, if name == "f" { random.pick(&[flapping, offline]) } else { offline });

                // The disconnects that an edited flapping rule knows depend on when they were last trimmed.
                if new.condition != offline {
                    self.remove_rules(world, &new.name);
                    world.define(|_| {});
                }

                world.definitions.rules.retain(|rule| rule.name != new.name);
                world.define(|it| it.rules.push(new));
            }
            5 => {
                let client_id = random.pick(&[None, Some(client)]).map(str::to_owned);
                let until_ms = random.pick(&[None, Some(now + 20_000)]);
                world.define(|it| {
                    it.mutes = vec![Mute { fleet: name.to_owned(), client_id, until_ms, ..Mute::default() }]
                });
            }
            6 => {
                if !is_online && self.is_member(world, name, client) {
                    self.retired.insert(client);
                }
                world.apply(FleetCommand::Retire { fleet: name.to_owned(), client_ids: vec![id(client)] });
            }
            7 => {
                world.pause(40);
                world.apply(FleetCommand::Resume);
                self.disconnects_count_from = now + 45_000;
                self.resumed_at = Some(now + 40_000);
            }
            8 => world.reload(),
            9 if is_online => world.disconnect(client, DisconnectReason::NodeLost),
            _ if is_online => {
                world.disconnect(client, DisconnectReason::KeepaliveTimeout);
                let counts = now >= self.disconnects_count_from;
                for rule in world.definitions.rules.iter().filter(|_| counts) {
                    self.disconnects.entry((rule.name.clone(), client.to_owned())).or_default().push(now);
                }
            }
            _ => {
                self.retired.remove(client);
                world.connect_as(client, random.pick(&["alice", "bob"]), 1);
            }
        }

        let clients = &world.clients;
        self.retired.retain(|it| clients.connections.contains_key(*it) || clients.identities.contains_key(*it));
    }

    /// Returns the open alerts, and whether each is muted.
    fn expected_alerts(&mut self, world: &World) -> BTreeMap<Key, bool> {
        let mut expected = BTreeMap::new();
        for rule in &world.definitions.rules {
            for client in CLIENTS {
                let key = (rule.name.clone(), client.to_owned());
                if !self.is_member(world, &rule.fleet, client) {
                    self.disconnects.remove(&key);
                } else if self.holds(world, rule, &key) {
                    let muted = world.definitions.mutes.iter().any(|mute| {
                        mute.fleet == rule.fleet
                            && mute.client_id.as_deref().is_none_or(|muted| muted == client)
                            && mute.until_ms.is_none_or(|until| world.clients.now.0 < until)
                    });
                    self.announced.extend((!muted).then(|| key.clone()));
                    expected.insert(key, muted);
                }
            }
        }

        self.open = expected.keys().cloned().collect();
        self.announced.retain(|key| expected.contains_key(key));
        expected
    }

    fn check(&mut self, world: &mut World, at: &str) {
        world.lead();

        let expected = self.expected_alerts(world);
        let query = AlertQuery { limit: 100, ..AlertQuery::default() };
        let page = Lookahead::default().read_page(&query, &*world).unwrap();
        let listed: BTreeMap<Key, bool> = page.into_items().iter().map(|alert| (key(alert), alert.muted)).collect();
        assert_eq!(listed, expected, "{at}");

        for change in world.changes.drain(..) {
            let alert = &change.alert;
            if change.cleared.is_some() {
                assert_eq!(self.received.remove(&key(alert)), Some(alert.id), "{at}");
            } else {
                assert!(self.ids.insert(alert.id) && self.received.insert(key(alert), alert.id).is_none(), "{at}");
            }
        }
        assert!(self.received.keys().eq(&self.announced), "{at}");

        for (name, summary) in world.state.summaries(None).fleets {
            let mut counts = [0_u64; 3];
            for client in CLIENTS.into_iter().filter(|client| self.is_member(world, &name, client)) {
                counts[world.clients.connections.get(client).map_or(2, |it| usize::from(it.ended.is_some()))] += 1;
            }
            assert_eq!(world.counts(&name), Some(counts), "{at}");

            for (rule, summary) in summary.rules {
                let muted: Vec<u64> = expected.iter().filter(|it| it.0.0 == rule).map(|it| u64::from(*it.1)).collect();
                let alerts = summary.device_alerts;
                assert_eq!((alerts.open, alerts.muted), (muted.len() as u64, muted.iter().sum::<u64>()), "{at}");
            }
        }
    }
}

#[test]
fn counts_lists_and_events_agree_with_a_naive_oracle() {
    let mut raised = 0;
    for seed in 0..40 {
        let mut world = World::with_rule(OFFLINE);
        let mut oracle = Oracle::default();
        let mut random = Random(seed);
        for step in 0..300 {
            let at = format!("seed {seed}, step {step}");
            oracle.step(&mut world, &mut random);
            oracle.check(&mut world, &at);
            world.pause(u64::from(1 + random.below(3)));
            oracle.check(&mut world, &at);
        }

        raised += oracle.ids.len();
    }
    assert!(raised > 400, "only {raised} alerts");
}
