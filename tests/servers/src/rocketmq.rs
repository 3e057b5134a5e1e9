//! Apache RocketMQ's name server, broker and gRPC proxy in one process.

use crate::{
    PASSWORD, StoredRecord, TlsIdentity, USERNAME, free_port,
    java::{Java, Process},
    ports::free_ports,
    tool::Tool,
};

const JVM_OPTIONS: [&str; 5] = [
    "--add-opens=java.base/java.net=ALL-UNNAMED",
    "--add-opens=java.base/java.nio=ALL-UNNAMED",
    "--add-opens=java.base/sun.nio.ch=ALL-UNNAMED",
    "--add-opens=java.base/jdk.internal.misc=ALL-UNNAMED",
    "--add-exports=java.base/jdk.internal.ref=ALL-UNNAMED",
];

#[derive(Clone, Debug, Default)]
pub struct RocketMqOptions {
    /// Makes the proxy require [`USERNAME`] and [`PASSWORD`].
    pub authentication: bool,
    /// The proxy's certificate. It accepts plaintext on the same port.
    pub tls: Option<TlsIdentity>,
}

pub struct RocketMq {
    server: Process,
    tool: Tool,
    name_server_port: u16,
    grpc_port: u16,
    // Last, so that the processes have exited when their directory is deleted.
    java: Java,
}

impl RocketMq {
    /// Starts a server and waits until it is ready. Returns `None` if `test` must be skipped because RocketMQ is not
    /// installed. The broker's limit for a message is 2 MiB, and the proxy's is 4 MiB.
    #[must_use]
    pub fn start(test: &str, options: &RocketMqOptions) -> Option<RocketMq> {
        let java =
            Java::prepare(test, "rocketmq-5.5.1", &["RemotingProtocolServer", "RocketMqServer", "RocketMqTool"])?;
        let name_server_port = free_port();
        let grpc_port = free_port();

        // The broker also listens two ports below its own.
        let broker_port = free_ports(3) + 2;
        configure(&java, options, name_server_port, broker_port, grpc_port);

        let addresses = [&*address(name_server_port), &*address(broker_port)];
        let tool = Tool::new(java.spawn(&JVM_OPTIONS, "RocketMqTool", &addresses));
        let mut rocketmq = RocketMq { server: spawn(&java), tool, name_server_port, grpc_port, java };
        rocketmq.wait_until_ready();
        Some(rocketmq)
    }

    /// The gRPC address of the proxy.
    #[must_use]
    pub fn endpoint(&self) -> String {
        address(self.grpc_port)
    }

    /// An address that does not serve gRPC.
    #[must_use]
    pub fn name_server_address(&self) -> String {
        address(self.name_server_port)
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

    /// `message_type` is `NORMAL`, `FIFO`, `DELAY` or `TRANSACTION`.
    pub fn create_topic(&self, topic: &str, queues: u32, message_type: &str) {
        self.tool.run(&["create-topic", topic, &queues.to_string(), message_type]);
    }

    pub fn delete_topic(&self, topic: &str) {
        self.tool.run(&["delete-topic", topic]);
    }

    pub fn create_group(&self, group: &str, is_fifo: bool) {
        self.tool.run(&["create-group", group, &is_fifo.to_string()]);
    }

    /// Writes records with the Java producer, which compresses bodies from 4 KiB on. Equal keys go to the same queue.
    pub fn produce(&self, topic: &str, records: &[StoredRecord]) {
        self.tool.exchange(&["produce", topic], records.iter().map(StoredRecord::to_row), drop);
    }

    /// Returns all messages of a topic in the order in which the broker stored them.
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
        self.server.wait_for_port(self.grpc_port);
        self.tool.run(&["ready"]);
    }
}

fn address(port: u16) -> String {
    format!("127.0.0.1:{port}")
}

fn spawn(java: &Java) -> Process {
    let files = ["namesrv.conf", "broker.conf", "proxy.json"].map(|name| java.path(name));
    java.spawn(&JVM_OPTIONS, "RocketMqServer", &files.each_ref().map(String::as_str))
}

fn configure(java: &Java, options: &RocketMqOptions, name_server_port: u16, broker_port: u16, grpc_port: u16) {
    let name_server = address(name_server_port);
    java.write("namesrv.conf", &format!("bindAddress=127.0.0.1\nlistenPort={name_server_port}\n"));

    let replication_port = free_port();
    let store = java.path("store");
    let broker = format!(
        r#"brokerClusterName=test
        brokerName=broker
        brokerIP1=127.0.0.1
        brokerIP2=127.0.0.1
        bindAddress=127.0.0.1
        listenPort={broker_port}
        haListenPort={replication_port}
        namesrvAddr={name_server}
        storePathRootDir={store}
        mappedFileSizeCommitLog=67108864
        maxHashSlotNum=10000
        maxIndexNum=400000
        maxMessageSize=2097152
        maxTransferCountOnMessageInMemory=1000
        diskMaxUsedSpaceRatio=95
        waitTimeMillsInSendQueue=5000
        osPageCacheBusyTimeOutMills=5000
        autoCreateTopicEnable=false
        autoCreateSubscriptionGroup=false
        authenticationMetadataProvider=org.apache.rocketmq.auth.authentication.provider.LocalAuthenticationMetadataProvider
        initAuthenticationUser={{"username":"{USERNAME}","password":"{PASSWORD}"}}
        "#
    );

    java.write("broker.conf", &broker);

    let tls = options.tls.as_ref().map_or_else(String::new, |TlsIdentity { certificate, key }| {
        let certificate = java.write("certificate.pem", certificate);
        let key = java.write("key.pem", key);
        format!(r#""tlsTestModeEnable": false, "tlsCertPath": "{certificate}", "tlsKeyPath": "{key}","#)
    });

    let authentication = options.authentication;
    let proxy = format!(
        r#"{{{tls}
        "rocketMQClusterName": "test",
        "namesrvAddr": "{name_server}",
        "localServeAddr": "127.0.0.1",
        "grpcServerPort": {grpc_port},
        "authenticationEnabled": {authentication},
        "authenticationMetadataProvider": "org.apache.rocketmq.proxy.auth.ProxyAuthenticationMetadataProvider"
        }}"#
    );
    java.write("proxy.json", &proxy);
}
