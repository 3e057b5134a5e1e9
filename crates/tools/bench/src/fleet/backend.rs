//! The backend: one persistent MQTT 3.1.1 session that receives all topics of the run at QoS 1.
//!
//! It subscribes only once, so a session or subscription that the cluster loses shows as lost messages.

use super::{
    link::{backoff, dial},
    plan::{Credentials, ONLINE, Plan},
    verdict::Observed,
};
use crate::target::Server;
use rollcall_client::mqtt::{
    Connect, ConnectError, MqttConnection, PINGREQ, Version,
    frames::{self, Frame, Frames},
    kind, subscribe,
};
use rollcall_client::transport::Stream;
use rollcall_terminal::failure::Failure;
use std::{
    cell::{Cell, RefCell},
    io,
    rc::Rc,
    time::Duration,
};
use tokio::time::{Instant, sleep, timeout};

const KEEP_ALIVE_S: u16 = 60;
const IDLE_PING_INTERVAL: Duration = Duration::from_secs(2);
/// Applies to the connections that create and delete the session.
const RETRIES_MAX: u32 = 3;

pub(super) struct Backend {
    plan: Plan,
    topic_prefix: String,
    /// By device number.
    pub(super) observed: RefCell<Vec<Observed>>,
    /// Numbered messages, including duplicates.
    pub(super) received: Cell<u64>,
    /// When the last message arrived or the last reconnect began.
    pub(super) last_activity: Cell<Instant>,
    pub(super) reconnects: Cell<u64>,
    rejection: RefCell<Option<String>>,
}

impl Backend {
    pub(super) fn new(plan: &Plan) -> Backend {
        Backend {
            plan: plan.clone(),
            topic_prefix: plan.run.topic_prefix(),
            observed: RefCell::new(vec![Observed::default(); plan.devices as usize]),
            received: Cell::new(0),
            last_activity: Cell::new(Instant::now()),
            reconnects: Cell::new(0),
            rejection: RefCell::new(None),
        }
    }

    /// Returns the reason why missing messages may be queued instead of lost, if there is one.
    pub(super) fn backlog_warning(&self) -> Option<String> {
        let cause = match self.rejection.borrow().as_deref() {
            Some(error) => format!("has stopped: {error}"),
            None if self.last_activity.get().elapsed() < self.plan.response_timeout => {
                "was still receiving or reconnecting; raise --timeout".to_owned()
            }
            None => return None,
        };

        Some(format!("missing messages may still be queued, because the backend {cause}"))
    }

    fn login(&self) -> Connect {
        self.plan.login(Version::V311, &self.plan.run.backend_id()).keep_alive(KEEP_ALIVE_S)
    }

    /// Checks that a target accepts the backend and its subscription, without leaving a session behind.
    pub(super) async fn check_target(&self, target: &Server) -> Result<(), Failure> {
        let plan = Plan { targets: vec![target.clone()], ..self.plan.clone() };
        let is_new_user = matches!(plan.credentials, Credentials::PerDevice(_));
        let mut result = dial(&plan, 0, &self.login()).await;
        for failures in 0..RETRIES_MAX {
            match result {
                // The node may not have applied the import yet.
                Err(ConnectError::Refused(4)) if is_new_user => {}
                Err(ConnectError::Refused(3)) => {}
                _ => break,
            }

            sleep(backoff(failures)).await;
            result = dial(&plan, 0, &self.login()).await;
        }

        let connection = result.map_err(|error| format!("cannot connect to --target {target}: {error}"))?;
        self.subscribe(connection).await?.disconnect().await;
        Ok(())
    }

    pub(super) async fn create_session(&self) -> Result<MqttConnection, Failure> {
        self.subscribe(self.dial_with_retries(&self.login().persistent(false)).await?).await
    }

    /// Makes one attempt to delete the session, and returns true on success.
    pub(super) async fn try_delete_session(&self) -> bool {
        let Ok(connection) = dial(&self.plan, 0, &self.login()).await else { return false };
        connection.disconnect().await;
        true
    }

    pub(super) async fn delete_session(&self) -> Result<(), Failure> {
        self.dial_with_retries(&self.login()).await?.disconnect().await;
        Ok(())
    }

    async fn subscribe(&self, mut connection: MqttConnection) -> Result<MqttConnection, Failure> {
        let filter = format!("{}#", self.topic_prefix);
        let packet = subscribe(Version::V311, 1, &[(&filter, 1)]);
        let granted = connection.subscribe(&packet, 1, Instant::now() + self.plan.response_timeout).await;
        granted.map_err(|error| format!("cannot subscribe to {filter}: {error}; check the policies"))?;
        Ok(connection)
    }

    async fn dial_with_retries(&self, connect: &Connect) -> Result<MqttConnection, Failure> {
        let mut failures = 0;
        loop {
            match dial(&self.plan, 0, connect).await {
                Err(error) if error.is_retryable() && failures < RETRIES_MAX => sleep(backoff(failures)).await,
                result => return result.map_err(|error| Failure::new(format!("the backend cannot connect: {error}"))),
            }
            failures += 1;
        }
    }

    /// Receives and reconnects until it is cancelled or permanently rejected.
    pub(super) async fn run(self: Rc<Self>, mut connection: MqttConnection) {
        loop {
            let _lost = self.receive(connection.into_stream()).await;
            connection = loop {
                self.last_activity.set(Instant::now());
                sleep(backoff(0)).await;

                match dial(&self.plan, 0, &self.login().persistent(false)).await {
                    Ok(connection) => break connection,
                    Err(error) if error.is_retryable() => {}
                    Err(error) => {
                        *self.rejection.borrow_mut() = Some(error.to_string());
                        return;
                    }
                }
            };

            self.reconnects.set(self.reconnects.get() + 1);
        }
    }

    async fn receive(&self, mut stream: Stream) -> io::Result<()> {
        let mut incoming = Frames::default();
        let mut outgoing = Vec::new();
        loop {
            if let Ok(filled) = timeout(IDLE_PING_INTERVAL, incoming.fill(&mut stream)).await {
                filled?;
            } else {
                timeout(self.plan.response_timeout, stream.send(&PINGREQ)).await??;
                timeout(self.plan.response_timeout, incoming.fill(&mut stream)).await??;
            }

            while let Some(frame) = incoming.next_frame()? {
                if frame.kind == kind::PUBLISH
                    && let Some((qos, packet_id, payload)) = frame.message()
                {
                    self.record(&frame, payload);
                    if qos > 0 {
                        frames::acknowledge(&mut outgoing, kind::PUBACK, packet_id);
                    }
                }
            }

            timeout(self.plan.response_timeout, stream.send(&outgoing)).await??;
            outgoing.clear();
        }
    }

    /// Returns `None` for a message that no device has sent.
    fn record(&self, frame: &Frame<'_>, payload: &[u8]) -> Option<()> {
        let (length, rest) = frame.body.split_first_chunk()?;
        let topic = std::str::from_utf8(rest.get(..usize::from(u16::from_be_bytes(*length)))?).ok()?;
        let (topic_kind, device) = topic.strip_prefix(&self.topic_prefix)?.split_once('/')?;
        let mut all = self.observed.borrow_mut();
        let observed = all.get_mut(device.parse::<usize>().ok()?)?;
        match topic_kind {
            "status" => observed.online = Some(payload == ONLINE.as_bytes()),
            "data" if payload.len() == self.plan.payload_bytes => {
                observed.record_number(u64::from_be_bytes(*payload.first_chunk()?));
                self.received.set(self.received.get() + 1);
            }
            _ => return None,
        }

        self.last_activity.set(Instant::now());
        Some(())
    }
}
