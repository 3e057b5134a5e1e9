//! The connection pool and the queries of the PostgreSQL authenticator.

use super::{
    TableLayout,
    connection::DatabaseLogin,
    permissions::Permissions,
    query::{Field, Query},
    row::{LoginError, Row, is_true, rows},
    topics::Topics,
};
use crate::{SetupError, backend_queue::BackendQueue};
use metrics::{Histogram, describe_histogram, histogram};
use rollcall_contracts::{Account, PresentedCredentials, Role};
use rollcall_passwords::HashFormat;
use rollcall_postgres::{Error, Pool, Rows, Sizing, Statement};
use rollcall_reload::Reloader;
use std::{path::PathBuf, sync::Arc, time::Duration};
use tokio::{
    sync::{Mutex, oneshot},
    task::JoinSet,
    time::Instant,
};

const QUERY_SECONDS: &str = "rollcall_postgres_authenticator_seconds";
const NO_QUERY: &str = "none";
const OVERLOADED: &str = "too many logins wait for the database (auth.postgres.connections_max)";
const MIXED_MOUNTPOINTS: &str =
    "a query could mix mountpoints; add `mountpoint = ${mountpoint}` to it, or return the column mountpoint";
/// A server does not notice a closed connection while a query runs or waits for a lock, so abandoned queries would use
/// up its connections. The setting ends with the transaction, as a pooler requires.
const SET_TIMEOUT: &str = "SELECT set_config('statement_timeout', $1, true)";
/// Mosquitto's numbers for read, write and subscribe access.
const GO_AUTH_ACCESS: [u8; 3] = [1, 2, 4];

/// The keys of `[auth.postgres]`.
#[derive(Clone)]
pub struct PostgresSettings {
    pub url: String,
    pub password: Option<String>,
    pub password_file: Option<PathBuf>,
    pub ca_file: Option<PathBuf>,
    pub cert_file: Option<PathBuf>,
    pub key_file: Option<PathBuf>,
    pub layout: TableLayout,
    pub mountpoint: String,
    /// An empty query is the layout's default, and `none` is no query.
    pub login_query: String,
    pub superuser_query: String,
    pub acl_query: String,
    pub password_hash: String,
    pub deny_unmatched: bool,
    pub connections_max: usize,
    pub timeout: Duration,
}

impl PostgresSettings {
    fn query(&self, key: &str, text: &str, default: Option<&str>) -> Result<Option<Query>, SetupError> {
        let text = match text.trim() {
            "" => default,
            NO_QUERY => None,
            text => Some(text),
        };
        text.map(|text| Query::parse(text, self.layout).map_err(|error| SetupError(format!("{key}: {error}"))))
            .transpose()
    }
}

/// A database with logins. It connects on demand, so a node starts while the database is down.
pub struct LoginDatabase {
    pub(super) layout: TableLayout,
    pub(super) mountpoint: String,
    pub(super) hash_format: HashFormat,
    pub(super) queue: Arc<BackendQueue>,
    login: Query,
    superuser: Option<Query>,
    /// False with `superuser_query = "none"`, which also overrides the column `is_superuser`.
    has_superusers: bool,
    acl: Option<Query>,
    denies_unmatched: bool,
    database_login: Arc<DatabaseLogin>,
    pool: Arc<Pool>,
    /// Each running task holds a permit of the queue.
    tasks: Mutex<JoinSet<()>>,
    timeout: Duration,
    duration: Histogram,
}

/// The results of all queries for one client.
pub(super) struct ClientRows {
    pub(super) login: Rows,
    superuser: Option<Rows>,
    acl: Vec<Rows>,
}

