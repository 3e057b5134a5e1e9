//! A node's ledger of lost messages. The metrics, the alarm `messages_lost` and the diagnosis of a client all read it.

use metrics::{Counter, Unit, counter, describe_counter};
use parking_lot::Mutex;
use rollcall_inbox::{Loss, LossReason, LossSubject};
use rollcall_types::{ClientId, split_share_key};
use serde::{Deserialize, Serialize};
use std::{
    collections::{BTreeMap, HashMap},
    hash::{BuildHasher as _, RandomState},
    time::{Duration, Instant},
};

const MESSAGES_LOST: &str = "rollcall_messages_lost_total";
const MESSAGES_DROPPED: &str = "rollcall_messages_dropped_total";
/// Each reason remembers at least this many of its latest clients, and at most twice as many.
const CLIENTS_MAX: usize = 8192;
/// How long a client's diagnosis shows its losses after the last one.
const CLIENT_RETENTION: Duration = Duration::from_secs(24 * 3600);
/// The minimum time between two warnings for one reason.
const WARNING_INTERVAL: Duration = Duration::from_secs(60);
const NAME_BYTES_MAX: usize = 256;

/// What one node has recorded for one client and reason.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct ClientLoss {
    /// A [`LossReason::name`], possibly of a newer release.
    pub reason: String,
    pub count: u64,
    /// The Unix time of the last loss.
    pub at_ms: u64,
}

pub struct LossLedger {
    accounts: BTreeMap<LossReason, ReasonAccount>,
    /// Clients are kept by hash, because an id can have 64 KiB.
    hasher: RandomState,
}

struct ReasonAccount {
    lost: Counter,
    dropped: Option<Counter>,
    details: Mutex<Details>,
}

#[derive(Default)]
struct Details {
    total: u64,
    latest: Option<LossSubject>,
    warned_at: Option<Instant>,
    /// The count and the time of the last loss. When this map is full, it replaces `older_clients`.
    clients: HashMap<u64, (u64, Instant)>,
    older_clients: HashMap<u64, (u64, Instant)>,
}

impl Default for LossLedger {
    fn default() -> Self {
        describe_counter!(
            MESSAGES_LOST,
            Unit::Count,
            "acknowledged messages that a persistent session or sink will not get, by reason"
        );

        let account = |reason: LossReason| {
            let lost = counter!(MESSAGES_LOST, "reason" => reason.name());
            (reason, ReasonAccount { lost, dropped: dropped_counter(reason), details: Mutex::default() })
        };

        LossLedger { accounts: LossReason::ALL.map(account).into(), hasher: RandomState::new() }
    }
}

impl LossLedger {
    /// Returns true if the messages also count in `rollcall_messages_dropped_total`.
    pub fn record(&self, loss: Loss, count: u64) -> bool {
        let Some(account) = self.accounts.get(&loss.reason).filter(|_| count > 0) else { return false };
        let dropped = account.dropped.as_ref().filter(|_| !matches!(loss.subject, LossSubject::Sink(_)));
        if let Some(dropped) = dropped {
            dropped.increment(count);
        }

        if let (LossReason::SpoolFull, LossSubject::Sink(sink)) = (loss.reason, &loss.subject) {
            counter!("rollcall_sink_records_total", "sink" => sink.clone(), "result" => "dropped").increment(count);
        }

        if loss.is_guaranteed {
            account.lost.increment(count);
            self.record_details(&mut account.details.lock(), loss, count);
        }

        dropped.is_some()
    }

    fn record_details(&self, details: &mut Details, Loss { reason, subject, .. }: Loss, count: u64) {
        let now = Instant::now();
        if let LossSubject::Client(client_id) = &subject {
            let key = self.hasher.hash_one(client_id);
            let before = details.of_client(key, now).map_or(0, |(count, _)| count);
            details.clients.insert(key, (before + count, now));
            if details.clients.len() >= CLIENTS_MAX {
                details.older_clients = std::mem::take(&mut details.clients);
            }
        }

        // The alarm takes a few seconds, and the node may stop before that.
        if reason.raises_alarm() && details.warned_at.is_none_or(|at| now >= at + WARNING_INTERVAL) {
            details.warned_at = Some(now);
            tracing::warn!(cause = reason.describe(count), "acknowledged messages are being lost");
        }

        details.total += count;
        details.latest = Some(subject);
    }

