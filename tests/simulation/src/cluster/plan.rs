//! What a seed decides before anything happens: how large the world is, how bad its network, which faults it meets. Each
//! seed switches kinds of faults off, so that some runs meet one kind alone and others many at once.

use crate::world::{
    Setting,
    chance::Chance,
    network::Weather,
    node::{Boot, PPM},
};
use rollcall_raft::GroupsConfig;
use rollcall_types::ClientId;

/// Milliseconds of simulated time.
pub(crate) type Ms = u64;

/// The kinds of faults.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Fault {
    /// A process dies and comes back with its data directory.
    Crash,
    /// All processes die at once, as when the power fails.
    CrashAll,
    /// A process stands still, and goes on as if nothing had happened.
    Pause,
    /// One node is cut off from all others, in both directions or in one.
    CutNode,
    /// The nodes fall into two parts.
    CutParts,
    /// No node reaches any other.
    CutAll,
    /// Two nodes do not reach each other, but all others.
    CutPair,
    /// Packets to one node come late; after a lease, its own are lost.
    Congestion,
    /// The network loses and delays much.
    BadNetwork,
    /// A node hands over what it leads.
    Election,
    /// A node is stopped in order and started again.
    Drain,
    /// A node's syncs take long.
    SlowDisk,
}

/// The default of `cluster.pause_ms`.
pub(crate) const PAUSE_MS: u32 = 20_000;

/// All kinds but [`Fault::CutAll`].
const FAULTS: [Fault; 11] = [
    Fault::Crash,
    Fault::CrashAll,
    Fault::Pause,
    Fault::CutNode,
    Fault::CutParts,
    Fault::CutPair,
    Fault::Congestion,
    Fault::BadNetwork,
    Fault::Election,
    Fault::Drain,
    Fault::SlowDisk,
];

/// The optional parts of a fleet run. A part that is off draws no random numbers.
#[derive(Clone, Copy, Default, Debug)]
pub struct Features {
    /// Wills, status messages and some commands are retained.
    pub retained: bool,
    pub shared_subscriptions: bool,
    /// The probability that a connection uses MQTT 3.1.1.
    pub mqtt_3_percent: u64,
    /// During the faults a node joins, a node leaves, or both.
    pub membership_changes: bool,
}

impl Features {
    /// Any 16 consecutive seeds cover all combinations.
    fn of(seed: u64) -> Self {
        Features {
            retained: seed & 1 != 0,
            shared_subscriptions: seed & 2 != 0,
            mqtt_3_percent: if seed & 4 != 0 { 50 } else { 0 },
            membership_changes: seed & 8 != 0,
        }
    }
}

/// What the seed decided.
#[derive(Clone, Debug)]
pub struct Plan {
    /// The seed.
    pub seed: u64,
    /// Nodes of the cluster.
    pub nodes: u64,
    /// Partitions.
    pub partitions: u16,
    /// Replicas of each.
    pub replicas: u8,
    /// The lease of all nodes.
    pub lease_ms: u32,
    /// What the file of each node says of it once that node was started again; `None`: the same.
    pub changed_lease_ms: Option<u32>,
    /// The probability that a process closes its connections when its lease expires, instead of pausing them.
    pub without_pause_percent: u64,
    /// Client ids.
    pub clients: u64,
    /// Devices that share each client id, and take it over from one another.
    pub devices_per_client: u64,
    /// Askers of status.
    pub askers: u64,
    /// Longest time a device does nothing.
    pub idle_ms_max: Ms,
    /// Longest time a device stays connected.
    pub stay_ms_max: Ms,
    /// How long faults happen.
    pub faults_ms: Ms,
    /// Kinds that happen.
    pub faults: Vec<Fault>,
    /// Longest pause between two faults.
    pub fault_every_ms_max: Ms,
    /// Replaces the first random fault, for a run that must include this one.
    pub first_fault: Option<Fault>,
    /// The network in the fault phase, where no fault makes it worse.
    pub weather: Weather,
    /// Rates of the nodes' clocks, in millionths of ideal time.
    pub clock_rates_ppm: Vec<u64>,
    /// Entries a partition's feed keeps.
    pub feed_entries_max: u32,
    /// Entries between two snapshots of a group.
    pub snapshot_every: u64,
    /// Offline records are forgotten after this.
    pub offline_record_keep_ms: Ms,
    /// Whether subscribers use the inbox groups.
    pub inboxes: bool,
    /// In a fleet, the probability that a process starts without filtered feeds, and likewise without pattern routes.
    pub switched_off_percent: u64,
    /// In a fleet, a burst addresses several devices, and one more backend receives all commands. That reveals a
    /// message that overtakes a lookup, but hides a wrong lookup for a device on the backend's node.
    pub monitors_commands: bool,
    pub features: Features,
}

/// Two clocks may differ by ten in a thousand; each is within half of that of ideal time.
const RATE_ERROR_PPM: u64 = 4950;
const NODES_MAX: u64 = 5;

