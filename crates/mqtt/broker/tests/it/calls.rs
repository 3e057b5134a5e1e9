//! Calls to a device on another node, over a link that delays, loses or rejects requests.

use crate::{
    fakes::FakeStore,
    world::{World, arrived, id, message, peer, topics},
};
use async_trait::async_trait;
use bytes::Bytes;
use rollcall_broker::{Broker, BrokerConfig, Extensions, HeldClaim, PeerCallResult, PeerReply, PeerRequest};
use rollcall_contracts::{
    Account, CallDenied, CallError, CallFailure, CallOutcome, DataPlane, DeviceCall, HttpPublisher, Role, SessionLinks,
};
use rollcall_types::{Message, MessageId, MessageProperties, NodeId};
use std::{
    sync::{
        Arc, Mutex, OnceLock, Weak,
        atomic::{AtomicUsize, Ordering},
    },
    time::Duration,
};
use tokio::task::JoinSet;

const TIMEOUT: Duration = Duration::from_secs(60);
const TOPIC: &str = "command";

/// Runs before each request, which it can fail. The argument is true if the request has a call.
type Fault = Box<dyn Fn(bool) -> Result<(), CallError> + Send>;

struct Link {
    from: NodeId,
    to: OnceLock<Weak<Broker>>,
    fault: Mutex<Fault>,
}

impl Link {
    fn new(from: u64) -> Arc<Self> {
        let fault: Fault = Box::new(|_| Ok(()));
        Arc::new(Link { from: NodeId(from), to: OnceLock::new(), fault: Mutex::new(fault) })
    }

    fn inject(&self, fault: impl Fn(bool) -> Result<(), CallError> + Send + 'static) {
        *self.fault.lock().unwrap() = Box::new(fault);
    }
}

#[async_trait]
impl SessionLinks for Link {
    fn local_node_id(&self) -> NodeId {
        self.from
    }

    fn live_peers(&self) -> Vec<NodeId> {
        Vec::new()
    }

    async fn send_request(&self, _: NodeId, request: Bytes, _: Duration) -> Result<Bytes, CallError> {
        let has_call = String::from_utf8_lossy(&request).contains(TOPIC);
        (self.fault.lock().unwrap())(has_call)?;
        let broker = self.to.get().and_then(Weak::upgrade).ok_or(CallError::Full)?;
        broker.peer_server.handle_request(&request).await.map_err(CallError::Refused)
    }

    async fn flush(&self, _: NodeId) {}
}

struct Nodes {
    caller: World,
    owner: World,
    outward: Arc<Link>,
    device: HeldClaim,
    subscribe_wait_ms: u64,
    _tasks: JoinSet<()>,
}

impl Nodes {
    async fn start() -> Self {
        let outward = Link::new(1);
        let back = Link::new(2);
        let extensions = |link: &Arc<Link>| Extensions { session_links: Some(link.clone()), ..Extensions::default() };
        let store = FakeStore::with_clients_on(NodeId(2));
        let caller = World::build(BrokerConfig::default(), store, extensions(&outward));
        let owner = World::with(extensions(&back));

        // The clocks of two nodes are unrelated.
        owner.lease.pass(3_600_000);
        outward.to.set(Arc::downgrade(&owner.broker)).unwrap();
        back.to.set(Arc::downgrade(&caller.broker)).unwrap();

        let device = owner.connect("device").await;
        owner.subscribe(&device, TOPIC);

        let tasks = JoinSet::from_iter([caller.broker.clone().run_inbox_tasks()]);
        Nodes { caller, owner, outward, device, subscribe_wait_ms: 0, _tasks: tasks }
    }

    async fn call(&self) -> Result<CallOutcome, CallDenied> {
        self.call_as(Account::new("user0", Role::Client)).await
    }

    async fn call_as(&self, account: Account) -> Result<CallOutcome, CallDenied> {
        self.send(account, MessageId::new(1, 2, 3), correlated(TOPIC, b"this"), TIMEOUT).await
    }

