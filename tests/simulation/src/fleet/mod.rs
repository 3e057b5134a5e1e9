//! Random MQTT traffic and faults on a cluster with more nodes than replicas, so with filtered feeds and pattern routes.
//!
//! Devices subscribe to `devices/ID/#` and have wills. Backends send them commands, and subscribe to their status or to
//! client events. Idle clients keep the pattern announced. `ledger.rs` checks what each session receives.
//! `retained.rs`, `shares.rs` and `membership.rs` check the optional [`crate::Features`].

mod actor;
#[cfg(test)]
mod checks_test;
mod ledger;
mod membership;
mod retained;
mod shares;

use crate::{
    cluster::{
        client::{Client, ClientSession, Connect},
        faults::Faults,
        plan::Plan,
        program,
        run::{LOOK_MS, Outcome, is_ready},
        transport,
    },
    judge::{Judge, facts::Figures, invariants::Verdict},
    script::FOLDING_CLIENTS,
    world::{World, chance::Chance, journal::Journal, node::Boot},
};
use actor::{Actor, Role, Sessions};
use ledger::{ALL_COMMANDS, Ledger, SHARE_PREFIX};
use membership::Membership;
use parking_lot::Mutex;
use rollcall_broker::BrokerConfig;
use rollcall_contracts::mutants::{Mutant, SIMULATED};
use rollcall_types::{FeedPosition, NodeId, Owner, PartitionId, QoS, partition_of};
use std::{collections::BTreeMap, sync::Arc};

const DEVICES: u64 = 6;
/// The number of further devices that go offline permanently, in a run with retained messages.
const RETIRING_DEVICES: u64 = 4;
const MEMBERS_PER_SHARE: u64 = 3;
const BACKEND_FILTERS: [&str; 4] = ["devices/+/status", "status/+", "devices/+/status", "$events/+"];
/// The timeout for the start, and for the recovery after the faults. It covers a publish that waits 30 s for a will.
const SETTLE_TIMEOUT_MS: u64 = 45_000;
/// How long clients are active before the first fault and after the last one.
const HEALTHY_MS: u64 = 1000;
/// How long a new subscriber collects retained messages.
const RETAINED_READ_MS: u64 = 300;
const IDLE_RECONNECT_INTERVAL_MS: u64 = 500;

/// Runs a plan from [`Plan::for_fleet`], with a mutant if one is given.
#[must_use]
pub fn run_fleet(plan: Plan, mutant: Option<Mutant>) -> Outcome {
    SIMULATED.set(mutant);

    let mut fleet = Fleet { context: Context::start(plan), actors: Vec::new(), idle: Vec::new(), membership: None };
    let failure = fleet.run().err();
    let Context { plan, world, judge, ledger, sockets, .. } = fleet.context;
    let figures = Figures { messages: ledger.deliveries, connections: sockets.into(), ..judge.figures() };
    Outcome {
        plan,
        failure,
        simulated_ms: world.elapsed(),
        resumed_nodes: world.resumed_nodes(),
        figures,
        trace: judge.trace,
    }
}

/// The state that all actors share.
struct Context {
    plan: Plan,
    world: World,
    judge: Judge,
    ledger: Ledger,
    chance: Chance,
    /// The last feed entry of each partition that the ledger has.
    recorded: BTreeMap<PartitionId, FeedPosition>,
    sockets: u16,
    /// Clients only reconnect and receive.
    is_quiet: bool,
}

impl Context {
    fn start(plan: Plan) -> Self {
        let journal = Journal::kept();
        let Plan { seed, changed_lease_ms, switched_off_percent, .. } = plan.clone();

        // No queue overflows, so every missing message is a loss.
        let broker = BrokerConfig {
            client_takeovers_per_minute: 0,
            client_queue_messages: usize::MAX,
            ..BrokerConfig::default()
        };

        let planned = plan.clone();
        let program = move |mut boot: Boot| {
            let mut chance = Chance::new(seed, &[10, boot.me.0, boot.number]);
            boot.common.config.filtered_feeds = !chance.percent(switched_off_percent);
            boot.common.config.pattern_routes = !chance.percent(switched_off_percent);
            let pause_ms = planned.pause_ms(&boot);
            Box::pin(program::run(boot, changed_lease_ms, pause_ms, broker.clone())) as _
        };

        let mut world = World::running(&plan.setting(), journal.clone(), Arc::new(program));
        world.nodes.values_mut().zip(&plan.clock_rates_ppm).for_each(|(node, rate)| node.rate_ppm = *rate);

        let judge = Judge::new(plan.partitions, journal);
        let chance = Chance::new(seed, &[11]);
        let (ledger, recorded) = Default::default();
        Context { plan, world, judge, ledger, chance, recorded, sockets: 0, is_quiet: false }
    }

