//! Calls to devices. The caller's node authorizes a call and locates the device. The device's node sends the message on
//! the current connection, at most once, and reports the outcome. Nothing is stored or replicated.

mod channel;
mod local;
mod remote;

use crate::{
    calls::{local::LocalCalls, remote::RemoteCalls},
    connection::reply_matching::uncorrelated_topic,
    diagnostics::{
        denials::Requester,
        refusals::{DeniedClient, RefusalLog},
    },
    enrichment::Enricher,
    locations::Locator,
    metrics::Metrics,
    peers::call_batch::{CallBatch, CallStep},
    permissions::{Permissions, target_client},
    resources::Resources,
};
use bytes::Bytes;
use futures_util::{FutureExt, StreamExt, stream::FuturesUnordered};
use rollcall_contracts::{Admission, CallDenied, CallFailure, CallOutcome, DeviceCall, HttpPublisher, LeaseGate};
use rollcall_types::{BootTime, ClientId, Message, NodeId, QoS, Subscription};
use std::{collections::HashSet, net::SocketAddr, pin::pin, sync::Arc, time::Duration};
use tokio::time::{Instant, sleep, sleep_until, timeout_at};

/// A device can move between a lookup and the call's arrival.
const LOOKUPS_MAX: usize = 2;
/// A failed lookup is repeated for as long as a leader election can take.
const LOOKUP_RETRY_PERIOD: Duration = Duration::from_secs(4);
const LOOKUP_RETRY_DELAY: Duration = Duration::from_millis(100);
/// A waiting call that is still pending after this time listens for its reply on all nodes.
const LISTEN_DELAY: Duration = Duration::from_millis(100);
/// How often such a call looks for nodes that have started since.
const LISTEN_REFRESH_INTERVAL: Duration = Duration::from_secs(1);
const OFFLINE: CallOutcome = CallOutcome::NotSent(CallFailure::Offline);
const UNAVAILABLE: CallOutcome = CallOutcome::NotSent(CallFailure::Unavailable);

pub(crate) struct Calls {
    admission: Arc<dyn Admission>,
    lease: Arc<dyn LeaseGate>,
    metrics: Arc<Metrics>,
    refusals: Arc<RefusalLog>,
    enricher: Arc<Enricher>,
    locator: Arc<Locator>,
    local: Arc<LocalCalls>,
    remote: RemoteCalls,
}

impl Calls {
    pub(crate) fn new(resources: &Resources, locator: &Arc<Locator>) -> Arc<Self> {
        let local = LocalCalls::new(resources);
        Arc::new(Calls {
            admission: resources.admission.clone(),
            lease: resources.lease.clone(),
            metrics: resources.metrics.clone(),
            refusals: resources.refusals.clone(),
            enricher: resources.enricher.clone(),
            locator: locator.clone(),
            remote: RemoteCalls::new(resources, &local),
            local,
        })
    }

    pub(crate) async fn call(
        &self,
        from: &HttpPublisher,
        call: &DeviceCall,
        timeout: Duration,
    ) -> Result<CallOutcome, CallDenied> {
        let send_by = self.lease.now().plus_ms(u64::try_from(timeout.as_millis()).unwrap_or(u64::MAX));
        let deadline = Instant::now() + timeout;
        self.authorize(from, call)?;

        if !call.is_retry {
            self.admission.charge(1).map_err(CallDenied::Quota)?;
            self.metrics.record_received(&call.message);
        }

        // Devices trust the last user property of a name, so a caller must not bypass the rules that set it.
        let message = self.enricher.add_user_properties(&from.client_id, &from.account, &call.message, Some(call.id));
        let call = &DeviceCall { message, ..call.clone() };
        let waits = call.subscribe_wait_ms > 0;

        // Only an id can show that a message from a later connection is the reply.
        let outcome = if waits && call.message.properties.correlation_data.is_some() {
            Box::pin(self.send_and_listen(call, send_by, deadline)).await
        } else {
            self.route(call, CallStep::Send, send_by, deadline).await
        };

        if waits && outcome == CallOutcome::NotSent(CallFailure::NotSubscribed) {
            // This step sends nothing, so the call stays "not sent" even if the device's node fails meanwhile.
            let until = deadline.min(Instant::now() + Duration::from_millis(call.subscribe_wait_ms));
            let probe = without_payload(call);
            let _ = timeout_at(until, self.route(&probe, CallStep::AwaitSubscription, send_by, until)).await;
        }

        Ok(outcome)
    }

    pub(crate) fn handle_batch(&self, batch: CallBatch) -> Result<Bytes, String> {
        crate::peers::wire::encode(&self.remote.receive(batch))
    }

