//! A single Apache Kafka node in KRaft mode.

use crate::{
    PASSWORD, StoredRecord, TlsIdentity, USERNAME, free_port,
    java::{Java, Process},
    tool::Tool,
};

#[derive(Clone, Debug, Default)]
pub struct KafkaOptions {
    /// Creates a topic, with three partitions, when a client first uses it.
    pub auto_create_topics: bool,
    /// Enables the listeners at [`Kafka::tls_address`] and [`Kafka::mutual_tls_address`]. The second accepts only this
    /// same certificate from clients.
    pub tls: Option<TlsIdentity>,
    /// The port that the listener at [`Kafka::proxied_address`] advertises instead of its own.
    pub advertised_port: Option<u16>,
}

struct Ports {
    plaintext: u16,
    proxied: u16,
    sasl: u16,
    tls: u16,
    mutual_tls: u16,
    controller: u16,
}

pub struct Kafka {
    server: Process,
    tool: Tool,
    ports: Ports,
    // Last, so that the processes have exited when their directory is deleted.
    java: Java,
}

impl Kafka {
    /// Starts a server and waits until it is ready. Returns `None` if `test` must be skipped because Kafka is not installed.
    #[must_use]
    pub fn start(test: &str, options: &KafkaOptions) -> Option<Kafka> {
        let java = Java::prepare(test, "kafka-4.4.0", &["KafkaServer", "KafkaTool"])?;
        let [plaintext, proxied, sasl, tls, mutual_tls, controller] = std::array::from_fn(|_| free_port());
        let ports = Ports { plaintext, proxied, sasl, tls, mutual_tls, controller };
        java.write("server.properties", &configuration(&java, &ports, options));

        let tool = Tool::new(java.spawn(&[], "KafkaTool", &[&address(plaintext)]));
        let mut kafka = Kafka { server: spawn(&java), tool, ports, java };
        kafka.wait_until_ready();
        Some(kafka)
    }

    /// The plaintext listener. Its clients may do everything.
    #[must_use]
    pub fn address(&self) -> String {
        address(self.ports.plaintext)
    }

    /// A second plaintext listener, to which a proxy on [`KafkaOptions::advertised_port`] can forward.
    #[must_use]
    pub fn proxied_address(&self) -> String {
        address(self.ports.proxied)
    }

    /// Accepts [`USERNAME`] and [`PASSWORD`] with PLAIN, SCRAM-SHA-256 and SCRAM-SHA-512, without TLS.
    #[must_use]
    pub fn sasl_address(&self) -> String {
        address(self.ports.sasl)
    }

    /// Uses TLS, and accepts [`USERNAME`] and [`PASSWORD`] with SCRAM-SHA-512 only.
    #[must_use]
    pub fn tls_address(&self) -> String {
        address(self.ports.tls)
    }

    /// Uses TLS, and requires a client certificate.
    #[must_use]
    pub fn mutual_tls_address(&self) -> String {
        address(self.ports.mutual_tls)
    }

    /// Sends SIGKILL.
    pub fn kill(&mut self) {
        self.server.kill();
    }

    /// Sends SIGSTOP. Connections stay open and get no response.
    pub fn pause(&mut self) {
        self.server.pause();
    }

    pub fn resume(&mut self) {
        self.server.signal("CONT");
    }

    /// Kills the server if it is running, and starts it on the same data and ports.
    pub fn restart(&mut self) {
        self.kill();
        self.server = spawn(&self.java);
        self.wait_until_ready();
    }

    /// Each of `configs` is a topic setting such as `cleanup.policy=compact`.
    pub fn create_topic(&self, topic: &str, partitions: u32, configs: &[&str]) {
        self.tool.run(&[&["create-topic", topic, &partitions.to_string()], configs].concat());
    }

    pub fn delete_topic(&self, topic: &str) {
        self.tool.run(&["delete-topic", topic]);
    }

    /// Deletes the records below an offset, as retention does.
    pub fn delete_records(&self, topic: &str, partition: u32, before: u64) {
        self.tool.run(&["delete-records", topic, &partition.to_string(), &before.to_string()]);
    }

    /// Increases the number of a topic's partitions to `total`.
    pub fn add_partitions(&self, topic: &str, total: u32) {
        self.tool.run(&["add-partitions", topic, &total.to_string()]);
    }

    /// Allows [`USERNAME`] an operation such as `WRITE`. From the first call on, it may do nothing else with the topic.
    pub fn allow(&self, topic: &str, operation: &str) {
        self.tool.run(&["allow", topic, USERNAME, operation]);
    }

