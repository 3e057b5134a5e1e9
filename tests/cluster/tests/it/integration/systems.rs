//! The external systems, each with a way to silence it, restart it, write to it and read from it.

use super::{http_target, proxy::Proxy, publishers};
use crate::inboxes::devices::{WITHIN, next_packet, persistent};
use rollcall_test_cluster::http_target::HttpTarget;
use rollcall_test_cluster::mqtt::{Connection, Publish, Version, properties, user_connect};
use rollcall_test_cluster::{deadline, ports, tools};
use rollcall_test_servers::{Kafka, KafkaOptions, RocketMq, RocketMqOptions, StoredRecord};
use serde_json::{Value, json};
use std::net::{SocketAddr, TcpListener};
use std::process::{Child, Command};
use tempfile::TempDir;

/// Every system rejects a larger record.
pub(super) const RECORD_BYTES_MAX: usize = 2_200_000;

/// A record as the target stored it.
pub(super) struct Stored {
    pub(super) key: String,
    pub(super) number: u64,
    /// The stream and the sequence number, by which a consumer recognises a duplicate.
    pub(super) identity: String,
    /// The publisher that the headers name, if the connector sends it.
    pub(super) client_id: Option<String>,
}

impl Stored {
    fn new(payload: &[u8], stream: &str, sequence: &str, client_id: Option<&str>) -> Self {
        let (key, number) = publishers::parse(payload);
        Stored { key, number, identity: format!("{stream}/{sequence}"), client_id: client_id.map(str::to_owned) }
    }

    fn from_record(record: &StoredRecord) -> Self {
        let header = |name| record.header(name).unwrap();
        Stored::new(
            record.value.as_ref().unwrap(),
            header("rollcall-stream"),
            header("rollcall-sequence"),
            Some(header("mqtt-client-id")),
        )
    }
}

pub(super) trait Target {
    fn sink(&self) -> Value;
    /// Returns a sink whose records [`Self::read`] returns whatever their MQTT topic is.
    fn event_sink(&self) -> Value {
        self.sink()
    }
    /// Returns the link through which sinks and sources connect.
    fn link(&self) -> &Proxy;
    fn set_silent(&mut self, is_silent: bool) {
        self.link().set_silent(is_silent);
    }
    fn restart(&mut self);
    /// Returns all records of the sink. Those with the same key are in the order in which they were stored.
    fn read(&mut self) -> Vec<Stored>;
}

pub(super) trait Origin: Target {
    fn source(&self) -> Value;
    /// Writes numbered messages for the source.
    fn produce(&mut self, messages: &[(String, u64)]) {
        let payloads = messages.iter().map(|(key, number)| (key.clone(), publishers::payload(key, *number)));
        self.produce_keyed(&payloads.collect::<Vec<_>>());
    }
    /// Returns a source that publishes the messages of [`Self::produce_keyed`] to `in/KEY`.
    fn keyed_source(&self) -> Value {
        with_field(self.source(), "topic", json!("in/${key}"))
    }
    fn produce_keyed(&mut self, messages: &[(String, Vec<u8>)]);
}

fn with_field(mut settings: Value, name: &str, value: Value) -> Value {
    settings[name] = value;
    settings
}

fn loopback() -> TcpListener {
    TcpListener::bind("127.0.0.1:0").unwrap()
}

fn records(messages: &[(String, Vec<u8>)]) -> Vec<StoredRecord> {
    messages.iter().map(|(key, payload)| StoredRecord::new(key.as_str(), payload.clone())).collect()
}

pub(super) struct ProxiedKafka {
    proxy: Proxy,
    pub(super) server: Kafka,
}

impl ProxiedKafka {
    pub(super) fn start(test: &str) -> Option<Self> {
        let listener = loopback();
        let server = Kafka::start(
            test,
            &KafkaOptions { advertised_port: Some(listener.local_addr().unwrap().port()), ..KafkaOptions::default() },
        )?;
        ["out", "in"].iter().for_each(|topic| server.create_topic(topic, 3, &[]));
        Some(ProxiedKafka { proxy: Proxy::start(listener, server.proxied_address()), server })
    }
}

