//! Every interleaving of a small world: one node that serves, restarts and registers again; two leaders of the cluster
//! group, of which a deposed one may not know it; heartbeats, proposals and registrations that arrive late or twice.
//! In some worlds the node pauses when its lease expires, its client is kicked, and the group loses its quorum.
//! Clocks are alike here; their rates are the matter of the property test beside it.
//!
//! Each rule that the shells must keep to is then broken once, and the model has to notice.

use crate::notation::directory;
use rollcall_cluster::{
    BootstrapMember, ClusterBootstrap, ClusterChange, ClusterCommand, ClusterOutcome, ClusterRefusal, ClusterState,
    LeaseDecision, LeaseState, LeaseTable, LeaseTerms, LivenessChange, NodeAddresses, NodeLease, ReceivedHeartbeat,
};
use rollcall_types::{BootTime, ClusterTime, Incarnation, LogIndex, NodeId, NodeName, Owner, PartitionId};
use stateright::{Checker, HasDiscoveries, Model, Property};

const NODE: NodeId = NodeId(1);
const UNIT_MS: u64 = 500;
const LEASE_MS: u32 = 1_000;
/// The model's time begins here, so that there is a past to pretend.
const BEGIN: u64 = 100;

const SAFE: &str = "a retired incarnation does not serve";
const RETIRES: &str = "a lease runs out and is retired";
const RETURNS: &str = "a later incarnation serves";
const RESUMES: &str = "a paused incarnation serves again";
const CAUGHT_UP: &str = "a node that resumes knows of each kick before its lease was renewed";
const SURVIVES: &str = "an outage of the cluster group does not count against a lease";
const OUTLASTS: &str = "a paused incarnation serves again after an outage";
/// The longest time without a quorum that counts as an election.
const ELECTION_UNITS: u64 = 4;
/// The lease and its margin, rounded up.
const RETIRE_UNITS: u64 = 3;

/// What the shells may do wrong.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Shells {
    KeepTheRules,
    AcknowledgeWhenDeposed,
    AcknowledgeWhatIsOver,
    AcknowledgeWhatIsSilent,
    ForwardProposals,
    LeadWithoutWaiting,
    RegisterAfterAnything,
    GrantBeforeTheChange,
    RegisterWhilePaused,
    ResumeWithOldReadPoint,
    IgnoreOutages,
}

/// How large the world is.
#[derive(Clone, Debug)]
struct World {
    shells: Shells,
    /// Units of time that pass, at most.
    units: u64,
    elections: u8,
    heartbeats: usize,
    /// The lease that the node is configured with, when that changes.
    wanted_ms: u32,
    /// Restarts, and copies of registrations.
    returns: bool,
    pause_ms: u32,
    kicks: bool,
    /// The group loses its quorum once.
    outage: bool,
}

#[derive(Clone, PartialEq, Eq, Hash, Debug)]
struct Leader {
    /// The term in which it believes to lead.
    term: Option<u8>,
    table: LeaseTable,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
enum Heartbeat {
    Sent { to: usize, incarnation: Incarnation, at: u64 },
    Received { by: usize, term: u8, incarnation: Incarnation, sent_at: u64, at: u64 },
    Acknowledged { incarnation: Incarnation, sent_at: u64, lease_ms: u64 },
}

/// What a leader proposed and may get into the log, or not.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
struct Proposal {
    term: u8,
    bytes: Vec<u8>,
}

impl Proposal {
    fn new(term: u8, change: &ClusterChange) -> Self {
        Proposal { term, bytes: postcard::to_vec(change).unwrap() }
    }

    fn change(&self) -> ClusterChange {
        postcard::from_bytes(&self.bytes).unwrap()
    }