impl LoginDatabase {
    /// Validates the settings. The metrics recorder must already be installed.
    pub fn new(settings: PostgresSettings) -> Result<Self, SetupError> {
        describe_histogram!(QUERY_SECONDS, "duration of the PostgreSQL queries of a login, including queueing");
        let database_login = Arc::new(DatabaseLogin::load(&settings).map_err(SetupError)?);
        let (sizing, connections_max) = match database_login.config().map_err(SetupError)?.url.connection_limit {
            Some(limit) => (Sizing::Fixed, limit.get().into()),
            None => (Sizing::Logins, settings.connections_max),
        };

        let layout = settings.layout;
        if layout != TableLayout::Vernemq && !settings.mountpoint.is_empty() {
            return Err(SetupError::new("mountpoint needs layout = \"vernemq\""));
        }

        let hash_format = HashFormat::parse(&settings.password_hash).ok_or_else(|| {
            SetupError(format!(
                "password_hash {:?} is not supported; use \"auto\", \"plain\", or a form such as \"salt,sha256\" or \
                 \"pbkdf2,sha256,4096\" with md5, sha, sha224, sha256, sha384 or sha512",
                settings.password_hash
            ))
        })?;

        let login = settings.query("login_query", &settings.login_query, Some(layout.login_query()))?;
        let acl = settings.query("acl_query", &settings.acl_query, layout.acl_query())?;
        let only_allows = layout == TableLayout::Vernemq || (layout == TableLayout::GoAuth && acl.is_some());
        Ok(LoginDatabase {
            layout,
            mountpoint: settings.mountpoint.clone(),
            hash_format,
            queue: Arc::new(BackendQueue::new(connections_max, settings.timeout)),
            login: login.ok_or_else(|| SetupError::new("login_query cannot be none"))?,
            superuser: settings.query("superuser_query", &settings.superuser_query, None)?,
            has_superusers: settings.superuser_query.trim() != NO_QUERY,
            acl,
            denies_unmatched: settings.deny_unmatched || only_allows,
            timeout: settings.timeout,
            duration: histogram!(QUERY_SECONDS),
            database_login: Arc::clone(&database_login),
            pool: Arc::new(Pool::new(connections_max, sizing, move || database_login.config())),
            tasks: Mutex::default(),
        })
    }

    /// Lets the reloader renew the password and certificate files.
    pub fn watch_files(&self, reloader: &Reloader) {
        self.database_login.watch(reloader);
    }

    pub(super) fn uses(&self, field: Field) -> bool {
        self.login.uses(field) || self.superuser.iter().chain(&self.acl).any(|query| query.uses(field))
    }

    /// Returns false for a client without credentials, unless the login query can find it by another value.
    pub(super) fn applies_to(&self, presented: &PresentedCredentials<'_>) -> bool {
        presented.username.is_some() || presented.password.is_some() || !self.login.uses(Field::Username)
    }

    /// Runs all queries in one round trip.
    pub(super) async fn load(&self, presented: &PresentedCredentials<'_>) -> Result<ClientRows, LoginError> {
        let mut statements = vec![self.login.bind(presented, &self.mountpoint, 0)];
        statements.extend(self.superuser.as_ref().map(|query| query.bind(presented, &self.mountpoint, 0)));
        match &self.acl {
            Some(acl) if acl.uses(Field::Access) => {
                statements.extend(GO_AUTH_ACCESS.map(|access| acl.bind(presented, &self.mountpoint, access)))
            }
            Some(acl) => statements.push(acl.bind(presented, &self.mountpoint, 0)),
            None => {}
        }

        let mut results = self.run(statements).await?.into_iter();
        let login = results.next().ok_or_else(|| LoginError::Unavailable("a query returned no result".to_owned()))?;
        let superuser = self.superuser.as_ref().and_then(|_| results.next());
        let mut found = ClientRows { login, superuser, acl: results.collect() };

        if self.layout == TableLayout::Vernemq {
            self.retain_mountpoint(&self.login, &mut found.login)?;
            self.acl.iter().zip(&mut found.acl).try_for_each(|(query, acl)| self.retain_mountpoint(query, acl))?;
        }

        Ok(found)
    }

    /// VerneMQ gives each mountpoint its own topics and client ids. A cluster has one set, so it serves one mountpoint.
    fn retain_mountpoint(&self, query: &Query, result: &mut Rows) -> Result<(), LoginError> {
        if let Some(column) = result.column("mountpoint") {
            // A `char(n)` column pads its values.
            result.rows.retain(|row| {
                row.get(column).and_then(Option::as_deref).unwrap_or_default().trim_end() == self.mountpoint
            });
        } else if !query.uses(Field::Mountpoint) && !result.rows.is_empty() {
            return Err(LoginError::Unavailable(MIXED_MOUNTPOINTS.to_owned()));
        }

        Ok(())
    }

    /// Returns false if the login query by itself cannot match, as for a user name that is no `uuid`.
    pub(super) async fn has_login(&self, presented: &PresentedCredentials<'_>) -> Result<bool, LoginError> {
        match self.run(vec![self.login.bind(presented, &self.mountpoint, 0)]).await {
            Err(LoginError::WrongType(_)) => Ok(false),
            results => Ok(results?.iter().any(|result| !result.rows.is_empty())),
        }
    }

