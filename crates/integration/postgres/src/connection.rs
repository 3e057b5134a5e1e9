//! Runs pipelines of statements on one connection.

use crate::{
    database_url::{Server, TargetSession},
    error::{Error, ServerError},
    primary::{self, Primary},
    startup::{self, Config},
    statement::{Rows, Statement},
    wire::Wire,
};
use fallible_iterator::FallibleIterator as _;
use parking_lot::Mutex;
use postgres_protocol::message::{backend::Message, frontend};
use std::{collections::BTreeMap, mem, time::Duration};
use tokio::time::Instant;

/// A response may have this size, plus a multiple of the request's, because errors quote parameters.
const RESPONSE_BYTES_MAX: usize = 16 << 20;
const RESPONSE_BYTES_PER_REQUEST_BYTE: usize = 8;
/// A server that takes this long to fail, as one without a route does, counts as silent.
const SLOW_FAILURE: Duration = Duration::from_millis(500);
/// How long a silent server is not tried if a primary is available.
const STANDBY_RETRY_DELAY: Duration = Duration::from_secs(300);
/// The same for a comparison, which delays no caller.
const COMPARISON_RETRY_DELAY: Duration = Duration::from_secs(30);
const REPLACED: &str = "another host has replaced this primary; to use it anyway, list only this host";

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum State {
    Idle,
    InTransaction,
    /// A request has failed or was cancelled, so responses no longer match requests.
    Broken,
    /// Like `Broken`, but the server is not at fault.
    Abandoned,
}

/// What earlier connects have found. A server is identified by its index in the URL.
#[derive(Default)]
pub(crate) struct ServerHistory {
    /// When each server last failed to respond. A successful connect removes it.
    silent: Mutex<BTreeMap<usize, Instant>>,
    /// The primary that was chosen when all servers were last compared.
    primary: Mutex<Option<Primary>>,
}

impl ServerHistory {
    pub(crate) fn has_primary(&self) -> bool {
        self.primary.lock().is_some()
    }

    pub(crate) fn is_replaced(&self, server: Option<&Primary>) -> bool {
        server.is_some_and(|server| self.primary.lock().as_ref().is_some_and(|known| known.has_replaced(server)))
    }
}

#[derive(Clone, Copy)]
pub(crate) enum Purpose {
    Use,
    /// Also compares the known primary with the other servers.
    Compare,
}

pub struct Connection {
    /// Set for a writable server in a list of hosts.
    pub(crate) primary: Option<Primary>,
    wire: Wire,
    /// A pooler announces an invented one.
    pub(crate) process_id: i32,
    pub(crate) state: State,
}

impl Connection {
    /// Uses the first suitable server. Each gets a share of the time, so that a silent one does not hide the others.
    pub async fn connect(config: &Config) -> Result<Self, Error> {
        Self::connect_avoiding(config, &ServerHistory::default(), Purpose::Use).await
    }