    fn is_silence(&self) -> bool {
        matches!(self.change(), ClusterChange::Liveness(change) if matches!(*change, LivenessChange::Silent { .. }))
    }
}

#[derive(Clone, PartialEq, Eq, Hash, Debug)]
struct Moment {
    now: u64,
    term: u8,
    leader: usize,
    leaders: [Leader; 2],
    cluster: ClusterState,
    lease: NodeLease,
    /// The last incarnation that the node knows was handed out.
    knows: Incarnation,
    restarted: bool,
    heartbeats: Vec<Heartbeat>,
    proposals: Vec<Proposal>,
    registrations: Vec<Incarnation>,
    pause: PauseFacts,
}

#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
struct PauseFacts {
    /// When the node took its read points, and whether they include the kick.
    read_point: Option<(u64, bool)>,
    has_resumed: bool,
    is_kicked: bool,
    /// The kick was committed before the node's current lease began.
    must_know_kick: bool,
    has_missed_kick: bool,
    quorum_lost_at: Option<u64>,
    quorum_regained_at: Option<u64>,
    has_expired_unfairly: bool,
}

impl PauseFacts {
    fn has_quorum(&self) -> bool {
        self.quorum_lost_at.is_none() || self.quorum_regained_at.is_some()
    }

    /// Returns when the quorum returned, if it was missing for longer than an election.
    fn outage_end(&self) -> Option<u64> {
        let lost_at = self.quorum_lost_at?;
        self.quorum_regained_at.filter(|regained_at| regained_at - lost_at > ELECTION_UNITS)
    }
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Step {
    Pass,
    Send(usize),
    Receive(usize),
    Confirm(usize),
    Hear(usize),
    Elect { who: usize, with_entries: bool },
    CommitProposal(usize),
    Restart,
    Register,
    CommitRegistration { which: usize, again: bool, answered: bool },
    TakeReadPoint,
    Resume,
    Kick,
    LoseQuorum,
    RegainQuorum,
}

fn boot(units: u64) -> BootTime {
    BootTime(units * UNIT_MS)
}

impl Moment {
    fn apply(&mut self, change: ClusterChange) -> ClusterOutcome {
        self.cluster.apply(LogIndex(1), ClusterCommand { at: ClusterTime(1), change })
    }

    fn retired(&self) -> Incarnation {
        self.cluster.member(NODE).map_or(Incarnation(0), |member| member.retired)
    }

    fn serves(&self) -> Option<Incarnation> {
        self.lease.incarnation().filter(|incarnation| self.lease.may_serve(*incarnation, boot(self.now)))
    }

    /// The node has nothing to serve and no acknowledgement to wait for.
    fn needs_incarnation(&self) -> bool {
        self.lease.incarnation().is_none() || self.lease.clone().check_ended(boot(self.now))
    }

    fn is_paused(&self) -> bool {
        self.lease.incarnation().is_some_and(|one| self.lease.state(one, boot(self.now)) == LeaseState::Paused)
    }

    fn tick(&mut self, who: usize) {
        let leader = &mut self.leaders[who];
        let found = leader.table.tick(boot(self.now), &self.cluster);
        let Some(term) = leader.term else { return };

        let is_retirement = |change: &ClusterChange| matches!(change, ClusterChange::Retire { .. });
        let was_expired = self.proposals.iter().any(|proposal| is_retirement(&proposal.change()));
        let in_grace = self.pause.outage_end().is_some_and(|end| self.now < end + RETIRE_UNITS);
        if !was_expired && found.iter().any(is_retirement) {
            self.pause.has_expired_unfairly |= in_grace || !self.pause.has_quorum();
        }

        self.propose(found.iter().map(|change| Proposal::new(term, change)));
    }
}

impl Moment {
    fn propose(&mut self, proposals: impl IntoIterator<Item = Proposal>) {
        for proposal in proposals {
            // Of several proposals of one silence the last one tells of the longest: the others harm less.
            let term = proposal.term;
            let is_silence = proposal.is_silence();
            self.proposals.retain(|earlier| !is_silence || earlier.term != term || !earlier.is_silence());
            self.proposals.push(proposal);
        }

        self.proposals.sort();
        self.proposals.dedup();
    }
}

impl World {
    fn founded(&self) -> ClusterState {
        let name = NodeName("n1".to_owned());
        let addresses = NodeAddresses::default();
        let founding = ClusterBootstrap {
            cluster_id: "c".to_owned(),
            name: "lab".to_owned(),
            partitions: 1,
            replicas: 1,
            lease_ms: LEASE_MS,
            members: vec![BootstrapMember { id: NODE, name, directory: directory(1), addresses }],
            placement: [(PartitionId(0), vec![NODE])].into(),
            users: Vec::new(),
            policies: Vec::new(),
            offline_record_keep_s: 1,
        };

        let mut state = ClusterState::default();
        let change = ClusterChange::Form(Box::new(founding));
        state.apply(LogIndex(1), ClusterCommand { at: ClusterTime(1), change });
        state
    }

