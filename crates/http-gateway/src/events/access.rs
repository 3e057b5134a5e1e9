//! Who may read what happens to clients. Events of everybody, and the list of everybody, take what a subscription to all
//! events takes over MQTT, or a role that reads the management API; one client's own events take what it takes to connect
//! as it. The reader of an open stream is looked at again, with every change of access and at every heartbeat.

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

/// What a subscription to all events is to.
const ALL_EVENTS: &str = "$events/#";

/// Whether the account may read of everybody, as this client of MQTT might.
pub(crate) fn may_read_all(parts: &Dependencies, account: &Account, client_id: &str, source: SourceAddress) -> bool {
    account.role >= Role::Viewer || parts.admission.may(account, &Asked::subscribe(client_id, ALL_EVENTS, source))
}

/// Whether the account may query presence. It needs the right to connect, or role `viewer` and no rule that denies it:
/// that role reads the same data through the management API.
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

/// The reader of one stream.
pub(crate) struct StreamReader {
    parts: Dependencies,
    credentials: Credentials,
    reads: Reads,
    /// How often it is looked at when nothing changes: credentials and block rules have times of their own.
    every: Duration,
    looked: Instant,
    /// Of users, policies, block rules and tokens when it was looked at.
    version: u64,
}

enum Reads {
    /// By the management API.
    AsManager,
    /// The events of this client alone.
    One(ClientId),
    /// Those of everybody.
    All {
        /// As which client it might connect, where one is known.
        connecting_as: Option<String>,
        /// As which it would subscribe.
        client_id: String,
    },
}

impl StreamReader {
    /// Of a request on the data plane. Nothing is looked at yet.
    ///
    /// # Errors
    /// When the query names no client by `client_id`.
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

    /// Of a request to the management API that was let in.
    pub(crate) fn of_manager(parts: &Dependencies, request: &Request, every: Duration) -> Self {
        StreamReader::new(parts, request, Reads::AsManager, every)
    }

    fn new(parts: &Dependencies, request: &Request, reads: Reads, every: Duration) -> Self {
        let version = parts.admission.access_version();
        let credentials = Credentials::of(request);
        StreamReader { parts: parts.clone(), credentials, reads, every, looked: Instant::now(), version }
    }

    /// Whether it may read now.
    ///
    /// # Errors
    /// When it may not, or nobody can say.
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

    /// Whether it still may, as far as that is known. Cheap while nothing changes.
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
