//! Records what is published and what each session receives, and checks the guarantees for messages.

use crate::{
    cluster::{
        client::{Ack, Received},
        plan::Ms,
    },
    judge::invariants::Verdict,
};
use rollcall_presence::{FeedEntry, Transition};
use rollcall_types::{Epoch, Owner, PartitionId, QoS};
use std::collections::{BTreeMap, BTreeSet};

const ARRIVES: &str = "message_after_suback_arrives";
/// Stands for the topics of connect and disconnect events, which share one order.
const EVENT_TOPIC: &str = "$events/client";
/// Matches the commands for all devices, which also share one order.
pub(super) const ALL_COMMANDS: &str = "devices/+/commands";
pub(super) const SHARE_PREFIX: &str = "$share/";

/// Messages with the same origin, topic and QoS are delivered in order.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) enum Origin {
    Connection(String, Epoch),
    Will(String, Epoch),
    Feed(PartitionId),
}

pub(super) struct Published {
    /// The payload, or the position of an event.
    pub(super) name: String,
    pub(super) origin: Origin,
    pub(super) topic: String,
    pub(super) qos: QoS,
    pub(super) retain: bool,
    pub(super) at: Ms,
    pub(super) acknowledged_at: Option<Ms>,
    /// `None` for wills and events, which are recorded when they are committed.
    ack: Option<Ack>,
    pub(super) is_resent: bool,
    /// True for the will of a takeover that its publisher has not confirmed.
    pub(super) is_reissued: bool,
    /// For the will of a takeover: the new connection, whose node publishes it.
    publisher: Option<Origin>,
}

pub(super) struct Arrival {
    pub(super) number: usize,
    pub(super) at: Ms,
    pub(super) delivery: Received,
}

/// What happened to a session, for the checks of retained messages and shared subscriptions.
#[derive(Default)]
pub(super) struct Timeline {
    pub(super) began_at: Ms,
    pub(super) subscribed_at: Ms,
    pub(super) disconnects: Vec<Ms>,
    pub(super) arrivals: Vec<Arrival>,
}

/// A session with one subscription. Messages are identified by their index in the ledger.
pub(super) struct Session {
    pub(super) client_id: String,
    pub(super) filter: String,
    qos: QoS,
    pub(super) is_persistent: bool,
    /// True from the SUBACK to the end of the session.
    pub(super) is_subscribed: bool,
    pub(super) timeline: Timeline,
    /// The matching messages that were published after the SUBACK and have not arrived.
    missing: BTreeSet<usize>,
    received: BTreeSet<usize>,
    /// The reissued wills that have arrived twice.
    repeated: BTreeSet<usize>,
    latest: BTreeMap<(Origin, String, QoS), usize>,
}

#[derive(Default)]
pub(super) struct Ledger {
    now: Ms,
    pub(super) messages: Vec<Published>,
    pub(super) by_name: BTreeMap<String, usize>,
    pub(super) sessions: Vec<Session>,
    /// The epoch of each client's latest claim.
    pub(super) epochs: BTreeMap<String, Epoch>,
    alive: BTreeSet<Owner>,
    /// The times at which an incarnation ended, or was alive but not serving.
    pub(super) failures: Vec<Ms>,
    pub(super) deliveries: u64,
}

impl Ledger {
    /// Advances the time, and records the acknowledgements and fences since the last call.
    pub(super) fn advance(&mut self, now: Ms, alive: BTreeSet<Owner>) {
        for message in self.messages.iter_mut().filter(|one| one.acknowledged_at.is_none() && one.is_acknowledged()) {
            message.acknowledged_at = Some(now);
        }

        if !self.alive.is_subset(&alive) {
            self.failures.push(now);
        }

        self.now = now;
        self.alive = alive;
    }

    pub(super) fn begin_session(&mut self, client_id: &str, filter: &str, qos: QoS, is_persistent: bool) -> usize {
        let client_id = client_id.to_owned();
        let filter = filter.to_owned();
        let (is_subscribed, missing, received, repeated, latest) = Default::default();
        self.sessions.push(Session {
            client_id,
            filter,
            qos,
            is_persistent,
            is_subscribed,
            missing,
            received,
            repeated,
            latest,
            timeline: Timeline { began_at: self.now, ..Timeline::default() },
        });

        self.sessions.len() - 1
    }

