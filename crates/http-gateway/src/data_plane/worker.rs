//! The data plane's worker threads, which dispatch each request to its endpoint's handler.
//!
//! This is a plain actix service without a router, because routers decode and normalise paths and cost more than the
//! rest of a status query. Requests are processed in a fixed order: method, body, authentication, client id,
//! permission, quota, lookup.

use crate::{
    body::Body,
    config::{Dependencies, GatewayConfig, PublishLimits},
    data_plane::{
        route::{Route, STATUS_METHODS},
        status_batcher::StatusBatcher,
    },
    error_response::{Problem, options},
    events::{
        access::{may_query, may_read_all},
        streams::Streams,
    },
    metrics::{QuestionMetrics, StatusMetrics},
    permits::Permits,
    request::{
        authentication::{self, own_client_id, source_address},
        body,
        connection_number::unnamed,
        parameters::query_client_id,
        proxies::name_client,
    },
};
use actix_http::{ConnectionType, Method, Request, Response};
use actix_web::dev::{AppConfig, Service, ServiceFactory};
use bytes::Bytes;
use rollcall_cluster::Network;
use rollcall_contracts::{Account, ConnectPermission, StatusError, trace};
use rollcall_types::ClientId;
use std::{
    cell::OnceCell,
    future::{Future, Ready, ready},
    pin::Pin,
    rc::Rc,
    sync::{Arc, OnceLock},
    task::{Context, Poll},
    time::{Duration, Instant},
};
use tracing::Instrument as _;

/// Maximum number of batch queries in flight, including those whose body is still being read. Further ones get 503.
const BATCHES_AT_ONCE_MAX: usize = 256;
/// Maximum number of list requests in flight. Further ones get 503.
const LISTS_AT_ONCE_MAX: usize = 64;
/// Maximum number of keep-alive changes in flight. Further ones get 503.
const KEEP_ALIVES_AT_ONCE_MAX: usize = 1024;
/// Maximum total size of in-flight payloads, raised to the maximum payload size if that is larger. Further publishes
/// get 503.
const PAYLOAD_BYTES_AT_ONCE_MAX: usize = 64 << 20;

/// Creates one [`DataPlaneService`] per worker.
#[derive(Clone)]
pub(crate) struct WorkerFactory {
    parts: Arc<OnceLock<Dependencies>>,
    /// Proxies whose `X-Forwarded-For` header is trusted.
    pub(crate) proxies: Arc<[Network]>,
    client_id_bytes_max: usize,
    cluster: Arc<str>,
    batches: Permits,
    lists: Permits,
    waits: Permits,
    streams: Streams,
    heartbeat: Duration,
    changes: Changes,
}

impl WorkerFactory {
    pub(crate) fn new(config: &GatewayConfig, parts: Arc<OnceLock<Dependencies>>) -> WorkerFactory {
        WorkerFactory {
            parts,
            proxies: Arc::clone(&config.proxies),
            client_id_bytes_max: config.client_id_bytes_max,
            cluster: config.cluster.as_str().into(),
            batches: Permits::new(BATCHES_AT_ONCE_MAX),
            lists: Permits::new(LISTS_AT_ONCE_MAX),
            waits: Permits::new(if config.waits_max == 0 { usize::MAX } else { config.waits_max }),
            streams: Streams::new(config.streams_max),
            heartbeat: config.stream_heartbeat,
            changes: Changes::new(config),
        }
    }
}

/// Limits for the publish and keep-alive endpoints.
#[derive(Clone)]
pub(crate) struct Changes {
    pub(crate) publish: PublishLimits,
    pub(crate) keep_alive_max_s: u16,
    /// One permit per byte of in-flight payload.
    pub(crate) payloads: Permits,
    /// One permit per in-flight keep-alive change.
    pub(crate) keep_alives: Permits,
}

impl Changes {
    fn new(config: &GatewayConfig) -> Changes {
        Changes {
            publish: config.publish,
            keep_alive_max_s: config.keep_alive_max_s,
            payloads: Permits::new(PAYLOAD_BYTES_AT_ONCE_MAX.max(config.publish.payload_bytes_max)),
            keep_alives: Permits::new(KEEP_ALIVES_AT_ONCE_MAX),
        }
    }
}

