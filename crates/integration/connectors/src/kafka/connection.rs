//! Connects to a Kafka cluster, and explains failures to operators.

use crate::Context;
use futures_util::future::{join_all, select_ok};
use krafka::{
    BrokerInfo, Kafka, KrafkaError,
    admin::{DescribeTopicsOptions, TopicDescription},
    auth::{AuthConfig, TlsConfig},
    consumer::Consumer,
    error::ErrorCode,
};
use rollcall_outbound_tls::ClientTls;
use rollcall_resources::integration::{ConnectorError, KafkaConnectionSettings, KafkaSaslMechanism};
use std::{collections::HashMap, time::Duration};
use tokio::{net::TcpStream, time::timeout};

const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
pub(super) const REQUEST_TIMEOUT: Duration = Duration::from_secs(8);
/// For an operation with all of the client's own retries.
const OPERATION_TIMEOUT: Duration = Duration::from_secs(11);
/// For the connection attempt that explains a failure.
const PROBE_TIMEOUT: Duration = Duration::from_secs(3);
const METADATA_MAX_AGE: Duration = Duration::from_secs(30);
/// The bits in a topic's authorized operations.
pub(super) const READ_OPERATION: i32 = 1 << 3;
pub(super) const WRITE_OPERATION: i32 = 1 << 4;

/// The client's settings that cannot change after it has connected.
#[derive(Clone, Copy)]
pub(super) struct Options {
    pub(super) creates_topics: bool,
    /// Includes the transfer of the request and its response.
    pub(super) request_timeout: Duration,
}

impl Options {
    pub(super) const LOOKUPS: Options = Options { creates_topics: false, request_timeout: REQUEST_TIMEOUT };
}

pub(super) struct Connection {
    pub(super) kafka: Kafka,
    /// The brokers that the cluster advertised when this connected.
    pub(super) brokers: Vec<BrokerInfo>,
    /// Only a consumer exposes the client's metadata cache. This one is closed, which does not affect that.
    metadata: Consumer,
}

impl Connection {
    pub(super) async fn open(
        settings: KafkaConnectionSettings<'_>,
        context: &Context,
        options: Options,
    ) -> Result<Self, ConnectorError> {
        let mut security = authentication(settings, context)?;
        if let Some(tls) = settings.tls {
            security = security.with_tls(tls_config(&context.tls(tls)?));
        }

        let bootstrap = |servers: &[String]| {
            let builder = Kafka::builder(servers.join(","))
                .client_id(format!("rollcall-{}-{}", context.name, context.instance))
                .security(security.clone())
                .connect_timeout(CONNECT_TIMEOUT)
                .request_timeout(options.request_timeout)
                .metadata_max_age(METADATA_MAX_AGE)
                .allow_auto_create_topics(options.creates_topics);

            bounded(async {
                let kafka = builder.connect().await?;
                let metadata = kafka.consumer_without_group().metrics_push(false).build().await?;
                let brokers = metadata.fetch_metadata(None).await?.brokers;
                metadata.close().await?;
                Ok(Connection { kafka, brokers, metadata })
            })
        };

        let mut others = context.discovered.lock().clone();
        others.retain(|address| !settings.bootstrap_servers.contains(address));

        let connection = match bootstrap(settings.bootstrap_servers).await {
            Err(error) if !others.is_empty() => bootstrap(&others).await.map_err(|_| error),
            result => result,
        };
        let connection = connection.map_err(|error| bootstrap_failure(settings, &error.to_string()))?;
        *context.discovered.lock() = connection.brokers.iter().map(|broker| broker.address().to_string()).collect();

        // The client would only report a timeout, without the address.
        if !connection.brokers.is_empty() {
            let probes = connection.brokers.iter().map(|broker| Box::pin(probe(broker)));
            select_ok(probes).await.map_err(ConnectorError::new)?;
        }

        Ok(connection)
    }

