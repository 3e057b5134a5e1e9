//! The admin listener: serves the liveness and readiness probes, metrics, the management API and the console.

use crate::{
    body::Body,
    config::RenderMetrics,
    console,
    data_plane::worker::{WorkerFactory, WorkerThread, into_buffered},
    error_response::{Problem, READ_METHODS},
    fleet_gauges,
    hidden_names::hide_names,
    request::{
        authentication::{authenticate, explain_rejected_token, is_blocked, source_address},
        bearer::has_token,
        proxies::apply_forwarded_for,
    },
    response::{json, uncached_response},
};
use actix_http::{
    ConnectionType, Method, Request, Response, StatusCode,
    header::{AUTHORIZATION, HeaderValue, WWW_AUTHENTICATE},
};
use actix_web::dev::{Service, ServiceFactory};
use bytes::Bytes;
use futures_util::future::LocalBoxFuture;
use rollcall_api_model as api;
use rollcall_contracts::{Readiness, ReadinessReport, Role, Scope};
use rollcall_quota::{FileBudget, SocketKind};
use std::{
    future::{Future, Ready, ready},
    pin::Pin,
    rc::Rc,
    sync::Arc,
    task::{Context, Poll},
};

const TEXT: &str = "text/plain; charset=utf-8";
const PROMETHEUS_TEXT: &str = "text/plain; version=0.0.4; charset=utf-8";
const HIDDEN_NAMES_COMMENT: &str =
    "# Names are hidden. To see them, send auth.metrics_token, or a valid API token with scope read for all fleets.";
/// The console marks its requests with this header.
const SCRIPT_HEADER: &str = "x-requested-with";
/// A `Basic` challenge would make the browser open its own password prompt over the console.
const SCRIPT_CHALLENGE: &str = r#"Bearer realm="rollcall""#;

/// Provides the admin listener's responses, which are available as soon as the gateway starts.
#[derive(Clone)]
pub struct Probes {
    /// Provides the `/readyz` response.
    pub readiness: Arc<dyn Readiness>,
    /// Provides the `/metrics` response.
    pub metrics: RenderMetrics,
    /// `auth.protect_metrics`: `/metrics` needs credentials.
    pub protect_metrics: bool,
    /// `auth.metrics_token`: a bearer token that can only read `/metrics`.
    pub metrics_token: Option<Arc<str>>,
    /// Renders only the metrics that the closure records, and then forgets them.
    pub transient_metrics: fn(&dyn Fn()) -> String,
    pub management: ManagementApi,
}

/// The entry points of the management API, which a higher layer implements.
#[derive(Clone, Copy)]
pub struct ManagementApi {
    /// Returns true if the request is for this API.
    pub accepts: fn(&Request) -> bool,
    pub respond: fn(Rc<WorkerThread>, Request) -> ResponseFuture,
    /// Returns the data port's OpenAPI document, which shares operations and schemas with this API's.
    pub data_port_document: fn() -> Bytes,
}

type ResponseFuture = LocalBoxFuture<'static, Response<Body>>;

#[derive(Clone)]
pub(crate) struct AdminFactory {
    /// The management API reuses the data plane's query handlers and shares their concurrency limits.
    pub(crate) data_plane: WorkerFactory,
    pub(crate) probes: Probes,
    pub(crate) files: Arc<FileBudget>,
}

impl ServiceFactory<Request> for AdminFactory {
    type Response = Response<Body>;
    type Error = actix_web::Error;
    type Config = ();
    type Service = AdminService;
    type InitError = ();
    type Future = Ready<Result<AdminService, ()>>;

    fn new_service(&self, (): ()) -> Self::Future {
        ready(Ok(AdminService {
            worker: Rc::new(WorkerThread::new(&self.data_plane)),
            probes: self.probes.clone(),
            files: self.files.clone(),
        }))
    }
}

/// Handles requests on the admin listener. Probes are served synchronously.
pub(crate) struct AdminService {
    worker: Rc<WorkerThread>,
    probes: Probes,
    files: Arc<FileBudget>,
}

impl Service<Request> for AdminService {
    type Response = Response<Body>;
    type Error = actix_web::Error;
    type Future = Pin<Box<dyn Future<Output = Result<Response<Body>, actix_web::Error>>>>;

    fn poll_ready(&self, _: &mut Context<'_>) -> Poll<Result<(), actix_web::Error>> {
        Poll::Ready(Ok(()))
    }

