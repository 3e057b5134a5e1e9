//! The route table, from which routing, authorization, `Allow` headers and the OpenAPI document are derived.
//!
//! A row is `METHOD "path" MinimumRole (scopes) [flags] => handler(arguments);`. A scoped credential needs one of the
//! scopes, so `()` denies it. Handlers show stored messages through [`crate::payloads`].
//! See [`Flag`] for the flags.
//! `first` and `second` are the path's parameters. A fixed path must precede a pattern that also matches it.
//!
//! The handler's `#[utoipa::path]` describes its parameters and bodies. utoipa requires the method and path there too,
//! and a test compares them with the table.

use super::route::{Flag, HandlerOutput as _, Route, route_table};
use crate::{
    access::{
        audit, authenticators, block_rules, certificate_authorities, certificates, explain, login_refresh, policies,
        policy_changes, policy_import, previous_password, revocation_lists, tokens, user_deletion, user_import,
        user_list, users,
    },
    alarms, alert_webhooks, backup, clients, cluster, devices, diagnostics, fault_tolerance, fleets, identities,
    integration::{blocking, connection_test, history, resync, rules, source_dead_letters, status, trace},
    kicks, log_level, manifests, members,
    messaging::{
        device_call, interests, messages, retained, session_removal, sessions, subscriptions, topic_counters, will,
    },
    node_status, quota, rebalance, refusals, replicas, resources, search, sign_in, statistics,
};
use actix_http::Method;
use rollcall_contracts::{Role, Scope};
use rollcall_resources::{AlertMuteKind, AlertRuleKind, DynResourceKind, FleetKind, ResourceKind as _};