    /// Returns the count since the node started, and the subject of the latest loss.
    #[must_use]
    pub fn total(&self, reason: LossReason) -> Option<(u64, LossSubject)> {
        let details = self.accounts.get(&reason)?.details.lock();
        Some((details.total, details.latest.clone()?))
    }

    #[must_use]
    pub fn of_client(&self, client_id: &ClientId) -> Vec<ClientLoss> {
        let key = self.hasher.hash_one(client_id);
        let now = Instant::now();
        let find = |(reason, account): (&LossReason, &ReasonAccount)| {
            let (count, at) = account.details.lock().of_client(key, now)?;
            let at_ms = crate::wall_clock_before(at.elapsed()).unix_ms();
            Some(ClientLoss { reason: reason.name().to_owned(), count, at_ms })
        };

        self.accounts.iter().filter_map(find).collect()
    }
}

impl Details {
    fn of_client(&self, key: u64, now: Instant) -> Option<(u64, Instant)> {
        let found = self.clients.get(&key).or_else(|| self.older_clients.get(&key));
        found.copied().filter(|(_, at)| now < *at + CLIENT_RETENTION)
    }
}

/// Returns the series that counts these losses together with the drops that the guarantee does not cover.
fn dropped_counter(reason: LossReason) -> Option<Counter> {
    use LossReason as R;

    Some(match reason {
        R::QueueFull => counter!(MESSAGES_DROPPED, "reason" => "queue_full"),
        R::Expired => counter!(MESSAGES_DROPPED, "reason" => "expired"),
        R::PublishDenied | R::WillDenied => counter!(MESSAGES_DROPPED, "reason" => "not_authorized"),
        R::ReadDenied | R::Filtered => counter!(MESSAGES_DROPPED, "reason" => "filtered"),
        R::PacketTooLarge => counter!(MESSAGES_DROPPED, "reason" => "packet_too_large"),
        R::NoMember | R::ShareEnded => counter!(MESSAGES_DROPPED, "reason" => "no_member"),
        R::EventsFull => counter!(MESSAGES_DROPPED, "reason" => "events_full"),
        R::SubscriptionSuspended
        | R::FeedGap
        | R::SpoolFull
        | R::SourceDropped
        | R::SessionExpired
        | R::SessionDeleted
        | R::RecordsDeleted => return None,
    })
}

/// Names a subject in an alarm, with its name quoted and shortened.
#[must_use]
pub fn describe_subject(subject: &LossSubject) -> Option<String> {
    let quoted =
        |kind: &str, name: &str| Some(format!("{kind} {:?}", &name[..name.floor_char_boundary(NAME_BYTES_MAX)]));
    match subject {
        LossSubject::Client(client_id) => quoted("client", client_id.as_str()),
        LossSubject::SharedSubscription(key) => quoted("subscription", &split_share_key(key).0),
        LossSubject::Sink(name) => quoted("sink", name),
        LossSubject::Source(name) => quoted("source", name),
        LossSubject::Unknown => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn many_clients_evict_only_idle_clients_with_the_same_reason() {
        let ledger = LossLedger::default();
        let id = |name: &str| ClientId::new(name).unwrap();
        let record = |reason, name: &str| ledger.record(Loss::of_client(reason, &id(name)), 1);
        record(LossReason::QueueFull, "0");

        for number in 0..3 * CLIENTS_MAX {
            record(LossReason::Expired, &number.to_string());
            record(LossReason::Expired, "busy");
        }

        assert_eq!(Vec::from_iter(ledger.of_client(&id("0")).into_iter().map(|loss| loss.reason)), ["queue_full"]);
        assert_eq!(ledger.of_client(&id("busy"))[0].count, 3 * CLIENTS_MAX as u64);
    }
}
