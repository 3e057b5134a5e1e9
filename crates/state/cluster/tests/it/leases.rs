//! A node's lease is over before the leader retires its incarnation, whatever the clocks and the network do.

use crate::notation::directory;
use proptest::prelude::*;
use rollcall_cluster::{
    BootstrapMember, CLOCK_RATE_ERROR_PER_MILLE, ClusterBootstrap, ClusterChange, ClusterCommand, ClusterOutcome,
    ClusterState, LEASE_MS_MAX, LEASE_MS_MIN, LeaseDecision, LeaseTable, LeaseTerms, LivenessChange, NodeAddresses,
    NodeLease, ReceivedHeartbeat, invariants,
};
use rollcall_types::{BootTime, ClusterTime, Incarnation, LogIndex, NodeId, NodeName, Owner, PartitionId};

const NODE: NodeId = NodeId(1);
const FIRST: Incarnation = Incarnation(1);
const OWNER: Owner = Owner { node: NODE, incarnation: FIRST };
const RETIRED: ClusterChange = ClusterChange::Retire { node: NODE, up_to: FIRST };

fn terms(lease_ms: u32) -> LeaseTerms {
    LeaseTerms::new(lease_ms).unwrap()
}

/// A cluster of so many nodes, which all have their first incarnation, and a leader that goes by the clock of the cluster.
struct World {
    state: ClusterState,
    index: u64,
    table: LeaseTable,
}

impl World {
    fn new(lease_ms: u32, nodes: u64) -> World {
        let member = |id: u64| BootstrapMember {
            id: NodeId(id),
            name: NodeName(format!("n{id}")),
            directory: directory(u8::try_from(id).unwrap()),
            addresses: NodeAddresses::default(),
        };

        let founding = ClusterBootstrap {
            cluster_id: "c".to_owned(),
            name: "lab".to_owned(),
            partitions: 1,
            replicas: 1,
            lease_ms,
            members: (1..=nodes).map(member).collect(),
            placement: [(PartitionId(0), vec![NODE])].into(),
            users: Vec::new(),
            policies: Vec::new(),
            offline_record_keep_s: 1,
        };

        let mut world = World { state: ClusterState::default(), index: 0, table: LeaseTable::default() };
        world.apply(ClusterChange::Form(Box::new(founding)));
        (1..=nodes).for_each(|node| world.register(NodeId(node)));
        world.table.became_leader(BootTime(0));
        world
    }

    fn apply(&mut self, change: ClusterChange) -> ClusterOutcome {
        self.index += 1;
        self.state.apply(LogIndex(self.index), ClusterCommand { at: ClusterTime(0), change })
    }

    fn register(&mut self, node: NodeId) {
        let after = self.state.last_incarnation(node);
        let directory = self.state.member(node).unwrap().directory;
        let addresses = NodeAddresses::default();
        let outcome = self.apply(ClusterChange::RegisterIncarnation { node, directory, addresses, after });
        assert_eq!(outcome, ClusterOutcome::Registered { incarnation: Incarnation(after.0 + 1) });
    }

    fn beat(&mut self, owner: Owner, at: u64) -> LeaseDecision {
        self.beat_wanting(owner, at, 0)
    }

    fn beat_wanting(&mut self, owner: Owner, at: u64, configured_lease_ms: u32) -> LeaseDecision {
        self.table
            .heartbeat(ReceivedHeartbeat { owner, at: BootTime(at), configured_lease_ms, process: None }, &self.state)
    }

    /// What the leader finds at this time, without getting it into the log.
    fn look(&mut self, now: u64) -> Vec<ClusterChange> {
        self.table.tick(BootTime(now), &self.state)
    }

    /// Looks every 100 ms; what is found is committed at once, up to the first retirement, whose time it returns.
    fn ticked(&mut self, from: u64, to: u64) -> Option<u64> {
        for now in (from..=to).step_by(100) {
            for change in self.look(now) {
                let is_over = matches!(change, ClusterChange::Retire { .. });
                self.apply(change);
                if is_over {
                    return Some(now);
                }
            }
        }

        None
    }