    fn call(&self, request: Request) -> Self::Future {
        // Idle keep-alive connections must leave files for the probes of a full node.
        let must_close = self.files.count(SocketKind::Admin) > self.files.reserve(SocketKind::Admin) / 2;
        let is_from_script = request.head().headers().contains_key(SCRIPT_HEADER);
        let response = self.route(request);
        Box::pin(async move {
            let mut response = response.await?;
            if is_from_script && response.status() == StatusCode::UNAUTHORIZED {
                response.headers_mut().insert(WWW_AUTHENTICATE, HeaderValue::from_static(SCRIPT_CHALLENGE));
            }

            if must_close {
                response.head_mut().set_connection_type(ConnectionType::Close);
            }

            Ok(response)
        })
    }
}

impl AdminService {
    fn route(&self, mut request: Request) -> <Self as Service<Request>>::Future {
        apply_forwarded_for(&mut request, &self.worker.factory.proxies);
        if (self.probes.management.accepts)(&request) {
            let response = (self.probes.management.respond)(Rc::clone(&self.worker), request);
            return Box::pin(async move { Ok(response.await) });
        }

        if request.path() == "/metrics" && matches!(*request.method(), Method::GET | Method::HEAD) {
            let thread = Rc::clone(&self.worker);
            let probes = self.probes.clone();
            return Box::pin(async move { Ok(into_buffered(scrape(&thread, &probes, &request).await)) });
        }

        let response = console::respond(&request).unwrap_or_else(|| self.respond(request.method(), request.path()));
        Box::pin(ready(Ok(into_buffered(response))))
    }

    fn respond(&self, method: &Method, path: &str) -> Response<Bytes> {
        let page: fn(&Probes) -> Response<Bytes> = match path {
            "/healthz" => |_| uncached_response(StatusCode::OK, TEXT, Bytes::from_static(b"ok")),
            "/readyz" => |probes| readiness(&probes.readiness.report()),
            "/metrics" => return Problem::method_not_allowed(READ_METHODS).response(),
            _ => return Problem::NO_SUCH_ADMIN_PAGE.response(),
        };

        match *method {
            // HAProxy's health check uses OPTIONS by default and treats 405 as "down".
            Method::GET | Method::HEAD | Method::OPTIONS => page(&self.probes),
            _ => Problem::method_not_allowed(READ_METHODS).response(),
        }
    }
}

/// Uses only this node's copy of the credentials, so a node without a quorum can still be scraped.
async fn authorize_scrape(thread: &WorkerThread, probes: &Probes, request: &Request) -> Result<(), Problem> {
    if probes.metrics_token.as_deref().is_some_and(|token| has_token(request, token)) {
        return Ok(());
    }

    let deps = &thread.worker()?.deps;
    let account = authenticate(deps, request).await?;
    account.restriction.check_route(&[Scope::Read], false)?;
    if account.role < Role::Viewer {
        return Err(Problem::ROLE_TOO_LOW);
    }
    if is_blocked(deps, &account, source_address(request)) { Err(Problem::BLOCKED) } else { Ok(()) }
}

async fn scrape(thread: &WorkerThread, probes: &Probes, request: &Request) -> Response<Bytes> {
    let is_checked = probes.protect_metrics || request.head().headers().contains_key(AUTHORIZATION);
    let shows_names = is_checked
        && match authorize_scrape(thread, probes, request).await {
            Ok(()) => true,
            Err(problem) if probes.protect_metrics => return explain_rejected_token(problem, request).response(),
            // An expired token must not silence the alerts.
            Err(_) => false,
        };

    let mut text = (probes.metrics)();
    if let Ok(worker) = thread.worker()
        && let Some(summaries) = fleet_gauges::read(&worker.deps).await
    {
        text.push_str(&(probes.transient_metrics)(&|| fleet_gauges::record(&summaries)));
    }

    if !shows_names {
        text = format!("{HIDDEN_NAMES_COMMENT}\n{}", hide_names(&text));
    }

    uncached_response(StatusCode::OK, PROMETHEUS_TEXT, Bytes::from(text))
}

fn readiness(report: &ReadinessReport) -> Response<Bytes> {
    let ready = report.not_ready.is_empty();
    let status = if ready { StatusCode::OK } else { StatusCode::SERVICE_UNAVAILABLE };
    json(status, &api::Readiness { ready, reasons: report.not_ready.clone() })
}
