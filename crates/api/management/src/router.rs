//! Routes each request, authorizes the caller and calls the endpoint's handler.

use crate::{
    access, alarms, backup,
    call::Call,
    caller::Caller,
    check, clients, cluster, condition, diagnostics, fleets, identities, integration,
    json_body::problem_response,
    kicks, log_level, manifests, members, messaging, node_status, openapi,
    path::{Endpoint, PREFIX, Route},
    quota, rebalance, refusals, resources,
    review::Review,
    search, statistics,
};
use actix_http::{Method, Request, Response, StatusCode};
use bytes::Bytes;
use rollcall_api_model::{DRY_RUN_PREFIX, DryRun};
use rollcall_http_gateway::{
    body::Body,
    data_plane::{
        call::authorize_with_timeout,
        worker::{WorkerThread, into_buffered},
    },
    error_response::Problem,
    request::body,
    response::json,
};

const NO_DRY_RUN: Problem =
    Problem::invalid("no_dry_run", "this call has no dry run at this path; nothing was changed");

/// Handles one request under [`PREFIX`].
pub(crate) async fn respond(thread: &WorkerThread, request: &mut Request) -> Response<Body> {
    match handle_request(thread, request).await {
        Ok(response) => response,
        Err(problem) => {
            // Drain a small body, so that the client can read the error before the connection closes.
            let _unread = body::ignore(request).await;
            into_buffered(problem_response(request, problem))
        }
    }
}

async fn handle_request(thread: &WorkerThread, request: &mut Request) -> Result<Response<Body>, Problem> {
    if let Some(description) = openapi::respond(request.method(), request.path()) {
        body::ignore(request).await?;
        return Ok(into_buffered(description));
    }
    let tried = request.path().strip_prefix(PREFIX).and_then(|path| path.strip_prefix(DRY_RUN_PREFIX));
    let tried = tried.map(|path| format!("{PREFIX}{path}"));
    let (route, endpoint) = Route::from_request(tried.as_deref().unwrap_or(request.path()), request.method())?;
    let method = match request.method() {
        &Method::HEAD => Method::GET,
        method => method.clone(),
    };
    let wanted = route.required_role(&method)?;
    let worker = thread.worker()?;
    let received_at = tokio::time::Instant::now();
    let caller = match backup::token_caller(worker, request, &endpoint, &method) {
        Some(caller) => caller?,
        None => {
            let timeout = match endpoint {
                Endpoint::DeviceCall(_) => messaging::device_call::read_timeout(request).await?,
                _ => None,
            };
            authorize_with_timeout(received_at, timeout, Caller::authorize(&worker.deps, request, &endpoint, wanted))
                .await?
        }
    };
    if method != Method::GET && !endpoint.supports_preconditions() {
        condition::reject_preconditions(request)?;
    }
    let query = request.uri().query().map(str::to_owned);
    if tried.is_some() {
        let call = Call { worker, deps: &worker.deps, caller, received_at, query, review: Review::dry_run(worker) };
        return Box::pin(dry_run(&call, request, method, endpoint)).await.map(into_buffered);
    }
    if endpoint == Endpoint::PresenceEvents {
        body::ignore(request).await?;
        return clients::events(worker, request).await;
    }
    if endpoint == Endpoint::Backup {
        return backup::respond(worker, caller, request, &method).await;
    }
    let call = Call { worker, deps: &worker.deps, caller, received_at, query, review: Review::new(worker) };
    match endpoint {
        Endpoint::AllDeviceKeys => {
            body::ignore(request).await?;
            identities::bulk::export(&call).await
        }
        Endpoint::PacketTrace => {
            body::ignore(request).await?;
            diagnostics::packet_trace::stream(&call, request).await
        }
        Endpoint::Subscribe => {
            body::ignore(request).await?;
            diagnostics::subscribe::stream(&call, request).await
        }
        endpoint => {
            let mut response = call.dispatch(request, method, endpoint).await?;
            if response.status().is_success() {
                check::header::attach(&mut response, call.review.findings());
            }
            Ok(into_buffered(response))
        }
    }
}

/// Runs a handler up to its commit. It must change nothing except through [`Review`].
async fn dry_run(
    call: &Call<'_>,
    request: &mut Request,
    method: Method,
    endpoint: Endpoint,
) -> Result<Response<Bytes>, Problem> {
    use Endpoint::{
        Authority, BlockRule, Certificate, Policies, Policy, PolicyChanges, PolicyPosition, Resource, Token, User,
        UserDeletions,
    };
    let is_supported = matches!(endpoint, User(_) | UserDeletions | Token(_) | BlockRule(_) | Resource(..))
        || matches!(endpoint, Policies | Policy(_) | PolicyChanges | PolicyPosition(_) | Authority(_) | Certificate(_));
    if method == Method::GET || !is_supported {
        return Err(NO_DRY_RUN);
    }
    let _permit = call.worker.list_permits.try_acquire().ok_or(Problem::TOO_MANY_LISTS)?;
    let result = call.dispatch(request, method, endpoint).await;
    let findings = call.review.findings();
    let mut response = match call.review.has_stopped() || result.as_ref().is_ok_and(|one| one.status().is_success()) {
        true => json(StatusCode::OK, &DryRun { findings: findings.to_vec() }),
        false => result?,
    };
    // A resource that is still in use has findings too, for a caller that plans to delete its users first.
    check::header::attach(&mut response, findings);
    Ok(response)
}

