//! Random histories, with snapshots in between.

use std::collections::BTreeMap;

use proptest::prelude::*;

use crate::naive::{BYTES_MAX, FullCopy, MESSAGES_MAX, Naive, Session, bytes_of};
use crate::world::*;

const CLIENTS: [&str; 3] = ["car", "van", "bus"];
/// In order.
const FILTERS: [&str; 4] = ["#", JOBS, "+", "t"];

/// What happens, to which client, and dice for the details.
type Event = (Kind, usize, [u32; 5]);

#[derive(Clone, Debug)]
enum Kind {
    Attach,
    Detach,
    Fence,
    Delete,
    Subscribe,
    Unsubscribe,
    Publish,
    Report,
    Wait,
    Expire,
    Reassign,
    Snapshot,
}

fn events() -> impl Strategy<Value = Vec<Event>> {
    use Kind::*;

    let kind = prop_oneof![
        3 => Just(Attach),
        2 => Just(Detach),
        5 => Just(Subscribe),
        6 => Just(Publish),
        3 => Just(Report),
        6 => prop::sample::select(vec![Fence, Delete, Unsubscribe, Wait, Wait, Expire, Expire, Reassign, Snapshot]),
    ];

    prop::collection::vec((kind, 0..CLIENTS.len(), prop::array::uniform5(0..12_u32)), 1..120)
}

#[derive(Default)]
struct Pair {
    world: World,
    naive: Naive,
    /// The last of each client.
    attachments: [Attachment; 3],
    /// As a node has followed them.
    routes: BTreeMap<String, Route>,
}

fn qos(die: u32) -> QoS {
    [AtMostOnce, AtLeastOnce, ExactlyOnce, ExactlyOnce][die as usize % 4]
}

impl Pair {
    fn act(&mut self, (kind, who, [a, b, c, d, e]): Event) {
        let Pair { world, naive, attachments, .. } = self;
        let client_id = client(CLIENTS[who]);
        let attachment = attachments[who];
        let epoch = world.index().0;
        let filter = FILTERS[a as usize % FILTERS.len()];
        world.node = NodeId(u64::from(e % 2));

        match (kind, naive.sessions.get_mut(&client_id).filter(|session| session.node.is_some())) {
            (Kind::Attach, _) => {
                let attach = Attach { session: Epoch((a == 0).into()), ..connection(CLIENTS[who], epoch) };
                let resumed = naive.attach(&attach, world.node);
                let found = world.attach(attach);
                let session = &naive.sessions[&client_id];
                assert_eq!((found.resumed, found.sent_below, found.next), (resumed, session.sent, session.next));
                assert!(found.subscriptions.iter().eq(session.subscriptions.values()));

                attachments[who] = found.attachment;
            }
            (Kind::Detach, Some(session)) => {
                world.detach(attachment, a.into(), b);
                session.detach(a.into(), naive.now + u64::from(b) * 1000);
                if b == 0 {
                    naive.end(&client_id);
                }
            }
            (Kind::Fence, _) => {
                world.fence();
                let fenced = naive.sessions.values_mut().filter(|session| session.node == Some(world.node));
                fenced.for_each(|session| session.detach(u64::MAX, naive.now + 10_000));
            }
            (Kind::Delete, _) => {
                world.housekeep(InboxMaintenance::Delete(client_id.clone(), Epoch(epoch)));
                naive.end(&client_id);
            }
            (Kind::Subscribe, Some(session)) => {
                let no_local = c < 4;
                let retain_as_published = d < 6;
                let subscription_id = NonZeroU32::new(e / 4);
                let new =
                    Subscription { no_local, retain_as_published, subscription_id, ..subscription(filter, qos(b)) };
                world.subscribe(attachment, new.clone());
                session.subscriptions.insert(filter.into(), new);
            }
            (Kind::Unsubscribe, Some(session)) => {
                world.operate(Operation::Unsubscribe(attachment, vec![filter.into()]));
                session.subscriptions.remove(filter);
            }
            (Kind::Publish, _) => {
                let both = [(0, a), (1, b)].map(|(ordinal, die)| {
                    let mut one =
                        publish(["t", "jobs", "t/u"][die as usize % 3], &format!("{epoch}.{ordinal}"), qos(die));
                    let message = Arc::make_mut(&mut one.message);
                    message.retain = c < 6;
                    message.properties.expiry_s = (d < 6).then_some(d);

                    if message.topic == "jobs" {
                        one.to.shared = vec![JOBS.into()];
                        one.to.choice = MemberChoice::ByHash(epoch);
                    }

                    one.publisher = Some((client_id.clone(), Epoch(epoch)));
                    naive.publish(&one);
                    Operation::Publish(one)
                });
                world.operate_all(both.into());
            }
            (Kind::Report, Some(session)) => {
                let near = |die: u32| session.queue.first().map_or(0, |first| first.number) + u64::from(die / 3);
                let line =
                    Progress { finished: vec![near(b)], received: vec![near(c)], ..below(attachment, near(a / 2)) };
                session.report(&line);
                world.report(line);
            }
            (Kind::Wait, _) => {
                naive.now += u64::from(a / 2) * 1000;
                world.now = ClusterTime(naive.now);
            }
            (Kind::Expire, _) => {
                world.housekeep(InboxMaintenance::Expire(u32::MAX));
                naive.expire();
                assert!(world.state.next_expiry().is_none_or(|at| at > world.now));
            }
            (Kind::Reassign, _) => {
                world.housekeep(InboxMaintenance::Reassign(JOBS.into()));
                naive.reassign();
            }
            (Kind::Snapshot, _) => world.state = world.reloaded(),
            (_, None) => assert_eq!(world.detach(attachment, a.into(), 0), Outcome::Stale),
        }
    }

