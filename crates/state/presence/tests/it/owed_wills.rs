//! A partition keeps each will until its one sender has confirmed it for the shared subscriptions and the retained store.

use crate::world::{World, client, details, owner, release, round_trip, will};
use rollcall_presence::{
    ClaimDetails, ClientSelection, MaintenanceStep, OWED_WILLS_PER_CLIENT_MAX, Operation, Outcome, OwedSelection,
    PartitionState, RECENT_WILL_MS, SenderReport, WillRecipient, WillReport,
};
use rollcall_types::{DisconnectReason, FeedPosition, Incarnation, NodeId, QoS};
use stateright::{Checker, Model, Property};
use std::hash::{Hash, Hasher};

const DEVICE_NODE: u64 = 9;

fn active(feed_entries_max: u32) -> World {
    let mut world = World::new(feed_entries_max);
    world.housekeep(MaintenanceStep::KeepOwedWills);
    world
}

fn connect(world: &mut World, qos: QoS, retain: bool) -> Outcome {
    let mut will = will("status", 0);
    will.message.qos = qos;
    will.message.retain = retain;

    let details = Box::new(ClaimDetails { will: Some(will), ..details("c") });
    world.operate(owner(DEVICE_NODE, 1), Operation::ClaimWithHistory { details, with_session: false })
}

fn lose_connection(world: &mut World, qos: QoS, retain: bool) {
    connect(world, qos, retain);
    let epoch = world.state.record("c").unwrap().epoch().0;
    world.operate(owner(DEVICE_NODE, 1), release("c", epoch, DisconnectReason::ConnectionLost));
}

fn owed(state: &PartitionState, recipient: WillRecipient) -> Vec<u64> {
    state.owed_wills().after(recipient, FeedPosition::default(), usize::MAX).iter().map(|entry| entry.epoch.0).collect()
}

fn report(world: &mut World, node: u64, report: SenderReport) -> bool {
    world.operate(owner(node, 1), Operation::ReportWill(WillReport::Sender(report))) == Outcome::Changed
}

#[test]
fn each_recipient_is_owed_its_wills_however_short_the_feed_is() {
    let mut world = World::new(1);
    lose_connection(&mut world, QoS::AtLeastOnce, true);
    assert!(world.state.owed_wills().is_empty() && !report(&mut world, 1, SenderReport::Begin));

    world.housekeep(MaintenanceStep::KeepOwedWills);
    for (qos, retain) in [(QoS::AtLeastOnce, false), (QoS::AtMostOnce, true), (QoS::AtMostOnce, false)] {
        lose_connection(&mut world, qos, retain);
    }
    world.restore();

    assert_eq!(owed(&world.state, WillRecipient::Shares), [2]);
    assert_eq!(owed(&world.state, WillRecipient::RetainedStore), [3]);
}

#[test]
fn the_last_will_outlasts_the_feed_until_its_client_returns() {
    let last_wills = |world: &World| {
        let found = world.state.clients().last_wills(&ClientSelection::After(None));
        Vec::from_iter(found.clients.into_iter().map(|(_, will)| will.unwrap().epoch.0))
    };

    let mut world = active(0);
    lose_connection(&mut world, QoS::AtLeastOnce, false);
    lose_connection(&mut world, QoS::AtLeastOnce, false);
    world.restore();
    assert_eq!(last_wills(&world), [2]);

    connect(&mut world, QoS::AtLeastOnce, false);
    connect(&mut world, QoS::AtLeastOnce, false);
    assert_eq!(last_wills(&world), [0; 0]);
}

#[test]
fn the_will_of_a_takeover_is_owed_only_if_it_cannot_be_reissued() {
    let mut world = active(100);
    for qos in [QoS::AtLeastOnce, QoS::AtMostOnce, QoS::AtLeastOnce] {
        connect(&mut world, qos, true);
    }

    assert_eq!(owed(&world.state, WillRecipient::Shares), [0; 0]);
    assert_eq!(owed(&world.state, WillRecipient::RetainedStore), [2]);
}

#[test]
fn a_flapping_client_keeps_its_newest_wills() {
    let mut world = active(1);
    (0..=OWED_WILLS_PER_CLIENT_MAX).for_each(|_| lose_connection(&mut world, QoS::AtLeastOnce, false));

    assert_eq!(owed(&world.state, WillRecipient::Shares), Vec::from_iter(2..=OWED_WILLS_PER_CLIENT_MAX as u64 + 1));
}

#[test]
fn a_reconnect_learns_of_an_old_will_that_is_still_owed_and_a_restore_fires_it() {
    let mut world = active(100);
    lose_connection(&mut world, QoS::AtLeastOnce, false);

    let (last_epoch, clients) = world.state.clone().into_restored(0);
    let mut restored = World::new(100).state;
    restored.restore(last_epoch, clients.collect());
    assert!(restored.next_will_due().is_some());

    world.now += 2 * RECENT_WILL_MS;
    let Outcome::ClaimedWithHistory { history, .. } = connect(&mut world, QoS::AtMostOnce, false) else { panic!() };
    assert!(history.wills[0].is_recent);
}

/// Two nodes compete to send a client's wills to a share, and may fail at any step.
struct Senders;