route_table! {
    |call, request, [first, second]|

    // Cluster and nodes
    GET    "cluster" Viewer (Read) => cluster::get(call);
    GET    "nodes" Viewer (Read) => members::nodes(call);
    DELETE "nodes/{name}" Operator () => members::leave(call, &first).await;
    POST   "nodes/{name}/drain" Operator () => members::drain(call, &first).await;
    DELETE "nodes/{name}/drain" Operator () => members::undrain(call, &first).await;
    GET    "node-status" Viewer (Read) => node_status::list(call).await;
    GET    "fault-tolerance" Viewer (Read) => fault_tolerance::get(call).await;
    GET    "rebalance" Viewer (Read) => rebalance::get(call).await;
    POST   "rebalance" Operator () => rebalance::start(call, request).await;
    DELETE "rebalance" Operator () => rebalance::cancel(call).await;
    GET    "partitions" Viewer (Read) => members::partitions(call);
    PUT    "replicas" Admin () [DryRun] => replicas::put(call, request).await;
    GET    "quota" Viewer (Read) => quota::quota(call);
    GET    "log-level" Viewer (Read) => log_level::get(call);
    PUT    "log-level" Operator () => log_level::put(call, request).await;
    // The settings include URLs, whose paths may be secret.
    GET    "settings" Admin () => node_status::settings(call).await;

    // Clients and sessions
    GET    "clients" Viewer (Status, Read) [Fleets] => clients::list(call).await;
    GET    "clients/{client_id}" Viewer (Status, Read) [Fleets] => clients::get(call, &first).await;
    DELETE "clients/{client_id}" Operator () => clients::kick(call, &first).await;
    GET    "clients/{client_id}/subscriptions" Viewer (Read) => subscriptions::list(call, &first).await;
    POST   "clients/{client_id}/subscriptions" Operator () => subscriptions::add(call, request, &first).await;
    PUT    "clients/{client_id}/subscriptions/{filter}" Operator ()
           => subscriptions::put(call, request, &first, second).await;
    DELETE "clients/{client_id}/subscriptions/{filter}" Operator ()
           => subscriptions::delete(call, &first, second).await;
    POST   "clients/{client_id}/call" Operator (Call) [CallTimeout, Fleets]
           => device_call::post(call, request, &first).await;
    GET    "clients/{client_id}/will" Viewer () => will::get(call, &first).await;
    GET    "clients/{client_id}/details" Viewer (Read) => diagnostics::details::get(call, &first).await;
    GET    "clients/{client_id}/connections" Viewer (Read) => history::connections(call, &first).await;
    GET    "clients/{client_id}/fleets" Viewer (Status, Read) [Fleets]
           => fleets::queries::of_client(call, &first).await;
    POST   "client-kicks" Operator () => kicks::kick(call, request).await;
    GET    "sessions" Viewer (Read) => sessions::list(call).await;
    GET    "sessions/{client_id}" Viewer (Read) => sessions::get(call, &first).await;
    DELETE "sessions/{client_id}" Operator () => sessions::delete(call, &first).await;
    GET    "sessions/{client_id}/messages" Viewer () => diagnostics::queue::list(call, &first).await;
    POST   "session-removals" Operator () => session_removal::post(call, request).await;
    GET    "search/clients" Viewer (Read) => search::clients::find(call).await;
    GET    "search/sessions" Viewer (Read) => search::sessions::find(call).await;
    GET    "search/subscriptions" Viewer (Read) => search::subscriptions::find(call).await;
    GET    "slow-subscribers" Viewer (Read) => search::subscriptions::slow(call).await;
    GET    "presence/events" Viewer (Status, Read) [Fleets] => clients::events(call, request).await;

    // Devices
    GET    "devices/{client_id}" Viewer (Status, Read) [Fleets] => devices::report::get(call, &first).await;
    DELETE "devices/{client_id}" Admin () [DryRun] => devices::decommission::delete(call, &first).await;

    // Topics and messages
    GET    "topics" Viewer (Read) => interests::topics(call).await;
    GET    "routing" Viewer (Read) => interests::routing(call).await;
    GET    "topic-counters" Viewer (Read) => topic_counters::list(call).await;
    GET    "shared-groups" Viewer (Read) => interests::shared_groups(call).await;
    GET    "retained" Viewer () => retained::list(call).await;
    DELETE "retained" Operator () => retained::clear(call).await;
    GET    "retained/{topic}" Viewer () => retained::get(call, &first).await;
    DELETE "retained/{topic}" Operator () => retained::delete(call, &first).await;
    GET    "messages" Viewer () => history::messages(call, request).await;
    POST   "messages" Operator (Publish) => messages::publish(call, request).await;
    GET    "messages/{id}" Viewer () => history::message(call, &first).await;
    GET    "messages/{id}/trace" Viewer () => trace::get(call, &first).await;
    // These two streams show the payloads of any topic and add work to the message path.
    GET    "trace" Operator () => diagnostics::packet_trace::stream(call, request).await;
    GET    "subscribe" Operator () => diagnostics::subscribe::stream(call, request).await;

    // Data integration
    // A rule may be named `test`.
    POST   "rules/test" Viewer () [FallThrough] => rules::test(call, request).await;
    GET    "rule-counters" Viewer (Read) => rules::counters(call).await;
    GET    "sinks/{name}/status" Viewer (Read) => status::sink(call, &first).await;
    GET    "sinks/{name}/dead-letters" Viewer () => status::dead_letters(call, &first).await;
    DELETE "sinks/{name}/dead-letters" Operator () => status::delete_dead_letters(call, &first).await;
    POST   "sinks/{name}/dead-letters/retry" Operator () => status::retry_dead_letters(call, &first).await;
    GET    "sinks/{name}/blocking-records" Viewer () => blocking::list(call, &first).await;
    POST   "sinks/{name}/blocking-records/{position}/skip" Operator () => blocking::skip(call, &first, &second).await;
    POST   "sinks/{name}/resync" Operator () => resync::start(call, request, &first).await;
    // A test connects to any address and uses stored secrets, so it needs the role that may save the settings.
    POST   "sinks/{name}/test" Admin () => connection_test::sink(call, request, &first).await;
    POST   "sources/{name}/test" Admin () => connection_test::source(call, request, &first).await;
    GET    "sources/{name}/dead-letters" Viewer () => source_dead_letters::list(call, &first).await;
    DELETE "sources/{name}/dead-letters" Operator () => source_dead_letters::delete(call, &first).await;
    POST   "sources/{name}/dead-letters/retry" Operator () => source_dead_letters::retry(call, &first).await;
    GET    "sources/{name}/status" Viewer (Read) => status::source(call, &first).await;

    // Authentication
    GET    "users" Viewer (Read) => user_list::list(call).await;
    POST   "users" Admin () => user_import::import(call, request).await;
    GET    "users/{username}" Viewer (Read) => users::get(call, request, &first);
    PUT    "users/{username}" Admin () [Conditional, DryRun] => users::put(call, request, first).await;
    DELETE "users/{username}" Admin () [Conditional, DryRun] => users::delete(call, request, first).await;
    PUT    "users/{username}/password" Admin () [Conditional, SelfService]
           => users::set_password(call, request, first).await;
    GET    "users/{username}/previous-password" Viewer (Read) => previous_password::get(call, &first).await;
    DELETE "users/{username}/previous-password" Admin () => previous_password::end(call, first).await;
    POST   "user-deletions" Admin () [DryRun] => user_deletion::delete(call, request).await;
    GET    "whoami" Client () [OwnCredential] => tokens::whoami(call);
    GET    "tokens" Viewer (Read) => tokens::list(call);
    POST   "tokens" Admin () => tokens::issue(call, request).await;
    GET    "tokens/{id}" Viewer (Read) => tokens::get(call, request, &first);
    DELETE "tokens/{id}" Admin () [Conditional, DryRun] => tokens::delete(call, request, first).await;
    GET    "certificate-authorities" Viewer (Read) => certificate_authorities::list(call);
    POST   "certificate-authorities" Admin () [Conditional] => certificate_authorities::register(call, request).await;
    GET    "certificate-authorities/{id}" Viewer (Read) => certificate_authorities::get(call, request, &first);
    PUT    "certificate-authorities/{id}" Admin () [Conditional, DryRun]
           => certificate_authorities::set_state(call, request, first).await;
    DELETE "certificate-authorities/{id}" Admin () [Conditional, DryRun]
           => certificate_authorities::delete(call, request, first).await;
    GET    "certificates" Viewer (Read) => certificates::list(call);
    POST   "certificates" Admin () [Conditional] => certificates::register(call, request).await;
    GET    "certificates/{id}" Viewer (Read) => certificates::get(call, request, &first);
    PUT    "certificates/{id}" Admin () [Conditional, DryRun] => certificates::set_state(call, request, first).await;
    DELETE "certificates/{id}" Admin () [Conditional, DryRun] => certificates::delete(call, request, first).await;
    GET    "revocation-lists" Viewer (Read) => revocation_lists::list(call);
    POST   "revocation-lists" Admin () [DryRun] => revocation_lists::import(call, request).await;
    GET    "revocation-lists/{id}" Viewer (Read) => revocation_lists::get(call, &first);
    DELETE "revocation-lists/{id}" Admin () [DryRun] => revocation_lists::delete(call, first).await;
    GET    "device-identities" Viewer (Read) => identities::list(call).await;
    POST   "device-identities" Admin () [DryRun] => identities::bulk::import(call, request).await;
    GET    "device-identities/{client_id}" Viewer (Read) => identities::get(call, request, &first).await;
    PUT    "device-identities/{client_id}" Admin () [Conditional, DryRun] => identities::put(call, request, &first).await;
    DELETE "device-identities/{client_id}" Admin () [Conditional] => identities::delete(call, request, &first).await;
    POST   "device-sheets" Admin () => identities::sheet::import(call, request).await;
    POST   "device-sheets/check" Admin () => identities::sheet::check(call, request).await;
    // This POST only reads the caller's own file.
    POST   "device-sheets/preview" Viewer (Status, Read) [Fleets] => identities::sheet::preview(call, request).await;
    GET    "device-keys" Admin () => identities::bulk::export(call, request).await;
    GET    "device-keys/{client_id}" Admin () => identities::keys(call, &first).await;
    GET    "authenticators" Viewer (Read) => authenticators::list(call);
    DELETE "sign-in" Viewer () [OwnCredential] => sign_in::sign_out(call).await;
    POST   "sso-providers/{name}/test" Admin () => sign_in::test_provider(call, request, &first).await;
    POST   "login-refreshes" Operator () => login_refresh::start(call, request).await;
    GET    "login-refreshes/{id}" Viewer (Read) => login_refresh::get(call, &first).await;

    // Authorization
    GET    "policies" Viewer (Read) => policies::list(call);
    POST   "policies" Admin () [DryRun] => policy_import::import(call, request).await;
    // This POST is read-only, so role `viewer` is enough.
    POST   "policies/explain" Viewer (Read) => explain::explain(call, request).await;
    GET    "policies/{name}" Viewer (Read) => policies::get(call, request, &first);
    PUT    "policies/{name}" Admin () [Conditional, DryRun] => policies::put(call, request, first).await;
    DELETE "policies/{name}" Admin () [Conditional, DryRun] => policies::delete(call, request, first).await;
    PUT    "policies/{name}/place" Admin () [Conditional, DryRun] => policies::move_to(call, request, first).await;
    POST   "policy-changes" Admin () [DryRun] => policy_changes::change(call, request).await;
    GET    "block-rules" Viewer (Read) => block_rules::list(call);
    GET    "block-rules/{name}" Viewer (Read) => block_rules::get(call, request, &first);
    PUT    "block-rules/{name}" Operator () [Conditional, DryRun] => block_rules::put(call, request, first).await;
    DELETE "block-rules/{name}" Operator () [Conditional, DryRun] => block_rules::delete(call, request, first).await;

    // Fleets
    GET    "fleet-counts" Viewer (Status, Read) [Fleets] => fleets::queries::all_counts(call).await;
    GET    "fleet-totals" Viewer (Status, Read) [Fleets] => fleets::totals::get(call).await;
    GET    "fleets/{name}/counts" Viewer (Status, Read) [Fleets] => fleets::queries::counts(call, &first).await;
    GET    "fleets/{name}/devices" Viewer (Status, Read) [Fleets] => fleets::queries::devices(call, &first).await;
    GET    "fleets/{name}/flapping" Viewer (Status, Read) [Fleets] => fleets::queries::flapping(call, &first).await;
    GET    "fleets/{name}/roll-call" Viewer (Status, Read) [Fleets] => fleets::roll_call::of_fleet(call, &first).await;
    GET    "fleets/{name}/label-counts" Viewer (Status, Read) [Fleets]
           => fleets::roll_call::label_counts(call, &first).await;
    GET    "fleets/{name}/labels" Viewer (Status, Read) [Fleets] => fleets::roll_call::labels(call, &first).await;
    // This POST is read-only.
    POST   "roll-call" Viewer (Status, Read) [Fleets] => fleets::roll_call::of_list(call, request).await;
    POST   "fleets/{name}/retire" Operator () [DryRun] => fleets::retire::post(call, request, &first).await;
    GET    "fleets/{name}/history" Viewer (Status, Read) [Fleets] => statistics::fleet_history(call, &first).await;
    GET    "alerts" Viewer (Status, Read) [Fleets] => fleets::queries::alerts(call).await;
    GET    "alert-webhooks" Viewer (Read) => alert_webhooks::list(call);
    PUT    "alert-rules/{name}/setup" Admin () [Conditional, DryRun] => alert_webhooks::set_up(call, request, &first).await;
    POST   "alert-rules/{name}/test" Admin () => alert_webhooks::send_test(call, &first).await;

    // Monitoring
    GET    "alarms" Viewer (Read) => alarms::list(call).await;
    GET    "alarms/history" Viewer (Read) => alarms::history(call).await;
    GET    "stats" Viewer (Read) => statistics::get(call).await;
    GET    "audit" Viewer (Read) => audit::list(call);
    GET    "refusals" Viewer (Read) => refusals::list(call).await;

    // Settings and backups
    GET    "resource-kinds" Viewer (Read) => resources::kinds(call);
    GET    "manifest" Admin (Plan) => manifests::settings::export(call).await;
    POST   "manifest/plan" Admin (Plan) => manifests::settings::plan(call, request).await;
    POST   "manifest/settings" Admin () => manifests::settings::apply(call, request).await;
    POST   "manifest/password-checks" Admin (Plan) => manifests::users::check_passwords(call, request).await;
    POST   "manifest/users" Admin () => manifests::users::apply(call, request).await;
    // A backup contains password hashes, so reading it requires role `admin`.
    GET    "backup" Admin () [BackupToken] => backup::take(call, request).await;
    POST   "backup" Admin () => backup::restore(call, request).await;
    POST   "backup/{id}/confirm" Admin () [BackupToken] => backup::confirm(call, request, &first).await;
}