    pub(super) fn set_subscribed(&mut self, session: usize, is_subscribed: bool) {
        self.sessions[session].is_subscribed = is_subscribed;
        if is_subscribed {
            self.sessions[session].timeline.subscribed_at = self.now;
        }
    }

    pub(super) fn record_disconnect(&mut self, session: usize) {
        self.sessions[session].timeline.disconnects.push(self.now);
    }

    pub(super) fn is_subscribed(&self, session: usize) -> bool {
        self.sessions[session].is_subscribed
    }

    pub(super) fn next_payload(&self) -> String {
        format!("m{}", self.messages.len())
    }

    pub(super) fn record(
        &mut self,
        name: String,
        origin: Origin,
        topic: &str,
        qos: QoS,
        ack: Option<Ack>,
    ) -> &mut Published {
        let number = self.messages.len();
        for session in self.sessions.iter_mut().filter(|s| s.is_subscribed && !s.is_shared() && s.matches(topic)) {
            session.missing.insert(number);
        }

        self.by_name.insert(name.clone(), number);
        self.messages.push(Published {
            name,
            origin,
            topic: topic.to_owned(),
            qos,
            retain: false,
            at: self.now,
            acknowledged_at: None,
            ack,
            is_resent: false,
            is_reissued: false,
            publisher: None,
        });

        &mut self.messages[number]
    }

    pub(super) fn record_resent(&mut self, payload: &str) {
        self.messages[self.by_name[payload]].is_resent = true;
    }

    /// Records the will or the event of a committed feed entry. `next` is the entry after it.
    pub(super) fn record_entry(&mut self, partition: PartitionId, entry: &FeedEntry, next: Option<&FeedEntry>) {
        if matches!(entry.transition, Transition::Connected) {
            self.epochs.insert(entry.client_id.as_str().to_owned(), entry.epoch);
        }

        if matches!(entry.transition, Transition::Alert(_)) {
            return;
        }

        if let Transition::WillReissued(will) = &entry.transition {
            let number = self.by_name[&*String::from_utf8_lossy(&will.message.payload)];
            self.messages[number].is_reissued = true;
            return;
        }

        let Transition::WillDue(will) = &entry.transition else {
            let name = format!("event {partition}/{}/{}", entry.position.index.0, entry.position.ordinal);
            self.record(name, Origin::Feed(partition), EVENT_TOPIC, QoS::AtLeastOnce, None);
            return;
        };

        let client_id = entry.client_id.as_str().to_owned();
        let message = &will.message;
        let name = String::from_utf8_lossy(&message.payload).into_owned();
        let recorded =
            self.record(name, Origin::Will(client_id.clone(), entry.epoch), &message.topic, message.qos, None);
        let takeover = next.filter(|next| next.triggered_will(entry));

        recorded.retain = message.retain;
        recorded.publisher = takeover.map(|next| Origin::Connection(client_id, next.epoch));
    }

    /// Checks a delivery for duplicates and order. `retained.rs` and `shares.rs` check their deliveries later.
    pub(super) fn receive(&mut self, session: usize, name: &str, delivery: &Received) -> Verdict {
        let number = self.by_name[name];
        let session = &mut self.sessions[session];
        let message = &self.messages[number];
        let client_id = &session.client_id;
        if !session.matches(&message.topic) {
            return Err(("only_subscribers_receive", format!("{client_id} receives {name} on {}", message.topic)));
        }

        session.timeline.arrivals.push(Arrival { number, at: self.now, delivery: delivery.clone() });
        if delivery.retain || session.is_shared() {
            self.deliveries += 1;
            return Ok(());
        }

        session.missing.remove(&number);
        if !session.received.insert(number) {
            let is_redelivery = session.is_persistent && delivery.qos == QoS::AtLeastOnce && delivery.dup;
            let is_exactly_once = session.is_persistent && delivery.qos == QoS::ExactlyOnce;
            if is_redelivery || (message.is_resent && !is_exactly_once) {
                return Ok(());
            }

            // The second copy of a reissued will must precede the next connection's messages too.
            if !message.is_reissued || !session.repeated.insert(number) {
                return Err(("message_arrives_once", format!("{client_id} receives {name} again: {delivery:?}")));
            }
        }

        self.deliveries += 1;
        let mut latest = session.latest.values().map(|number| &self.messages[*number]);
        if let Some(Published { name: earlier, .. }) = latest.find(|earlier| message.is_will_before(earlier)) {
            return Err(("will_precedes_next_connection", format!("{client_id} receives {name} after {earlier}")));
        }

        if message.is_resent {
            return Ok(());
        }

        match session.latest.insert(message.sequence(), number) {
            Some(later) if later > number => Err((
                "messages_keep_their_order",
                format!("{client_id} receives {name} after {}", self.messages[later].name),
            )),
            _ => Ok(()),
        }
    }