    fn new_lease(&self) -> NodeLease {
        NodeLease::new(LeaseTerms::new(LEASE_MS).unwrap()).with_pause(self.pause_ms)
    }

    fn record_quorum(&self, moment: &mut Moment) {
        if self.outage && self.shells != Shells::IgnoreOutages {
            let has_quorum = moment.pause.has_quorum();
            moment.leaders.iter_mut().for_each(|leader| leader.table.record_quorum(boot(moment.now), has_quorum));
        }
    }

    fn pause_actions(&self, moment: &Moment, actions: &mut Vec<Step>) {
        if moment.is_paused() && moment.lease.is_renewed(boot(moment.now)) {
            actions.push(if moment.pause.read_point.is_none() { Step::TakeReadPoint } else { Step::Resume });
        }
        if self.kicks && !moment.pause.is_kicked {
            actions.push(Step::Kick);
        }
        if self.outage && moment.pause.quorum_lost_at.is_none() {
            // An outage that begins later only multiplies the states.
            actions.retain(|step| *step != Step::Pass);
            actions.push(Step::LoseQuorum);
        }

        if !moment.pause.has_quorum() {
            let needs_quorum = |step: &Step| !matches!(step, Step::Pass | Step::Hear(_) | Step::Resume);
            actions.retain(|step| !needs_quorum(step));

            // The other worlds cover the shorter gaps, which are elections.
            if moment.now > BEGIN + ELECTION_UNITS {
                actions.push(Step::RegainQuorum);
            }
        }
    }

    fn resume(&self, moment: &mut Moment) -> Option<()> {
        let (taken_at, has_kick) = moment.pause.read_point.take()?;
        let caught_up_to = if self.shells == Shells::ResumeWithOldReadPoint { moment.now } else { taken_at };

        if moment.lease.resume(moment.lease.incarnation()?, boot(caught_up_to), boot(moment.now)) {
            moment.pause.has_resumed = true;
            moment.pause.has_missed_kick |= moment.pause.must_know_kick && !has_kick;
        }
        Some(())
    }

    fn lead(&self, moment: &mut Moment, who: usize) {
        let leader = &mut moment.leaders[who];
        leader.term = Some(moment.term);

        if self.shells != Shells::LeadWithoutWaiting {
            leader.table.became_leader(boot(moment.now));
            return;
        }

        // Pretends to have led for long, and to have heard nothing.
        leader.table.became_leader(boot(moment.now - 9));

        for past in moment.now - 9..moment.now {
            leader.table.tick(boot(past), &moment.cluster);
        }
    }

    fn elect(&self, moment: &mut Moment, who: usize, with_entries: bool) {
        if with_entries {
            // The new leader had the old one's entries in its log: it commits them before anything of its own.
            let committed: Vec<_> = moment.proposals.extract_if(.., |proposal| proposal.term == moment.term).collect();
            committed.iter().for_each(|proposal| _ = moment.apply(proposal.change()));
        }

        moment.term += 1;
        moment.leader = who;

        // What a deposed leader still believes or proposes changes nothing while the rules are kept.
        let keeps_the_rules = !matches!(self.shells, Shells::AcknowledgeWhenDeposed | Shells::ForwardProposals);
        if keeps_the_rules {
            moment.proposals.clear();
            moment.heartbeats.retain(|heartbeat| !matches!(heartbeat, Heartbeat::Received { .. }));
            let deposed = &mut moment.leaders[1 - who];
            deposed.term = None;
            deposed.table.stepped_down();
        }

        self.lead(moment, who);
    }