    /// Tries the silent servers last. An unknown primary is compared with the other servers before it is used.
    pub(crate) async fn connect_avoiding(
        config: &Config,
        history: &ServerHistory,
        purpose: Purpose,
    ) -> Result<Self, Error> {
        let silent = &history.silent;
        let (known, retry_delay) = match purpose {
            Purpose::Use => (history.primary.lock().clone(), STANDBY_RETRY_DELAY),
            Purpose::Compare => (None, COMPARISON_RETRY_DELAY),
        };

        let mut newest = None::<Primary>;
        let mut is_full = false;
        let started = Instant::now();
        let servers = &config.url.servers;
        let mut problems = Vec::new();
        let mut order: Vec<_> = servers.iter().enumerate().collect();
        order.sort_by_cached_key(|(index, _)| silent.lock().get(index).copied());

        let target = config.url.target_session;
        let mut fallback = None;
        for (tried, (index, server)) in order.into_iter().enumerate() {
            if fallback.is_some() && silent.lock().get(&index).is_some_and(|at| at.elapsed() < retry_delay) {
                break;
            }

            let shares = servers.len() - tried + usize::from(fallback.is_some());
            let share = config.connect_timeout.saturating_sub(started.elapsed()) / shares as u32;
            let limit = share.min(config.url.connect_timeout.unwrap_or(Duration::MAX));
            let began = Instant::now();
            match tokio::time::timeout(limit, Self::open(config, server, limit)).await.unwrap_or(Err(Error::Timeout)) {
                Ok((mut connection, is_suitable, rows)) => {
                    connection.primary = Primary::parse(index, &rows);
                    silent.lock().remove(&index);

                    let problem = match (target, connection.primary.clone()) {
                        (_, found) if history.is_replaced(found.as_ref()) => REPLACED,
                        (TargetSession::PreferStandby, _) if is_suitable => return Ok(connection),
                        (_, found) if is_suitable && fallback.is_none() && (found.is_none() || found == known) => {
                            return Ok(connection);
                        }
                        (_, found) if is_suitable || target == TargetSession::PreferStandby => {
                            let is_newer =
                                found.as_ref().zip(newest.as_ref()).is_some_and(|(new, old)| new.has_replaced(old));
                            if fallback.is_none() || is_newer {
                                fallback = Some(connection);
                                newest = found;
                            }

                            continue;
                        }
                        (TargetSession::Standby | TargetSession::ReadOnly, _) => {
                            "the database is not a standby; check target_session_attrs"
                        }
                        _ => "the database is read-only; add the address of the primary",
                    };
                    problems.push(startup::explain(Error::Connection(problem.to_owned()), server, limit));
                }
                Err(error) => {
                    if began.elapsed() >= SLOW_FAILURE.min(limit) {
                        silent.lock().insert(index, began);
                    }
                    is_full |= matches!(&error, Error::Server(error) if error.is_connection_limit());
                    problems.push(startup::explain(error, server, limit));
                }
            }
        }

        if newest.is_some() && !history.is_replaced(newest.as_ref()) {
            *history.primary.lock() = newest;
        }

        let error = if is_full { Error::TooManyConnections } else { Error::Connection };
        fallback.ok_or_else(|| error(problems.join("; ")))
    }

    /// Also returns whether the server matches `target_session_attrs`, and the result for [`Primary`].
    async fn open(config: &Config, server: &Server, limit: Duration) -> Result<(Self, bool, Rows), Error> {
        let (wire, process_id) = startup::open(config, server, limit).await?;
        let mut connection = Connection { primary: None, wire, process_id, state: State::Idle };

        // A pooler does not pass on the parameters with which a server reports this.
        let condition = match config.url.target_session {
            // PgBouncer accepts logins while its database is down.
            TargetSession::Any if config.url.has_several_hosts() => "true",
            TargetSession::Any => return Ok((connection, true, Rows::default())),
            TargetSession::Primary => "NOT pg_is_in_recovery()",
            TargetSession::Standby | TargetSession::PreferStandby => "pg_is_in_recovery()",
            TargetSession::ReadWrite => "current_setting('transaction_read_only') = 'off'",
            TargetSession::ReadOnly => "current_setting('transaction_read_only') = 'on'",
        };

        let mut statements = vec![Statement::from(format!("SELECT {condition} AS suitable").as_str())];
        statements.extend(config.url.has_several_hosts().then(|| primary::QUERY.into()));

        let mut results = match connection.query(&statements, limit).await {
            // Some compatible databases have no timelines.
            Err(Error::Server(_)) => connection.query(&statements[..1], limit).await,
            results => results,
        }?;
        let is_suitable = results.remove(0).get(0, "suitable") == Some("t");
        Ok((connection, is_suitable, results.pop().unwrap_or_default()))
    }

    /// Runs the statements in one round trip, up to the first error. Returns one result for each. The timeout applies
    /// to each period in which no byte is transferred.
    pub async fn query(&mut self, statements: &[Statement], timeout: Duration) -> Result<Vec<Rows>, Error> {
        self.pipeline(&[statements], timeout, |_| true).await?.remove(0).map_err(Error::Server)
    }

