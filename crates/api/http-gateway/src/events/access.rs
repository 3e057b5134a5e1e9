//! Authorizes access to presence data. Listing all clients or streaming all their events requires the permission to
//! subscribe to `$events/#`, or role `viewer` or above. Streaming one client's events requires the permission to
//! connect with its client id. Alerts always require `$rollcall-alerts/#` or that role. An open stream is authorized again at
//! each heartbeat and whenever the access rules change.

use crate::{
    config::Dependencies,
    error_response::Problem,
    request::{
        acting_client,
        authentication::{Credentials, certificate_client_id},
        connection_number::default_client_id,
        parameters::query_client_id,
        route_access::RouteAccess,
        visibility::{ASSIGNED_CLIENT_ID, Visibility, is_isolated},
    },
    route::Route,
};
use actix_http::{Request, StatusCode};
use rollcall_cluster::DecidedBy;
use rollcall_contracts::{Account, ConnectPermission, EventKind, PermissionRequest, Role, SourceAddress};
use rollcall_types::ClientId;
use std::{
    sync::Arc,
    time::{Duration, Instant},
};
use tokio::time::sleep;

/// How long a stream waits, sending nothing, while its reader cannot be authorized under changed rules.
const REAUTHORIZATION_TIMEOUT: Duration = Duration::from_secs(5);
const REAUTHORIZATION_RETRY_DELAY: Duration = Duration::from_millis(500);
/// A token expires without a change of the rules, and checking it needs no other service.
const TOKEN_RECHECK_INTERVAL: Duration = Duration::from_secs(1);

/// The topic filter that matches all client events.
const ALL_EVENTS: &str = "$events/#";
const ALL_ALERTS: &str = "$rollcall-alerts/#";
const FORBIDDEN_ALERTS: Problem = Problem::new(
    StatusCode::FORBIDDEN,
    "not_authorized",
    "reading alerts requires role viewer, or a policy that allows sub on $rollcall-alerts/#",
);
const ISOLATED: Problem = Problem::new(
    StatusCode::FORBIDDEN,
    "not_authorized",
    "under auth.isolate_clients, reading about other clients requires role viewer; to stream the events of your own \
     client, pass client_id (`rollcall watch --client-id`)",
);

/// Checks that the user may read data about all clients. Policies are evaluated with `client_id`.
pub(crate) async fn check_read_all_access(
    parts: &Dependencies,
    account: &Account,
    client_id: &str,
    source: SourceAddress,
) -> Result<(), Problem> {
    check_read(parts, account, PermissionRequest::subscribe(client_id, ALL_EVENTS, source), Problem::FORBIDDEN_READ_ALL)
        .await
}

pub(crate) async fn check_alert_access(
    parts: &Dependencies,
    account: &Account,
    client_id: &str,
    source: SourceAddress,
) -> Result<(), Problem> {
    check_read(parts, account, PermissionRequest::subscribe(client_id, ALL_ALERTS, source), FORBIDDEN_ALERTS).await
}

async fn check_read(
    parts: &Dependencies,
    account: &Account,
    subscription: PermissionRequest<'_>,
    denied: Problem,
) -> Result<(), Problem> {
    if parts.isolate_clients && account.role == Role::Client {
        return Err(ISOLATED);
    }

    let is_allowed = |client_id| {
        account.role >= Role::Viewer
            || parts.admission.is_action_allowed(account, &PermissionRequest { client_id, ..subscription })
    };
    if !is_allowed(subscription.client_id) || is_isolated(parts, account, subscription.source) {
        return Err(denied);
    }

    // `client_id` also selects a device. The caller acts under that id only if the permission depends on it.
    if is_allowed(Some(ASSIGNED_CLIENT_ID)) {
        return Ok(());
    }

    let client_id = ClientId::new(subscription.client_id.unwrap_or_default()).map_err(|_| denied)?;
    acting_client::check_usage(parts, parts.admission.client_id_rules(), account, &client_id).await
}

/// Checks that the user may query presence. The user needs the permission to connect, or role `viewer` and no rule that
/// denies connecting. Viewers can read the same data through the management API.
pub(crate) fn check_presence_access(
    parts: &Dependencies,
    account: &Account,
    client_id: Option<&str>,
    source: SourceAddress,
) -> Result<(), Problem> {
    let no_rule_matches = || {
        let explanation = parts.admission.explain(account, &PermissionRequest::connect(client_id, source));
        [DecidedBy::Default, DecidedBy::Confinement].map(DecidedBy::name).contains(&explanation.decided_by)
    };

    match parts.admission.may_connect(account, client_id, source) {
        ConnectPermission::Allowed => Ok(()),
        ConnectPermission::Denied if account.role >= Role::Viewer && no_rule_matches() => Ok(()),
        ConnectPermission::Denied | ConnectPermission::Blocked => Err(Problem::FORBIDDEN),
    }
}

/// The credentials of a stream's client and what it may read, kept to repeat the authorization while the stream
/// is open.
pub struct StreamReader {
    deps: Dependencies,
    credentials: Credentials,
    scope: ReadScope,
    /// How often authorization is repeated even if the access rules are unchanged, because credentials and block rules
    /// can expire.
    recheck_interval: Duration,
    checked_at: Instant,
    /// The version of users, policies, block rules, tokens and identity providers at the last check.
    access_version: u64,
}