    fn confirm(&self, moment: &mut Moment, which: usize) {
        let heartbeat = moment.heartbeats.remove(which);
        let Heartbeat::Received { by, term, incarnation, sent_at, at } = heartbeat else { return };
        let leads = by == moment.leader && term == moment.term;
        if !leads && self.shells != Shells::AcknowledgeWhenDeposed {
            return;
        }

        let owner = Owner { node: NODE, incarnation };
        let received = ReceivedHeartbeat { owner, at: boot(at), configured_lease_ms: self.wanted_ms, process: None };
        let reception = moment.leaders[by].table.heartbeat(received, &moment.cluster);
        let lease_ms = match (reception, self.shells) {
            (LeaseDecision::Acknowledged(_), Shells::GrantBeforeTheChange) => self.wanted_ms.into(),
            (LeaseDecision::Acknowledged(terms), _) => terms.lease_ms(),
            (LeaseDecision::Refused, Shells::AcknowledgeWhatIsOver) if moment.cluster.is_alive(owner) => {
                LEASE_MS.into()
            }
            (LeaseDecision::MustEndSilence(_), Shells::AcknowledgeWhatIsSilent) => LEASE_MS.into(),
            // It knows nothing of what the log says since.
            (LeaseDecision::MustEndSilence(_), Shells::AcknowledgeWhenDeposed) if !leads => LEASE_MS.into(),
            (LeaseDecision::MustEndSilence(number), _) if leads => {
                moment.apply(ClusterChange::Liveness(Box::new(LivenessChange::Heard { owner, number })));
                moment.heartbeats.push(heartbeat);
                return;
            }
            _ => return,
        };

        moment.heartbeats.push(Heartbeat::Acknowledged { incarnation, sent_at, lease_ms });
    }

    fn register(&self, moment: &mut Moment, which: usize, again: bool, answered: bool) {
        let mut after = moment.registrations[which];
        if !again {
            moment.registrations.remove(which);
        }

        if self.shells == Shells::RegisterAfterAnything {
            after = moment.cluster.last_incarnation(NODE);
        }

        let addresses = NodeAddresses::default();
        let change = ClusterChange::RegisterIncarnation { node: NODE, directory: directory(1), addresses, after };
        let outcome = moment.apply(change);
        if !answered || !moment.needs_incarnation() {
            return;
        }

        match outcome {
            ClusterOutcome::Registered { incarnation } => {
                moment.knows = incarnation;
                moment.lease.start_incarnation(incarnation);
            }
            ClusterOutcome::Refused(ClusterRefusal::NotTheLast { last }) => moment.knows = moment.knows.max(last),
            other => panic!("{other:?}"),
        }
    }
}

impl Model for World {
    type State = Moment;
    type Action = Step;

    fn init_states(&self) -> Vec<Moment> {
        let leader = || Leader { term: None, table: LeaseTable::default() };
        let mut moment = Moment {
            now: BEGIN,
            term: 1,
            leader: 0,
            leaders: [leader(), leader()],
            cluster: self.founded(),
            lease: self.new_lease(),
            knows: Incarnation(0),
            restarted: false,
            heartbeats: Vec::new(),
            proposals: Vec::new(),
            registrations: vec![Incarnation(0)],
            pause: PauseFacts::default(),
        };

        moment.leaders[0].term = Some(1);
        moment.leaders[0].table.became_leader(boot(BEGIN));
        self.register(&mut moment, 0, false, true);
        self.record_quorum(&mut moment);
        vec![moment]
    }

    fn actions(&self, moment: &Moment, actions: &mut Vec<Step>) {
        if moment.now < BEGIN + self.units {
            actions.push(Step::Pass);
        }

        if !moment.needs_incarnation() && moment.heartbeats.len() < self.heartbeats {
            actions.extend([Step::Send(0), Step::Send(1)]);
        }

        for (which, heartbeat) in moment.heartbeats.iter().enumerate() {
            actions.push(match heartbeat {
                Heartbeat::Sent { .. } => Step::Receive(which),
                Heartbeat::Received { .. } => Step::Confirm(which),
                Heartbeat::Acknowledged { .. } => Step::Hear(which),
            });
        }

        if moment.term <= self.elections {
            for who in [0, 1] {
                actions.push(Step::Elect { who, with_entries: false });
                if !moment.proposals.is_empty() {
                    actions.push(Step::Elect { who, with_entries: true });
                }
            }
        }

        actions.extend((0..moment.proposals.len()).map(Step::CommitProposal));
        if self.returns && !moment.restarted {
            actions.push(Step::Restart);
        }

        let may_register =
            moment.needs_incarnation() || (self.shells == Shells::RegisterWhilePaused && moment.is_paused());
        if self.returns && may_register && moment.registrations.len() < 2 {
            actions.push(Step::Register);
        }

        for which in 0..moment.registrations.len() {
            for (again, answered) in [(false, true), (false, false), (true, true)] {
                actions.push(Step::CommitRegistration { which, again, answered });
            }
        }

        self.pause_actions(moment, actions);
    }

