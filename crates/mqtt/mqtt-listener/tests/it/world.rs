//! A broker among fakes behind real listeners.

use crate::{
    fakes::{FakeAdmission, FakeLease, FakePeers, FakeStore},
    raw::{Raw, subscribe_v3, subscribe_v5},
};
use rollcall_broker::{Broker, BrokerConfig, Connections, Dependencies, Extensions};
use rollcall_mqtt_listener::{ListenerConfig, MqttListeners};
use rollcall_session::Limits;
use rollcall_types::{Message, MessageProperties, QoS};
use std::{
    net::SocketAddr,
    sync::Arc,
    time::{Duration, Instant},
};

/// How long a condition may take to come about before a test fails.
pub(crate) const PATIENCE: Duration = Duration::from_secs(10);

pub(crate) struct World {
    pub(crate) broker: Arc<Broker>,
    pub(crate) listeners: MqttListeners,
    pub(crate) store: Arc<FakeStore>,
    pub(crate) lease: Arc<FakeLease>,
    pub(crate) admission: Arc<FakeAdmission>,
    pub(crate) peers: Arc<FakePeers>,
}

impl World {
    pub(crate) async fn new() -> Self {
        World::with(Limits::default()).await
    }

    pub(crate) async fn with(limits: Limits) -> Self {
        World::extended(limits, Extensions::default()).await
    }

    pub(crate) async fn extended(limits: Limits, extensions: Extensions) -> Self {
        let free = SocketAddr::from(([127, 0, 0, 1], 0));
        let config =
            ListenerConfig { mqtt: Some(free), ws: Some(free), limits: Arc::new(limits), ..ListenerConfig::default() };
        World::build(config, BrokerConfig::default(), extensions).await
    }

    pub(crate) async fn with_config(config: ListenerConfig) -> Self {
        World::build(config, BrokerConfig::default(), Extensions::default()).await
    }

    pub(crate) async fn with_broker(broker: BrokerConfig) -> Self {
        let config = ListenerConfig { mqtt: Some(([127, 0, 0, 1], 0).into()), ..ListenerConfig::default() };
        World::build(config, broker, Extensions::default()).await
    }

    async fn build(config: ListenerConfig, broker: BrokerConfig, extensions: Extensions) -> Self {
        let store = Arc::new(FakeStore::default());
        let lease = Arc::new(FakeLease::default());
        let admission = Arc::new(FakeAdmission::default());
        let peers = Arc::new(FakePeers::default());
        let dependencies = Dependencies {
            store: store.clone(),
            lease: lease.clone(),
            admission: admission.clone(),
            peers: peers.clone(),
            connections: Connections::default(),
        };

        let broker = Broker::new(broker, dependencies, extensions);
        let listeners = MqttListeners::start(config, broker.clone()).await.unwrap();
        World { broker, listeners, store, lease, admission, peers }
    }

    pub(crate) fn mqtt(&self) -> SocketAddr {
        self.listeners.addresses().mqtt.unwrap()
    }

    pub(crate) fn ws(&self) -> SocketAddr {
        self.listeners.addresses().ws.unwrap()
    }

    pub(crate) async fn open(&self) -> Raw {
        Raw::open(self.mqtt()).await
    }

    /// Connects with this CONNECT; CONNACK must say success.
    pub(crate) async fn connect(&self, connect: &[u8]) -> Raw {
        let mut raw = self.open().await;
        raw.send(connect).await;
        let connack = raw.packet().await;
        assert_eq!((connack[0], connack[3]), (0x20, 0), "{connack:02x?}");
        raw
    }

    /// Connects with this CONNECT of MQTT 3.1.1 or 5 and subscribes to topic `t`.
    pub(crate) async fn subscriber(&self, connect: &[u8]) -> Raw {
        let mut raw = self.connect(connect).await;
        raw.send(&if connect[8] == 5 { subscribe_v5("t") } else { subscribe_v3("t") }).await;
        raw.packet().await;
        raw
    }

    /// All that a new connection gets for this CONNECT until it is closed.
    pub(crate) async fn refused(&self, connect: &[u8]) -> Vec<u8> {
        let mut raw = self.open().await;
        raw.send(connect).await;
        raw.rest().await
    }
}

/// A message at QoS 0.
pub(crate) fn message(topic: &str, payload: Vec<u8>) -> Arc<Message> {
    let properties = MessageProperties::default();
    Arc::new(Message { topic: topic.into(), payload, qos: QoS::AtMostOnce, retain: false, properties })
}

/// Waits until the condition holds.
pub(crate) async fn until(what: &str, condition: impl Fn() -> bool) {
    let start = Instant::now();
    while !condition() {
        assert!(start.elapsed() < PATIENCE, "not within {PATIENCE:?}: {what}");
        tokio::time::sleep(Duration::from_millis(2)).await;
    }
}