    /// Acts, and follows the changes as a node does.
    fn follow(&mut self, event: Event) {
        let before = self.world.index();
        let attachments = self.attachments;
        let nodes = CLIENTS.map(|name| self.naive.sessions.get(name).and_then(|session| session.node));
        let end_of = |world: &World, attachment| {
            let ask = InboxReadRequest {
                reader: Reader::Connection(attachment),
                from: 0,
                max_messages: u32::MAX,
                max_bytes: u32::MAX,
            };

            world.state.read(&ask, world.now).map(|page| page.next)
        };

        let ends = attachments.map(|attachment| end_of(&self.world, attachment));
        let knows_itself = matches!(event.0, Kind::Detach);
        self.act(event);
        for ((attachment, node), end) in attachments.into_iter().zip(nodes).zip(ends) {
            if let Some(woken) = node.and_then(|node| self.world.state.changes_after(node, before).attachments) {
                assert_eq!(woken.contains(&attachment), end != end_of(&self.world, attachment) && !knows_itself);
            }
        }

        let changes = self.world.state.route_changes(before, 1).unwrap();
        self.routes.extend(changes.routes.into_iter().map(|route| (route.filter.clone(), route)));
        self.routes.retain(|_, route| route.count > 0);
    }

    fn copies(&self, reader: Reader) -> Vec<FullCopy> {
        let copy = |item: Item<LogPosition>| {
            let Item { number, message, qos, retain, subscription_ids, shared, expires_in_ms, relay } = item;
            let message = message.map(|place| Message::clone(&self.world.message(place)));
            Item { number, message, qos, retain, subscription_ids, shared, expires_in_ms, relay }
        };
        self.world.items(reader).into_iter().map(copy).collect()
    }

    fn compare(&self) {
        let naive = &self.naive;
        let state = &self.world.state;
        for (client_id, session) in &naive.sessions {
            let mut queue = session.queue.clone();
            queue.iter_mut().flat_map(|copy| &mut copy.expires_in_ms).for_each(|at| *at = at.saturating_sub(naive.now));
            assert_eq!(self.copies(Reader::Client(client_id.clone())), queue);
        }
        assert_eq!(distinct(&self.copies(Reader::Orphans)), distinct(&naive.orphans));

        let all = || naive.sessions.values().flat_map(|session| &session.queue).chain(&naive.orphans);
        let away: Vec<&Session> = naive.sessions.values().filter(|session| session.node.is_none()).collect();
        let sessions = naive.sessions.len() as u64;

        let messages = all().count() as u64;
        let needed_bytes: u64 = distinct(all()).values().sum();
        let counts = InboxStats {
            sessions,
            offline_sessions: away.len() as u64,
            offline_subscriptions: away.iter().map(|session| session.subscriptions.len() as u64).sum(),
            messages,
            bytes: needed_bytes + 32 * messages + 1024 * sessions,
            dropped_full: naive.dropped_full,
            dropped_expired: naive.dropped_expired,
        };
        assert_eq!(state.counts(), counts);

        let needed = state.needed_entries(LogIndex(0), usize::MAX);
        assert_eq!(needed.iter().map(|(_, bytes)| bytes).sum::<u64>(), needed_bytes);
        assert_eq!(needed.iter().flat_map(|(index, _)| state.needed_ordinals(*index)).count(), distinct(all()).len());

        let routes: Vec<_> = FILTERS.iter().filter_map(|filter| naive.route(filter)).collect();
        assert_eq!(state.routes("", usize::MAX), routes);
        assert!(self.routes.values().eq(&routes));
    }
}

/// The bytes of each message, by its payload.
fn distinct<'a>(copies: impl IntoIterator<Item = &'a FullCopy>) -> BTreeMap<&'a [u8], u64> {
    copies.into_iter().flat_map(|copy| &copy.message).map(|one| (one.payload.as_slice(), bytes_of(one))).collect()
}

