//! A gRPC connection to a RocketMQ proxy, and the explanation of its failures.

use super::{
    protocol::{self, Address, Endpoints, Resource, Settings, Status, StatusResponse, Telemetry, code},
    signature::{Signer, date_time},
};
use crate::Context;
use rollcall_resources::integration::{ConnectorError, RocketMqConnectionSettings, split_host_port};
use std::{
    error::Error,
    net::IpAddr,
    time::{Duration, Instant},
};
use tokio::{sync::mpsc, time::timeout};
use tokio_stream::wrappers::ReceiverStream;
use tonic::{
    Request, Streaming,
    client::Grpc,
    codegen::http::uri::PathAndQuery,
    transport::{Channel, ClientTlsConfig, Endpoint, Identity},
};
use tonic_prost::ProstCodec;

/// For connecting and registering the client.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(7);
pub(super) const REQUEST_TIMEOUT: Duration = Duration::from_secs(7);
/// Limits the data that is queued on a slow link ahead of the response to a heartbeat or an acknowledgement.
const RECEIVE_WINDOW_BYTES: u32 = 128 << 10;
/// The size of one received message.
const RESPONSE_BYTES_MAX: usize = 130 << 20;
/// A server's error text is cut after this many characters. It may be a stack trace.
const DETAIL_CHARS_MAX: usize = 300;

/// Why a request failed.
pub(super) struct Failure {
    /// Set if RocketMQ itself responded.
    pub(super) code: Option<i32>,
    pub(super) detail: String,
}

impl Failure {
    fn timed_out(limit: Duration) -> Self {
        Failure { code: None, detail: format!("no response within {limit:?}") }
    }

    fn transport(error: &dyn Error) -> Self {
        let cause = std::iter::successors(Some(error), |error| (*error).source()).last().unwrap_or(error);
        Failure { code: None, detail: cause.to_string() }
    }

    /// `action` completes "cannot …".
    pub(super) fn explain(&self, action: &str) -> ConnectorError {
        let advice = match self.code {
            Some(code::UNAUTHORIZED) => ". Check access_key, secret_key and the user's permissions",
            Some(code::FORBIDDEN) => ". Check the permissions of the user and of the topic",
            Some(code::TYPE_CONFLICT) => ". The topic's message.type must be NORMAL or FIFO",
            _ => "",
        };
        ConnectorError::new(format!("cannot {action}: {}{advice}", self.detail))
    }
}

impl From<tonic::Status> for Failure {
    fn from(status: tonic::Status) -> Self {
        if let Some(source) = status.source() {
            return Failure::transport(source);
        }
        let is_unauthorized = matches!(status.code(), tonic::Code::Unauthenticated | tonic::Code::PermissionDenied);
        let detail = format!("{} (gRPC {:?})", shortened(status.message()), status.code());
        Failure { code: is_unauthorized.then_some(code::UNAUTHORIZED), detail }
    }
}

fn shortened(text: &str) -> String {
    text.lines().next().unwrap_or_default().chars().take(DETAIL_CHARS_MAX).collect()
}

pub(super) fn require_ok(status: Option<Status>) -> Result<(), Failure> {
    let Status { code, message } = status.unwrap_or_default();
    if code == code::OK {
        return Ok(());
    }
    Err(Failure { code: Some(code), detail: format!("{} (code {code})", shortened(&message)) })
}

/// The proxy may forget a client's settings when the stream that carried them ends, so both directions are kept open.
type Registration = (mpsc::Sender<Telemetry>, Streaming<Telemetry>);

pub(super) struct Connection {
    channel: Channel,
    client_id: String,
    namespace: String,
    signer: Option<Signer>,
    endpoints: Endpoints,
    heartbeat: protocol::HeartbeatRequest,
    /// The largest message body that the proxy accepts, if it has reported one.
    pub(super) body_bytes_max: Option<usize>,
    /// The mutex only makes the connection `Sync`.
    registration: std::sync::Mutex<Option<Registration>>,
}