    async fn call_without_id(
        &self,
        number: u64,
        reply_topic: &str,
        timeout: Duration,
    ) -> Result<CallOutcome, CallDenied> {
        let mut request = message(TOPIC);
        Arc::make_mut(&mut request).properties.response_topic = Some(reply_topic.to_owned());
        self.send(Account::new("user0", Role::Client), MessageId::new(1, 2, number), request, timeout).await
    }

    async fn send(
        &self,
        account: Account,
        message_id: MessageId,
        message: Arc<Message>,
        timeout: Duration,
    ) -> Result<CallOutcome, CallDenied> {
        let account = Arc::new(account);
        let from = HttpPublisher { account, client_id: id("caller"), source: peer().ip(), message_id };
        let call = DeviceCall {
            id: message_id,
            client_id: id("device"),
            message,
            subscribe_wait_ms: self.subscribe_wait_ms,
            is_retry: false,
        };

        self.caller.broker.data_plane.call_device(&from, &call, timeout).await
    }

    /// Fails if the device receives the call.
    async fn unreceived_call(&self) -> Result<CallOutcome, CallDenied> {
        let outcome = tokio::select! {
            outcome = self.call() => outcome,
            received = arrived(self.device.connection(), 1) => panic!("{received:?}"),
        };
        assert!(topics(self.device.connection()).is_empty());
        outcome
    }
}

fn correlated(topic: &str, data: &[u8]) -> Arc<Message> {
    let response_topic = Some("reply".to_owned());
    let correlation_data = Some(data.to_vec());
    let properties = MessageProperties { response_topic, correlation_data, ..MessageProperties::default() };
    Arc::new(Message { properties, ..(*message(topic)).clone() })
}

#[tokio::test]
async fn a_fixed_reply_topic_needs_the_correlation_data() {
    let nodes = Nodes::start().await;
    let (outcome, ()) = tokio::join!(nodes.call(), async {
        arrived(nodes.device.connection(), 1).await;
        for reply in [message("reply"), correlated("reply", b"earlier"), correlated("reply", b"this")] {
            nodes.owner.publish(nodes.device.connection(), &reply);
        }
    });
    assert_eq!(outcome, Ok(CallOutcome::Answered(correlated("reply", b"this"))));
    assert_eq!(nodes.caller.admission.charged.load(Ordering::SeqCst), 1);
}

#[tokio::test]
async fn a_call_gets_the_user_properties_that_a_publish_would() {
    let nodes = Nodes::start().await;
    let added = vec![("site".to_owned(), "north".to_owned())];
    let mut account = Account::new("user0", Role::Client);
    account.device_properties = Some(added.clone().into_boxed_slice());

    let received = tokio::select! {
        outcome = nodes.call_as(account) => panic!("{outcome:?}"),
        received = arrived(nodes.device.connection(), 1) => received,
    };
    assert_eq!(received[0].message.properties.user, added);
}

#[tokio::test]
async fn a_call_that_a_link_delays_past_its_deadline_is_not_sent() {
    let nodes = Nodes::start().await;
    let clock = nodes.owner.lease.clone();
    nodes.outward.inject(move |has_call| {
        clock.pass(if has_call { TIMEOUT.as_secs() * 1000 } else { 0 });
        Ok(())
    });
    assert_eq!(nodes.unreceived_call().await, Ok(CallOutcome::NotSent(CallFailure::Timeout)));
}

#[tokio::test]
async fn a_failed_request_is_not_sent_only_if_it_cannot_have_arrived() {
    let nodes = Nodes::start().await;
    for (error, expected) in [
        (CallError::Unreachable(String::new()), CallOutcome::NotSent(CallFailure::Unavailable)),
        (CallError::Refused("an older release".to_owned()), CallOutcome::NotSent(CallFailure::Unavailable)),
        (CallError::Unknown(String::new()), CallOutcome::Unknown(CallFailure::Unavailable)),
    ] {
        nodes.outward.inject(move |has_call| if has_call { Err(error.clone()) } else { Ok(()) });
        assert_eq!(nodes.unreceived_call().await, Ok(expected));
    }
}

#[tokio::test]
async fn a_call_is_unknown_once_the_node_of_its_device_has_restarted() {
    let nodes = Nodes::start().await;
    let (outcome, ()) = tokio::join!(nodes.call(), async {
        arrived(nodes.device.connection(), 1).await;
        nodes.owner.lease.begin_next();
    });
    assert_eq!(outcome, Ok(CallOutcome::Unknown(CallFailure::Unavailable)));
}