    fn note(&mut self, line: &str) {
        self.judge.note(&self.world, line);
    }

    fn connect(&mut self, node: u64, connect: Connect, session: Arc<Mutex<ClientSession>>) -> Client {
        self.sockets += 1;
        let client = Client::new(connect, session);
        transport::accept(&self.world.nodes[&NodeId(node)], &client, self.sockets);
        client
    }

    /// Connects a client that only counts towards the threshold for folding.
    fn connect_idle(&mut self, node: u64, connect: Connect) -> Client {
        let filter = format!("devices/{}/#", connect.0.client_id);
        let client = self.connect(node, connect, Arc::default());
        client.subscribe(&filter, QoS::AtLeastOnce);
        client
    }

    fn tick(&mut self) -> Verdict {
        self.world.tick();
        self.judge.step(&self.world)?;

        if self.world.elapsed().is_multiple_of(LOOK_MS) {
            self.world.look();
        }

        let cluster = self.judge.cluster();
        let alive = || cluster.alive_incarnations().map(|(node, incarnation)| Owner { node, incarnation });
        self.ledger.advance(self.world.elapsed(), alive().collect());

        if alive().any(|owner| !self.world.nodes[&owner.node].serves()) {
            self.ledger.failures.push(self.world.elapsed());
        }

        for partition in (0..self.plan.partitions).map(PartitionId) {
            let recorded = self.recorded.entry(partition).or_default();
            let mut entries = self.judge.events.after(partition, *recorded).peekable();
            while let Some(entry) = entries.next() {
                self.ledger.record_entry(partition, entry, entries.peek().copied());
                *recorded = entry.position;
            }
        }

        Ok(())
    }
}

struct Fleet {
    context: Context,
    actors: Vec<Actor>,
    /// The idle clients and their nodes.
    idle: Vec<(u64, Option<Client>)>,
    membership: Option<Membership>,
}

impl Fleet {
    fn run(&mut self) -> Verdict {
        self.settle(Fleet::check_ready)?;
        self.add_idle_clients();
        self.add_actors();

        let features = self.context.plan.features;
        if features.retained {
            self.add_retiring_devices();
        }

        if features.shared_subscriptions {
            self.add_share_members();
        }

        self.pass(HEALTHY_MS)?;
        self.context.world.weather(self.context.plan.weather);

        let Context { plan, world, judge, .. } = &self.context;
        self.membership = features.membership_changes.then(|| Membership::new(plan, world, judge.cluster()));

        let mut faults = Faults::new(&self.context.world);
        for _ in 0..self.context.plan.faults_ms {
            if let Some(fault) = faults.step(&mut self.context.world, &self.context.plan) {
                self.context.note(&fault);
            }
            self.pass(1)?;
        }

        self.context.note("all faults end");
        faults.mend(&mut self.context.world);
        self.settle(Fleet::check_ready)?;
        self.pass(HEALTHY_MS)?;
        self.context.is_quiet = true;

        self.settle(|fleet| {
            fleet.actors.iter().try_for_each(Actor::check_served)?;
            let ledger = &fleet.context.ledger;
            ledger.check_all()?;
            (0..ledger.sessions.len()).try_for_each(|session| retained::check_complete(ledger, session))?;
            shares::check_complete(ledger)
        })?;

        retained::check_arrivals(&self.context.ledger)?;
        shares::check_arrivals(&self.context.ledger)?;
        if features.retained { self.check_retained_store() } else { Ok(()) }
    }

    /// Reads the store until it is correct, because no acknowledgement shows when a will has been retained.
    fn check_retained_store(&mut self) -> Verdict {
        let deadline = self.context.world.elapsed() + SETTLE_TIMEOUT_MS;
        loop {
            let node = self.context.chance.between(1, self.context.world.last_node());
            let reader = self.context.connect(node, Connect::clean("reader"), Arc::default());
            reader.subscribe("#", QoS::AtMostOnce);
            self.pass(RETAINED_READ_MS)?;

            let verdict = retained::check_store(&self.context.ledger, &reader.payloads());
            if verdict.is_ok() || self.context.world.elapsed() >= deadline {
                return verdict;
            }
        }
    }

    /// Makes most nodes and inbox groups fold the devices' subscriptions.
    fn add_idle_clients(&mut self) {
        let Plan { nodes, partitions, .. } = self.context.plan;
        for node in (1..=nodes).filter(|_| self.context.chance.percent(80)) {
            self.idle.extend(vec![(node, None); FOLDING_CLIENTS]);
        }

        if self.context.chance.percent(20) {
            return;
        }

        for partition in (0..partitions).map(PartitionId) {
            let ids = (0..u16::MAX).map(|number| format!("offline{number}"));
            for id in ids.filter(|id| partition_of(id, partitions) == partition).take(FOLDING_CLIENTS) {
                self.context.connect_idle(1, Connect::persistent(&id)).disconnect();
            }
        }
    }