    /// Checks a password with pgcrypto, as VerneMQ does.
    pub(super) async fn crypt_matches(&self, password: &[u8], stored: &str) -> Result<bool, LoginError> {
        let values = vec![String::from_utf8(password.to_vec()).ok(), Some(stored.to_owned())];
        let results = self.run(vec![Statement::new("SELECT crypt($1, $2) = $2", values)]).await?;
        Ok(results.first().is_some_and(first_is_true))
    }

    /// Returns one result for each statement. The queries outlive a cancelled login, because cancelling them would
    /// close their connection, and under overload the pool would do nothing but reconnect.
    async fn run(&self, mut statements: Vec<Statement>) -> Result<Vec<Rows>, LoginError> {
        let began = Instant::now();
        let permit = self.queue.acquire().await;
        let permit = permit.map_err(|_| LoginError::Unavailable("the database does not respond".to_owned()))?;
        let permit = permit.ok_or(LoginError::Busy(OVERLOADED))?;
        statements.insert(0, Statement::new(SET_TIMEOUT, vec![Some(self.timeout.as_millis().to_string())]));

        let pool = Arc::clone(&self.pool);
        let queue = Arc::clone(&self.queue);
        let timeout = self.timeout;
        let (sender, receiver) = oneshot::channel();

        let mut tasks = self.tasks.lock().await;
        while tasks.try_join_next().is_some() {}
        tasks.spawn(async move {
            let _ = sender.send(pool.query(&statements, timeout).await.inspect(|_| queue.record_response()));
            drop(permit);
        });
        drop(tasks);

        let results: Result<Vec<Rows>, Error> = receiver.await.unwrap_or(Err(Error::Timeout));
        self.duration.record(began.elapsed());
        results.map(|results| results.into_iter().skip(1).collect()).map_err(|error| match error {
            // The message of a data exception quotes the value, which may be a password.
            Error::Server(error) if error.code.starts_with("22") => {
                LoginError::WrongType(format!("a value does not fit its type in a query (SQLSTATE {})", error.code))
            }
            Error::TooLarge => LoginError::Invalid("the queries return too many rows".to_owned()),
            error => LoginError::Unavailable(error.to_string()),
        })
    }

    /// Returns the account for the login row that the password matched.
    pub(super) fn account(
        &self,
        presented: &PresentedCredentials<'_>,
        found: &ClientRows,
        login: Row<'_>,
    ) -> Result<Account, LoginError> {
        let username = presented.username.unwrap_or_default();
        let account = Account::new(username, Role::Client);
        if self.has_superusers
            && found.superuser.as_ref().map_or_else(|| is_true(login.optional("is_superuser")), first_is_true)
        {
            return Ok(Account { superuser: true, ..account });
        }

        // In the other two layouts, a placeholder is always one topic level.
        let spans_levels = matches!(self.layout, TableLayout::Emqx5 | TableLayout::GoAuth);
        let by_username = self.login.uses(Field::Username);
        let by_client_id = self.login.uses(Field::ClientId);
        let mut permissions = Permissions::new(Topics {
            layout: self.layout,
            username,
            client_id: presented.client_id,
            // A query with both values may need only one of them to match.
            is_username_checked: spans_levels && by_username && !by_client_id,
            is_client_id_checked: spans_levels && by_client_id && !by_username,
        });

        match (self.layout, found.acl.as_slice()) {
            (TableLayout::Vernemq, []) => permissions.read_vernemq(login, &self.mountpoint),
            (_, []) => Ok(()),
            (TableLayout::Vernemq, [acl, ..]) => {
                rows(acl).try_for_each(|row| permissions.read_vernemq(row, &self.mountpoint))
            }
            (TableLayout::Emqx5, [acl, ..]) => permissions.read_emqx5(acl),
            (TableLayout::Emqx4, [acl, ..]) => permissions.read_emqx4(acl),
            (TableLayout::GoAuth, [read, write, subscribe]) => permissions.read_go_auth([read, write, subscribe]),
            (TableLayout::GoAuth, [acl, ..]) => permissions.read_go_auth([acl; 3]),
        }?;

        let has_acl = self.acl.is_some() || self.denies_unmatched;
        let rules = has_acl.then(|| permissions.compile(self.denies_unmatched)).transpose()?;
        Ok(Account { own_rules: rules.map(Arc::new), ..account })
    }
}

fn first_is_true(result: &Rows) -> bool {
    rows(result).next().is_some_and(|row| is_true(row.at(0)))
}