    /// Writes records with the Java producer and its default partitioner.
    pub fn produce(&self, topic: &str, records: &[StoredRecord]) {
        self.tool.exchange(&["produce", topic], records.iter().map(StoredRecord::to_row), drop);
    }

    /// Returns all records of a topic. Those of one partition are in order.
    #[must_use]
    pub fn read(&self, topic: &str) -> Vec<StoredRecord> {
        let mut records = Vec::new();
        self.for_each(topic, |record| records.push(record));
        records
    }

    /// Like [`Self::read`], without keeping the records in memory.
    pub fn for_each(&self, topic: &str, mut visit: impl FnMut(StoredRecord)) {
        self.tool.exchange(&["read", topic], [], |row| visit(StoredRecord::from_row(row)));
    }

    fn wait_until_ready(&mut self) {
        self.server.wait_for_port(self.ports.plaintext);
        self.tool.run(&["ready"]);
    }
}

fn address(port: u16) -> String {
    format!("127.0.0.1:{port}")
}

fn spawn(java: &Java) -> Process {
    java.spawn(&[], "KafkaServer", &[&java.path("server.properties"), USERNAME, PASSWORD])
}

fn configuration(java: &Java, ports: &Ports, options: &KafkaOptions) -> String {
    let mut listeners = vec![
        ("PLAINTEXT", ports.plaintext, ports.plaintext),
        ("PROXIED", ports.proxied, options.advertised_port.unwrap_or(ports.proxied)),
        ("SASL", ports.sasl, ports.sasl),
        ("CONTROLLER", ports.controller, ports.controller),
    ];

    let mut tls = String::new();
    if let Some(TlsIdentity { certificate, key }) = &options.tls {
        listeners.extend([("TLS", ports.tls, ports.tls), ("MTLS", ports.mutual_tls, ports.mutual_tls)]);

        let keystore = java.write("keystore.pem", &format!("{key}\n{certificate}"));
        let truststore = java.write("truststore.pem", certificate);
        tls = format!(
            "ssl.keystore.type=PEM
            ssl.keystore.location={keystore}
            ssl.truststore.type=PEM
            ssl.truststore.location={truststore}
            listener.name.mtls.ssl.client.auth=required"
        );
    }

    let (bound, advertised): (Vec<_>, Vec<_>) = listeners
        .iter()
        .map(|(name, own, other)| (format!("{name}://{}", address(*own)), format!("{name}://{}", address(*other))))
        .unzip();
    let bound = bound.join(",");
    let advertised = advertised.join(",");
    let controller = address(ports.controller);

    let data = java.path("data");
    let auto_create = options.auto_create_topics;
    let scram = "org.apache.kafka.common.security.scram.ScramLoginModule required;";
    format!(
        "process.roles=broker,controller
        node.id=1
        controller.quorum.voters=1@{controller}
        controller.listener.names=CONTROLLER
        inter.broker.listener.name=PLAINTEXT
        listeners={bound}
        advertised.listeners={advertised}
        listener.security.protocol.map=PLAINTEXT:PLAINTEXT,PROXIED:PLAINTEXT,CONTROLLER:PLAINTEXT,\
            SASL:SASL_PLAINTEXT,TLS:SASL_SSL,MTLS:SSL
        listener.name.sasl.sasl.enabled.mechanisms=PLAIN,SCRAM-SHA-256,SCRAM-SHA-512
        listener.name.sasl.plain.sasl.jaas.config=org.apache.kafka.common.security.plain.PlainLoginModule \
            required user_{USERNAME}=\"{PASSWORD}\";
        listener.name.sasl.scram-sha-256.sasl.jaas.config={scram}
        listener.name.sasl.scram-sha-512.sasl.jaas.config={scram}
        listener.name.tls.sasl.enabled.mechanisms=SCRAM-SHA-512
        listener.name.tls.scram-sha-512.sasl.jaas.config={scram}
        authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer
        allow.everyone.if.no.acl.found=true
        super.users=User:ANONYMOUS
        log.dirs={data}
        auto.create.topics.enable={auto_create}
        num.partitions=3
        num.network.threads=1
        offsets.topic.num.partitions=1
        offsets.topic.replication.factor=1
        transaction.state.log.replication.factor=1
        transaction.state.log.min.isr=1
        group.initial.rebalance.delay.ms=0
        log.cleaner.dedupe.buffer.size=8388608
        {tls}\n"
    )
}
