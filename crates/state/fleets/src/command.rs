//! The replicated commands and their outcomes. Applying a command twice does no harm, so proposers can retry.

use crate::{
    activity::ActivityBatch,
    catalog::Catalog,
    causes::Causes,
    counts::Reading,
    definitions::{Definitions, Mute},
    device::Device,
    extension::Group,
    groups::GroupReading,
    rules::Rules,
};
use rollcall_types::{ClientId, ClusterTime};
use serde::{Deserialize, Serialize};
use std::sync::Arc;

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum FleetCommand {
    /// Like `Redefine`, but every edit of a rule clears its alerts. For a cluster below format 11.
    Define(Definitions),
    /// Applies the definitions to the next devices. Their deadlines pass as in a tick.
    Scan { through: ClusterTime },
    /// Fires the timers up to a time at which the leader knew that devices could connect.
    Tick { through: ClusterTime },
    /// Starts the grace period after an outage of this partition.
    Resume,
    /// Starts the grace period of online shares after an outage of another partition.
    ResumeShares,
    /// Evaluates fleet-wide rules, given by name, from counts that were read after `at`.
    Evaluate { revision: u64, at: ClusterTime, readings: Vec<(String, Reading)> },
    /// Records the publishes and disconnects that a node has seen.
    Report(ActivityBatch),
    /// Retires the listed members that are not online.
    Retire { fleet: String, client_ids: Vec<ClientId> },
    /// Retires the next members that have been offline for this long.
    RetireOffline { fleet: String, for_ms: u64, after: Option<ClientId> },
    /// Replaces the state with the definitions from a backup.
    RestoreDefinitions { catalog: Catalog, rules: Rules },
    /// Adds devices from a backup. The parts are numbered from 1.
    RestoreDevices { part: u32, devices: Vec<(ClientId, Device)> },
    /// Restarts the grace periods in progress, because a node has rejected logins for lack of capacity.
    ExtendGrace,
    /// Replaces the mutes of this revision with those that have not ended. Added in format 9.
    SetMutes { revision: u64, mutes: Vec<Mute> },
    /// Retires a client from all its fleets until its next connect, even if it is online. Added in format 10.
    RetireClient(ClientId),
    /// Retires a client unless it is online. The partition first deletes its record. Added in format 10.
    ForgetClient(ClientId),
    /// Gives the alerts of the existing rules their details. Added in format 10, like the following commands.
    EnableDetails { console_url: Arc<str> },
    /// Stores the causes of the fleet-wide alert that a rule is about to raise.
    SetCauses { revision: u64, rule: String, causes: Causes },
    /// Evaluates the rules that group by a label, from counts that were read after `at`.
    EvaluateGroups { revision: u64, at: ClusterTime, readings: Vec<GroupReading> },
    /// Adds the alerts of one rule, given by its key, from a backup. The parts follow those of the devices.
    RestoreGroups { part: u32, rule: u32, groups: Vec<(Arc<str>, Group)> },
    /// Adds the causes of one rule's fleet-wide alert from a backup. It is a part like those of the groups.
    RestoreCauses { part: u32, rule: u32, causes: Causes },
    /// Replaces definitions of a lower revision. Added in format 11.
    Redefine(Definitions),
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum FleetOutcome {
    Applied,
    /// Nothing changed, because the partition has not yet applied the definitions that the command needs.
    NotReady,
    /// `next` is the cursor for the next command, if devices remain.
    Retired {
        count: u64,
        next: Option<ClientId>,
    },
}

/// Selects the members of a fleet to retire.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Retirement {
    Listed(Vec<ClientId>),
    OfflineForMs(u64),
}
