//! One run. The cluster comes up; faults happen; everything is mended and serves again in time; clients hold still, and sockets
//! and claims agree; one node dies, and its clients with it; the rest serves.

use crate::{
    cluster::{
        devices::{Devices, WILL_S_MAX},
        faults::Faults,
        plan::{Ms, Plan},
        program,
        subscribers::Subscribers,
    },
    judge::{
        Judge,
        facts::{Figures, Query},
        invariants::{Verdict, Violation, will_fires_once::FIRED_WITHIN_MS},
    },
    world::{Pending, World, chance::Chance, journal::Journal, ms, node::Node},
};
use rollcall_broker::BrokerConfig;
use rollcall_cluster::ClusterChange;
use rollcall_contracts::{
    OnlineStatus, PresenceStore as _, StatusError,
    mutants::{Mutant, SIMULATED},
};
use rollcall_types::{ClientId, GroupId, NodeId};
use std::sync::Arc;

/// From a whole network to a node that serves, beside two leases: elections, a lost registration, a heartbeat.
const SERVES_WITHIN_MS: Ms = 8000;
/// What was sent before everything was mended may be lost: tries that wait for it end in this time.
const TRIES_END_MS: Ms = 2500;
/// How long clients go on while everything is whole.
const WHOLE_MS: Ms = 1000;
/// A connect of a healthy cluster takes no longer, and neither does a release or a query.
const ANSWER_WITHIN_MS: Ms = 1100;
/// Sockets and claims agree in this time beside what reconciliation takes.
const AGREE_WITHIN_MS: Ms = 4000;
/// A dead node's clients are offline in this time beside the lease.
const DEAD_WITHIN_MS: Ms = 1000;
/// What the death of a leader may add.
const ELECTION_WITHIN_MS: Ms = 2000;
/// Longest wait of a query during a planned stop: two tries, and less than an election.
const HANDED_OVER_WITHIN_MS: Ms = 600;
/// Every subscriber has connected in this time, or all replicas of a node have moved.
const SETTLED_WITHIN_MS: Ms = 20_000;
/// How long messages pile up before replicas move.
const PILE_UP_MS: Ms = 6000;
/// How often conditions and groups are looked at.
pub(crate) const LOOK_MS: Ms = 25;
/// Queries a second of each asker.
const QUERIES_PER_SECOND: u64 = 15;
/// Lines of the trace in the report of a failure.
const LINES_REPORTED: usize = 120;

/// What became of a run.
#[derive(Clone, Debug)]
pub struct Outcome {
    /// What the seed decided.
    pub plan: Plan,
    /// The promise that did not hold, and what contradicts it.
    pub failure: Option<Violation>,
    /// What happened, line by line.
    pub trace: Vec<String>,
    /// Simulated time.
    pub simulated_ms: u64,
    /// The running nodes that have resumed from a pause.
    pub resumed_nodes: usize,
    /// How much was judged.
    pub figures: Figures,
}

impl Outcome {
    /// The last part of the trace, and the verdict.
    #[must_use]
    pub fn report(&self) -> String {
        let last = self.trace[self.trace.len().saturating_sub(LINES_REPORTED)..].join("\n");
        format!("{last}\n{}", self.verdict())
    }

    /// One line.
    #[must_use]
    pub fn verdict(&self) -> String {
        match &self.failure {
            Some((invariant, sentence)) => format!("seed {} breaks {invariant}: {sentence}", self.plan.seed),
            None => format!("seed {} passes", self.plan.seed),
        }
    }
}

/// Runs a plan, with a broken rule if one is given.
#[must_use]
pub fn run(plan: Plan, mutant: Option<Mutant>) -> Outcome {
    run_script(plan, mutant, Run::phases)
}

/// Stops and starts one node after the other, in place of the plan's faults. No query may wait for an election.
#[must_use]
pub fn rolling_restart(plan: Plan) -> Outcome {
    run_script(plan, None, Run::rolling_restart)
}

/// All nodes but the last leave, one after the other, while messages wait. The first has died before.
#[must_use]
pub fn scale_in(plan: Plan) -> Outcome {
    run_script(Plan { inboxes: true, ..plan }, None, Run::scale_in)
}