impl ServiceFactory<Request> for WorkerFactory {
    type Response = Response<Body>;
    type Error = actix_web::Error;
    type Config = AppConfig;
    type Service = DataPlaneService;
    type InitError = ();
    type Future = Ready<Result<DataPlaneService, ()>>;

    fn new_service(&self, _: AppConfig) -> Self::Future {
        ready(Ok(DataPlaneService(Rc::new(WorkerThread::new(self)))))
    }
}

/// Handles the requests of one worker thread.
pub(crate) struct DataPlaneService(Rc<WorkerThread>);

/// The state of one gateway thread. Its [`Worker`] is created once the node has started.
pub(crate) struct WorkerThread {
    pub(crate) factory: WorkerFactory,
    worker: OnceCell<Worker>,
    metrics: StatusMetrics,
    questions: QuestionMetrics,
}

/// The services and limits that one thread's request handlers use.
pub(crate) struct Worker {
    pub(crate) parts: Dependencies,
    pub(crate) client_id_bytes_max: usize,
    pub(crate) cluster: Arc<str>,
    pub(crate) batches: Permits,
    pub(crate) lists: Permits,
    pub(crate) waits: Permits,
    pub(crate) streams: Streams,
    /// Heartbeat interval of event streams.
    pub(crate) heartbeat: Duration,
    pub(crate) changes: Changes,
    pub(crate) questions: QuestionMetrics,
    pub(crate) batcher: StatusBatcher,
}

impl Service<Request> for DataPlaneService {
    type Response = Response<Body>;
    type Error = actix_web::Error;
    type Future = Pin<Box<dyn Future<Output = Result<Response<Body>, actix_web::Error>>>>;

    fn poll_ready(&self, _: &mut Context<'_>) -> Poll<Result<(), actix_web::Error>> {
        Poll::Ready(Ok(()))
    }

    fn call(&self, mut request: Request) -> Self::Future {
        name_client(&mut request, &self.0.factory.proxies);
        let worker = Rc::clone(&self.0);
        Box::pin(async move { Ok(worker.respond(&mut request).await) })
    }
}

impl WorkerThread {
    pub(crate) fn new(factory: &WorkerFactory) -> Self {
        WorkerThread {
            factory: factory.clone(),
            worker: OnceCell::new(),
            metrics: StatusMetrics::new(),
            questions: QuestionMetrics::new(),
        }
    }

    /// Returns this thread's worker, or a 503 error while the node is starting.
    pub(crate) fn worker(&self) -> Result<&Worker, Problem> {
        let parts = self.factory.parts.get().ok_or(StatusError::NotReady)?;
        Ok(self.worker.get_or_init(|| Worker::new(&self.factory, parts)))
    }

    async fn respond(&self, request: &mut Request) -> Response<Body> {
        let began = Instant::now();
        let Some(route) = Route::of(request.path()) else {
            return whole(match (request.method(), request.path()) {
                (&Method::OPTIONS, "*") => options(STATUS_METHODS),
                _ => Problem::NO_SUCH_QUESTION.response(),
            });
        };
        let mut waited = false;
        let mut response = if route.takes(request.method()) {
            let answer = match self.worker() {
                Ok(worker) => worker.answer(route, request, &mut waited).await,
                Err(starting) => {
                    // Drain a small body, so that the client can read the error before the connection closes.
                    let _unread = body::ignore(request).await;
                    Err(starting)
                }
            };
            answer.unwrap_or_else(|problem| whole(problem.on(route).response()))
        } else if *request.method() == Method::OPTIONS {
            whole(options(route.methods()))
        } else {
            whole(Problem::method_not_allowed(route.methods()).response())
        };
        if request.head().connection_type() == ConnectionType::Upgrade {
            // Upgrades are not supported, and actix cannot reuse a connection that requested one.
            response.head_mut().set_connection_type(ConnectionType::Close);
        }
        match route {
            Route::Status if waited => self.questions.wait_answered(response.status()),
            Route::Status => self.metrics.answered(response.status(), began),
            _ => self.questions.answered(route, response.status(), began),
        }
        response
    }
}