impl Connection {
    /// Connects as a simple consumer if there is a subscription, and otherwise as a producer.
    pub(super) async fn open(
        settings: RocketMqConnectionSettings<'_>,
        context: &Context,
        subscription: Option<protocol::Subscription>,
    ) -> Result<Self, ConnectorError> {
        let invalid = || ConnectorError::new("the RocketMQ endpoint is invalid: expected host:port");
        let (host, port) = split_host_port(settings.endpoint).ok_or_else(invalid)?;
        let scheme = if settings.tls.is_some() { "https" } else { "http" };
        let mut endpoint = Endpoint::from_shared(format!("{scheme}://{}", settings.endpoint)).map_err(|_| invalid())?;
        endpoint = endpoint.initial_connection_window_size(RECEIVE_WINDOW_BYTES);

        if let Some(tls) = settings.tls {
            let tls = context.tls(tls)?;
            let mut config = ClientTlsConfig::new().domain_name(host);
            if let Some(identity) = tls.identity {
                config = config.identity(Identity::from_pem(identity.chain, identity.key));
            }

            endpoint = endpoint
                .tls_config_with_verifier(config, tls.verifier)
                .map_err(|error| Failure::transport(&error).explain("set up TLS"))?;
        }

        let signer = match settings.access_key.zip(settings.secret_key) {
            Some((access_key, secret_key)) => Signer::new(access_key, &context.reveal(secret_key)?),
            None => None,
        };

        let scheme = match host.parse() {
            Ok(IpAddr::V4(_)) => protocol::SCHEME_IPV4,
            Ok(IpAddr::V6(_)) => protocol::SCHEME_IPV6,
            Err(_) => protocol::SCHEME_DOMAIN_NAME,
        };

        let name: String = context.name.chars().filter(char::is_ascii_graphic).collect();
        let connect = async {
            let mut connection = Connection {
                channel: endpoint.connect().await.map_err(|error| Failure::transport(&error))?,
                client_id: format!("rollcall-{name}@{}@{:016x}", context.instance, rand::random::<u64>()),
                namespace: settings.namespace.to_owned(),
                signer,
                endpoints: Endpoints { scheme, addresses: vec![Address { host: host.to_owned(), port: port.into() }] },
                heartbeat: protocol::HeartbeatRequest::default(),
                body_bytes_max: None,
                registration: None.into(),
            };

            connection.register(subscription).await.map(|()| connection)
        };

        let result =
            timeout(CONNECT_TIMEOUT, connect).await.unwrap_or_else(|_| Err(Failure::timed_out(CONNECT_TIMEOUT)));
        result.map_err(|failure| connect_failure(settings, failure))
    }

    async fn register(&mut self, subscription: Option<protocol::Subscription>) -> Result<(), Failure> {
        let group = subscription.as_ref().and_then(|subscription| subscription.group.clone());
        let client_type = if group.is_some() { protocol::CLIENT_SIMPLE_CONSUMER } else { protocol::CLIENT_PRODUCER };
        let settings = Settings {
            client_type,
            access_point: Some(self.endpoints.clone()),
            request_timeout: Some(REQUEST_TIMEOUT.into()),
            publishing: subscription.is_none().then(protocol::Publishing::default),
            subscription,
        };

        self.heartbeat = protocol::HeartbeatRequest { group, client_type };
        let (sender, receiver) = mpsc::channel(1);

        // Cannot fail: the channel is empty and open.
        drop(sender.try_send(Telemetry { status: None, settings: Some(settings) }));

        let request = self.request(ReceiverStream::new(receiver), None);
        let response = self.client().await?.streaming(request, path("Telemetry")?, ProstCodec::default()).await?;
        let mut commands: Streaming<Telemetry> = response.into_inner();
        let Telemetry { status, settings } = commands.message().await?.unwrap_or_default();
        require_ok(status)?;

        let limit = settings.and_then(|settings| usize::try_from(settings.publishing?.body_bytes_max).ok());
        self.body_bytes_max = limit.filter(|limit| *limit > 0);
        self.registration = Some((sender, commands)).into();
        Ok(())
    }

    pub(super) fn resource(&self, name: &str) -> Option<Resource> {
        Some(Resource { namespace: self.namespace.clone(), name: name.to_owned() })
    }

    pub(super) async fn heartbeat(&self) -> Result<(), Failure> {
        require_ok(self.call::<_, StatusResponse>("Heartbeat", self.heartbeat.clone()).await?.status)
    }