fn run_script(plan: Plan, mutant: Option<Mutant>, script: fn(&mut Run) -> Verdict) -> Outcome {
    SIMULATED.set(mutant);

    let journal = Journal::kept();
    let changed_lease_ms = plan.changed_lease_ms;
    let broker = BrokerConfig { client_takeovers_per_minute: 0, ..BrokerConfig::default() };
    let planned = plan.clone();
    let program = move |boot| {
        let pause_ms = planned.pause_ms(&boot);
        Box::pin(program::run(boot, changed_lease_ms, pause_ms, broker.clone())) as _
    };

    let mut world = World::running(&plan.setting(), journal.clone(), Arc::new(program));
    world.nodes.values_mut().zip(&plan.clock_rates_ppm).for_each(|(node, rate)| node.rate_ppm = *rate);

    let devices = Devices::new(&plan, journal.clone());
    let judge = Judge::new(plan.partitions, journal);
    let chance = Chance::new(plan.seed, &[7]);
    let subscribers = Subscribers::new(&plan);
    let mut run = Run {
        plan,
        world,
        judge,
        devices,
        subscribers,
        chance,
        phase: Phase::Unsettled,
        dead: None,
        asked: Vec::new(),
    };

    let failure = script(&mut run).err();
    let Run { plan, world, judge, subscribers, .. } = run;
    let figures = Figures { messages: subscribers.acknowledged(), ..judge.figures() };
    Outcome {
        plan,
        failure,
        simulated_ms: world.elapsed(),
        resumed_nodes: world.resumed_nodes(),
        figures,
        trace: judge.trace,
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Phase {
    /// Queries may be refused.
    Unsettled,
    /// Every query must be answered.
    Whole,
    /// The same, promptly, by the nodes that are ready.
    Rolling,
    /// Every query must be answered, and devices and askers hold still.
    Quiet,
}

type Answer = Pending<Result<OnlineStatus, StatusError>>;

struct Run {
    plan: Plan,
    world: World,
    judge: Judge,
    devices: Devices,
    subscribers: Subscribers,
    chance: Chance,
    phase: Phase,
    /// The node that has died for good.
    dead: Option<NodeId>,
    /// Queries under way, and in which phase they were asked.
    asked: Vec<(Query, Phase, Answer)>,
}

impl Run {
    fn phases(&mut self) -> Verdict {
        self.all_serve()?;
        self.world.weather(self.plan.weather);

        let mut faults = Faults::new(&self.world);
        for _ in 0..self.plan.faults_ms {
            if let Some(fault) = faults.step(&mut self.world, &self.plan) {
                self.judge.note(&self.world, &fault);
            }
            self.step()?;
        }

        self.judge.note(&self.world, "everything is mended");
        faults.mend(&mut self.world);
        self.pass(TRIES_END_MS.max(self.world.network.ms_until_batches_arrive()))?;
        self.all_serve()?;
        self.phase = Phase::Whole;
        self.probe()?;
        self.pass(WHOLE_MS)?;

        self.phase = Phase::Quiet;
        let reconciled_ms = BrokerConfig::default().reconcile_grace_ms + 2 * self.plan.longest_lease_ms();
        self.within(reconciled_ms + AGREE_WITHIN_MS, |run| run.judge.converged())?;
        self.plan.clone().client_ids().try_for_each(|client_id| self.ask_everywhere(&client_id))?;
        self.death()?;
        self.messages_arrive()?;
        self.within(WILL_S_MAX * 1000 + FIRED_WITHIN_MS, |run| run.judge.at_the_end(&run.world))
    }

    fn rolling_restart(&mut self) -> Verdict {
        self.all_serve()?;
        self.world.weather(self.plan.weather);
        self.phase = Phase::Rolling;

        for node in 1..=self.plan.nodes {
            self.pass(WHOLE_MS)?;
            self.judge.note(&self.world, &format!("node {node} is stopped"));
            self.asked.retain(|(query, ..)| query.node.0 != node);
            self.world.node(node).seat().inspect(|seat| seat.stop.cancel());
            self.within(SERVES_WITHIN_MS, |run| {
                served(!run.world.runs(node), || format!("node {node} does not exit"))
            })?;

            self.judge.note(&self.world, &format!("node {node} has exited"));
            self.pass(WHOLE_MS)?;
            self.world.start(node);
            self.all_serve()?;
        }

        Ok(())
    }

    fn scale_in(&mut self) -> Verdict {
        self.messages_pile_up()?;
        self.world.crash(1);

        let last = self.plan.nodes;
        for node in (1..last).map(NodeId) {
            self.world.on(last, |at| async move {
                at.cluster().propose_change(&ClusterChange::Leave { node }, ms(SERVES_WITHIN_MS)).await
            });
            self.within(SETTLED_WITHIN_MS, |run| {
                let cluster = run.world.replication(last).unwrap().groups().cluster();
                served(cluster.replica().read().state.has_departed(node), || format!("node {node} does not leave"))
            })?;
            self.world.crash(node.0);
        }

        self.messages_arrive()
    }

    fn messages_pile_up(&mut self) -> Verdict {
        self.all_serve()?;
        self.within(SETTLED_WITHIN_MS, |run| served(run.subscribers.have_subscribed(), || "no SUBACK".to_owned()))?;
        self.subscribers.away = true;
        self.pass(PILE_UP_MS)
    }

    fn messages_arrive(&mut self) -> Verdict {
        self.asked.clear();
        self.phase = Phase::Quiet;
        self.subscribers.away = false;
        self.within(SETTLED_WITHIN_MS, |run| run.subscribers.have_all())
    }

    /// One node dies for good. Its clients are offline within the promised time, and the others serve.
    fn death(&mut self) -> Verdict {
        let node = self.chance.between(1, self.plan.nodes);
        let leads = self.world.leader_of(GroupId::CLUSTER).is_none_or(|leader| leader == node);
        let within_ms = self.plan.longest_lease_ms() + DEAD_WITHIN_MS + if leads { ELECTION_WITHIN_MS } else { 0 };

        self.judge.note(&self.world, &format!("node {node} dies for good"));
        self.world.crash(node);
        self.dead = Some(NodeId(node));
        self.pass(within_ms)?;
        self.judge.node_is_dead(NodeId(node))?;
        self.all_serve()?;
        self.probe()
    }

    /// A millisecond goes by, and is judged.
    fn step(&mut self) -> Verdict {
        if self.phase != Phase::Quiet {
            self.devices.step(&self.world, &self.plan);
            if self.chance.per_mille(self.plan.askers * QUERIES_PER_SECOND) {
                let node = self.chance.between(1, self.plan.nodes);
                let client = self.chance.below(self.plan.clients);
                let client_id = self.plan.client_ids().nth(client.try_into().unwrap()).unwrap();
                self.ask(node, client_id);
            }
        }

        self.subscribers.step(&self.world, &self.plan, self.phase != Phase::Quiet);
        self.world.tick();
        self.judge.step(&self.world)?;

        if self.world.elapsed().is_multiple_of(LOOK_MS) {
            self.world.look();
        }

        for (query, phase, pending) in std::mem::take(&mut self.asked) {
            match pending.outcome() {
                None if phase == Phase::Rolling && self.world.elapsed() > query.at_ms + HANDED_OVER_WITHIN_MS => {
                    served(false, || format!("{query:?} waits"))?
                }
                None => self.asked.push((query, phase, pending)),
                Some(Some(Ok(answer))) => self.judge.answered(&self.world, &query, &answer)?,
                Some(refusal) => served(phase == Phase::Unsettled, || format!("{query:?} ends with {refusal:?}"))?,
            }
        }

        Ok(())
    }

    fn pass(&mut self, ms: Ms) -> Verdict {
        (0..ms).try_for_each(|_| self.step())
    }

    /// Time goes by until this holds.
    fn within(&mut self, ms: Ms, holds: impl Fn(&Run) -> Verdict) -> Verdict {
        for _ in 0..ms / LOOK_MS {
            if holds(self).is_ok() {
                break;
            }
            self.pass(LOOK_MS)?;
        }
        holds(self)
    }

    fn ask(&mut self, node: u64, client_id: ClientId) {
        if self.phase == Phase::Rolling && is_ready(self.world.node(node)).is_err() {
            return;
        }
        let query = self.judge.asked(&self.world, NodeId(node), client_id.clone());
        let pending = self.world.on(node, |node| async move { node.presence().status(client_id).await });
        self.asked.push((query, self.phase, pending));
    }

    fn living(&self) -> Vec<u64> {
        (1..=self.plan.nodes).filter(|node| self.world.runs(*node)).collect()
    }

    fn ask_everywhere(&mut self, client_id: &ClientId) -> Verdict {
        self.living().into_iter().for_each(|node| self.ask(node, client_id.clone()));
        let answered = |run: &Run| run.asked.iter().all(|(query, ..)| query.client_id != *client_id);
        self.within(ANSWER_WITHIN_MS, |run| served(answered(run), || format!("no answer about {client_id}")))
    }

    /// Waits until every node is ready.
    fn all_serve(&mut self) -> Verdict {
        self.within(SERVES_WITHIN_MS + 2 * self.plan.longest_lease_ms(), |run| {
            run.world.nodes.values().filter(|node| Some(node.id) != run.dead).try_for_each(is_ready)
        })
    }

    /// A client that nobody else uses connects to each node and leaves, and is asked about everywhere.
    fn probe(&mut self) -> Verdict {
        let probe = ClientId::new("probe").unwrap();
        for node in self.living() {
            let socket = self.devices.connect(&self.world, node, probe.clone());
            self.within(ANSWER_WITHIN_MS, |_| served(socket.has_connack(), || format!("node {node} lets nobody in")))?;
            self.ask_everywhere(&probe)?;
            socket.disconnect(0);

            self.within(ANSWER_WITHIN_MS, |run| {
                served(!run.judge.is_online(&probe), || format!("node {node} releases nobody"))
            })?;
            self.ask_everywhere(&probe)?;
        }

        Ok(())
    }
}

/// Where every group has a majority that hears each other, every node that runs serves connects and queries.
fn served(holds: bool, otherwise: impl FnOnce() -> String) -> Verdict {
    if holds { Ok(()) } else { Err(("majority_serves", otherwise())) }
}

pub(crate) fn is_ready(node: &Node) -> Verdict {
    let reasons = node.member().map(|member| node.at_its_time(|| member.readiness_alarms()));
    served(reasons == Some(Vec::new()), || format!("node {} is not ready: {reasons:?}", node.id))
}