impl Worker {
    /// Must be called on the worker's own thread, which runs an actix system.
    fn new(factory: &WorkerFactory, parts: &Dependencies) -> Worker {
        Worker {
            parts: parts.clone(),
            client_id_bytes_max: factory.client_id_bytes_max,
            cluster: Arc::clone(&factory.cluster),
            batches: factory.batches.clone(),
            lists: factory.lists.clone(),
            waits: factory.waits.clone(),
            streams: factory.streams.clone(),
            heartbeat: factory.heartbeat,
            changes: factory.changes.clone(),
            questions: QuestionMetrics::new(),
            batcher: StatusBatcher::open(Arc::clone(&parts.presence)),
        }
    }

    async fn answer(&self, route: Route, request: &mut Request, waited: &mut bool) -> Result<Response<Body>, Problem> {
        match route {
            Route::Status => {
                let span = trace::begin(
                    traceparent(request),
                    || tracing::info_span!(target: trace::TRACE, "status query", otel.kind = "server"),
                );
                let answer = self.status(request, waited).instrument(span).await;
                answer.map(whole)
            }
            Route::Batch => self.batch(request).await.map(whole),
            Route::Presence => self.presence(request).await.map(whole),
            Route::Clients => self.clients(request).await.map(whole),
            Route::Events => self.events(request).await,
            Route::Publish => self.publish(request).await.map(whole),
            Route::KeepAlive => self.keep_alive(request).await.map(whole),
        }
    }

    /// Authenticates the caller and checks the permission that every query needs.
    pub(crate) async fn admit(&self, request: &Request) -> Result<Arc<Account>, Problem> {
        let account = authentication::account(&self.parts, request).await?;
        let connecting_as = query_client_id(request.uri().query(), self.client_id_bytes_max)?;
        self.may_ask(&account, connecting_as.as_ref(), request)?;
        Ok(account)
    }

    /// Like `admit`, but also requires the permission to read data about all clients.
    pub(crate) async fn admit_to_all(&self, request: &Request) -> Result<(), Problem> {
        let account = self.admit(request).await?;
        let named = query_client_id(request.uri().query(), self.client_id_bytes_max)?;
        let named = named.as_ref().map(ClientId::as_str).or(own_client_id(request)).map(str::to_owned);
        let client_id = named.unwrap_or_else(|| unnamed(request));
        match may_read_all(&self.parts, &account, &client_id, source_address(request)) {
            true => Ok(()),
            false => Err(Problem::FORBIDDEN_EVERYBODY),
        }
    }

    pub(crate) fn may_ask(
        &self,
        account: &Account,
        connecting_as: Option<&ClientId>,
        request: &Request,
    ) -> Result<(), Problem> {
        let connecting_as = connecting_as.map(ClientId::as_str).or_else(|| own_client_id(request));
        may_query(&self.parts, account, connecting_as, source_address(request))
    }

    /// Checks that the user may connect with this client id. Publishing requires this for every role.
    pub(crate) fn may_connect_as(
        &self,
        account: &Account,
        client_id: &ClientId,
        request: &Request,
    ) -> Result<(), Problem> {
        match self.parts.admission.may_connect(account, Some(client_id.as_str()), source_address(request)) {
            ConnectPermission::Allowed => Ok(()),
            ConnectPermission::Denied | ConnectPermission::Blocked => Err(Problem::FORBIDDEN),
        }
    }
}

/// Returns the caller's W3C Trace Context header.
fn traceparent(request: &Request) -> Option<&str> {
    request.head().headers().get("traceparent").and_then(|value| value.to_str().ok())
}

pub(crate) fn whole(response: Response<Bytes>) -> Response<Body> {
    response.map_body(|_, bytes| Body::Whole(bytes))
}