impl Plan {
    /// The plan of a seed.
    #[must_use]
    pub fn new(seed: u64) -> Self {
        // Its own chance, so that a change of the plan does not change what chance decides later.
        let mut chance = Chance::new(seed, &[5]);
        let nodes = chance.one_of(&[3, 3, 3, 4, NODES_MAX]);
        let extreme = chance.per_mille(400);
        let rates = (0..NODES_MAX).map(|_| match (extreme, chance.per_mille(500)) {
            (true, true) => PPM + RATE_ERROR_PPM,
            (true, false) => PPM - RATE_ERROR_PPM,
            (false, _) => chance.between(PPM - RATE_ERROR_PPM, PPM + RATE_ERROR_PPM),
        });

        let clock_rates_ppm = rates.collect();
        let mut sometimes = |most| if chance.percent(50) { chance.between(0, most) } else { 0 };
        let weather = Weather {
            lost_per_mille: sometimes(20),
            late_per_mille: sometimes(20),
            doubled_per_mille: sometimes(100),
            ..Weather::FAIR
        };

        let wanted = chance.between(150, 800);
        let mut faults: Vec<Fault> = FAULTS.into_iter().filter(|_| chance.per_mille(wanted)).collect();
        if faults.is_empty() {
            faults.push(chance.one_of(&FAULTS));
        }

        let mut pause_chance = Chance::new(seed, &[12]);
        if pause_chance.percent(40) {
            faults.push(Fault::CutAll);
        }

        Plan {
            seed,
            nodes,
            partitions: u16::try_from(chance.between(1, 3)).unwrap_or(1),
            replicas: if chance.per_mille(850) { 3 } else { 5 },
            lease_ms: chance.one_of(&[1000, 2000, 3000, 3000, 5000]),
            without_pause_percent: pause_chance.one_of(&[0, 0, 0, 40]),
            clients: chance.below(8) + 2,
            devices_per_client: chance.below(3) + 1,
            askers: chance.below(4) + 2,
            idle_ms_max: chance.between(100, 3000),
            stay_ms_max: chance.between(200, 8000),
            faults_ms: chance.between(8000, 25_000),
            faults,
            fault_every_ms_max: chance.between(300, 5000),
            first_fault: None,
            weather,
            clock_rates_ppm,
            feed_entries_max: u32::try_from(chance.between(100, 2000)).unwrap_or(100),
            snapshot_every: chance.between(20, 400),
            offline_record_keep_ms: chance.between(500, 60_000),
            changed_lease_ms: chance.per_mille(400).then(|| chance.one_of(&[1000, 2500, 4000, 6000])),
            inboxes: seed % 3 == 2,
            switched_off_percent: 0,
            monitors_commands: false,
            features: Features::default(),
        }
    }

    /// Returns a seed's plan for [`crate::run_fleet`]. Its feeds evict nothing, so no event may be missing.
    #[must_use]
    pub fn for_fleet(seed: u64) -> Self {
        let mut chance = Chance::new(seed, &[9]);
        Plan {
            nodes: chance.between(4, 6),
            partitions: chance.one_of(&[1, 1, 2]),
            replicas: 3,
            stay_ms_max: chance.between(500, 3000),
            faults_ms: chance.between(5000, 12_000),
            fault_every_ms_max: chance.between(2000, 8000),
            feed_entries_max: GroupsConfig::default().feed_entries_max,
            inboxes: true,
            switched_off_percent: chance.one_of(&[0, 0, 0, 25]),
            features: Features::of(seed),
            ..Plan::new(seed)
        }
    }

    /// Returns `cluster.pause_ms` for one run of a node's process.
    pub(crate) fn pause_ms(&self, boot: &Boot) -> u32 {
        let mut chance = Chance::new(self.seed, &[13, boot.me.0, boot.number]);
        if chance.percent(self.without_pause_percent) { 0 } else { PAUSE_MS }
    }

    pub(crate) fn client_ids(&self) -> impl Iterator<Item = ClientId> {
        (0..self.clients).map(|number| ClientId::new(&format!("c{number}")).unwrap())
    }

    pub(crate) fn longest_lease_ms(&self) -> Ms {
        self.lease_ms.max(self.changed_lease_ms.unwrap_or(0)).into()
    }

    pub(crate) fn setting(&self) -> Setting {
        let Plan { seed, nodes, partitions, replicas, snapshot_every, lease_ms, .. } = *self;
        let Plan { feed_entries_max, offline_record_keep_ms, .. } = *self;
        let groups = GroupsConfig { feed_entries_max, offline_record_keep_ms, ..GroupsConfig::default() };
        Setting {
            seed,
            nodes,
            partitions,
            holders: nodes,
            replicas,
            zones: Vec::new(),
            snapshot_every,
            lease_ms,
            groups,
        }
    }
}