    /// Returns true if the message must arrive, provided that the session lasts.
    fn is_owed(&self, session: &Session, message: &Published) -> bool {
        if session.is_persistent && message.qos.min(session.qos) == QoS::AtMostOnce {
            return false;
        }

        match (&message.ack, &message.publisher) {
            (Some(_), _) => message.is_acknowledged(),
            // A QoS 0 will is lost if the new connection's node dies before it has published it.
            (None, Some(publisher)) if message.qos == QoS::AtMostOnce => self.messages.iter().any(|next| {
                next.origin == *publisher && next.topic == message.topic && next.is_acknowledged() && !next.is_resent
            }),
            (None, _) => true,
        }
    }

    /// Fails while a session that has not ended lacks a message that it is owed.
    pub(super) fn check_complete(&self, session: usize) -> Verdict {
        let session = &self.sessions[session];
        let mut missing = session.missing.iter().map(|number| &self.messages[*number]);
        match missing.find(|message| session.is_subscribed && self.is_owed(session, message)) {
            Some(message) => Err((ARRIVES, format!("{} never receives {}", session.client_id, message.name))),
            None => Ok(()),
        }
    }

    /// Checks all sessions. One that has ended may lack the last messages of a sequence, but none in between.
    pub(super) fn check_all(&self) -> Verdict {
        for session in &self.sessions {
            for (number, message) in session.missing.iter().map(|number| (number, &self.messages[*number])) {
                let is_skipped = session.latest.get(&message.sequence()).is_some_and(|later| later > number);
                let is_direct_qos_0 = message.qos == QoS::AtMostOnce && !session.is_persistent;
                if is_skipped && !message.is_resent && (is_direct_qos_0 || self.is_owed(session, message)) {
                    return Err((
                        ARRIVES,
                        format!("{} receives later messages, but not {}", session.client_id, message.name),
                    ));
                }
            }
        }

        (0..self.sessions.len()).try_for_each(|session| self.check_complete(session))
    }
}

impl Session {
    pub(super) fn is_shared(&self) -> bool {
        self.filter.starts_with(SHARE_PREFIX)
    }

    pub(super) fn matches(&self, topic: &str) -> bool {
        let shared = self.filter.strip_prefix(SHARE_PREFIX).and_then(|rest| rest.split_once('/'));
        matches_filter(shared.map_or(self.filter.as_str(), |(_, filter)| filter), topic)
    }
}

impl Published {
    pub(super) fn is_will(&self) -> bool {
        matches!(self.origin, Origin::Will(..))
    }

    /// Returns true if this is a will, and a later connection of its client published `other` on the same topic.
    pub(super) fn is_will_before(&self, other: &Published) -> bool {
        let (Origin::Will(owner, epoch), Origin::Connection(id, later)) = (&self.origin, &other.origin) else {
            return false;
        };
        id == owner && later > epoch && self.topic == other.topic
    }

    fn sequence(&self) -> (Origin, String, QoS) {
        let topic = if matches_filter(ALL_COMMANDS, &self.topic) { ALL_COMMANDS } else { self.topic.as_str() };
        (self.origin.clone(), topic.to_owned(), self.qos)
    }

    fn is_acknowledged(&self) -> bool {
        self.qos > QoS::AtMostOnce && self.ack.as_ref().is_some_and(Ack::is_acked)
    }
}

/// Returns the ledger's name for a message, or `None` for an event that is not a feed entry.
pub(super) fn name_of(message: &Received) -> Option<String> {
    if !message.topic.starts_with('$') {
        return Some(message.payload.clone());
    }
    message.topic.starts_with(EVENT_TOPIC).then(|| {
        let event: serde_json::Value = serde_json::from_str(&message.payload).unwrap();
        format!("event {}/{}/{}", event["partition"], event["index"], event["ordinal"])
    })
}

/// Handles only the fleet's filters, which have as many levels as the topics that they match.
fn matches_filter(filter: &str, topic: &str) -> bool {
    filter.split('/').zip(topic.split('/')).all(|(wanted, level)| wanted == level || wanted == "+" || wanted == "#")
}