    fn next_state(&self, last: &Moment, step: Step) -> Option<Moment> {
        let mut moment = last.clone();
        match step {
            Step::Pass => {
                moment.now += 1;
                self.record_quorum(&mut moment);
                moment.tick(0);
                moment.tick(1);
            }
            Step::Send(to) => {
                let incarnation = moment.lease.incarnation()?;
                let at = moment.now;
                moment.heartbeats.push(Heartbeat::Sent { to, incarnation, at });
            }
            Step::Receive(which) => {
                let Heartbeat::Sent { to, incarnation, at } = moment.heartbeats.remove(which) else { return None };
                let term = moment.leaders[to].term?;
                let received = Heartbeat::Received { by: to, term, incarnation, sent_at: at, at: moment.now };
                moment.heartbeats.push(received);
            }
            Step::Confirm(which) => self.confirm(&mut moment, which),
            Step::Hear(which) => {
                let acknowledged = moment.heartbeats.remove(which);
                let Heartbeat::Acknowledged { incarnation, sent_at, lease_ms } = acknowledged else { return None };
                let terms = LeaseTerms::new(u32::try_from(lease_ms).unwrap()).unwrap();
                if !moment.lease.is_renewed(boot(moment.now)) {
                    moment.pause.must_know_kick = moment.pause.is_kicked;
                }

                moment.lease.record_acknowledgement(incarnation, boot(sent_at), terms, boot(moment.now));
            }
            Step::Elect { who, with_entries } => self.elect(&mut moment, who, with_entries),
            Step::CommitProposal(which) => {
                let proposal = moment.proposals.remove(which);
                if proposal.term == moment.term || self.shells == Shells::ForwardProposals {
                    moment.apply(proposal.change());
                }
            }
            Step::Restart => {
                moment.restarted = true;
                moment.lease = self.new_lease();
            }
            Step::Register => moment.registrations.push(moment.knows),
            Step::CommitRegistration { which, again, answered } => self.register(&mut moment, which, again, answered),
            Step::TakeReadPoint => moment.pause.read_point = Some((moment.now, moment.pause.is_kicked)),
            Step::Resume => self.resume(&mut moment)?,
            Step::Kick => moment.pause.is_kicked = true,
            Step::LoseQuorum => moment.pause.quorum_lost_at = Some(moment.now),
            Step::RegainQuorum => moment.pause.quorum_regained_at = Some(moment.now),
        }

        moment.heartbeats.sort();
        moment.registrations.sort();

        // Nothing that happens later depends on a clock's reading that has passed unnoticed.
        moment.lease.check_ended(boot(moment.now));
        Some(moment)
    }