impl Call<'_> {
    pub(crate) async fn dispatch(
        &self,
        request: &mut Request,
        method: Method,
        endpoint: Endpoint,
    ) -> Result<Response<Bytes>, Problem> {
        let call = self;
        match endpoint {
            Endpoint::Cluster => cluster::get(call),
            Endpoint::Clients => clients::list(call).await,
            Endpoint::Client(id) => match method {
                Method::DELETE => clients::kick(call, &id).await,
                _ => clients::get(call, &id).await,
            },
            Endpoint::Subscriptions(id) => match method {
                Method::POST => messaging::subscriptions::add(call, request, &id).await,
                _ => messaging::subscriptions::list(call, &id).await,
            },
            Endpoint::Subscription(id, filter) => match method {
                Method::PUT => messaging::subscriptions::put(call, request, &id, filter).await,
                _ => messaging::subscriptions::delete(call, &id, filter).await,
            },
            Endpoint::DeviceCall(id) => messaging::device_call::post(call, request, &id).await,
            Endpoint::Will(id) => messaging::will::get(call, &id).await,
            Endpoint::ClientDetails(id) => diagnostics::details::get(call, &id).await,
            Endpoint::QueuedMessages(id) => diagnostics::queue::list(call, &id).await,
            Endpoint::Sessions => messaging::sessions::list(call).await,
            Endpoint::Session(id) => match method {
                Method::DELETE => messaging::sessions::delete(call, &id).await,
                _ => messaging::sessions::get(call, &id).await,
            },
            Endpoint::ClientKicks => kicks::kick(call, request).await,
            Endpoint::ClientSearch => search::clients::find(call).await,
            Endpoint::SessionSearch => search::sessions::find(call).await,
            Endpoint::SubscriptionSearch => search::subscriptions::find(call).await,
            Endpoint::SlowSubscribers => search::subscriptions::slow(call).await,
            Endpoint::Topics => messaging::interests::topics(call).await,
            Endpoint::Routing => messaging::interests::routing(call).await,
            Endpoint::TopicCounters => messaging::topic_counters::list(call).await,
            Endpoint::SharedGroups => messaging::interests::shared_groups(call).await,
            Endpoint::RetainedMessages if method == Method::DELETE => messaging::retained::clear(call).await,
            Endpoint::RetainedMessages => messaging::retained::list(call).await,
            Endpoint::RetainedMessage(topic) => match method {
                Method::DELETE => messaging::retained::delete(call, &topic).await,
                _ => messaging::retained::get(call, &topic).await,
            },
            Endpoint::Messages => match method {
                Method::POST => messaging::messages::publish(call, request).await,
                _ => integration::history::messages(call, request).await,
            },
            Endpoint::Integration(endpoint) => integration::dispatch(call, request, &method, endpoint).await,
            // These endpoints stream their responses and are handled before this point.
            Endpoint::PresenceEvents
            | Endpoint::Backup
            | Endpoint::AllDeviceKeys
            | Endpoint::PacketTrace
            | Endpoint::Subscribe => Err(Problem::NO_SUCH_PATH),
            Endpoint::ConfirmBackup(id) => backup::confirm(call, request, &id).await,
            Endpoint::Nodes => Ok(members::nodes(call)),
            Endpoint::Partitions => Ok(members::partitions(call)),
            Endpoint::Quota => Ok(quota::quota(call)),
            Endpoint::LogLevel => match method {
                Method::PUT => log_level::put(call, request).await,
                _ => Ok(log_level::get(call)),
            },
            Endpoint::Drain(name) => match method {
                Method::DELETE => members::undrain(call, &name).await,
                _ => members::drain(call, &name).await,
            },
            Endpoint::Rebalance => match method {
                Method::POST => rebalance::start(call, request).await,
                Method::DELETE => rebalance::cancel(call).await,
                _ => Ok(rebalance::get(call).await),
            },
            Endpoint::Node(name) => members::leave(call, &name).await,
            Endpoint::Users if method == Method::POST => access::user_import::import(call, request).await,
            Endpoint::UserDeletions => access::user_deletion::delete(call, request).await,
            Endpoint::Users => access::user_list::list(call).await,
            Endpoint::User(name) => match method {
                Method::PUT => access::users::put(call, request, name).await,
                Method::DELETE => access::users::delete(call, request, name).await,
                _ => access::users::get(call, request, &name),
            },
            Endpoint::UserPassword(name) => access::users::set_password(call, request, name).await,
            Endpoint::Policies if method == Method::POST => access::policy_import::import(call, request).await,
            Endpoint::Policies => access::policies::list(call),
            Endpoint::Policy(name) => match method {
                Method::PUT => access::policies::put(call, request, name).await,
                Method::DELETE => access::policies::delete(call, request, name).await,
                _ => access::policies::get(call, request, &name),
            },
            Endpoint::PolicyPosition(name) => access::policies::move_to(call, request, name).await,
            Endpoint::PolicyChanges => access::policy_changes::change(call, request).await,
            Endpoint::Manifest(endpoint) => Ok(manifests::dispatch(call, request, endpoint).await),
            Endpoint::Explain => access::explain::explain(call, request).await,
            Endpoint::BlockRules => access::block_rules::list(call),
            Endpoint::BlockRule(name) => match method {
                Method::PUT => access::block_rules::put(call, request, name).await,
                Method::DELETE => access::block_rules::delete(call, request, name).await,
                _ => access::block_rules::get(call, request, &name),
            },
            Endpoint::Tokens => match method {
                Method::POST => access::tokens::issue(call, request).await,
                _ => access::tokens::list(call),
            },
            Endpoint::Token(id) => match method {
                Method::DELETE => access::tokens::delete(call, request, id).await,
                _ => access::tokens::get(call, request, &id),
            },
            Endpoint::Authorities => match method {
                Method::POST => access::certificate_authorities::register(call, request).await,
                _ => access::certificate_authorities::list(call),
            },
            Endpoint::Authority(id) => match method {
                Method::PUT => access::certificate_authorities::set_state(call, request, id).await,
                Method::DELETE => access::certificate_authorities::delete(call, request, id).await,
                _ => access::certificate_authorities::get(call, request, &id),
            },
            Endpoint::Certificates => match method {
                Method::POST => access::certificates::register(call, request).await,
                _ => access::certificates::list(call),
            },
            Endpoint::Certificate(id) => match method {
                Method::PUT => access::certificates::set_state(call, request, id).await,
                Method::DELETE => access::certificates::delete(call, request, id).await,
                _ => access::certificates::get(call, request, &id),
            },
            Endpoint::DeviceIdentities => match method {
                Method::POST => identities::bulk::import(call, request).await,
                _ => identities::list(call).await,
            },
            Endpoint::DeviceIdentity(id) => match method {
                Method::PUT => identities::put(call, request, &id).await,
                Method::DELETE => identities::delete(call, request, &id).await,
                _ => identities::get(call, &id).await,
            },
            Endpoint::DeviceKeys(id) => identities::keys(call, &id).await,
            Endpoint::Alarms => alarms::list(call).await,
            Endpoint::Statistics => statistics::get(call).await,
            Endpoint::AlarmHistory => alarms::history(call).await,
            Endpoint::Alerts => fleets::queries::alerts(call).await,
            Endpoint::ClientFleets(id) => fleets::queries::of_client(call, &id).await,
            Endpoint::AllFleetCounts => fleets::queries::all_counts(call).await,
            Endpoint::FleetCounts(name) => fleets::queries::counts(call, &name).await,
            Endpoint::FleetDevices(name) => fleets::queries::devices(call, &name).await,
            Endpoint::FlappingDevices(name) => fleets::queries::flapping(call, &name).await,
            Endpoint::RetireDevices(name) => fleets::retire::post(call, request, &name).await,
            Endpoint::FleetHistory(name) => statistics::fleet_history(call, &name).await,
            Endpoint::NodeStatus => node_status::list(call).await,
            Endpoint::Settings => node_status::settings(call).await,
            Endpoint::Audit => access::audit::list(call),
            Endpoint::Refusals => refusals::list(call).await,
            Endpoint::Authenticators => Ok(access::authenticators::list(call)),
            Endpoint::LoginRefreshes => access::login_refresh::start(call, request).await,
            Endpoint::LoginRefresh(id) => access::login_refresh::get(call, &id).await,
            Endpoint::ResourceKinds => resources::kinds(call),
            Endpoint::Resources(kind) => resources::respond(call, request, &method, &kind, None).await,
            Endpoint::Resource(kind, name) => resources::respond(call, request, &method, &kind, Some(&name)).await,
        }
    }
}

/// Returns the method, path and minimum role of every endpoint, for the test that checks the reference page.
#[cfg(test)]
pub(crate) fn routes() -> Vec<(&'static str, &'static str, String)> {
    let calls = crate::path::ROUTES.iter().chain(&crate::path::KIND_ROUTES).flat_map(|route| {
        let methods = route.methods.split(", ").filter(|method| *method != "HEAD");
        methods.filter_map(|method| {
            let role = route.required_role(&method.parse().ok()?).ok()?;
            Some((method, route.path, format!("{role:?}").to_lowercase()))
        })
    });
    calls.collect()
}