/// Why a stream must end.
#[derive(Clone, Copy, Debug)]
pub enum AccessLost {
    Denied(Problem),
    /// The reader may have lost its access, and the node cannot find out.
    Unverified(Problem),
}

enum ReadScope {
    /// The stream was opened through the management API.
    Management(RouteAccess),
    DataPlane {
        /// The client id that the caller must have permission to connect with, if known.
        connecting_as: Option<String>,
        /// The client id for the subscribe permission check.
        client_id: String,
        reads_all_clients: bool,
        reads_alerts: bool,
    },
}

impl StreamReader {
    /// Creates the reader for a data plane request, without authorizing it. Fails if the `client_id` parameter is
    /// invalid.
    pub(crate) fn for_data_plane(
        parts: &Dependencies,
        request: &Request,
        kinds: &[EventKind],
        client_id_bytes_max: usize,
        every: Duration,
    ) -> Result<Self, Problem> {
        let one_client = query_client_id(request.uri().query(), client_id_bytes_max)?;
        let connecting_as =
            one_client.as_ref().map(ClientId::as_str).or_else(|| certificate_client_id(request)).map(str::to_owned);
        let reads = ReadScope::DataPlane {
            client_id: connecting_as.clone().unwrap_or_else(|| default_client_id(request)),
            connecting_as,
            reads_all_clients: one_client.is_none() && kinds.iter().any(|kind| !kind.is_alert()),
            reads_alerts: kinds.iter().any(|kind| kind.is_alert()),
        };

        Ok(StreamReader::new(parts, request, reads, every))
    }

    /// Creates the reader for a management API request that is already authorized.
    pub fn for_management(parts: &Dependencies, request: &Request, access: RouteAccess, every: Duration) -> Self {
        let reader = StreamReader::new(parts, request, ReadScope::Management(access), every);

        StreamReader { access_version: access.version, ..reader }
    }

    fn new(parts: &Dependencies, request: &Request, scope: ReadScope, mut recheck_interval: Duration) -> Self {
        let access_version = parts.admission.authentication_version();
        let credentials = Credentials::from_request(request);

        // A transfer has no periodic check.
        if credentials.is_token() && recheck_interval != Duration::MAX {
            recheck_interval = recheck_interval.min(TOKEN_RECHECK_INTERVAL);
        }

        StreamReader {
            deps: parts.clone(),
            credentials,
            scope,
            recheck_interval,
            checked_at: Instant::now(),
            access_version,
        }
    }

    /// Checks that the reader may read the stream. Fails if access is denied or authentication is unavailable.
    pub(crate) async fn authorize(&self) -> Result<Arc<Account>, Problem> {
        let StreamReader { deps, credentials, .. } = self;
        let source = credentials.source;
        match &self.scope {
            ReadScope::Management(access) => {
                let account = credentials.authenticate(deps).await?;
                access.check(deps, &account, source)?;
                Ok(account)
            }
            ReadScope::DataPlane { connecting_as, client_id, reads_all_clients, reads_alerts } => {
                let account = credentials.authenticate(deps).await?;
                Route::Events.check_restriction(&account.restriction)?;
                check_presence_access(deps, &account, connecting_as.as_deref(), source)?;

                if *reads_all_clients {
                    check_read_all_access(deps, &account, client_id, source).await?;
                }

                if *reads_alerts {
                    check_alert_access(deps, &account, client_id, source).await?;
                }

                Ok(account)
            }
        }
    }

    /// Fails if the reader has lost access. Skips the check while the rules are unchanged and the last check is recent.
    pub async fn check_access(&mut self) -> Result<(), AccessLost> {
        self.authorize_again().await.map(drop)
    }

    pub(super) fn visibility<'a>(&'a self, account: &'a Account) -> Visibility<'a> {
        Visibility::new(&self.deps, account, self.credentials.source)
    }

    /// Like `check_access`. After a successful check it returns the user, whose role or fleets may have changed.
    pub(super) async fn authorize_again(&mut self) -> Result<Option<Arc<Account>>, AccessLost> {
        let began = Instant::now();

        loop {
            let version = self.deps.admission.authentication_version();
            let is_unchanged = version == self.access_version;
            if is_unchanged && began.saturating_duration_since(self.checked_at) < self.recheck_interval {
                return Ok(None);
            }

            let account = match self.authorize().await {
                Ok(account) => Some(account),
                Err(problem) if [StatusCode::UNAUTHORIZED, StatusCode::FORBIDDEN].contains(&problem.status) => {
                    return Err(AccessLost::Denied(problem));
                }
                // The limit on failed logins also hides the rejection of a revoked token.
                Err(problem) if !problem.status.is_server_error() => return Err(AccessLost::Unverified(problem)),
                // An outage alone ends no stream.
                Err(_) if is_unchanged => None,
                Err(problem) if began.elapsed() >= REAUTHORIZATION_TIMEOUT => {
                    return Err(AccessLost::Unverified(problem));
                }
                Err(_) => {
                    sleep(REAUTHORIZATION_RETRY_DELAY).await;
                    continue;
                }
            };

            self.access_version = version;
            self.checked_at = Instant::now();
            return Ok(account);
        }
    }
}