#[derive(Clone, Debug, PartialEq)]
struct Moment {
    state: PartitionState,
    wills: u64,
    /// What each node is sending, and what it has sent but not confirmed.
    in_flight: [Option<(u64, FeedPosition)>; 2],
    unconfirmed: [Option<FeedPosition>; 2],
    /// The epochs of the wills that the share has received.
    received: Vec<u64>,
    /// A will has arrived although a reconnect no longer waited for it.
    is_late: bool,
}

impl Hash for Moment {
    /// Leaves out the log index and the sequence numbers, which never repeat and decide nothing.
    fn hash<H: Hasher>(&self, hasher: &mut H) {
        let in_flight = self.in_flight.map(|will| will.map(|(epoch, _)| epoch));
        let unconfirmed = self.unconfirmed.map(|position| position.is_some());
        let fenced = [1, 2].map(|node| self.state.fenced_up_to(NodeId(node)).is_some());

        (owed(&self.state, WillRecipient::Shares), self.state.owed_wills().sender(), fenced).hash(hasher);
        (self.wills, in_flight, unconfirmed, &self.received, self.is_late).hash(hasher);
    }
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum Step {
    LoseConnection,
    Begin(u64),
    Start(u64),
    Arrive(u64),
    Confirm(u64),
    End(u64),
    Crash(u64),
}

impl Model for Senders {
    type State = Moment;
    type Action = Step;

    fn init_states(&self) -> Vec<Moment> {
        let state = active(1).state;
        vec![Moment { state, wills: 0, in_flight: [None; 2], unconfirmed: [None; 2], received: vec![], is_late: false }]
    }

    fn actions(&self, moment: &Moment, steps: &mut Vec<Step>) {
        steps.extend((moment.wills < 3).then_some(Step::LoseConnection));
        for node in [1, 2].into_iter().filter(|node| moment.state.fenced_up_to(NodeId(*node)).is_none()) {
            steps.extend(
                [Step::Begin, Step::Start, Step::Arrive, Step::Confirm, Step::End, Step::Crash].map(|to| to(node)),
            );
        }
    }

    fn next_state(&self, moment: &Moment, step: Step) -> Option<Moment> {
        let mut next = moment.clone();
        let mut world = World::of(round_trip(&moment.state));
        let at = |node: u64| node as usize - 1;
        let is_idle = |node| moment.in_flight[at(node)].is_none() && moment.unconfirmed[at(node)].is_none();

        match step {
            Step::LoseConnection => {
                lose_connection(&mut world, QoS::AtLeastOnce, false);
                next.wills += 1;
            }
            Step::Begin(node) => report(&mut world, node, SenderReport::Begin).then_some(())?,
            Step::Start(node) => {
                let owed = moment.state.owed_wills();
                (is_idle(node) && owed.sender() == Some(owner(node, 1))).then_some(())?;
                let oldest = owed.after(WillRecipient::Shares, FeedPosition::default(), 1).pop()?;
                next.in_flight[at(node)] = Some((oldest.epoch.0, oldest.position));
            }
            Step::Arrive(node) => {
                let (epoch, position) = next.in_flight[at(node)].take()?;
                next.received.push(epoch);
                next.unconfirmed[at(node)] = Some(position);
                next.is_late |= !moment.state.owed_wills().has_any(&OwedSelection::OfClient(client("c")));
            }
            Step::Confirm(node) => {
                let sent = vec![(WillRecipient::Shares, next.unconfirmed[at(node)].take()?)];
                report(&mut world, node, SenderReport::Sent(sent));
            }
            Step::End(node) => (is_idle(node) && report(&mut world, node, SenderReport::End)).then_some(())?,
            Step::Crash(node) => {
                world.housekeep(MaintenanceStep::Fence { node: NodeId(node), up_to: Incarnation(1) });
                next.in_flight[at(node)] = None;
                next.unconfirmed[at(node)] = None;
            }
        }

        Some(Moment { state: world.state, ..next })
    }

    fn properties(&self) -> Vec<Property<Self>> {
        vec![
            Property::always("a will is received or still owed", |_, moment: &Moment| {
                let owed = owed(&moment.state, WillRecipient::Shares);
                (1..=moment.wills).all(|epoch| moment.received.contains(&epoch) || owed.contains(&epoch))
            }),
            Property::always("wills arrive in order, and before the client's next message", |_, moment: &Moment| {
                moment.received.is_sorted() && !moment.is_late
            }),
            Property::always("only a crash repeats a will", |_, moment: &Moment| {
                let crashes = [1, 2].iter().filter(|node| moment.state.fenced_up_to(NodeId(**node)).is_some()).count();
                moment.received.windows(2).filter(|pair| pair[0] == pair[1]).count() <= crashes
            }),
            Property::sometimes("a second sender finishes the work", |_, moment: &Moment| {
                moment.received == [1, 2, 2, 3] && moment.state.owed_wills().is_empty()
            }),
        ]
    }
}

#[test]
fn no_order_of_handovers_and_crashes_loses_a_will_or_delivers_it_late() {
    let checker = Senders.checker().spawn_bfs().join();

    checker.assert_properties();
    assert!(checker.is_done());
}
