//! Authorizes access to presence data. Listing all clients or streaming all their events requires the permission to
//! subscribe to `$events/#`, or role `viewer` or above. Streaming one client's events requires the permission to
//! connect with its client id. An open stream is authorized again at each heartbeat and whenever the access rules
//! change.

use crate::{
    config::Dependencies,
    error_response::Problem,
    request::{
        authentication::{Credentials, is_blocked, own_client_id},
        connection_number::unnamed,
        parameters::query_client_id,
    },
};
use actix_http::{Request, StatusCode};
use rollcall_cluster::DecidedBy;
use rollcall_contracts::{Account, Asked, ConnectPermission, Role, SourceAddress};
use rollcall_types::ClientId;
use std::time::{Duration, Instant};

/// The topic filter that matches all client events.
const ALL_EVENTS: &str = "$events/#";

/// Returns true if the user may read data about all clients. Policies are evaluated with `client_id`.
pub(crate) fn may_read_all(parts: &Dependencies, account: &Account, client_id: &str, source: SourceAddress) -> bool {
    account.role >= Role::Viewer || parts.admission.may(account, &Asked::subscribe(client_id, ALL_EVENTS, source))
}

/// Checks that the user may query presence. The user needs the permission to connect, or role `viewer` and no rule that
/// denies connecting. Viewers can read the same data through the management API.
pub(crate) fn may_query(
    parts: &Dependencies,
    account: &Account,
    client_id: Option<&str>,
    source: SourceAddress,
) -> Result<(), Problem> {
    let no_rule_matches =
        || parts.admission.explain(account, &Asked::connect(client_id, source)).by == DecidedBy::Default.name();
    match parts.admission.may_connect(account, client_id, source) {
        ConnectPermission::Allowed => Ok(()),
        ConnectPermission::Denied if account.role >= Role::Viewer && no_rule_matches() => Ok(()),
        ConnectPermission::Denied | ConnectPermission::Blocked => Err(Problem::FORBIDDEN),
    }
}

/// The credentials and scope of an event stream's reader, kept to authorize the reader again.
pub(crate) struct StreamReader {
    parts: Dependencies,
    credentials: Credentials,
    reads: Reads,
    /// Interval for authorizing again while the access rules are unchanged, because credentials and block rules can
    /// expire.
    every: Duration,
    looked: Instant,
    /// The version of users, policies, block rules and tokens at the last check.
    version: u64,
}

enum Reads {
    /// The stream was opened through the management API.
    AsManager,
    One(ClientId),
    All {
        /// The client id for the connect permission check, if known.
        connecting_as: Option<String>,
        /// The client id for the subscribe permission check.
        client_id: String,
    },
}

impl StreamReader {
    /// Creates the reader for a data plane request, without authorizing it. Fails if the `client_id` parameter is
    /// invalid.
    pub(crate) fn of_data_plane(
        parts: &Dependencies,
        request: &Request,
        client_id_bytes_max: usize,
        every: Duration,
    ) -> Result<Self, Problem> {
        let reads = match query_client_id(request.uri().query(), client_id_bytes_max)? {
            Some(client_id) => Reads::One(client_id),
            None => {
                let connecting_as = own_client_id(request).map(str::to_owned);
                let client_id = connecting_as.clone().unwrap_or_else(|| unnamed(request));
                Reads::All { connecting_as, client_id }
            }
        };
        Ok(StreamReader::new(parts, request, reads, every))
    }

    /// Creates the reader for a management API request that is already authorized.
    pub(crate) fn of_manager(parts: &Dependencies, request: &Request, every: Duration) -> Self {
        StreamReader::new(parts, request, Reads::AsManager, every)
    }

    fn new(parts: &Dependencies, request: &Request, reads: Reads, every: Duration) -> Self {
        let version = parts.admission.access_version();
        let credentials = Credentials::of(request);
        StreamReader { parts: parts.clone(), credentials, reads, every, looked: Instant::now(), version }
    }

    /// Checks that the reader may read the stream. Fails if access is denied or authentication is unavailable.
    pub(crate) async fn look(&self) -> Result<(), Problem> {
        let StreamReader { parts, credentials, .. } = self;
        let source = credentials.source;
        match &self.reads {
            Reads::AsManager => {
                let account = credentials.manager(parts).await?;
                match account.role {
                    _ if is_blocked(parts, &account, source) => Err(Problem::BLOCKED),
                    Role::Client => Err(Problem::ROLE_TOO_LOW),
                    Role::Viewer | Role::Operator | Role::Admin => Ok(()),
                }
            }
            Reads::One(client_id) => {
                may_query(parts, &*credentials.account(parts).await?, Some(client_id.as_str()), source)
            }
            Reads::All { connecting_as, client_id } => {
                let account = credentials.account(parts).await?;
                may_query(parts, &account, connecting_as.as_deref(), source)?;
                match may_read_all(parts, &account, client_id, source) {
                    true => Ok(()),
                    false => Err(Problem::FORBIDDEN_EVERYBODY),
                }
            }
        }
    }

    /// Returns false if the reader has lost access. Skips the check while the rules are unchanged and the last check is
    /// recent.
    pub(crate) async fn still_may(&mut self) -> bool {
        let (version, now) = (self.parts.admission.access_version(), Instant::now());
        if version == self.version && now.saturating_duration_since(self.looked) < self.every {
            return true;
        }
        (self.version, self.looked) = (version, now);
        // The stream continues while authorisation is unavailable.
        !matches!(self.look().await, Err(no) if [StatusCode::UNAUTHORIZED, StatusCode::FORBIDDEN].contains(&no.status))
    }
}
