//! One persistent session in each inbox group, and its publishers. Both come to any node, and use its [`InboxLog`] as the broker
//! does.

use crate::{
    cluster::plan::Plan,
    judge::invariants::{Verdict, acknowledged_message_is_kept::Messages},
    world::{World, chance::Chance},
};
use parking_lot::Mutex;
use rollcall_contracts::{InboxLog, LeaseGate as _};
use rollcall_inbox::{
    Attach, InboxReadRequest, Operation, Outcome, Progress, Publish, Reader, Recipients, Subscription,
};
use rollcall_types::{ClientId, Epoch, InboxGroup, Incarnation, Message, MessageProperties, NodeId, QoS};
use std::sync::{
    Arc,
    atomic::{AtomicBool, Ordering},
};

const TOPIC: &str = "orders";
/// For each session. No inbox fills up in a run.
const MESSAGES_PER_SECOND: u64 = 10;
/// Connects of each session.
const CONNECTS_PER_SECOND: u64 = 2;
/// Longer than any run.
const EXPIRY_S: u32 = 3600;

/// All sessions.
pub(super) struct Subscribers {
    sessions: Vec<Arc<Session>>,
    chance: Chance,
    /// Counts messages and connections.
    serial: u64,
    /// Nobody connects, so that messages pile up.
    pub(super) away: bool,
}

struct Session {
    group: InboxGroup,
    subscribed: AtomicBool,
    messages: Mutex<Messages>,
}

impl Subscribers {
    pub(super) fn new(plan: &Plan) -> Self {
        let session = |group| Arc::new(Session { group, subscribed: false.into(), messages: Mutex::default() });
        let sessions = if plan.inboxes { InboxGroup::all(plan.partitions).map(session).collect() } else { Vec::new() };
        Subscribers { sessions, chance: Chance::new(plan.seed, &[8]), serial: 0, away: false }
    }

    /// Somebody connects, or publishes if `publishing`, as chance decides.
    pub(super) fn step(&mut self, world: &World, plan: &Plan, publishing: bool) {
        for session in &self.sessions {
            let connects = !self.away && self.chance.per_mille(CONNECTS_PER_SECOND);
            let publishes = publishing && session.is_subscribed() && self.chance.per_mille(MESSAGES_PER_SECOND);
            if !connects && !publishes {
                continue;
            }

            let node = &world.nodes[&NodeId(self.chance.between(1, plan.nodes))];
            let member = node.member().filter(|_| node.serves());
            let Some(member) = member.cloned() else { continue };
            self.serial += 1;

            let session = Arc::clone(session);
            let serial = self.serial;
            node.spawn(async move {
                let Some(incarnation) = member.gate.serving() else { return };
                let log = &**member.replication.inboxes();
                if connects {
                    session.connect(log, incarnation, Epoch(serial)).await;
                } else {
                    session.publish(log, incarnation, serial).await;
                }
            });
        }
    }

    pub(super) fn have_subscribed(&self) -> bool {
        self.sessions.iter().all(|session| session.is_subscribed())
    }

    pub(super) fn acknowledged(&self) -> u64 {
        self.sessions.iter().map(|session| session.messages.lock().count()).sum()
    }

    pub(super) fn have_all(&self) -> Verdict {
        self.sessions.iter().try_for_each(|session| session.messages.lock().at_the_end())
    }
}

impl Session {
    fn is_subscribed(&self) -> bool {
        self.subscribed.load(Ordering::SeqCst)
    }

    async fn publish(&self, log: &dyn InboxLog, incarnation: Incarnation, serial: u64) {
        let message = Arc::new(Message {
            topic: TOPIC.to_owned(),
            payload: serial.to_be_bytes().to_vec(),
            qos: QoS::AtLeastOnce,
            retain: false,
            properties: MessageProperties::default(),
        });

        let publish =
            Publish { message, publisher: None, id: 0, to: Recipients { plain: true, ..Recipients::default() } };
        if log.propose(self.group, incarnation, Operation::Publish(publish)).await.is_ok() {
            self.messages.lock().acknowledged(serial);
        }
    }

    /// Takes what waits, and leaves. `None` where the connection ends before that.
    async fn connect(&self, log: &dyn InboxLog, incarnation: Incarnation, epoch: Epoch) -> Option<()> {
        let propose = |operation| log.propose(self.group, incarnation, operation);
        let was_subscribed = self.is_subscribed();
        let attach = Attach {
            client_id: ClientId::new("subscriber").unwrap(),
            epoch,
            session: Epoch(1),
            username: "".into(),
            identity: Vec::new(),
            expiry_s: EXPIRY_S,
            expects_import: false,
        };

        let Ok(Outcome::Attached(inbox)) = propose(Operation::Attach(Box::new(attach))).await else { return None };
        let attachment = inbox.attachment;

        if !was_subscribed {
            let outcome = propose(Operation::Subscribe(attachment, vec![subscription()])).await.ok()?;
            self.subscribed.fetch_or(matches!(outcome, Outcome::Subscribed(_)), Ordering::SeqCst);
        } else if !inbox.resumed {
            self.messages.lock().session_lost();
        }

        let ask = InboxReadRequest {
            reader: Reader::Connection(attachment),
            from: inbox.first,
            max_messages: 1000,
            max_bytes: 1 << 20,
        };

        let page = log.read(self.group, inbox.index, vec![ask]).await.ok()?.pop()??;
        for item in page.items {
            let serial = u64::from_be_bytes(item.message?.payload[..].try_into().unwrap());
            self.messages.lock().received(item.number, serial);
        }

        let (finished, received, released) = Default::default();
        let progress = Progress { attachment, finished_below: page.next, finished, received, released };
        propose(Operation::Detach { progress, sent_below: page.next, expiry_s: EXPIRY_S }).await.ok().map(drop)
    }
}

fn subscription() -> Subscription {
    Subscription {
        filter: TOPIC.to_owned(),
        qos: QoS::AtLeastOnce,
        no_local: false,
        retain_as_published: false,
        subscription_id: None,
        retained: None,
    }
}