/// Returns the routes that every kind of resource has. [`resources::openapi`] describes them.
pub(crate) fn resource_routes(kind: &'static DynResourceKind) -> [Route; 4] {
    let route = |method, suffix: &str, role, scopes: &'static [Scope], flags: &'static [Flag]| Route {
        method,
        path: format!("{}{suffix}", kind.path),
        role,
        scopes,
        flags,
        handler: Box::new(move |call, request, [name, _]| {
            Box::pin(async move {
                let deletes_alert_rule = kind.path == AlertRuleKind::PATH && *request.method() == Method::DELETE;
                if deletes_alert_rule && alert_webhooks::has_parts(call, &name).await? {
                    let response = alert_webhooks::delete_with_rule(call, request, &name).await;
                    return response.finish(request).await;
                }

                let name = (!name.is_empty()).then_some(name.as_str());
                let response = resources::respond(call, request, kind, name).await;
                response.finish(request).await
            })
        }),
    };

    let is_about_fleets = [FleetKind::PATH, AlertRuleKind::PATH, AlertMuteKind::PATH].contains(&kind.path);
    let read_scopes: &'static [Scope] = if is_about_fleets { &[Scope::Status, Scope::Read] } else { &[Scope::Read] };
    let read_flags: &'static [Flag] = if is_about_fleets { &[Flag::Fleets] } else { &[] };
    [
        route(Method::GET, "", kind.read_role, read_scopes, read_flags),
        route(Method::GET, "/{name}", kind.read_role, read_scopes, read_flags),
        route(Method::PUT, "/{name}", kind.write_role, &[], &[Flag::Conditional, Flag::DryRun]),
        route(Method::DELETE, "/{name}", kind.write_role, &[], &[Flag::Conditional, Flag::DryRun]),
    ]
}