impl Target for ProxiedKafka {
    fn sink(&self) -> Value {
        json!({"type": "kafka", "bootstrap_servers": [self.proxy.address], "topic": "out"})
    }

    fn link(&self) -> &Proxy {
        &self.proxy
    }

    fn restart(&mut self) {
        self.server.restart();
    }

    fn read(&mut self) -> Vec<Stored> {
        let mut all = Vec::new();
        self.server.for_each("out", |record| all.push(Stored::from_record(&record)));
        all
    }
}

impl Origin for ProxiedKafka {
    fn source(&self) -> Value {
        json!({"type": "kafka", "bootstrap_servers": [self.proxy.address], "topics": ["in"]})
    }

    fn produce_keyed(&mut self, messages: &[(String, Vec<u8>)]) {
        self.server.produce("in", &records(messages));
    }
}

pub(super) struct ProxiedRocketMq {
    proxy: Proxy,
    pub(super) server: RocketMq,
}

impl ProxiedRocketMq {
    pub(super) fn start(test: &str) -> Option<Self> {
        let server = RocketMq::start(test, &RocketMqOptions::default())?;
        ["out", "in"].iter().for_each(|topic| server.create_topic(topic, 2, "NORMAL"));
        server.create_group("rollcall", true);
        Some(ProxiedRocketMq { proxy: Proxy::start(loopback(), server.endpoint()), server })
    }
}

impl Target for ProxiedRocketMq {
    fn sink(&self) -> Value {
        json!({"type": "rocketmq", "endpoint": self.proxy.address, "topic": "out"})
    }

    fn link(&self) -> &Proxy {
        &self.proxy
    }

    fn restart(&mut self) {
        self.server.restart();
    }

    fn read(&mut self) -> Vec<Stored> {
        self.server.read("out").iter().map(Stored::from_record).collect()
    }
}

impl Origin for ProxiedRocketMq {
    fn source(&self) -> Value {
        json!({"type": "rocketmq", "endpoint": self.proxy.address, "topics": ["in"], "consumer_group": "rollcall"})
    }

    fn produce_keyed(&mut self, messages: &[(String, Vec<u8>)]) {
        self.server.produce("in", &records(messages));
    }
}

pub(super) struct Endpoint {
    proxy: Proxy,
    server: HttpTarget,
}

impl Endpoint {
    pub(super) fn start() -> Self {
        let server = http_target();
        server.respond_with(|request| Some(if request.body.len() > RECORD_BYTES_MAX { 413 } else { 200 }));
        Endpoint { proxy: Proxy::start(loopback(), server.address.to_string()), server }
    }
}

impl Target for Endpoint {
    fn sink(&self) -> Value {
        json!({"type": "http", "url": format!("http://{}/", self.proxy.address), "timeout_ms": 2_000})
    }

    fn link(&self) -> &Proxy {
        &self.proxy
    }

    fn set_silent(&mut self, is_silent: bool) {
        self.server.respond_with(move |_| (!is_silent).then_some(200));
    }

    /// Fails for a while, as a service behind a load balancer does.
    fn restart(&mut self) {
        let mut statuses = [500, 200, 500, 429, 200, 429, 500].into_iter();
        self.server.respond_with(move |_| statuses.next().or(Some(200)));
    }

    fn read(&mut self) -> Vec<Stored> {
        let all = self.server.take_accepted().into_iter();
        all.map(|one| {
            Stored::new(
                &one.body,
                &one.headers["ce-rollcallstream"],
                &one.headers["ce-rollcallsequence"],
                Some(&one.headers["ce-mqttclientid"]),
            )
        })
        .collect()
    }
}

pub(super) struct Mosquitto {
    proxy: Proxy,
    address: SocketAddr,
    process: Child,
    folder: TempDir,
}

