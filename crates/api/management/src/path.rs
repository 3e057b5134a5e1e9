//! The management API's route table: the endpoint, allowed methods and required roles of each path.

use actix_http::Method;
use rollcall_contracts::Role;
use rollcall_http_gateway::{
    error_response::{MEMBER_METHODS, Problem, READ_METHODS},
    request::client_id_path::percent_decoded,
};
use rollcall_resources::{DynResourceKind, RESOURCE_KINDS};

/// The path prefix of all management endpoints.
pub(crate) const PREFIX: &str = "/api/v1/";

const GET_PUT_DELETE_METHODS: &str = "GET, HEAD, PUT, DELETE";
const GET_POST_METHODS: &str = "GET, HEAD, POST";
const GET_POST_DELETE_METHODS: &str = "GET, HEAD, POST, DELETE";
const GET_DELETE_METHODS: &str = "GET, HEAD, DELETE";
const GET_PUT_METHODS: &str = "GET, HEAD, PUT";
const DRAIN_METHODS: &str = "POST, DELETE";
const PUT_METHODS: &str = "PUT";
const PUT_DELETE_METHODS: &str = "PUT, DELETE";
const POST_METHODS: &str = "POST";

const RULE_TEST_PATH: &str = "rules/test";

/// The endpoint that a path identifies.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) enum Endpoint {
    Cluster,
    Nodes,
    Quota,
    LogLevel,
    Node(String),
    Drain(String),
    Rebalance,
    Partitions,
    Clients,
    Client(String),
    Subscriptions(String),
    Subscription(String, String),
    Will(String),
    DeviceCall(String),
    ClientDetails(String),
    QueuedMessages(String),
    PacketTrace,
    Subscribe,
    PresenceEvents,
    Sessions,
    Session(String),
    ClientKicks,
    LoginRefreshes,
    LoginRefresh(String),
    ClientSearch,
    SessionSearch,
    SubscriptionSearch,
    SlowSubscribers,
    Topics,
    Routing,
    TopicCounters,
    SharedGroups,
    RetainedMessages,
    RetainedMessage(String),
    Messages,
    Integration(IntegrationEndpoint),
    Users,
    User(String),
    UserPassword(String),
    UserDeletions,
    Policies,
    Policy(String),
    PolicyPosition(String),
    PolicyChanges,
    Manifest(ManifestEndpoint),
    Explain,
    BlockRules,
    BlockRule(String),
    Tokens,
    Token(String),
    Authorities,
    Authority(String),
    Certificates,
    Certificate(String),
    DeviceIdentities,
    DeviceIdentity(String),
    AllDeviceKeys,
    DeviceKeys(String),
    Alarms,
    Statistics,
    AlarmHistory,
    AllFleetCounts,
    FleetCounts(String),
    FleetDevices(String),
    FlappingDevices(String),
    RetireDevices(String),
    Alerts,
    ClientFleets(String),
    FleetHistory(String),
    NodeStatus,
    Settings,
    Audit,
    Refusals,
    Authenticators,
    Backup,
    ConfirmBackup(String),
    ResourceKinds,
    /// All resources of a kind.
    Resources(String),
    /// The kind and name of one resource.
    Resource(String, String),
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) enum IntegrationEndpoint {
    RuleTest,
    RuleCounters,
    SinkTest(String),
    SourceTest(String),
    BlockingRecords(String),
    /// The sink and the record's position.
    SkipRecord(String, String),
    Resync(String),
    SinkStatus(String),
    SourceStatus(String),
    DeadLetters(String),
    RetryDeadLetters(String),
    SourceDeadLetters(String),
    RetrySourceDeadLetters(String),
    Message(String),
    Trace(String),
    Connections(String),
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum ManifestEndpoint {
    Export,
    Plan,
    Settings,
    PasswordChecks,
    Users,
}

impl Endpoint {
    /// Returns true if writes to this endpoint accept `If-Match` and `If-None-Match`. They do if the endpoint has an
    /// `ETag`, or creates objects that are identified by their content.
    pub(super) fn supports_preconditions(&self) -> bool {
        use Endpoint as R;
        matches!(
            self,
            R::User(_)
                | R::UserPassword(_)
                | R::Policy(_)
                | R::PolicyPosition(_)
                | R::BlockRule(_)
                | R::Token(_)
                | R::Authorities
                | R::Authority(_)
                | R::Certificates
                | R::Certificate(_)
                | R::DeviceIdentity(_)
                | R::Resource(..)
        )
    }
}

/// A path pattern with its allowed methods and required roles.
#[derive(Clone, Copy)]
pub(super) struct Route {
    /// The pattern, relative to [`PREFIX`]. A segment in braces is a URL-encoded parameter.
    pub(super) path: &'static str,
    pub(super) methods: &'static str,
    read_role: Role,
    /// The minimum role for methods other than GET and HEAD.
    write_role: Role,
    /// Builds the endpoint from up to two path parameters.
    to_endpoint: fn(String, String) -> Endpoint,
}

/// Creates a route that requires role `viewer` for reads and role `write_role` for writes.
const fn route(
    path: &'static str,
    methods: &'static str,
    write_role: Role,
    to_endpoint: fn(String, String) -> Endpoint,
) -> Route {
    Route { path, methods, read_role: Role::Viewer, write_role, to_endpoint }
}

/// The routes with fixed paths. The first match wins.
pub(super) const ROUTES: &[Route] = &[
    route("cluster", READ_METHODS, Role::Admin, |_, _| Endpoint::Cluster),
    route("nodes", READ_METHODS, Role::Admin, |_, _| Endpoint::Nodes),
    route("nodes/{name}", MEMBER_METHODS, Role::Operator, |name, _| Endpoint::Node(name)),
    route("nodes/{name}/drain", DRAIN_METHODS, Role::Operator, |name, _| Endpoint::Drain(name)),
    route("rebalance", GET_POST_DELETE_METHODS, Role::Operator, |_, _| Endpoint::Rebalance),
    route("partitions", READ_METHODS, Role::Admin, |_, _| Endpoint::Partitions),
    route("quota", READ_METHODS, Role::Admin, |_, _| Endpoint::Quota),
    route("log-level", GET_PUT_METHODS, Role::Operator, |_, _| Endpoint::LogLevel),
    route("clients", READ_METHODS, Role::Admin, |_, _| Endpoint::Clients),
    route("clients/{client_id}", GET_DELETE_METHODS, Role::Operator, |id, _| Endpoint::Client(id)),
    route("clients/{client_id}/subscriptions", GET_POST_METHODS, Role::Operator, |id, _| Endpoint::Subscriptions(id)),
    route("clients/{client_id}/subscriptions/{filter}", PUT_DELETE_METHODS, Role::Operator, Endpoint::Subscription),
    route("clients/{client_id}/call", POST_METHODS, Role::Operator, |id, _| Endpoint::DeviceCall(id)),
    route("clients/{client_id}/will", READ_METHODS, Role::Admin, |id, _| Endpoint::Will(id)),
    route("clients/{client_id}/details", READ_METHODS, Role::Admin, |id, _| Endpoint::ClientDetails(id)),
    route("client-kicks", POST_METHODS, Role::Operator, |_, _| Endpoint::ClientKicks),
    route("search/clients", READ_METHODS, Role::Admin, |_, _| Endpoint::ClientSearch),
    route("search/sessions", READ_METHODS, Role::Admin, |_, _| Endpoint::SessionSearch),
    route("search/subscriptions", READ_METHODS, Role::Admin, |_, _| Endpoint::SubscriptionSearch),
    route("slow-subscribers", READ_METHODS, Role::Admin, |_, _| Endpoint::SlowSubscribers),
    route("presence/events", READ_METHODS, Role::Admin, |_, _| Endpoint::PresenceEvents),
    route("sessions", READ_METHODS, Role::Admin, |_, _| Endpoint::Sessions),
    route("sessions/{client_id}", GET_DELETE_METHODS, Role::Operator, |id, _| Endpoint::Session(id)),
    route("sessions/{client_id}/messages", READ_METHODS, Role::Admin, |id, _| Endpoint::QueuedMessages(id)),
    // These streams show the payloads of any topic and add work to the message path.
    Route { read_role: Role::Operator, ..route("trace", READ_METHODS, Role::Admin, |_, _| Endpoint::PacketTrace) },
    Route { read_role: Role::Operator, ..route("subscribe", READ_METHODS, Role::Admin, |_, _| Endpoint::Subscribe) },
    route("topics", READ_METHODS, Role::Admin, |_, _| Endpoint::Topics),
    route("routing", READ_METHODS, Role::Admin, |_, _| Endpoint::Routing),
    route("topic-counters", READ_METHODS, Role::Admin, |_, _| Endpoint::TopicCounters),
    route("shared-groups", READ_METHODS, Role::Admin, |_, _| Endpoint::SharedGroups),
    route("retained", GET_DELETE_METHODS, Role::Operator, |_, _| Endpoint::RetainedMessages),
    route("retained/{topic}", GET_DELETE_METHODS, Role::Operator, |topic, _| Endpoint::RetainedMessage(topic)),
    route("messages", GET_POST_METHODS, Role::Operator, |_, _| Endpoint::Messages),
    route("messages/{id}", READ_METHODS, Role::Admin, |id, _| Endpoint::Integration(IntegrationEndpoint::Message(id))),
    route("messages/{id}/trace", READ_METHODS, Role::Admin, |id, _| {
        Endpoint::Integration(IntegrationEndpoint::Trace(id))
    }),
    route("clients/{client_id}/connections", READ_METHODS, Role::Admin, |id, _| {
        Endpoint::Integration(IntegrationEndpoint::Connections(id))
    }),
    route(RULE_TEST_PATH, POST_METHODS, Role::Viewer, |_, _| Endpoint::Integration(IntegrationEndpoint::RuleTest)),
    route("rule-counters", READ_METHODS, Role::Admin, |_, _| Endpoint::Integration(IntegrationEndpoint::RuleCounters)),
    route("sinks/{name}/status", READ_METHODS, Role::Admin, |name, _| {
        Endpoint::Integration(IntegrationEndpoint::SinkStatus(name))
    }),
    route("sinks/{name}/dead-letters", GET_DELETE_METHODS, Role::Operator, |name, _| {
        Endpoint::Integration(IntegrationEndpoint::DeadLetters(name))
    }),
    route("sinks/{name}/dead-letters/retry", POST_METHODS, Role::Operator, |name, _| {
        Endpoint::Integration(IntegrationEndpoint::RetryDeadLetters(name))
    }),
    route("sinks/{name}/blocking-records", READ_METHODS, Role::Admin, |name, _| {
        Endpoint::Integration(IntegrationEndpoint::BlockingRecords(name))
    }),
    route("sinks/{name}/blocking-records/{position}/skip", POST_METHODS, Role::Operator, |name, position| {
        Endpoint::Integration(IntegrationEndpoint::SkipRecord(name, position))
    }),
    route("sinks/{name}/resync", POST_METHODS, Role::Operator, |name, _| {
        Endpoint::Integration(IntegrationEndpoint::Resync(name))
    }),
    // A test connects to any address and uses stored secrets, so it needs the role that may save the settings.
    route("sinks/{name}/test", POST_METHODS, Role::Admin, |name, _| {
        Endpoint::Integration(IntegrationEndpoint::SinkTest(name))
    }),
    route("sources/{name}/test", POST_METHODS, Role::Admin, |name, _| {
        Endpoint::Integration(IntegrationEndpoint::SourceTest(name))
    }),
    route("sources/{name}/dead-letters", GET_DELETE_METHODS, Role::Operator, |name, _| {
        Endpoint::Integration(IntegrationEndpoint::SourceDeadLetters(name))
    }),
    route("sources/{name}/dead-letters/retry", POST_METHODS, Role::Operator, |name, _| {
        Endpoint::Integration(IntegrationEndpoint::RetrySourceDeadLetters(name))
    }),
    route("sources/{name}/status", READ_METHODS, Role::Admin, |name, _| {
        Endpoint::Integration(IntegrationEndpoint::SourceStatus(name))
    }),
    route("users", GET_POST_METHODS, Role::Admin, |_, _| Endpoint::Users),
    route("users/{username}", GET_PUT_DELETE_METHODS, Role::Admin, |name, _| Endpoint::User(name)),
    route("users/{username}/password", PUT_METHODS, Role::Admin, |name, _| Endpoint::UserPassword(name)),
    route("user-deletions", POST_METHODS, Role::Admin, |_, _| Endpoint::UserDeletions),
    route("policies", GET_POST_METHODS, Role::Admin, |_, _| Endpoint::Policies),
    // This POST is read-only, so role `viewer` is enough.
    route("policies/explain", POST_METHODS, Role::Viewer, |_, _| Endpoint::Explain),
    route("policies/{name}", GET_PUT_DELETE_METHODS, Role::Admin, |name, _| Endpoint::Policy(name)),
    route("policies/{name}/place", PUT_METHODS, Role::Admin, |name, _| Endpoint::PolicyPosition(name)),
    route("policy-changes", POST_METHODS, Role::Admin, |_, _| Endpoint::PolicyChanges),
    Route {
        read_role: Role::Admin,
        ..route("manifest", READ_METHODS, Role::Admin, |_, _| Endpoint::Manifest(ManifestEndpoint::Export))
    },
    route("manifest/plan", POST_METHODS, Role::Admin, |_, _| Endpoint::Manifest(ManifestEndpoint::Plan)),
    route("manifest/settings", POST_METHODS, Role::Admin, |_, _| Endpoint::Manifest(ManifestEndpoint::Settings)),
    route("manifest/password-checks", POST_METHODS, Role::Admin, |_, _| {
        Endpoint::Manifest(ManifestEndpoint::PasswordChecks)
    }),
    route("manifest/users", POST_METHODS, Role::Admin, |_, _| Endpoint::Manifest(ManifestEndpoint::Users)),
    route("block-rules", READ_METHODS, Role::Admin, |_, _| Endpoint::BlockRules),
    route("block-rules/{name}", GET_PUT_DELETE_METHODS, Role::Operator, |name, _| Endpoint::BlockRule(name)),
    route("tokens", GET_POST_METHODS, Role::Admin, |_, _| Endpoint::Tokens),
    route("tokens/{id}", GET_DELETE_METHODS, Role::Admin, |id, _| Endpoint::Token(id)),
    route("certificate-authorities", GET_POST_METHODS, Role::Admin, |_, _| Endpoint::Authorities),
    route("certificate-authorities/{id}", GET_PUT_DELETE_METHODS, Role::Admin, |id, _| Endpoint::Authority(id)),
    route("certificates", GET_POST_METHODS, Role::Admin, |_, _| Endpoint::Certificates),
    route("certificates/{id}", GET_PUT_DELETE_METHODS, Role::Admin, |id, _| Endpoint::Certificate(id)),
    route("device-identities", GET_POST_METHODS, Role::Admin, |_, _| Endpoint::DeviceIdentities),
    route("device-identities/{client_id}", GET_PUT_DELETE_METHODS, Role::Admin, |id, _| Endpoint::DeviceIdentity(id)),
    Route { read_role: Role::Admin, ..route("device-keys", READ_METHODS, Role::Admin, |_, _| Endpoint::AllDeviceKeys) },
    Route {
        read_role: Role::Admin,
        ..route("device-keys/{client_id}", READ_METHODS, Role::Admin, |id, _| Endpoint::DeviceKeys(id))
    },
    route("alarms", READ_METHODS, Role::Admin, |_, _| Endpoint::Alarms),
    route("stats", READ_METHODS, Role::Admin, |_, _| Endpoint::Statistics),
    route("alarms/history", READ_METHODS, Role::Admin, |_, _| Endpoint::AlarmHistory),
    route("alerts", READ_METHODS, Role::Admin, |_, _| Endpoint::Alerts),
    route("clients/{client_id}/fleets", READ_METHODS, Role::Admin, |id, _| Endpoint::ClientFleets(id)),
    route("fleet-counts", READ_METHODS, Role::Admin, |_, _| Endpoint::AllFleetCounts),
    route("fleets/{name}/counts", READ_METHODS, Role::Admin, |name, _| Endpoint::FleetCounts(name)),
    route("fleets/{name}/devices", READ_METHODS, Role::Admin, |name, _| Endpoint::FleetDevices(name)),
    route("fleets/{name}/flapping", READ_METHODS, Role::Admin, |name, _| Endpoint::FlappingDevices(name)),
    route("fleets/{name}/retire", POST_METHODS, Role::Operator, |name, _| Endpoint::RetireDevices(name)),
    route("fleets/{name}/history", READ_METHODS, Role::Admin, |name, _| Endpoint::FleetHistory(name)),
    route("node-status", READ_METHODS, Role::Admin, |_, _| Endpoint::NodeStatus),
    // The settings include URLs, whose paths may be secret.
    Route { read_role: Role::Admin, ..route("settings", READ_METHODS, Role::Admin, |_, _| Endpoint::Settings) },
    route("audit", READ_METHODS, Role::Admin, |_, _| Endpoint::Audit),
    route("refusals", READ_METHODS, Role::Admin, |_, _| Endpoint::Refusals),
    route("authenticators", READ_METHODS, Role::Admin, |_, _| Endpoint::Authenticators),
    route("login-refreshes", POST_METHODS, Role::Operator, |_, _| Endpoint::LoginRefreshes),
    route("login-refreshes/{id}", READ_METHODS, Role::Admin, |id, _| Endpoint::LoginRefresh(id)),
    route("resource-kinds", READ_METHODS, Role::Admin, |_, _| Endpoint::ResourceKinds),
    // A backup contains password hashes, so reading it requires role `admin`.
    Route { read_role: Role::Admin, ..route("backup", GET_POST_METHODS, Role::Admin, |_, _| Endpoint::Backup) },
    route("backup/{id}/confirm", POST_METHODS, Role::Admin, |id, _| Endpoint::ConfirmBackup(id)),
];

/// The routes that every kind of resource has. The kind's roles replace the default ones given here.
pub(super) const KIND_ROUTES: [Route; 2] = [
    route("{kind}", READ_METHODS, Role::Admin, |kind, _| Endpoint::Resources(kind)),
    route("{kind}/{name}", GET_PUT_DELETE_METHODS, Role::Admin, Endpoint::Resource),
];

/// Returns every route with its path pattern, in which the kind is filled in.
pub(super) fn all_routes() -> impl Iterator<Item = (String, Route)> {
    let of_kinds = RESOURCE_KINDS
        .iter()
        .flat_map(|kind| Route::of_kind(kind).map(|route| (route.path.replace("{kind}", kind.path), route)));
    ROUTES.iter().map(|route| (route.path.to_owned(), *route)).chain(of_kinds)
}

impl Route {
    fn of_kind(kind: &DynResourceKind) -> [Route; 2] {
        KIND_ROUTES.map(|route| Route { read_role: kind.read_role, write_role: kind.write_role, ..route })
    }

    /// Like [`Self::from_path`], but lets a rule be named `test`: only a POST to that path runs a statement.
    pub(super) fn from_request(path: &str, method: &Method) -> Result<(Route, Endpoint), Problem> {
        let (route, endpoint) = Route::from_path(path)?;
        match RULE_TEST_PATH.split_once('/').filter(|_| route.path == RULE_TEST_PATH && method != Method::POST) {
            Some((kind, name)) => {
                let [_, route] = Route::of_kind(DynResourceKind::find(kind).ok_or(Problem::NO_SUCH_PATH)?);
                Ok((route, Endpoint::Resource(kind.to_owned(), name.to_owned())))
            }
            None => Ok((route, endpoint)),
        }
    }

    /// Returns the route and endpoint for a path, or a 404 error.
    pub(super) fn from_path(path: &str) -> Result<(Route, Endpoint), Problem> {
        let rest = path.strip_prefix(PREFIX).unwrap_or_default();
        let kind = rest.split('/').next().and_then(DynResourceKind::find);
        for route in ROUTES.iter().copied().chain(kind.into_iter().flat_map(Route::of_kind)) {
            if let Some(names) = route.match_path(rest) {
                let decoded = names.map(|raw| percent_decoded(raw, false).map(String::from));
                let [Ok(first), Ok(second)] = decoded else { return Err(Problem::NO_SUCH_PATH) };
                return Ok((route, (route.to_endpoint)(first, second)));
            }
        }
        Err(Problem::NO_SUCH_PATH)
    }

    /// Returns the undecoded path parameters, or `None` if the path does not match. A parameter must not be empty.
    fn match_path<'p>(&self, path: &'p str) -> Option<[&'p str; 2]> {
        let mut names = [""; 2];
        let mut free = names.iter_mut();
        let mut segments = path.split('/');
        for wanted in self.path.split('/') {
            let segment = segments.next()?;
            if !wanted.starts_with('{') {
                if segment != wanted {
                    return None;
                }
            } else if segment.is_empty() {
                return None;
            } else {
                *free.next()? = segment;
            }
        }
        segments.next().is_none().then_some(names)
    }

    /// Returns the minimum role for a method, or a 405 error if the route does not allow the method.
    pub(super) fn required_role(&self, method: &Method) -> Result<Role, Problem> {
        if !self.methods.split(", ").any(|name| name == method.as_str()) {
            return Err(Problem::method_not_allowed(self.methods));
        }
        Ok(if *method == Method::GET { self.read_role } else { self.write_role })
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    #[test]
    fn every_endpoint_requires_its_role() {
        let get = [
            "cluster",
            "clients",
            "clients/c",
            "clients/c/subscriptions",
            "clients/c/will",
            "clients/c/details",
            "sessions/c/messages",
            "stats",
            "alarms/history",
            "fleets/f/history",
            "node-status",
            "presence/events",
            "sessions",
            "sessions/c",
            "topics",
            "routing",
            "shared-groups",
            "retained",
            "retained/t",
            "nodes",
            "partitions",
            "users",
            "users/a",
            "policies",
            "policies/p",
            "block-rules",
            "block-rules/b",
            "tokens",
            "tokens/t",
            "audit",
            "refusals",
            "authenticators",
            "certificate-authorities",
            "certificate-authorities/a",
            "certificates",
            "certificates/c",
            "log-level",
            "resource-kinds",
            "rule-counters",
            "sinks/s/blocking-records",
            "sources/s/dead-letters",
        ];
        for path in get {
            let (route, _) = Route::from_path(&format!("{PREFIX}{path}")).unwrap();
            assert_eq!(route.required_role(&Method::GET), Ok(Role::Viewer), "{path}");
            assert!(route.required_role(&Method::PATCH).is_err(), "{path}");
        }
        for (method, path, role) in [
            (Method::DELETE, "nodes/n1", Role::Operator),
            (Method::POST, "nodes/n1/drain", Role::Operator),
            (Method::PUT, "log-level", Role::Operator),
            (Method::DELETE, "nodes/n1/drain", Role::Operator),
            (Method::DELETE, "clients/c", Role::Operator),
            (Method::DELETE, "sessions/c", Role::Operator),
            (Method::POST, "clients/c/subscriptions", Role::Operator),
            (Method::PUT, "clients/c/subscriptions/f", Role::Operator),
            (Method::DELETE, "clients/c/subscriptions/f", Role::Operator),
            (Method::DELETE, "retained", Role::Operator),
            (Method::DELETE, "retained/t", Role::Operator),
            (Method::POST, "messages", Role::Operator),
            (Method::GET, "trace", Role::Operator),
            (Method::GET, "settings", Role::Admin),
            (Method::GET, "subscribe", Role::Operator),
            (Method::PUT, "block-rules/b", Role::Operator),
            (Method::DELETE, "block-rules/b", Role::Operator),
            (Method::POST, "sinks/s/blocking-records/p/skip", Role::Operator),
            (Method::POST, "sinks/s/resync", Role::Operator),
            (Method::POST, "sinks/s/test", Role::Admin),
            (Method::POST, "sources/s/test", Role::Admin),
            (Method::POST, "sources/s/dead-letters/retry", Role::Operator),
            (Method::DELETE, "sources/s/dead-letters", Role::Operator),
            (Method::POST, "users", Role::Admin),
            (Method::POST, "user-deletions", Role::Admin),
            (Method::POST, "policies", Role::Admin),
            (Method::PUT, "users/a", Role::Admin),
            (Method::DELETE, "users/a", Role::Admin),
            (Method::PUT, "users/a/password", Role::Admin),
            (Method::PUT, "policies/p", Role::Admin),
            (Method::DELETE, "policies/p", Role::Admin),
            (Method::PUT, "policies/p/place", Role::Admin),
            (Method::POST, "policy-changes", Role::Admin),
            (Method::POST, "policies/explain", Role::Viewer),
            (Method::POST, "tokens", Role::Admin),
            (Method::DELETE, "tokens/t", Role::Admin),
            (Method::POST, "certificate-authorities", Role::Admin),
            (Method::PUT, "certificates/c", Role::Admin),
            (Method::DELETE, "certificates/c", Role::Admin),
            (Method::POST, "device-identities", Role::Admin),
            (Method::PUT, "device-identities/d", Role::Admin),
            (Method::GET, "device-keys", Role::Admin),
            (Method::GET, "device-keys/d", Role::Admin),
            (Method::GET, "backup", Role::Admin),
            (Method::POST, "backup", Role::Admin),
            (Method::POST, "backup/b/confirm", Role::Admin),
        ] {
            assert_eq!(
                Route::from_path(&format!("{PREFIX}{path}")).unwrap().0.required_role(&method),
                Ok(role),
                "{path}"
            );
        }
    }

    #[test]
    fn names_are_decoded_once_and_invalid_paths_are_rejected() {
        let of = |path: &str| Route::from_path(&format!("{PREFIX}{path}")).map(|(_, endpoint)| endpoint);
        assert_eq!(of("users/a%2Fb%20+"), Ok(Endpoint::User("a/b +".to_owned())));
        assert_eq!(of("policies/a%2525"), Ok(Endpoint::Policy("a%25".to_owned())));
        assert_eq!(of("clients/..%2F"), Ok(Endpoint::Client("../".to_owned())));
        let subscription = Endpoint::Subscription("a/b".to_owned(), "$share/g/+".to_owned());
        assert_eq!(of("clients/a%2Fb/subscriptions/%24share%2Fg%2F+"), Ok(subscription));
        assert_eq!(of("policies/explain"), Ok(Endpoint::Explain));
        for path in
            ["", "users/", "users/a/", "users/a/b", "users/a/password/x", "users/%ff", "user", "nodes/a/b", "audit/1"]
        {
            assert_eq!(of(path), Err(Problem::NO_SUCH_PATH), "{path}");
        }
    }

    #[test]
    fn every_kind_of_resource_has_its_own_paths_and_roles() {
        for kind in RESOURCE_KINDS {
            let is_taken = ROUTES.iter().any(|route| route.match_path(kind.path).is_some());
            assert!(!is_taken && RESOURCE_KINDS.iter().filter(|other| other.path == kind.path).count() == 1);
            let (route, endpoint) = Route::from_path(&format!("{PREFIX}{}/a%2Eb", kind.path)).unwrap();
            assert_eq!(endpoint, Endpoint::Resource(kind.path.to_owned(), "a.b".to_owned()));
            assert_eq!(route.required_role(&Method::GET), Ok(kind.read_role));
            assert_eq!(route.required_role(&Method::PUT), Ok(kind.write_role));
        }
    }

    #[test]
    fn a_route_has_at_most_two_path_parameters() {
        for Route { path, .. } in ROUTES {
            assert!(path.split('/').filter(|segment| segment.starts_with('{')).count() <= 2, "{path}");
        }
    }
}
