//! Shares connections among a sink's streams, and among the sinks with the same login.

use super::{
    slots::SinkSlots,
    transaction::{CONTROL_TIMEOUT, Transaction},
};
use crate::{context::Context, dial::CONNECT_TIMEOUT_MAX};
use parking_lot::Mutex;
use rollcall_outbound_tls::Verification;
use rollcall_postgres::{Config, DatabaseUrl, SslMode, TargetSession};
use rollcall_resources::integration::{ConnectorError, PostgresSinkSettings, Secret, TlsSettings};
use rollcall_types::Record;
use std::{
    sync::{Arc, Weak},
    time::Duration,
};
use tokio::{
    sync::{Semaphore, SemaphorePermit},
    time::timeout,
};

static SHARED: Mutex<Vec<Weak<Database>>> = Mutex::new(Vec::new());

#[derive(Clone, PartialEq, Eq)]
struct Login {
    url: String,
    username: Option<String>,
    password: Option<Secret>,
    tls: Option<TlsSettings>,
}

impl Login {
    fn config(&self, context: &Context) -> Result<Config, ConnectorError> {
        let mut url = DatabaseUrl::parse(&self.url).map_err(ConnectorError::new)?;
        if url.has_several_hosts() {
            url.target_session = TargetSession::ReadWrite;
        }

        let mode = url.effective_ssl_mode(self.tls.is_some());
        let settings = self.tls.clone().unwrap_or_default();
        let verification = Verification::new(mode >= SslMode::VerifyCa, mode == SslMode::VerifyFull);
        let tls = (mode != SslMode::Disable).then(|| context.tls_with_verification(&settings, verification));

        Ok(Config {
            user: self.username.clone().or(url.user.clone()).unwrap_or_default(),
            password: self.password.as_ref().map(|secret| context.reveal(secret)).transpose()?,
            tls: tls.transpose()?.map(|tls| Arc::new(tls.config)),
            url,
            ca_option: "tls.ca",
            connect_timeout: CONNECT_TIMEOUT_MAX,
        })
    }
}

/// One sink's access to its database.
pub(super) struct Database {
    login: Login,
    context: Context,
    slots: SinkSlots,
    checks: Semaphore,
    /// The last record that any stream has written.
    pub(super) accepted: Mutex<Option<Record>>,
}

impl Database {
    pub(super) fn private(settings: &PostgresSinkSettings, context: Context) -> Self {
        let PostgresSinkSettings { url, username, password, tls, .. } = settings.clone();
        let limit = DatabaseUrl::parse(&url).ok().and_then(|url| url.connection_limit);
        let login = Login { url, username, password, tls };
        Database {
            login: login.clone(),
            context: context.clone(),
            slots: SinkSlots::new(limit, move || login.config(&context).map_err(|one| one.message)),
            checks: Semaphore::new(1),
            accepted: Mutex::default(),
        }
    }

    pub(super) fn shared(settings: &PostgresSinkSettings, context: Context) -> Arc<Self> {
        let mut database = Database::private(settings, context);
        let mut shared = SHARED.lock();
        shared.retain(|other| other.strong_count() > 0);

        for other in shared.iter().filter_map(Weak::upgrade) {
            if other.login == database.login && other.context.secrets_dir == database.context.secrets_dir {
                if other.context.name == database.context.name {
                    return other;
                }
                database.slots = other.slots.sibling();
            }
        }

        let database = Arc::new(database);
        shared.push(Arc::downgrade(&database));
        database
    }

    /// The streams of an idle sink check in turn, so that they keep only one connection open.
    pub(super) async fn check_turn(&self) -> Option<SemaphorePermit<'_>> {
        timeout(CONTROL_TIMEOUT, self.checks.acquire()).await.ok()?.ok()
    }

    pub(super) async fn transaction(&self, limit: Duration) -> Result<Transaction<'_>, ConnectorError> {
        let acquire = async {
            let (slot, connection) = self.slots.connect().await.map_err(|error| error.to_string())?;
            Ok(Transaction::new(connection, slot, limit))
        };
        let busy = |_| Err("all connections to the database are busy; check its load and its locks".to_owned());
        timeout(limit + CONNECT_TIMEOUT_MAX, acquire).await.unwrap_or_else(busy).map_err(ConnectorError::new)
    }
}
