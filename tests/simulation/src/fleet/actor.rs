//! A client that connects to random nodes, subscribes, publishes, and ends its connections in every way.

use crate::{
    cluster::client::{Ack, Client, ClientSession, Connect},
    fleet::{
        Context, DEVICES,
        ledger::{Origin, SHARE_PREFIX, name_of},
        retained,
    },
    judge::invariants::Verdict,
};
use parking_lot::Mutex;
use rollcall_types::{Protocol, QoS};
use std::sync::Arc;

const ANY_QOS: [QoS; 3] = [QoS::AtMostOnce, QoS::AtLeastOnce, QoS::ExactlyOnce];
/// The maximum number of messages that a client publishes at once.
const BURST_MAX: u64 = 3;
const RETAINED_COMMANDS_PERCENT: u64 = 25;
/// The delay after a node has closed or rejected a connection.
const RECONNECT_DELAY_MS: u64 = 100;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Sessions {
    Clean,
    Persistent,
    /// The client sometimes replaces its session with one of either kind.
    Mixed,
}

pub(super) struct Role {
    pub(super) client_id: String,
    pub(super) filter: String,
    pub(super) sessions: Sessions,
    /// The topic of the will, and of the first message of each connection.
    pub(super) status_topic: Option<String>,
    pub(super) bursts_per_second: u64,
    /// With `None`, the client stays until its node closes the connection.
    pub(super) stay_ms_max: Option<u64>,
    /// From this time on the client does not connect again, so that its will stays retained.
    pub(super) retires_at_ms: Option<u64>,
}

pub(super) struct Actor {
    role: Role,
    /// The session's index in the ledger.
    session: Option<usize>,
    state: Arc<Mutex<ClientSession>>,
    is_persistent: bool,
    qos: QoS,
    connection: Option<Client>,
    /// The last accepted connection, whose unacknowledged messages a resumed session sends again.
    previous: Option<Client>,
    is_accepted: bool,
    suback: Option<Ack>,
    /// When the client next connects or disconnects.
    due_at_ms: u64,
}

impl Actor {
    pub(super) fn new(role: Role) -> Self {
        let (session, state, connection, previous, suback) = Default::default();
        let qos = QoS::AtLeastOnce;
        Actor {
            role,
            session,
            state,
            is_persistent: false,
            qos,
            connection,
            previous,
            is_accepted: false,
            suback,
            due_at_ms: 0,
        }
    }

    /// Fails unless the client is connected and all its requests have a response.
    pub(super) fn check_served(&self) -> Verdict {
        match &self.connection {
            Some(client) if self.is_accepted && !client.awaits_response() => Ok(()),
            None if self.role.retires_at_ms.is_some() => Ok(()),
            _ => Err(("majority_serves", format!("{} waits for a response", self.role.client_id))),
        }
    }

    pub(super) fn step(&mut self, context: &mut Context) -> Verdict {
        let is_due = context.world.elapsed() >= self.due_at_ms;
        let Some(client) = self.connection.clone() else {
            if is_due && self.role.retires_at_ms.is_none_or(|at| context.world.elapsed() < at) {
                self.connect(context);
            }
            return Ok(());
        };
        if !self.is_accepted && client.has_connack() {
            return self.handle_connack(&client, context);
        }

        let session = self.session.filter(|_| self.is_accepted);
        if let Some(session) = session {
            self.read(&client, session, context)?;
        }

        if client.is_closed() {
            self.note(context, "is closed");
            self.drop_connection(context, RECONNECT_DELAY_MS);
        } else if let Some(session) = session.filter(|_| !context.is_quiet) {
            if context.chance.per_mille(self.role.bursts_per_second) {
                self.publish_burst(&client, context);
            }
            if is_due {
                self.leave(&client, session, context);
            }
        }

        Ok(())
    }

    fn connect(&mut self, context: &mut Context) {
        let id = &self.role.client_id;
        let sessions = self.role.sessions;
        let chance = &mut context.chance;

        if self.session.is_none() {
            self.is_persistent =
                sessions == Sessions::Persistent || (sessions == Sessions::Mixed && chance.percent(50));
            let needs_acknowledgements = self.is_persistent || self.role.filter.starts_with(SHARE_PREFIX);
            self.qos = chance.one_of(&ANY_QOS[usize::from(needs_acknowledgements)..]);
        }

        let mut connect = if self.is_persistent { Connect::persistent(id) } else { Connect::clean(id) };
        connect.0.clean_start = self.session.is_none() && sessions != Sessions::Persistent;
        let features = context.plan.features;

        // MQTT 3 cannot replace a session with a persistent one.
        let needs_mqtt_5 = self.is_persistent && connect.0.clean_start;
        if features.mqtt_3_percent > 0 && !needs_mqtt_5 && chance.percent(features.mqtt_3_percent) {
            connect.0.protocol = Protocol::V311;
        }

        let node = chance.between(1, context.world.last_node());
        let will = format!("will{}", context.sockets);
        let will_qos = chance.one_of(&ANY_QOS);
        let mut line =
            format!("connects to node {node} with {:?}, persistent: {}", connect.0.protocol, self.is_persistent);

        if let Some(topic) = &self.role.status_topic {
            let with_will = if features.retained { Connect::retained_will } else { Connect::will };
            connect = with_will(connect, topic, &will, will_qos);
            line = format!("{line}, {will} at {will_qos:?}");
        }

        self.note(context, &line);
        self.connection = Some(context.connect(node, connect, self.state.clone()));
    }

