//! Tracks the clients whose status, will or alerts must be exported to a sink again. These types are stored since format 8.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use rollcall_types::{ClientId, FeedPosition, PartitionId};
use serde::{Deserialize, Serialize};

/// Once the listed client ids of one resync have this size, a further list starts a scan of all clients instead.
const LISTED_BYTES_MAX: usize = 128 << 10;

/// What a resync repeats. The resyncs of a sink are independent, because each waits until a rule selects its events.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum ResyncKind {
    Statuses,
    Alerts,
    /// Since format 11.
    Wills,
    /// One record that tells a sink of what its full spool has dropped. Since format 11.
    GapNotice,
}

impl ResyncKind {
    /// In the order of declaration, so that `kind as usize` is an index.
    pub const ALL: [ResyncKind; 4] = [Self::Statuses, Self::Alerts, Self::Wills, Self::GapNotice];
    /// The kinds that describe the present, so that an operator or a restore may request them at any time.
    pub const OF_STATE: [ResyncKind; 2] = [Self::Statuses, Self::Alerts];

    /// No resource name contains a slash.
    fn suffix(self) -> &'static str {
        match self {
            Self::Statuses => "",
            Self::Alerts => "/alerts",
            Self::Wills => "/wills",
            Self::GapNotice => "/gap",
        }
    }

    /// Returns the key under which this resync of the sink is stored.
    #[must_use]
    pub fn key(self, sink: &str) -> Arc<str> {
        format!("{sink}{}", self.suffix()).into()
    }

    /// Returns the kind and the sink of a key.
    #[must_use]
    pub fn parse_key(key: &str) -> (ResyncKind, Arc<str>) {
        let (sink, suffix) = key.split_at(key.find('/').unwrap_or(key.len()));
        let kind = Self::ALL.into_iter().find(|kind| kind.suffix() == suffix);

        (kind.unwrap_or(Self::Statuses), sink.into())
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

impl ResyncScan {
    pub(crate) fn request_again(&mut self) {
        self.repeats = self.after.is_some();
    }

    /// Continues after `next`, or ends the pass without it. Returns `None` if no further pass follows.
    pub(crate) fn advanced(self, next: Option<&ClientId>) -> Option<ResyncScan> {
        match next {
            Some(_) => Some(ResyncScan { after: next.cloned(), ..self }),
            None => self.repeats.then(ResyncScan::default),
        }
    }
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
    /// Follows a request for wills: the sink has missed none up to this position. Since format 11.
    MissedAfter(FeedPosition),
}

/// For each unfinished resync of wills, the position up to which its sink has missed none. Since format 11.
pub(crate) type WillBounds = BTreeMap<(PartitionId, Arc<str>), FeedPosition>;

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Resyncs {
    pending: BTreeMap<(PartitionId, Arc<str>), Resync>,
    /// Stored in a section of its own.
    #[serde(skip)]
    pub(crate) will_bounds: WillBounds,
}

impl Resyncs {
    /// Returns the unfinished resyncs of a partition, with their keys.
    pub fn of(&self, partition: PartitionId) -> impl Iterator<Item = (&Arc<str>, &Resync)> {
        self.pending.iter().filter(move |(key, _)| key.0 == partition).map(|((_, sink), resync)| (sink, resync))
    }

    /// A will up to this position must not be repeated: it is old, and may contradict newer messages.
    #[must_use]
    pub fn will_bound(&self, partition: PartitionId, sink: &str) -> Option<FeedPosition> {
        self.will_bounds.get(&(partition, ResyncKind::Wills.key(sink))).copied()
    }

    /// Returns true if the sink has an unfinished resync of statuses.
    #[must_use]
    pub fn has_sink(&self, name: &str) -> bool {
        self.pending.keys().any(|(_, sink)| **sink == *name)
    }

    /// Returns false if the update lists clients and would start a scan instead.
    pub(super) fn fits(&self, ResyncUpdate { partition, sink, action }: &ResyncUpdate) -> bool {
        !matches!(action, ResyncAction::Request(_))
            || self.pending.get(&(*partition, sink.clone())).is_none_or(Resync::has_capacity)
    }

    pub(super) fn remove_sink(&mut self, name: &str) {
        self.pending.retain(|(_, key), _| *ResyncKind::parse_key(key).1 != *name);
        self.will_bounds.retain(|key, _| self.pending.contains_key(key));
    }

    pub(super) fn apply(&mut self, ResyncUpdate { partition, sink, action }: &ResyncUpdate) {
        let key = (*partition, sink.clone());
        let mut resync = self.pending.remove(&key).unwrap_or_default();
        match action {
            ResyncAction::Request(clients) if resync.has_capacity() => resync.clients.extend(clients.iter().cloned()),
            ResyncAction::Request(_) | ResyncAction::RequestAll => resync.scan.get_or_insert_default().request_again(),
            ResyncAction::Exported(clients) => {
                for client_id in clients {
                    resync.clients.remove(client_id);
                }
            }
            ResyncAction::Scanned { after, next } => {
                if let Some(scan) = resync.scan.take_if(|scan| scan.after == *after) {
                    resync.scan = scan.advanced(next.as_ref());
                }
            }
            ResyncAction::Cancel => resync = Resync::default(),
            ResyncAction::MissedAfter(position) => {
                let bound = self.will_bounds.entry(key.clone()).or_insert(*position);
                *bound = (*bound).min(*position);
            }
        }

        if resync == Resync::default() {
            self.will_bounds.remove(&key);
        } else {
            self.pending.insert(key, resync);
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