    fn within_boundary(&self, moment: &Moment) -> bool {
        moment.cluster.last_incarnation(NODE) <= Incarnation(3)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        let mut properties = vec![
            Property::always(SAFE, |_, moment: &Moment| {
                moment.serves().is_none_or(|incarnation| incarnation > moment.retired())
            }),
            Property::sometimes(RETIRES, |_, moment: &Moment| {
                moment.retired() == moment.cluster.last_incarnation(NODE)
            }),
        ];

        if self.returns {
            properties.push(Property::sometimes(RETURNS, |_, moment: &Moment| moment.serves() > Some(Incarnation(1))));
        }

        if self.pause_ms > 0 {
            properties.push(Property::sometimes(RESUMES, |_, moment: &Moment| moment.pause.has_resumed));
            properties.push(Property::always(CAUGHT_UP, |_, moment: &Moment| !moment.pause.has_missed_kick));
        }

        if self.outage {
            properties.push(Property::always(SURVIVES, |_, moment: &Moment| !moment.pause.has_expired_unfairly));
            properties.push(Property::sometimes(OUTLASTS, |_, moment: &Moment| {
                moment.pause.has_resumed && moment.pause.outage_end().is_some() && moment.serves().is_some()
            }));
        }

        properties
    }
}

/// Leases and leader changes, with one incarnation.
fn leases(shells: Shells) -> World {
    World {
        shells,
        units: 5,
        elections: 1,
        heartbeats: 1,
        wanted_ms: LEASE_MS,
        returns: false,
        pause_ms: 0,
        kicks: false,
        outage: false,
    }
}

/// The same world, with a pause that outlasts the time after which the leader may retire the node.
fn pausing(world: World) -> World {
    World { pause_ms: 1_500, ..world }
}

fn kicks(shells: Shells) -> World {
    World { elections: 0, units: 4, kicks: true, ..pausing(leases(shells)) }
}

fn outages(shells: Shells) -> World {
    World { elections: 0, units: 9, outage: true, pause_ms: 3_000, ..leases(shells) }
}

/// One leader; the node restarts and registers again and again.
fn returns(shells: Shells) -> World {
    World { elections: 0, units: 4, returns: true, ..leases(shells) }
}

/// The configured lease is another one than that of the cluster.
fn changes(shells: Shells, wanted_ms: u32) -> World {
    World { wanted_ms, ..leases(shells) }
}

fn explore(world: World) {
    let explored = world.checker().threads(2).spawn_bfs().join();
    println!("{} states", explored.unique_state_count());
    explored.assert_properties();
}

/// Whether the model finds a moment in which a retired incarnation serves.
fn notices(world: World) -> bool {
    violates(SAFE, world)
}

fn violates(property: &'static str, world: World) -> bool {
    let found = world.checker().threads(2).finish_when(HasDiscoveries::AnyOf([property].into())).spawn_bfs().join();
    println!("{} states", found.unique_state_count());
    found.discovery(property).is_some()
}

#[test]
fn no_retired_incarnation_serves_however_leaders_change() {
    explore(World { units: 5, elections: 2, ..leases(Shells::KeepTheRules) });
}

#[test]
fn no_retired_incarnation_serves_however_the_node_returns() {
    explore(returns(Shells::KeepTheRules));
}

#[test]
fn the_model_notices_a_deposed_leader_that_prolongs_a_lease() {
    assert!(notices(World { units: 6, ..leases(Shells::AcknowledgeWhenDeposed) }));
}

#[test]
fn the_model_detects_renewal_of_an_expired_lease() {
    assert!(notices(leases(Shells::AcknowledgeWhatIsOver)));
}

#[test]
fn the_model_detects_renewal_for_a_node_that_may_be_logged_as_silent() {
    assert!(notices(leases(Shells::AcknowledgeWhatIsSilent)));
}

#[test]
fn no_retired_incarnation_serves_while_the_lease_changes() {
    explore(changes(Shells::KeepTheRules, 2_000));
    explore(changes(Shells::KeepTheRules, 500));
}

#[test]
fn the_model_notices_a_longer_lease_that_is_granted_before_the_log_says_so() {
    assert!(notices(changes(Shells::GrantBeforeTheChange, 2_000)));
}

#[test]
fn the_model_notices_a_retirement_that_is_forwarded_to_a_later_leader() {
    assert!(notices(leases(Shells::ForwardProposals)));
}

#[test]
fn the_model_notices_a_new_leader_that_does_not_wait() {
    assert!(notices(leases(Shells::LeadWithoutWaiting)));
}

#[test]
fn the_model_notices_a_registration_that_does_not_name_its_predecessor() {
    assert!(notices(returns(Shells::RegisterAfterAnything)));
}

#[test]
fn no_retired_incarnation_resumes_however_leaders_change() {
    explore(World { units: 4, ..pausing(leases(Shells::KeepTheRules)) });
}

#[test]
fn no_retired_incarnation_resumes_however_the_node_returns() {
    explore(World { units: 3, ..pausing(returns(Shells::KeepTheRules)) });
}

#[test]
fn the_model_notices_a_node_that_resumes_after_it_proposed_a_registration() {
    assert!(notices(pausing(returns(Shells::RegisterWhilePaused))));
}

#[test]
fn a_node_catches_up_again_if_its_lease_expires_before_it_resumes() {
    explore(kicks(Shells::KeepTheRules));
    assert!(violates(CAUGHT_UP, kicks(Shells::ResumeWithOldReadPoint)));
}

#[test]
fn a_paused_node_outlasts_an_outage_of_the_cluster_group() {
    explore(outages(Shells::KeepTheRules));
    assert!(violates(SURVIVES, outages(Shells::IgnoreOutages)));
}
