//! The calls between nodes about a partition's fleets. Add variants only at the end.

use crate::{groups::Groups, payload};
use bytes::Bytes;
use rollcall_fleets::{
    Alert, AlertQuery, Causes, ClientFleets, DeviceQuery, FleetCommand, FleetCounts, FleetOutcome, FleetSummaries,
    ListedDevice, Page, RollCallQuery, RollCallStep, Selector, TallyChanges, TallyCursors,
};
use rollcall_proto::Kind;
use rollcall_types::{ClientId, GroupId, NodeId};
use serde::{Deserialize, Serialize};
use std::{collections::BTreeSet, time::Duration};

#[derive(Serialize, Deserialize)]
pub(super) enum Request {
    Read {
        revision: u64,
        query: Query,
    },
    Propose(FleetCommand),
    /// Checks whether the receiver knows that the log accounts for all outages, and is not stopping.
    IsSettled,
}

#[derive(Clone, PartialEq, Serialize, Deserialize)]
pub(super) enum Query {
    Summaries(Option<String>),
    Devices(DeviceQuery),
    Alerts(AlertQuery),
    Client(ClientId),
    Unmatched(String, Selector),
    Union(BTreeSet<String>),
    RollCall {
        query: Box<RollCallQuery>,
        after: Option<ClientId>,
    },
    Users {
        after: Option<ClientId>,
    },
    Tallies(TallyCursors),
    /// Names an alert rule.
    Causes(String),
}

impl Query {
    /// Returns the fleet that must exist, and whose members must be known.
    pub(super) fn fleet(&self) -> Option<&str> {
        match self {
            Query::Summaries(fleet) | Query::Alerts(AlertQuery { fleet, .. }) => fleet.as_deref(),
            Query::Devices(DeviceQuery { fleet, .. }) | Query::Unmatched(fleet, _) => Some(fleet.as_str()),
            Query::RollCall { query, .. } => query.fleet(),
            Query::Client(_) | Query::Union(_) | Query::Users { .. } | Query::Tallies(_) | Query::Causes(_) => None,
        }
    }

    /// Returns false if any revision of the definitions gives the same reply.
    pub(super) fn needs_definitions(&self) -> bool {
        match self {
            Query::RollCall { query, .. } => query.needs_definitions(),
            Query::Users { .. } => false,
            _ => true,
        }
    }
}

#[derive(Serialize, Deserialize)]
pub(super) enum Reply {
    /// Contains the node to try next, if one is known.
    Unavailable(Option<NodeId>),
    Backfilling,
    Summaries(FleetSummaries),
    Devices(Page<ListedDevice>),
    Alerts(Page<Alert>),
    Client(ClientFleets),
    Unmatched(Selector),
    Outcome(FleetOutcome),
    Settled(bool),
    Union(FleetCounts),
    RollCall(Box<RollCallStep>),
    Users {
        users: BTreeSet<String>,
        next: Option<ClientId>,
    },
    Tallies(TallyChanges),
    Causes(Causes),
}

pub(super) async fn call(groups: &Groups, to: NodeId, group: GroupId, request: &Request, timeout: Duration) -> Reply {
    let Ok(request) = payload::encode(request) else { return Reply::Unavailable(None) };
    let reply = groups.mesh().call(to, Kind::Fleets as u32, group.0, 0, Bytes::from(request), timeout).await;
    reply.ok().and_then(|bytes| payload::decode(&bytes).ok()).unwrap_or(Reply::Unavailable(None))
}

/// Calls the node that most likely leads the group.
pub(super) async fn call_leader(groups: &Groups, group: GroupId, request: &Request, timeout: Duration) -> Reply {
    let Some(to) = groups.request_target(group).filter(|to| *to != groups.me()) else {
        return Reply::Unavailable(None);
    };
    let reply = call(groups, to, group, request, timeout).await;
    groups.set_leader_hint(group, if let Reply::Unavailable(next) = &reply { *next } else { Some(to) });
    reply
}