    /// Another node leads, which has been there all along.
    fn elect(&mut self, now: u64) {
        self.table.stepped_down();
        assert_eq!(self.look(now), []);
        self.table.became_leader(BootTime(now));
    }
}

#[test]
fn a_silent_node_is_retired_one_lease_and_margin_after_its_last_heartbeat() {
    let mut world = World::new(5_000, 1);
    assert_eq!(world.ticked(0, 1_000), None);
    assert_eq!(world.beat(OWNER, 1_000), LeaseDecision::Acknowledged(terms(5_000)));
    assert_eq!(world.ticked(1_100, 60_000), Some(6_500));
    assert_eq!(world.beat(OWNER, 6_600), LeaseDecision::Retired);
}

#[test]
fn a_new_leader_continues_the_lease_timeout_of_its_predecessor() {
    let mut world = World::new(5_000, 1);
    assert_eq!(world.beat(OWNER, 1_000), LeaseDecision::Acknowledged(terms(5_000)));
    assert_eq!(world.ticked(1_100, 4_000), None);
    assert!(world.state.silence_of(OWNER).noted_ms == Some(1_300));

    // One leader after the other, each for a moment.
    for now in (4_000..6_400).step_by(300) {
        world.elect(now);
        assert_eq!(world.ticked(now, now + 200), None);
    }

    world.elect(6_400);

    // It had met the entry one look after the leader that wrote it.
    assert_eq!(world.ticked(6_400, 60_000), Some(6_600));
}

#[test]
fn a_new_leader_that_finds_nothing_in_the_log_waits_before_it_retires_anyone() {
    let mut world = World::new(5_000, 1);
    assert_eq!(world.ticked(0, 1_200), None);
    world.elect(1_200);
    assert_eq!(world.ticked(1_200, 60_000), Some(6_700));
    world.table.stepped_down();
    assert_eq!(world.look(90_000), []);
}

#[test]
fn a_paused_leader_counts_the_elapsed_time() {
    let mut world = World::new(5_000, 1);
    assert_eq!(world.beat(OWNER, 100), LeaseDecision::Acknowledged(terms(5_000)));
    assert_eq!(world.ticked(100, 1_000), None);
    assert_eq!(world.look(5_600), [RETIRED], "nobody acknowledged anything meanwhile");
}

#[test]
fn a_silent_node_is_acknowledged_after_its_recovery_is_committed() {
    let mut world = World::new(5_000, 1);
    assert_eq!(world.beat(OWNER, 0), LeaseDecision::Acknowledged(terms(5_000)));

    let found = world.look(1_250);
    let silent = LivenessChange::Silent { owner: OWNER, number: 1, silent_ms: 1_250 };
    assert_eq!(found, [ClusterChange::Liveness(Box::new(silent))]);

    // It is on its way into the log, and may get there at any time.
    assert_eq!(world.beat(OWNER, 1_300), LeaseDecision::MustEndSilence(1));

    let heard = || ClusterChange::Liveness(Box::new(LivenessChange::Heard { owner: OWNER, number: 1 }));
    assert_eq!(world.apply(heard()), ClusterOutcome::Done);
    assert_eq!(world.beat(OWNER, 1_300), LeaseDecision::Acknowledged(terms(5_000)));

    // What comes late says nothing about now.
    assert_eq!(world.apply(found[0].clone()), ClusterOutcome::Unchanged);
    assert_eq!(world.ticked(1_400, 2_400), None);
    assert_eq!(world.ticked(2_500, 60_000), Some(6_800));

    // The same where another leader had noted it.
    let mut world = World::new(5_000, 1);
    assert_eq!(world.ticked(0, 2_000), None);

    world.elect(2_000);
    assert_eq!(world.beat(OWNER, 2_100), LeaseDecision::MustEndSilence(1));
    assert_eq!(world.apply(heard()), ClusterOutcome::Done);
    assert_eq!(world.beat(OWNER, 2_100), LeaseDecision::Acknowledged(terms(5_000)));
    assert_eq!(world.ticked(2_200, 60_000), Some(7_600));
}