#[tokio::test]
async fn the_policies_of_both_sides_and_the_quota_apply() {
    let nodes = Nodes::start().await;
    for (node, topic, expected) in [
        (&nodes.caller, TOPIC, Err(CallDenied::Topic)),
        (&nodes.caller, "reply", Err(CallDenied::ReplyTopic)),
        (&nodes.owner, "reply", Ok(CallOutcome::NotSent(CallFailure::DeviceNotAuthorized))),
    ] {
        node.admission.forbid(Some(topic));
        assert_eq!(nodes.unreceived_call().await, expected);
        node.admission.forbid(None);
    }

    nodes.caller.admission.over_quota.store(true, Ordering::SeqCst);
    assert!(matches!(nodes.unreceived_call().await, Err(CallDenied::Quota(_))));
}

#[tokio::test]
async fn the_quota_does_not_reject_the_reply_to_an_admitted_call() {
    let nodes = Nodes::start().await;
    nodes.owner.admission.over_quota.store(true, Ordering::SeqCst);

    let (outcome, ()) = tokio::join!(nodes.call(), async {
        arrived(nodes.device.connection(), 1).await;
        for reply in [message("reply"), correlated("reply", b"earlier"), correlated("reply", b"this")] {
            nodes.owner.publish(nodes.device.connection(), &reply);
        }
    });
    assert_eq!(outcome, Ok(CallOutcome::Answered(correlated("reply", b"this"))));
    assert_eq!(nodes.caller.admission.charged.load(Ordering::SeqCst), 1);
}

#[tokio::test]
async fn a_waiting_call_accepts_a_reply_on_another_node_before_the_old_connection_ends() {
    let nodes = Nodes { subscribe_wait_ms: 1, ..Nodes::start().await };
    let reply = correlated("reply", b"this");
    let device = async {
        arrived(nodes.device.connection(), 1).await;
        let moved = nodes.caller.connect("device").await;
        while moved.connection().may_send() {
            nodes.caller.publish(moved.connection(), &reply);
            tokio::task::yield_now().await;
        }
    };

    let outcome = tokio::select! {
        outcome = nodes.call() => outcome,
        () = device => panic!("the new connection was closed"),
    };
    assert_eq!(outcome, Ok(CallOutcome::Answered(reply.clone())));
}

#[tokio::test]
async fn losing_a_node_while_waiting_for_a_subscription_is_not_sent() {
    let mut nodes = Nodes { subscribe_wait_ms: 60_000, ..Nodes::start().await };
    drop(nodes.device);
    nodes.device = nodes.owner.connect("device").await;

    let calls = AtomicUsize::new(0);
    nodes.outward.inject(move |has_call| match calls.fetch_add(usize::from(has_call), Ordering::SeqCst) {
        0 => Ok(()),
        _ => Err(CallError::Unknown(String::new())),
    });
    assert_eq!(nodes.unreceived_call().await, Ok(CallOutcome::NotSent(CallFailure::NotSubscribed)));
}

#[tokio::test]
async fn a_drained_node_calls_a_device_on_another_node() {
    let nodes = Nodes::start().await;
    nodes.caller.lease.lose();
    let (outcome, ()) = tokio::join!(nodes.call(), async {
        arrived(nodes.device.connection(), 1).await;
        nodes.owner.publish(nodes.device.connection(), &correlated("reply", b"this"));
    });
    assert_eq!(outcome, Ok(CallOutcome::Answered(correlated("reply", b"this"))));
}