    fn handle_connack(&mut self, client: &Client, context: &mut Context) -> Verdict {
        self.note(
            context,
            &format!("has CONNACK, epoch {}, session present: {}", client.epoch(), client.session_present()),
        );
        self.is_accepted = true;

        let stay_ms_max = self.role.stay_ms_max.map(|max| max / context.chance.one_of(&[1, 1, 1, 100]));
        self.due_at_ms = stay_ms_max.map_or(u64::MAX, |max| context.world.elapsed() + context.chance.between(0, max));

        if self.session.is_some() && !client.session_present() {
            // A clean start that timed out may still be committed, and then ends a later session.
            if self.role.sessions == Sessions::Persistent {
                return Err(("acknowledged_message_is_kept", format!("{} has lost its session", self.role.client_id)));
            }
            self.end_session(context);
        }

        if let Some(previous) = self.previous.replace(client.clone()) {
            for payload in client.resend_from(&previous) {
                self.note(context, &format!("resends {payload}"));
                context.ledger.record_resent(&payload);
            }
        }

        let Role { client_id, filter, status_topic, .. } = &self.role;
        let begin = || context.ledger.begin_session(client_id, filter, self.qos, self.is_persistent);
        let session = *self.session.get_or_insert_with(begin);

        // A SUBSCRIBE delays the packets behind it and a publish may wait for a will, so both orders matter.
        let publishes_first = context.chance.percent(50);
        let qos = context.chance.one_of(&ANY_QOS);
        if let Some(topic) = status_topic.as_ref().filter(|_| publishes_first) {
            self.publish(client, topic, qos, context);
        }

        self.suback = (!context.ledger.is_subscribed(session)).then(|| client.subscribe(filter, self.qos));
        if let Some(topic) = status_topic.as_ref().filter(|_| !publishes_first) {
            self.publish(client, topic, qos, context);
        }

        Ok(())
    }

    fn read(&mut self, client: &Client, session: usize, context: &mut Context) -> Verdict {
        if let Some(suback) = self.suback.take_if(|suback| suback.code().is_some()) {
            self.note(context, &format!("has SUBACK {:?} for {}", suback.code(), self.role.filter));
            context.ledger.set_subscribed(session, suback.is_acked());
        }

        for message in client.take_received() {
            let Some(name) = name_of(&message) else { continue };
            self.note(
                context,
                &format!("receives {}{name} at {:?}", if message.retain { "retained " } else { "" }, message.qos),
            );
            context.ledger.receive(session, &name, &message)?;
        }

        Ok(())
    }

    fn publish_burst(&self, client: &Client, context: &mut Context) {
        let mut topic = command_topic(context);
        let qos = context.chance.one_of(&ANY_QOS);
        for _ in 0..context.chance.between(1, BURST_MAX) {
            self.publish(client, &topic, qos, context);
            if context.plan.monitors_commands {
                topic = command_topic(context);
            }
        }
    }

    fn publish(&self, client: &Client, topic: &str, qos: QoS, context: &mut Context) {
        let payload = context.ledger.next_payload();
        let origin = Origin::Connection(self.role.client_id.clone(), client.epoch());
        let is_status = self.role.status_topic.as_deref() == Some(topic);
        let retain = context.plan.features.retained && (is_status || context.chance.percent(RETAINED_COMMANDS_PERCENT));
        self.note(context, &format!("publishes {payload} to {topic} at {qos:?}, retain: {retain}"));

        let ack =
            if retain { client.publish_retained(topic, &payload, qos) } else { client.publish(topic, &payload, qos) };
        context.ledger.record(payload, origin, topic, qos, Some(ack)).retain = retain;
    }

    /// A client keeps its session while it is owed a message, so that a loss is still visible at the end of the run.
    fn leave(&mut self, client: &Client, session: usize, context: &mut Context) {
        let is_complete = context.ledger.check_complete(session).is_ok()
            && retained::check_complete(&context.ledger, session).is_ok();
        if !is_complete && !self.is_persistent {
            return;
        }

        if is_complete && self.role.sessions == Sessions::Mixed && context.chance.percent(50) {
            self.end_session(context);
        }

        client.stop_reading();
        match context.chance.below(4) {
            0 => client.disconnect(),
            1 => client.abort(),
            // The next connection is a takeover.
            _ => {}
        }

        self.note(context, "leaves");
        let offline_ms_max = context.chance.one_of(&[0, 20, context.plan.idle_ms_max]);
        let offline_ms = context.chance.between(0, offline_ms_max);
        self.drop_connection(context, offline_ms);
    }

    fn drop_connection(&mut self, context: &mut Context, offline_ms: u64) {
        if let Some(session) = self.session {
            context.ledger.record_disconnect(session);
        }

        self.connection = None;
        self.is_accepted = false;
        self.due_at_ms = context.world.elapsed() + offline_ms;

        if !self.is_persistent {
            self.end_session(context);
        }
    }

    fn end_session(&mut self, context: &mut Context) {
        self.previous = None;
        if let Some(session) = self.session.take() {
            context.ledger.set_subscribed(session, false);
        }
    }

    fn note(&self, context: &mut Context, line: &str) {
        context.note(&format!("{} {line}", self.role.client_id));
    }
}

/// Devices with low numbers receive more, so that some locations are cached and others are looked up.
fn command_topic(context: &mut Context) -> String {
    let device = context.chance.below(DEVICES).min(context.chance.below(DEVICES));
    format!("devices/d{device}/commands")
}