    /// The caller needs the permissions that the same request and reply would need over MQTT.
    pub(crate) fn authorize(&self, from: &HttpPublisher, call: &DeviceCall) -> Result<(), CallDenied> {
        let account = &*from.account;
        let client_id = from.client_id.as_str();
        let source = from.source;

        // No subscription could receive what the device sends point-to-point to another client.
        if uncorrelated_topic(&call.message).and_then(target_client).is_some_and(|target| target != client_id) {
            return Err(CallDenied::ReplyTopic);
        }

        let requester = Requester { admission: &*self.admission, account, client_id, source, migrated_to: None };
        let (denied, denial) = if !self.admission.may_publish(account, client_id, &call.message, source) {
            (CallDenied::Topic, requester.publish_denied(&call.message))
        } else if let Some(topic) = &call.message.properties.response_topic
            && !self.admission.may_read(account, &from.client_id, topic, QoS::AtMostOnce, source)
        {
            let subscription = Subscription {
                filter: topic.clone(),
                qos: QoS::AtMostOnce,
                no_local: false,
                retain_as_published: false,
                subscription_id: None,
                condition: None,
            };

            (CallDenied::ReplyTopic, requester.subscribe_denied(&subscription))
        } else {
            return Ok(());
        };

        let address = SocketAddr::new(source, 0).to_string();
        self.refusals
            .record(DeniedClient { address, client_id: Some(client_id), username: Some(&account.username) }, denial);
        Err(denied)
    }

    /// Tries the cached node or this one first. Only a linearizable lookup establishes that the device is offline.
    async fn route(&self, call: &DeviceCall, step: CallStep, send_by: BootTime, deadline: Instant) -> CallOutcome {
        // A drained node has no lease and so no cache, but it can still look the device up.
        let cached = self.lease.serving().and_then(|own| self.locator.cached_node(own, &call.client_id));
        let mut outcome = self.call_at(cached, call, step, send_by, deadline).await;
        for _ in 0..LOOKUPS_MAX {
            if outcome != OFFLINE && outcome != UNAVAILABLE {
                break;
            }

            outcome = match self.locate(&call.client_id, deadline).await {
                Ok(node) => self.call_at(Some(node), call, step, send_by, deadline).await,
                Err(failure) => return CallOutcome::NotSent(failure),
            };
        }

        outcome
    }

    async fn locate(&self, client_id: &ClientId, deadline: Instant) -> Result<NodeId, CallFailure> {
        let retry_until = deadline.min(Instant::now() + LOOKUP_RETRY_PERIOD);
        loop {
            match timeout_at(deadline, self.locator.look_up(client_id)).await {
                Ok(Some(location)) => return location.node.ok_or(CallFailure::Offline),
                Ok(None) if Instant::now() + LOOKUP_RETRY_DELAY < retry_until => sleep(LOOKUP_RETRY_DELAY).await,
                Ok(None) => return Err(CallFailure::Unavailable),
                Err(_) => return Err(CallFailure::Timeout),
            }
        }
    }

    /// Also accepts the reply from a later connection. The device may reply right after its next CONNACK, before any
    /// node has noticed the end of the called connection, so the listeners cannot wait for that.
    async fn send_and_listen(&self, call: &DeviceCall, send_by: BootTime, deadline: Instant) -> CallOutcome {
        let mut listening = pin!(self.listen_on_all_nodes(call, send_by, deadline));
        let listening_later = async {
            sleep(LISTEN_DELAY).await;
            listening.as_mut().await
        };

        let outcome = tokio::select! {
            biased;
            outcome = self.route(call, CallStep::Send, send_by, deadline) => outcome,
            answered = listening_later => answered,
        };
        if let CallOutcome::Unanswered(failure) | CallOutcome::Unknown(failure) = &outcome
            && matches!(failure, CallFailure::Disconnected | CallFailure::Unavailable)
        {
            return timeout_at(deadline, listening).await.unwrap_or(outcome);
        }

        outcome
    }

    /// Completes only with a reply.
    async fn listen_on_all_nodes(&self, call: &DeviceCall, until: BootTime, deadline: Instant) -> CallOutcome {
        let call = without_payload(call);
        let mut nodes = HashSet::new();
        let mut listeners = FuturesUnordered::new();
        loop {
            for node in self.remote.live_peers().into_iter().map(Some).chain([None]) {
                if nodes.insert(node) {
                    let listener = self.call_at(node, &call, CallStep::Listen, until, deadline);
                    listeners.push(listener.map(move |outcome| (node, outcome)));
                }
            }

            let refresh_at = Instant::now() + LISTEN_REFRESH_INTERVAL;
            while let Ok(Some((node, outcome))) = timeout_at(refresh_at, listeners.next()).await {
                if matches!(outcome, CallOutcome::Answered(_)) {
                    return outcome;
                }
                nodes.remove(&node);
            }

            sleep_until(refresh_at).await;
        }
    }

    async fn call_at(
        &self,
        node: Option<NodeId>,
        call: &DeviceCall,
        step: CallStep,
        send_by: BootTime,
        deadline: Instant,
    ) -> CallOutcome {
        match node.and_then(|node| self.remote.channel(node)) {
            Some(channel) => channel.call(call, step, send_by, deadline).await,
            None => self.local.call(call, step, send_by, deadline).await,
        }
    }
}

fn without_payload(call: &DeviceCall) -> DeviceCall {
    let topic = call.message.topic.clone();
    let properties = call.message.properties.clone();
    let message = Message { topic, payload: Vec::new(), qos: call.message.qos, retain: false, properties };
    DeviceCall { message: Arc::new(message), ..call.clone() }
}