    /// Fetches a topic's partitions if they are stale. A producer alone never notices added partitions.
    pub(super) async fn refresh(&self, topic: &str) -> krafka::Result<()> {
        bounded(self.metadata.fetch_metadata(Some(topic))).await.map(drop)
    }

    /// Returns a broker's response for each topic.
    pub(super) async fn describe(
        &self,
        topics: Vec<String>,
    ) -> Result<HashMap<String, krafka::Result<TopicDescription>>, ConnectorError> {
        const ACTION: &str = "look up Kafka topics";

        let options = DescribeTopicsOptions::default().timeout(REQUEST_TIMEOUT);
        let results = self.run(ACTION, self.kafka.admin().describe_topics(topics, options)).await?;
        let failure = results.values().find_map(|result| result.as_ref().err().filter(|error| code(error).is_none()));
        if let Some(error) = failure {
            return Err(self.failure(ACTION, error).await);
        }

        Ok(results)
    }

    /// Returns the reason for each broker that accepts no connection while another one does.
    pub(super) async fn unreachable_brokers(&self) -> HashMap<i32, String> {
        // This reads the client's cache.
        let brokers = self.metadata.fetch_metadata(None).await.map(|metadata| metadata.brokers).unwrap_or_default();
        let results = if brokers.len() > 1 { join_all(brokers.iter().map(probe)).await } else { Vec::new() };
        if results.iter().all(Result::is_err) {
            return HashMap::new();
        }
        brokers.iter().zip(results).filter_map(|(broker, result)| Some((broker.id(), result.err()?))).collect()
    }

    /// Runs an operation with a timeout. `action` completes "cannot …".
    pub(super) async fn run<T>(
        &self,
        action: &str,
        operation: impl Future<Output = krafka::Result<T>>,
    ) -> Result<T, ConnectorError> {
        match bounded(operation).await {
            Ok(value) => Ok(value),
            Err(error) => Err(self.failure(action, &error).await),
        }
    }

    pub(super) async fn failure(&self, action: &str, error: &KrafkaError) -> ConnectorError {
        use ErrorCode::{ClusterAuthorizationFailed, GroupAuthorizationFailed, TopicAuthorizationFailed};

        let detail = error.to_string();
        let advice = match code(error) {
            Some(TopicAuthorizationFailed | GroupAuthorizationFailed | ClusterAuthorizationFailed) => {
                Some("the user is not authorized. Check its ACLs".to_owned())
            }
            Some(_) => None,
            None => match tls_advice(&detail) {
                Some(advice) => Some(advice.to_owned()),
                None => join_all(self.brokers.iter().map(probe)).await.into_iter().find_map(Result::err),
            },
        };

        ConnectorError::new(match advice {
            Some(advice) => format!("cannot {action}: {advice} ({detail})"),
            // The client's text names settings that a sink does not have.
            None if matches!(error, KrafkaError::DeliveryTimeout { .. }) => {
                format!(
                    "cannot {action}: timed out without an acknowledgement. Check the brokers and min.insync.replicas"
                )
            }
            None => format!("cannot {action}: {detail}"),
        })
    }
}

/// Returns the error code, if the error is a broker's response.
pub(super) fn code(error: &KrafkaError) -> Option<ErrorCode> {
    match error {
        KrafkaError::Broker { code, .. } => Some(*code),
        _ => None,
    }
}

pub(super) fn is_denied(topic: &TopicDescription, operation: i32) -> bool {
    topic.authorized_operations.is_some_and(|bits| bits > 0 && bits & operation == 0)
}

async fn bounded<T>(operation: impl Future<Output = krafka::Result<T>>) -> krafka::Result<T> {
    let timed_out = |_| Err(KrafkaError::timeout(format!("no response from Kafka within {OPERATION_TIMEOUT:?}")));
    timeout(OPERATION_TIMEOUT, operation).await.unwrap_or_else(timed_out)
}

