//! Tracks the clients whose status or alerts must be exported to a sink again. These types are stored since format 8.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use rollcall_types::{ClientId, PartitionId};
use serde::{Deserialize, Serialize};

/// Once the listed client ids of one resync have this size, a further list starts a scan of all clients instead.
const LISTED_BYTES_MAX: usize = 128 << 10;

/// No resource name contains a slash.
const ALERTS_SUFFIX: &str = "/alerts";

/// What a resync exports. A sink's two resyncs are independent, because each waits until a rule selects its events.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ResyncKind {
    Statuses,
    Alerts,
}

impl ResyncKind {
    /// In the order of declaration, so that `kind as usize` is an index.
    pub const ALL: [ResyncKind; 2] = [ResyncKind::Statuses, ResyncKind::Alerts];

    /// Returns the key under which this resync of the sink is stored.
    #[must_use]
    pub fn key(self, sink: &str) -> Arc<str> {
        match self {
            ResyncKind::Statuses => sink.into(),
            ResyncKind::Alerts => format!("{sink}{ALERTS_SUFFIX}").into(),
        }
    }

    /// Returns the kind and the sink of a key.
    #[must_use]
    pub fn parse_key(key: &str) -> (ResyncKind, Arc<str>) {
        match key.strip_suffix(ALERTS_SUFFIX) {
            Some(sink) => (ResyncKind::Alerts, sink.into()),
            None => (ResyncKind::Statuses, key.into()),
        }
    }
}

/// The remaining work for one sink and one partition.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Resync {
    pub clients: BTreeSet<ClientId>,
    pub scan: Option<ResyncScan>,
}

/// A pass over all client records, in the order of their ids.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ResyncScan {
    /// The last client that was exported.
    pub after: Option<ClientId>,
    /// Another pass follows. A new request does not restart this one, because it might then never reach the last clients.
    repeats: bool,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ResyncUpdate {
    pub partition: PartitionId,
    /// A [`ResyncKind::key`]. For statuses, it is the sink's name.
    pub sink: Arc<str>,
    pub action: ResyncAction,
}

impl ResyncUpdate {
    #[must_use]
    pub fn sink_name(&self) -> Arc<str> {
        ResyncKind::parse_key(&self.sink).1
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ResyncAction {
    RequestAll,
    Request(Vec<ClientId>),
    Exported(Vec<ClientId>),
    /// Moves the scan to `next`, or ends its pass, if it is still at `after`.
    Scanned {
        after: Option<ClientId>,
        next: Option<ClientId>,
    },
    Cancel,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Resyncs(BTreeMap<(PartitionId, Arc<str>), Resync>);

impl Resyncs {
    /// Returns the unfinished resyncs of a partition, with their keys.
    pub fn of(&self, partition: PartitionId) -> impl Iterator<Item = (&Arc<str>, &Resync)> {
        self.0.iter().filter(move |(key, _)| key.0 == partition).map(|((_, sink), resync)| (sink, resync))
    }

    /// Returns true if the sink has an unfinished resync of statuses.
    #[must_use]
    pub fn has_sink(&self, name: &str) -> bool {
        self.0.keys().any(|(_, sink)| **sink == *name)
    }

    /// Returns false if the update lists clients and would start a scan instead.
    pub(super) fn fits(&self, ResyncUpdate { partition, sink, action }: &ResyncUpdate) -> bool {
        !matches!(action, ResyncAction::Request(_))
            || self.0.get(&(*partition, sink.clone())).is_none_or(Resync::has_capacity)
    }

    pub(super) fn remove_sink(&mut self, name: &str) {
        self.0.retain(|(_, key), _| *ResyncKind::parse_key(key).1 != *name);
    }

    pub(super) fn apply(&mut self, ResyncUpdate { partition, sink, action }: &ResyncUpdate) {
        let key = (*partition, sink.clone());
        let mut resync = self.0.remove(&key).unwrap_or_default();
        match action {
            ResyncAction::Request(clients) if resync.has_capacity() => resync.clients.extend(clients.iter().cloned()),
            ResyncAction::Request(_) | ResyncAction::RequestAll => {
                let scan = resync.scan.get_or_insert_default();
                scan.repeats = scan.after.is_some();
            }
            ResyncAction::Exported(clients) => {
                for client_id in clients {
                    resync.clients.remove(client_id);
                }
            }
            ResyncAction::Scanned { after, next } => {
                if let Some(scan) = resync.scan.take_if(|scan| scan.after == *after) {
                    resync.scan = match next {
                        Some(_) => Some(ResyncScan { after: next.clone(), ..scan }),
                        None => scan.repeats.then(ResyncScan::default),
                    };
                }
            }
            ResyncAction::Cancel => return,
        }

        if resync != Resync::default() {
            self.0.insert(key, resync);
        }
    }
}

/// Which connection events the rules have sent to each sink. It is stored so that a new leader notices changes.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RuleHistory {
    /// The sinks that have had both connects and disconnects, and still get at least one of them.
    had_both: BTreeSet<Arc<str>>,
    only_one: BTreeSet<Arc<str>>,
}

impl RuleHistory {
    /// Returns the sinks that have lost both events, or have gained the second.
    pub fn observe(&mut self, both: &BTreeSet<Arc<str>>, either: &BTreeSet<Arc<str>>) -> Vec<Arc<str>> {
        let changed = self.had_both.difference(either).chain(self.only_one.intersection(both)).cloned().collect();
        self.had_both.retain(|sink| either.contains(sink));
        self.had_both.extend(both.iter().cloned());
        self.only_one = either - both;
        changed
    }

    pub(super) fn remove_sink(&mut self, name: &str) {
        self.had_both.remove(name);
        self.only_one.remove(name);
    }
}

impl Resync {
    fn has_capacity(&self) -> bool {
        self.clients.iter().map(|id| id.as_str().len()).sum::<usize>() < LISTED_BYTES_MAX
    }
}