/// What the naive rules leave out, with no regard for what a node would say when.
fn anything(world: &mut World, attachment: &mut Attachment, (kind, who, [a, b, c, ..]): Event) {
    let name = CLIENTS[who];
    let epoch = world.index().0;
    let one = Publish { id: c.into(), ..if b < 6 { expiring(job("j", qos(c)), b) } else { retained("t", "r") } };
    let messages = vec![(b.into(), None), (c.into(), Some(direct("i", c.into())))];
    let import = Import { messages, sent_below: a.into(), awaiting_pubrel: vec![], is_last: a < 5 };
    world.now = world.now.plus_ms(u64::from(c) * 77);

    let outcome = match kind {
        Kind::Attach => {
            let attach = Attach { expects_import: a < 6, session: Epoch(0), ..connection(name, epoch) };
            world.operate(Operation::Attach(attach.into()))
        }
        Kind::Detach => world.detach(*attachment, a.into(), b),
        Kind::Fence => world.fence(),
        Kind::Delete => world.housekeep(InboxMaintenance::Revoke(
            client(name),
            world.state.epoch_of(&client(name)).unwrap_or_default(),
            "#".into(),
        )),
        Kind::Subscribe => world.subscribe(
            *attachment,
            if a < 6 { with_retained("#") } else { subscription(FILTERS[b as usize % 2], qos(c)) },
        ),
        Kind::Unsubscribe => world.operate(Operation::Unsubscribe(*attachment, vec![FILTERS[b as usize % 2].into()])),
        Kind::Publish => world.operate_all(vec![accept(*attachment, one.clone()), Operation::Publish(one)]),
        Kind::Report if a < 7 => world.operate(Operation::Import(*attachment, import.into())),
        Kind::Report => world.report(Progress {
            received: vec![c.into()],
            released: vec![NonZeroU16::MIN],
            ..below(*attachment, b.into())
        }),
        Kind::Wait => world.operate(copy(*attachment, &["s", "t"])),
        Kind::Expire => world.housekeep(InboxMaintenance::Expire(1)),
        Kind::Reassign if world.state.policy().is_some() => world.housekeep(match a % 4 {
            0 => InboxMaintenance::DropsReported(vec![client(name)]),
            1 => InboxMaintenance::Relayed(InboxGroup(3), u64::MAX),
            _ => {
                let capacity = Capacity { messages: b.into(), bytes: 200 };
                let transfer = Transfer { filter: JOBS.into(), to: InboxGroup(3), capacity, from_offline: c > 2 };
                InboxMaintenance::Transfer(transfer.into())
            }
        }),
        Kind::Reassign => world.housekeep(InboxMaintenance::Reassign(JOBS.into())),
        Kind::Snapshot => world.housekeep(restore((a / 6).into(), name)),
    };

    if let Outcome::Attached(attached) = outcome {
        *attachment = attached.attachment;
    }
}

proptest! {
    #[test]
    fn the_group_matches_a_model_with_full_message_copies(events in events()) {
        let mut pair = Pair { world: World::limited(MESSAGES_MAX, BYTES_MAX, u64::MAX), ..Pair::default() };
        pair.naive.now = 1_700_000_000_000;
        pair.world.now = ClusterTime(pair.naive.now);
        for event in events {
            pair.follow(event);
            pair.compare();
        }
    }

    #[test]
    fn replicas_of_a_full_group_agree_and_leak_nothing(
        events in events(),
        policy in prop::sample::select(vec![QueuePolicy::DropNewest, QueuePolicy::DropOldest, QueuePolicy::Reject]),
        format_7_from in 0..80_usize,
    ) {
        let mut world = World::limited(6, 2000, 7000);
        let mut attachments = [Attachment(0); 3];
        for (count, event) in events.into_iter().enumerate() {
            if count == format_7_from {
                world.housekeep(InboxMaintenance::SetPolicy(policy));
            }
            anything(&mut world, &mut attachments[event.1], event);
        }

        for name in CLIENTS {
            world.housekeep(InboxMaintenance::Delete(client(name), Epoch(u64::MAX)));
        }

        world.housekeep(InboxMaintenance::RemoveOrphans(u64::MAX));
        world.housekeep(InboxMaintenance::Unpark(JOBS.into(), u64::MAX));
        world.housekeep(InboxMaintenance::Relayed(InboxGroup(3), u64::MAX));
        prop_assert_eq!(InboxStats { dropped_full: 0, dropped_expired: 0, ..world.state.counts() }, InboxStats::default());
        prop_assert_eq!(world.state.execute_query(&filters("", ""), world.now), InboxQueryResponse::Filters(vec![]));
    }
}