async fn probe(broker: &BrokerInfo) -> Result<(), String> {
    let port = u16::try_from(broker.port()).unwrap_or_default();
    let problem = match timeout(PROBE_TIMEOUT, TcpStream::connect((broker.host(), port))).await {
        Ok(Ok(_)) => return Ok(()),
        Ok(Err(error)) => error.to_string(),
        Err(_) => "timed out".to_owned(),
    };

    Err(format!(
        "Kafka broker {} is unreachable at its advertised address {}: {problem}. Check that it is running, and its \
         advertised.listeners",
        broker.id(),
        broker.address()
    ))
}

fn authentication(settings: KafkaConnectionSettings<'_>, context: &Context) -> Result<AuthConfig, ConnectorError> {
    Ok(match settings.username.zip(settings.password) {
        None => AuthConfig::plaintext(),
        Some((username, password)) => {
            let password = context.reveal(password)?;
            match settings.sasl_mechanism {
                KafkaSaslMechanism::Plain => AuthConfig::sasl_plain(username, password),
                KafkaSaslMechanism::ScramSha256 => AuthConfig::sasl_scram_sha256(username, password),
                KafkaSaslMechanism::ScramSha512 => AuthConfig::sasl_scram_sha512(username, password),
            }
        }
    })
}

fn tls_config(tls: &ClientTls) -> TlsConfig {
    let mut config = TlsConfig::new();
    if let Some(authorities) = &tls.authorities {
        config = config.with_ca_cert_pem(authorities.pem.clone());
    }

    if let Some(identity) = &tls.identity {
        config = config.with_client_cert_pem(identity.chain.clone(), identity.key.clone().into_bytes());
    }

    config
}

/// The client reports most causes only as text. The tests check each phrase against the pinned version.
fn bootstrap_failure(settings: KafkaConnectionSettings<'_>, detail: &str) -> ConnectorError {
    let text = detail.to_lowercase();
    let mentions = |phrases: &[&str]| phrases.iter().any(|phrase| text.contains(phrase));
    let advice = if mentions(&["unsupportedsaslmechanism"]) {
        "the listener does not offer this SASL mechanism. Check sasl_mechanism"
    } else if mentions(&["illegalsaslstate"]) {
        "the listener does not use SASL. Remove username and password, or check the port"
    } else if mentions(&["sasl authentication"]) {
        "authentication failed. Check username and password"
    } else if let Some(advice) = tls_advice(detail) {
        advice
    } else if mentions(&["refused", "resol", "lookup", "unreachable", "no route"]) {
        "no broker is reachable. Check bootstrap_servers"
    } else if mentions(&["timed out"]) {
        "no broker responded. Check bootstrap_servers and that Kafka is running"
    } else {
        // A listener that expects another protocol just closes the connection.
        match (settings.tls.is_some(), settings.username.is_some()) {
            (true, true) => "the connection was closed. Check that the listener uses TLS",
            (true, false) => "the connection was closed. Check that the listener uses TLS, and if it needs credentials",
            (false, true) => "the connection was closed. Check if the listener requires TLS",
            (false, false) => "the connection was closed. Check if the listener requires TLS or SASL",
        }
    };

    let servers = settings.bootstrap_servers.join(",");
    ConnectorError::new(format!("cannot connect to Kafka at {servers}: {advice} ({detail})"))
}

fn tls_advice(detail: &str) -> Option<&'static str> {
    if detail.contains("CaUsedAsEndEntity") {
        Some(
            "the broker's certificate is marked as a certificate authority, which Kafka connections do not accept. Issue \
             it again with basicConstraints=CA:FALSE, and check that tls.ca contains it or its issuer",
        )
    } else if detail.contains("invalid peer certificate") {
        Some("the broker's certificate is not trusted. Check tls.ca and the host name")
    } else if detail.contains("received fatal alert") {
        Some("the broker rejected the TLS handshake. Check tls.certificate and tls.key")
    } else {
        None
    }
}