    /// Returns a topic's queues.
    pub(super) async fn route(&self, topic: &str) -> Result<Vec<protocol::MessageQueue>, Failure> {
        let request = protocol::RouteRequest { topic: self.resource(topic), endpoints: Some(self.endpoints.clone()) };
        let response: protocol::RouteResponse = self.call("QueryRoute", request).await?;
        require_ok(response.status).map(|()| response.queues)
    }

    pub(super) async fn call<Q, R>(&self, method: &str, message: Q) -> Result<R, Failure>
    where
        Q: prost::Message + 'static,
        R: prost::Message + Default + 'static,
    {
        let responses = self.stream(method, message, REQUEST_TIMEOUT, &mut None).await?;
        Ok(responses.into_iter().next().unwrap_or_default())
    }

    /// Sends one request and collects all of its responses. Sets `responded_at` when their transfer starts.
    pub(super) async fn stream<Q, R>(
        &self,
        method: &str,
        message: Q,
        limit: Duration,
        responded_at: &mut Option<Instant>,
    ) -> Result<Vec<R>, Failure>
    where
        Q: prost::Message + 'static,
        R: prost::Message + Default + 'static,
    {
        let call = async {
            let request = self.request(message, Some(limit));
            let response = self.client().await?.server_streaming(request, path(method)?, ProstCodec::default()).await?;
            *responded_at = Some(Instant::now());

            let mut stream = response.into_inner();
            let mut responses = Vec::new();
            while let Some(response) = stream.message().await? {
                responses.push(response);
            }

            Ok(responses)
        };

        timeout(limit, call).await.unwrap_or_else(|_| Err(Failure::timed_out(limit)))
    }

    async fn client(&self) -> Result<Grpc<Channel>, Failure> {
        let mut client = Grpc::new(self.channel.clone()).max_decoding_message_size(RESPONSE_BYTES_MAX);
        client.ready().await.map_err(|error| Failure::transport(&error))?;
        Ok(client)
    }

    fn request<T>(&self, message: T, limit: Option<Duration>) -> Request<T> {
        let mut request = Request::new(message);
        if let Some(limit) = limit {
            request.set_timeout(limit);
        }

        let date_time = date_time();
        let authorization = self.signer.as_ref().map(|signer| signer.authorization(&date_time)).unwrap_or_default();
        let headers = [
            ("x-mq-protocol", "v2"),
            ("x-mq-language", "RUST"),
            ("x-mq-client-version", "5.0.0"),
            ("x-mq-client-id", self.client_id.as_str()),
            ("x-mq-namespace", self.namespace.as_str()),
            ("x-mq-date-time", date_time.as_str()),
            ("authorization", authorization.as_str()),
        ];

        for (name, value) in headers.into_iter().filter(|(_, value)| !value.is_empty()) {
            // The settings are validated, so every value is a valid header.
            if let Ok(value) = value.parse() {
                request.metadata_mut().insert(name, value);
            }
        }

        request
    }
}

fn path(method: &str) -> Result<PathAndQuery, Failure> {
    let path = format!("/apache.rocketmq.v2.MessagingService/{method}");
    PathAndQuery::try_from(path).map_err(|error| Failure::transport(&error))
}

fn connect_failure(settings: RocketMqConnectionSettings<'_>, mut failure: Failure) -> ConnectorError {
    let text = failure.detail.to_lowercase();
    let mentions = |phrases: &[&str]| phrases.iter().any(|phrase| text.contains(phrase));
    failure.detail += if failure.code.is_some() {
        ""
    } else if mentions(&["invalid peer certificate"]) {
        ". The proxy's certificate is not trusted. Check tls.ca and the host name"
    } else if mentions(&["group"]) {
        ". Check that the consumer group exists"
    } else if mentions(&["refused", "lookup", "unreachable", "no route", "no response"]) {
        ". Check endpoint and that the proxy is running"
    } else if settings.tls.is_some() {
        ". Check that endpoint is the proxy's gRPC port, and that it uses TLS"
    } else {
        ". Check that endpoint is the proxy's gRPC port, and if it requires TLS"
    };

    failure.explain(&format!("connect to RocketMQ at {}", settings.endpoint))
}