    fn add_actors(&mut self) {
        let chance = &mut self.context.chance;
        let stay_ms_max = self.context.plan.stay_ms_max;
        let kinds = [Sessions::Clean, Sessions::Clean, Sessions::Persistent, Sessions::Mixed];
        for id in (0..DEVICES).map(|number| format!("d{number}")) {
            let status_topic = if chance.percent(50) { format!("devices/{id}/status") } else { format!("status/{id}") };
            self.actors.push(Actor::new(Role {
                filter: format!("devices/{id}/#"),
                client_id: id,
                sessions: chance.one_of(&kinds),
                status_topic: Some(status_topic),
                bursts_per_second: 1,
                stay_ms_max: Some(stay_ms_max),
                retires_at_ms: None,
            }));
        }

        let monitor = self.context.plan.monitors_commands.then_some(ALL_COMMANDS);
        for (number, filter) in BACKEND_FILTERS.into_iter().chain(monitor).enumerate() {
            self.actors.push(Actor::new(Role {
                client_id: format!("backend{number}"),
                filter: filter.to_owned(),
                sessions: chance.one_of(&kinds),
                status_topic: None,
                bursts_per_second: chance.between(1, 8),
                stay_ms_max: Some(stay_ms_max * chance.between(1, 8)),
                retires_at_ms: None,
            }));
        }
    }

    fn add_retiring_devices(&mut self) {
        let Context { plan, world, chance, .. } = &mut self.context;
        for id in (DEVICES..DEVICES + RETIRING_DEVICES).map(|number| format!("d{number}")) {
            self.actors.push(Actor::new(Role {
                filter: format!("devices/{id}/#"),
                status_topic: Some(format!("devices/{id}/status")),
                client_id: id,
                sessions: Sessions::Clean,
                bursts_per_second: 0,
                stay_ms_max: Some(plan.stay_ms_max),
                retires_at_ms: Some(world.elapsed() + HEALTHY_MS + chance.below(plan.faults_ms)),
            }));
        }
    }

    /// Clean members do not leave, because each departure would excuse the loss of the messages in flight.
    fn add_share_members(&mut self) {
        let persistent = ("persistent", Sessions::Persistent, Some(2 * self.context.plan.stay_ms_max));
        for (share, sessions, stay_ms_max) in [("clean", Sessions::Clean, None), persistent] {
            for number in 0..MEMBERS_PER_SHARE {
                self.actors.push(Actor::new(Role {
                    client_id: format!("{share}-member{number}"),
                    filter: format!("{SHARE_PREFIX}{share}/devices/+/+"),
                    sessions,
                    status_topic: None,
                    bursts_per_second: 0,
                    stay_ms_max,
                    retires_at_ms: None,
                }));
            }
        }
    }

    fn check_ready(&self) -> Verdict {
        if let Some(membership) = &self.membership {
            membership.check_complete(self.context.judge.cluster())?;
        }
        self.context.world.nodes.values().filter(|node| !node.is_destroyed).try_for_each(is_ready)
    }

    fn pass(&mut self, ms: u64) -> Verdict {
        for _ in 0..ms {
            if self.context.world.elapsed().is_multiple_of(IDLE_RECONNECT_INTERVAL_MS) {
                self.reconnect_idle_clients();
            }

            self.actors.iter_mut().try_for_each(|actor| actor.step(&mut self.context))?;
            self.context.tick()?;

            if let Some(membership) = &mut self.membership {
                membership.step(&mut self.context.world, &mut self.context.judge);
            }
        }

        Ok(())
    }

    fn reconnect_idle_clients(&mut self) {
        for (number, (node, client)) in self.idle.iter_mut().enumerate() {
            if client.as_ref().is_none_or(Client::is_closed) && self.context.world.node(*node).serves() {
                *client = Some(self.context.connect_idle(*node, Connect::clean(&format!("idle{number}"))));
            }
        }
    }

    /// Runs until the check passes, or returns its last failure.
    fn settle(&mut self, check: impl Fn(&Fleet) -> Verdict) -> Verdict {
        let deadline = self.context.world.elapsed() + SETTLE_TIMEOUT_MS;
        while check(self).is_err() && self.context.world.elapsed() < deadline {
            self.pass(LOOK_MS)?;
        }
        check(self)
    }
}