#[test]
fn an_expired_lease_is_not_renewed() {
    let mut world = World::new(5_000, 1);
    assert_eq!(world.look(0), []);
    assert_eq!(world.look(5_500), [RETIRED]);

    // Its retirement may be under way: an acknowledgement now would let it serve beyond.
    assert_eq!(world.beat(OWNER, 5_550), LeaseDecision::Refused);
    assert_eq!(world.look(5_600), [RETIRED]);

    // The next incarnation is another matter.
    world.apply(RETIRED);
    world.register(NODE);

    let second = Owner { incarnation: Incarnation(2), ..OWNER };
    assert_eq!(world.beat(second, 5_650), LeaseDecision::Acknowledged(terms(5_000)));
    assert_eq!(world.look(5_700), []);
    assert_eq!(world.beat(OWNER, 5_700), LeaseDecision::Retired);
    assert_eq!(world.ticked(5_700, 60_000), Some(11_200));
}

#[test]
fn a_heartbeat_from_before_the_term_counts_from_the_term_start() {
    let mut world = World::new(5_000, 1);
    world.elect(1_000);
    // Another leader may have acknowledged a later one.
    assert_eq!(world.beat(OWNER, 200), LeaseDecision::Acknowledged(terms(5_000)));
    assert_ne!(world.look(6_499), [RETIRED]);
    assert_eq!(world.look(6_500), [RETIRED]);
}

#[test]
fn the_leader_uses_the_longer_lease_while_the_duration_changes() {
    let mut world = World::new(3_000, 2);
    let other = Owner { node: NodeId(2), incarnation: FIRST };

    // One file was changed; the other one comes later.
    assert_eq!(world.beat_wanting(OWNER, 100, 15_000), LeaseDecision::Acknowledged(terms(3_000)));
    assert_eq!(world.beat_wanting(other, 100, 3_000), LeaseDecision::Acknowledged(terms(3_000)));
    assert_eq!(world.look(200), []);
    assert_eq!(world.beat_wanting(other, 300, 15_000), LeaseDecision::Acknowledged(terms(3_000)));

    let set = |lease_ms| ClusterChange::Liveness(Box::new(LivenessChange::SetLease { lease_ms }));
    assert_eq!(world.look(400), [set(15_000)]);

    world.apply(set(15_000));
    assert_eq!((world.state.granted_lease_ms(), world.state.longest_lease_ms()), (15_000, 15_000));
    assert_eq!(world.beat_wanting(OWNER, 500, 15_000), LeaseDecision::Acknowledged(terms(15_000)));
    assert_eq!(world.beat_wanting(other, 500, 15_000), LeaseDecision::Acknowledged(terms(15_000)));

    // And back: whoever was granted the longer one may hold it for as long as it lasts.
    for owner in [OWNER, other] {
        _ = world.beat_wanting(owner, 600, 4_000);
    }
    assert_eq!(world.look(700), [set(4_000)]);

    world.apply(set(4_000));
    assert_eq!((world.state.granted_lease_ms(), world.state.longest_lease_ms()), (4_000, 15_000));

    let mut settled_at = None;
    for now in (800..40_000).step_by(100) {
        for owner in [OWNER, other] {
            assert_eq!(world.beat_wanting(owner, now, 4_000), LeaseDecision::Acknowledged(terms(4_000)));
        }

        for change in world.look(now) {
            world.apply(change);
            settled_at = settled_at.or(Some(now));
        }
    }
    assert_eq!((settled_at, world.state.longest_lease_ms()), (Some(800 + 15_500), 4_000));
}

#[test]
fn a_lease_runs_from_the_sending_of_the_last_acknowledged_heartbeat() {
    let mut lease = NodeLease::new(terms(5_000));
    assert_eq!((lease.incarnation(), lease.valid_until()), (None, None));

    lease.start_incarnation(FIRST);
    assert!(!lease.may_serve(FIRST, BootTime(0)), "not before the first acknowledgement");
    assert!(!lease.check_ended(BootTime(90_000)), "nor is there a lease to run out");
    assert!(lease.record_acknowledgement(FIRST, BootTime(1_000), terms(5_000), BootTime(1_800)));
    assert_eq!(lease.valid_until(), Some(BootTime(6_000)));

    assert!(
        lease.record_acknowledgement(FIRST, BootTime(500), terms(5_000), BootTime(1_900)),
        "a late acknowledgement shortens nothing"
    );
    assert_eq!(lease.valid_until(), Some(BootTime(6_000)));
    assert!(lease.may_serve(FIRST, BootTime(5_999)));
    assert!(!lease.may_serve(FIRST, BootTime(6_000)));
    assert!(!lease.may_serve(Incarnation(2), BootTime(2_000)), "the lease is this incarnation's only");
}