#[tokio::test]
async fn a_call_without_a_matching_filter_is_a_finding_until_the_device_subscribes() {
    let nodes = Nodes::start().await;
    let causes = async || {
        let reply = nodes.owner.broker.admin.call(None, &PeerRequest::ListConnections(id("device"))).await;
        let PeerCallResult::Replied(PeerReply::Connections(mut connections)) = reply else { panic!("no connections") };
        let connection = connections.remove(0);
        Vec::from_iter(connection.undelivered.into_iter().map(|one| one.cause))
    };

    nodes.owner.broker.subscriber.unsubscribe(nodes.device.connection(), &[TOPIC.to_owned()], &[]).unwrap();
    assert_eq!(nodes.unreceived_call().await, Ok(CallOutcome::NotSent(CallFailure::NotSubscribed)));

    nodes.owner.subscribe(&nodes.device, "commands");
    assert_eq!(causes().await, ["not_subscribed"]);

    nodes.owner.subscribe(&nodes.device, "+");
    assert_eq!(causes().await, [""; 0]);
}

fn reply_with(payload: &str) -> Arc<Message> {
    Arc::new(Message { payload: payload.into(), ..(*message("reply")).clone() })
}

#[tokio::test(start_paused = true)]
async fn calls_without_an_id_take_turns_and_subscribers_get_their_replies() {
    let nodes = Nodes::start().await;
    let device = nodes.device.connection();
    let backend = nodes.owner.connect("backend").await;
    nodes.owner.subscribe(&backend, "reply");

    let first_reply = reply_with("first");
    let (first, (second, ())) = tokio::join!(nodes.call_without_id(1, "reply", TIMEOUT), async {
        arrived(device, 1).await;
        tokio::join!(nodes.call_without_id(2, "reply", TIMEOUT), async {
            assert!(tokio::time::timeout(Duration::from_secs(1), arrived(device, 1)).await.is_err());
            nodes.owner.publish(device, &first_reply);
            arrived(device, 1).await;
            // The node retries a publish after a temporary failure.
            nodes.owner.publish(device, &first_reply);
            nodes.owner.publish(device, &reply_with("second"));
        })
    });

    assert_eq!(first, Ok(CallOutcome::Answered(reply_with("first"))));
    assert_eq!(second, Ok(CallOutcome::Answered(reply_with("second"))));
    assert_eq!(topics(backend.connection()), ["reply"; 3]);
}

#[tokio::test(start_paused = true)]
async fn a_call_without_an_id_waits_a_limited_time_for_the_late_reply_to_the_previous_one() {
    for is_reply_lost in [false, true] {
        let nodes = Nodes::start().await;
        let device = nodes.device.connection();
        let (first, _) = tokio::join!(nodes.call_without_id(1, "reply", Duration::from_secs(1)), arrived(device, 1));
        assert_eq!(first, Ok(CallOutcome::Unknown(CallFailure::Timeout)));

        let (second, ()) = tokio::join!(nodes.call_without_id(2, "reply", TIMEOUT), async {
            assert!(tokio::time::timeout(Duration::from_secs(1), arrived(device, 1)).await.is_err());
            if !is_reply_lost {
                nodes.owner.publish(device, &reply_with("late"));
            }
            arrived(device, 1).await;
            nodes.owner.publish(device, &reply_with("second"));
        });
        assert_eq!(second, Ok(CallOutcome::Answered(reply_with("second"))));
    }
}

#[tokio::test(start_paused = true)]
async fn a_queued_call_without_an_id_is_sent_when_the_wait_for_a_late_reply_ends() {
    let nodes = Nodes::start().await;
    let device = nodes.device.connection();
    let start = tokio::time::Instant::now();
    let (_, (second, ())) = tokio::join!(nodes.call_without_id(1, "reply", Duration::from_secs(1)), async {
        arrived(device, 1).await;
        tokio::join!(nodes.call_without_id(2, "reply", TIMEOUT), async {
            arrived(device, 1).await;
            assert!((2500..3500).contains(&start.elapsed().as_millis()), "{:?}", start.elapsed());
            nodes.owner.publish(device, &reply_with("second"));
        })
    });

    assert_eq!(second, Ok(CallOutcome::Answered(reply_with("second"))));
}

#[tokio::test]
async fn a_call_without_an_id_reads_only_what_its_caller_could_subscribe_to() {
    let nodes = Nodes::start().await;
    nodes.caller.admission.forbid(Some("reply"));
    for reply_topic in ["reply", "chat/p2p/other"] {
        assert_eq!(nodes.call_without_id(1, reply_topic, TIMEOUT).await, Err(CallDenied::ReplyTopic));
    }
}