impl Mosquitto {
    pub(super) fn start(test: &str) -> Option<Self> {
        tools::available(test, "the package mosquitto", tools::program("mosquitto")).then_some(())?;

        let folder = tempfile::tempdir().unwrap();
        let address = SocketAddr::from(([127, 0, 0, 1], ports::free()));
        let config = format!(
            "listener {} 127.0.0.1\nallow_anonymous true\nlog_type error\nuser root\nset_tcp_nodelay true\nmax_queued_messages 0\n\
             max_packet_size {RECORD_BYTES_MAX}\npersistence true\npersistence_location {}/\n",
            address.port(),
            folder.path().display()
        );
        std::fs::write(folder.path().join("mosquitto.conf"), config).unwrap();

        let proxy = Proxy::start(loopback(), address.to_string());
        let process = spawn_mosquitto(&folder);
        let mosquitto = Mosquitto { proxy, address, process, folder };
        let mut collector = mosquitto.connect("collector");
        collector.subscribe_at("out", 1).unwrap();
        collector.disconnect().unwrap();
        Some(mosquitto)
    }

    pub(super) fn connect(&self, client_id: &str) -> Connection {
        let connect = persistent(Version::V5, client_id).account(None, None);
        deadline::until("Mosquitto accepts a client", WITHIN, || {
            Connection::connect(self.address, &connect).map_err(|why| format!("{why:?}"))
        })
        .0
    }
}

fn spawn_mosquitto(folder: &TempDir) -> Child {
    Command::new("mosquitto").arg("-c").arg(folder.path().join("mosquitto.conf")).spawn().unwrap()
}

impl Drop for Mosquitto {
    fn drop(&mut self) {
        let _ = self.process.kill().and_then(|()| self.process.wait());
    }
}

impl Target for Mosquitto {
    fn sink(&self) -> Value {
        json!({"type": "mqtt", "url": format!("mqtt://{}", self.proxy.address), "timeout_ms": 2_000})
    }

    fn link(&self) -> &Proxy {
        &self.proxy
    }

    fn event_sink(&self) -> Value {
        with_field(self.sink(), "topic", json!("out"))
    }

    /// Mosquitto stores its queues only when it stops in order.
    fn restart(&mut self) {
        tools::run("kill", &[&self.process.id().to_string()]).unwrap();
        self.process.wait().unwrap();
        self.process = spawn_mosquitto(&self.folder);
        drop(self.connect("probe"));
    }

    fn read(&mut self) -> Vec<Stored> {
        let sentinel = user_connect(Version::V5, "sentinel").account(None, None);
        Connection::connect(self.address, &sentinel).unwrap().0.publish_acknowledged("out", b"", false).unwrap();

        let mut collector = self.connect("collector");
        let mut all = Vec::new();
        loop {
            let packet = next_packet(&mut collector);
            collector.answer(&packet).unwrap();

            let message = Publish::read(Version::V5, packet.first, &packet.body).unwrap();
            if message.payload.is_empty() {
                collector.disconnect().unwrap();
                return all;
            }

            let user = properties::user_pairs(&message.properties);
            let property = |name| user.iter().find(|(key, _)| *key == name).unwrap().1;
            all.push(Stored::new(&message.payload, property("rollcall-stream"), property("rollcall-sequence"), None));
        }
    }
}

impl Origin for Mosquitto {
    fn source(&self) -> Value {
        json!({"type": "mqtt", "url": format!("mqtt://{}", self.proxy.address), "filters": ["in"], "timeout_ms": 2_000})
    }

    fn keyed_source(&self) -> Value {
        with_field(self.source(), "filters", json!(["in/#"]))
    }

    fn produce_keyed(&mut self, messages: &[(String, Vec<u8>)]) {
        let mut producer = self.connect("producer");
        for (key, payload) in messages {
            assert_eq!(producer.publish_acknowledged(&format!("in/{key}"), payload, false), Ok(0));
        }
    }

    fn produce(&mut self, messages: &[(String, u64)]) {
        let mut producer = self.connect("producer");
        for (key, number) in messages {
            assert_eq!(producer.publish_acknowledged("in", &publishers::payload(key, *number), false), Ok(0));
        }
    }
}