#[test]
fn an_expired_incarnation_never_revives() {
    let mut lease = NodeLease::new(terms(5_000));
    lease.start_incarnation(FIRST);
    assert!(lease.record_acknowledgement(FIRST, BootTime(0), terms(5_000), BootTime(10)));

    // The machine was suspended; the first thing it handles afterwards is an acknowledgement.
    assert!(!lease.record_acknowledgement(FIRST, BootTime(4_999), terms(5_000), BootTime(5_000)));
    assert!(!lease.record_acknowledgement(FIRST, BootTime(5_100), terms(5_000), BootTime(5_200)));
    assert_eq!(lease.valid_until(), None);

    lease.start_incarnation(FIRST);
    assert!(
        !lease.record_acknowledgement(FIRST, BootTime(5_300), terms(5_000), BootTime(5_400)),
        "not even when started again"
    );

    lease.start_incarnation(Incarnation(2));
    assert!(lease.record_acknowledgement(Incarnation(2), BootTime(5_500), terms(5_000), BootTime(5_600)));

    lease.revoke();
    assert!(!lease.record_acknowledgement(Incarnation(2), BootTime(5_700), terms(5_000), BootTime(5_800)));
}

#[test]
fn an_acknowledgement_that_arrives_after_its_own_lease_starts_nothing() {
    let mut lease = NodeLease::new(terms(5_000));
    lease.start_incarnation(FIRST);
    assert!(!lease.record_acknowledgement(FIRST, BootTime(0), terms(5_000), BootTime(5_000)));
    assert!(!lease.record_acknowledgement(FIRST, BootTime(4_000), terms(5_000), BootTime(5_100)), "it was over before");
}

#[test]
fn out_of_range_lease_terms_are_rejected_with_a_message() {
    assert!(LeaseTerms::new(LEASE_MS_MIN - 1).is_err());
    let sentence = LeaseTerms::new(LEASE_MS_MAX + 1).unwrap_err().to_string();
    assert_eq!(sentence, "lease_ms must be between 250 and 25000, but is 25001");
}

proptest! {
    #[test]
    fn detection_stays_within_the_lease_and_one_second(lease_ms in LEASE_MS_MIN..=LEASE_MS_MAX) {
        let terms = terms(lease_ms);
        prop_assert_eq!(invariants::detection_is_bounded(terms), []);
        prop_assert!(terms.closing_ms() * 3 >= terms.margin_ms(), "closing sockets has its part of the margin");
        prop_assert!(terms.heartbeat_interval_ms() * 5 <= terms.lease_ms());
        prop_assert!(terms.tick_interval_ms() * 4 <= terms.unresponsive_after_ms() && terms.tick_interval_ms() > 0);
        prop_assert!(terms.heartbeat_interval_ms() * 2 < terms.unresponsive_after_ms());
    }
}

/// A clock of its own rate and offset, read in whole milliseconds; the ideal time is in microseconds.
#[derive(Clone, Copy, Debug)]
struct Clock {
    offset_ms: u64,
    rate_ppm: u64,
}

impl Clock {
    fn read(self, ideal_us: u64) -> BootTime {
        BootTime(self.offset_ms + ideal_us * self.rate_ppm / 1_000_000_000)
    }

    /// The first ideal time at which the clock reads at least this.
    fn reaches(self, reading: BootTime) -> u64 {
        (reading.0.saturating_sub(self.offset_ms) * 1_000_000_000).div_ceil(self.rate_ppm)
    }
}