    /// Like [`Self::query`] for each group, all in one round trip. Use several groups only within a transaction,
    /// because a pooler may otherwise reassign the server between them.
    ///
    /// An error that is not expected ends the connection, because every later group might wait for the same timeout.
    pub async fn pipeline(
        &mut self,
        groups: &[&[Statement]],
        timeout: Duration,
        is_expected: fn(&ServerError) -> bool,
    ) -> Result<Vec<Result<Vec<Rows>, ServerError>>, Error> {
        let mut state = mem::replace(&mut self.state, State::Broken);
        if matches!(state, State::Broken | State::Abandoned) {
            return Err(Error::Connection("the connection to the database is closed".to_owned()));
        }

        for group in groups {
            let mut previous = None;
            for statement in *group {
                statement.encode(previous.replace(statement), &mut self.wire.output)?;
            }
            frontend::sync(&mut self.wire.output);
        }

        self.wire.budget = RESPONSE_BYTES_MAX + RESPONSE_BYTES_PER_REQUEST_BYTE * self.wire.output.len();
        let mut results = Vec::with_capacity(groups.len());
        for group in groups {
            let result;
            (result, state) = self.read_group(group.len(), timeout).await?;
            match result {
                Err(error) if !is_expected(&error) => return Err(Error::Server(error)),
                result => results.push(result),
            }
        }

        self.wire.shrink();
        self.state = state;
        Ok(results)
    }

    async fn read_group(
        &mut self,
        statements: usize,
        timeout: Duration,
    ) -> Result<(Result<Vec<Rows>, ServerError>, State), Error> {
        let mut complete = Vec::new();
        let mut current = Rows::default();
        let mut failure = None;
        let mut bound = 0;
        loop {
            match self.wire.receive(timeout).await? {
                Message::RowDescription(body) => {
                    let fields = body.fields().map(|field| Ok((field.name().to_owned(), field.type_oid())));
                    (current.columns, current.types) = fields.unzip()?;
                }
                Message::DataRow(body) => {
                    let text =
                        |range| body.buffer().get(range).map(|bytes| String::from_utf8_lossy(bytes).into_owned());
                    current.rows.push(body.ranges().map(|range| Ok(range.and_then(text))).collect()?);
                }
                Message::CommandComplete(body) => {
                    current.affected = body.tag()?.rsplit(' ').next().and_then(|last| last.parse().ok()).unwrap_or(0);
                    complete.push(mem::take(&mut current));
                }
                Message::EmptyQueryResponse => complete.push(Rows::default()),
                Message::ErrorResponse(body) => {
                    let error = ServerError::parse(&body, bound == complete.len())?;
                    // PgBouncer does not mark its own errors as fatal.
                    if error.is_fatal || (error.code.starts_with("08") && error.routine.is_empty()) {
                        return Err(Error::Connection(format!("the database closed the connection: {error}")));
                    }
                    failure = Some(error);
                }
                Message::ReadyForQuery(body) if failure.is_some() || complete.len() == statements => {
                    let state = if body.status() == b'I' { State::Idle } else { State::InTransaction };
                    return Ok((failure.map_or(Ok(complete), Err), state));
                }
                Message::BindComplete => bound += 1,
                Message::ParseComplete
                | Message::NoData
                | Message::NoticeResponse(_)
                | Message::NotificationResponse(_)
                | Message::ParameterStatus(_) => {}
                _ => return Err(Error::Connection("the database sent an unexpected message".to_owned())),
            }
        }
    }

    #[must_use]
    pub fn is_in_transaction(&self) -> bool {
        self.state == State::InTransaction
    }

    /// Rolls back an open transaction, and keeps a pool from reusing the connection.
    pub fn close(&mut self) {
        if matches!(mem::replace(&mut self.state, State::Broken), State::Idle | State::InTransaction) {
            // Without this message, the server logs an error.
            frontend::terminate(&mut self.wire.output);
            self.wire.try_transfer();
        }
    }

    /// Call this after cancelling a request to a working server, so that a pool keeps its other connections.
    pub fn abandon(&mut self) {
        self.state = State::Abandoned;
    }

    /// A server sends on an idle connection only to close it.
    pub(crate) fn is_closed_by_server(&mut self) -> bool {
        self.wire.try_transfer()
    }
}

impl Drop for Connection {
    fn drop(&mut self) {
        self.close();
    }
}