fn clock() -> impl Strategy<Value = Clock> {
    let half_the_error = CLOCK_RATE_ERROR_PER_MILLE * 1_000 / 2 - 50;
    (0_u64..100_000, 1_000_000 - half_the_error..=1_000_000 + half_the_error)
        .prop_map(|(offset_ms, rate_ppm)| Clock { offset_ms, rate_ppm })
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
enum Happening {
    Elected(usize),
    Ticked,
    Received { sent_us: u64, answer_us: u64 },
    Acknowledged { sent_us: u64 },
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(1_500))]

    #[test]
    fn a_node_closes_its_connections_before_the_leader_retires_it(
        lease_ms in LEASE_MS_MIN..=LEASE_MS_MAX,
        node_clock in clock(),
        leader_clocks in [clock(), clock()],
        elections in proptest::collection::vec((0.0..5.0_f64, 0_usize..2), 0..5),
        // Sending, delay to the leader, delay of the answer: in leases.
        heartbeats in proptest::collection::vec((0.0..4.0_f64, 0.0..1.6_f64, 0.0..1.6_f64), 1..12),
        ticks in proptest::collection::vec(0.001..0.2_f64, 100),
    ) {
        let us = |leases: f64| (leases * f64::from(lease_ms) * 1_000.0) as u64;
        let mut happenings = vec![(0, Happening::Elected(0))];
        happenings.extend(elections.iter().map(|(at, who)| (us(*at), Happening::Elected(*who))));
        happenings.extend(heartbeats.iter().map(|(at, there, back)| {
            (us(*at) + us(*there), Happening::Received { sent_us: us(*at), answer_us: us(*back) })
        }));

        happenings.extend(ticks.iter().scan(0, |now, gap| {
            *now += us(*gap);
            Some((*now, Happening::Ticked))
        }));
        happenings.sort();

        let mut world = World::new(lease_ms, 1);
        let mut tables = [LeaseTable::default(), LeaseTable::default()];
        let mut leader = 0;
        let mut lease = NodeLease::new(terms(lease_ms));
        lease.start_incarnation(FIRST);

        let mut lease_end = None;
        let mut retired_at = None;
        while !happenings.is_empty() {
            let (now, happening) = happenings.remove(0);
            let read = |who: usize| leader_clocks[who].read(now);
            match happening {
                Happening::Elected(who) => {
                    tables[leader].stepped_down();
                    leader = who;
                    tables[leader].became_leader(read(leader));
                }
                Happening::Ticked => {
                    let found = tables[leader].tick(read(leader), &world.state);
                    for change in found {
                        if change == RETIRED {
                            retired_at = retired_at.or(Some(now));
                        }
                        world.apply(change);
                    }

                    for who in [0, 1] {
                        if who != leader {
                            prop_assert_eq!(tables[who].tick(read(who), &world.state), []);
                        }
                    }
                }
                Happening::Received { sent_us, answer_us } => {
                    let received = ReceivedHeartbeat { owner: OWNER, at: read(leader), configured_lease_ms: lease_ms, process: None };
                    let mut reception = tables[leader].heartbeat(received, &world.state);
                    if let LeaseDecision::MustEndSilence(number) = reception {
                        let heard = LivenessChange::Heard { owner: OWNER, number };
                        world.apply(ClusterChange::Liveness(Box::new(heard)));
                        reception = tables[leader].heartbeat(received, &world.state);
                    }

                    if reception == LeaseDecision::Acknowledged(terms(lease_ms)) {
                        happenings.push((now + answer_us, Happening::Acknowledged { sent_us }));
                        happenings.sort();
                    }
                }
                Happening::Acknowledged { sent_us } => {
                    lease.record_acknowledgement(FIRST, node_clock.read(sent_us), terms(lease_ms), node_clock.read(now));
                    lease_end = lease.valid_until().map(|until| node_clock.reaches(until)).or(lease_end);
                }
            }
        }

        if let (Some(end), Some(retired)) = (lease_end, retired_at) {
            let closing = terms(lease_ms).closing_ms() * 1_000;
            let found = invariants::lease_ends_before_retirement(BootTime(end), closing, BootTime(retired));
            prop_assert_eq!(found, []);
        }
    }
}
