//! One node's part of a refresh: first its connections, then the offline sessions that it served last. In this order, a
//! client that disconnects meanwhile is not missed.

use super::client::{Client, ClientRefresher, Failure, Location, Refreshed};
use crate::{client_session::SessionIdentity, inboxes::queries::query_sessions, peers::wire::RefreshRequest};
use futures_util::{StreamExt as _, stream};
use parking_lot::Mutex;
use rollcall_contracts::{AccountOrigin, ControlError, RefreshProgress};
use rollcall_inbox::{Query, SessionView};
use rollcall_types::{ClientId, NodeId};
use std::{
    collections::BTreeSet,
    sync::{
        Arc,
        atomic::{AtomicU32, Ordering::Relaxed},
    },
};

const CONCURRENCY: usize = 64;
const PAGE_SESSIONS: u32 = 1000;
/// After this many failures in a row, the remaining clients fail without a request each.
const FAILURES_IN_A_ROW_MAX: u32 = 64;

pub(super) struct Job {
    pub(super) request: RefreshRequest,
    /// `None` if the broker runs without a cluster.
    node: Option<NodeId>,
    refresher: Arc<ClientRefresher>,
    progress: Mutex<RefreshProgress>,
    failures_in_a_row: AtomicU32,
}

impl Job {
    pub(super) fn new(request: RefreshRequest, node: Option<NodeId>, refresher: Arc<ClientRefresher>) -> Self {
        let progress = Mutex::new(RefreshProgress { is_running: true, ..RefreshProgress::default() });
        Job { request, node, refresher, progress, failures_in_a_row: AtomicU32::new(0) }
    }

    pub(super) fn progress(&self) -> RefreshProgress {
        self.progress.lock().clone()
    }

    pub(super) async fn run(self: Arc<Self>) {
        self.refresher.access.admission.invalidate_cached_logins();
        self.refresher.access.logins.wait_for_earlier().await;

        let clients = self.local_clients();
        let done: BTreeSet<ClientId> = clients.iter().map(|client| client.id.clone()).collect();
        self.refresh_all(clients).await;

        let listed = self.refresh_inboxes(&done).await;
        let mut progress = self.progress.lock();
        if listed.is_err() {
            progress.error = Some("the offline sessions cannot be listed without a quorum".to_owned());
        }

        progress.is_running = false;
    }

    fn local_clients(&self) -> Vec<Client> {
        let access = &self.refresher.access;
        let selector = &self.request.selector;
        let connections = match &selector.client_id {
            Some(client_id) => access.registry.connection_of(client_id).into_iter().collect(),
            None => access.registry.connections(),
        };

        let connected = connections.into_iter().map(|connection| Client {
            id: connection.client_id.clone(),
            epoch: connection.epoch,
            identity: SessionIdentity { account: connection.account.clone(), source: connection.source },
            location: Location::Connected(connection),
        });

        let is_selected = |Client { id, identity, .. }: &Client| {
            identity.account.login.is_some() && selector.matches(id, &identity.account.username)
        };
        connected.filter(is_selected).collect()
    }

    async fn refresh_inboxes(&self, done: &BTreeSet<ClientId>) -> Result<(), ControlError> {
        let inboxes = &self.refresher.access.inboxes;
        let Some(log) = inboxes.log() else { return Ok(()) };
        if let Some(client_id) = &self.request.selector.client_id {
            let found = inboxes.find_session(client_id).await?;
            self.refresh_all(self.offline_clients(found.as_slice(), done)).await;
            return Ok(());
        }

        for group in log.groups() {
            let mut after = None;
            loop {
                let page = query_sessions(&**log, group, Query::Sessions(after, PAGE_SESSIONS)).await?;
                let Some(last) = page.last() else { break };
                after = Some(last.client_id.clone());
                self.refresh_all(self.offline_clients(&page, done)).await;
            }
        }

        Ok(())
    }

    fn offline_clients(&self, sessions: &[SessionView], done: &BTreeSet<ClientId>) -> Vec<Client> {
        let access = &self.refresher.access;
        let RefreshRequest { selector, nodes, .. } = &self.request;
        let client = |SessionView { client_id, epoch, username, identity, node, .. }: &SessionView| {
            let responsible = if nodes.contains(node) { Some(*node) } else { nodes.first().copied() };

            // A connection that is not in `done` has logged in after the refresh began.
            if responsible != self.node
                || !selector.matches(client_id, username)
                || done.contains(client_id)
                || access.registry.connection_of(client_id).is_some()
            {
                return None;
            }

            let SessionIdentity { account, source } = SessionIdentity::from_bytes(username, identity)?;
            let account = access.logins.find_offline(client_id, *epoch).unwrap_or(account);
            matches!(account.origin, AccountOrigin::Database | AccountOrigin::Service).then(|| Client {
                id: client_id.clone(),
                epoch: *epoch,
                identity: SessionIdentity { account, source },
                location: Location::Inbox,
            })
        };

        sessions.iter().filter_map(client).collect()
    }

    async fn refresh_all(&self, clients: Vec<Client>) {
        stream::iter(clients).for_each_concurrent(CONCURRENCY, |client| self.refresh_one(client)).await;
    }

    async fn refresh_one(&self, client: Client) {
        let result = if self.failures_in_a_row.load(Relaxed) < FAILURES_IN_A_ROW_MAX {
            self.refresher.refresh(&client).await
        } else {
            tokio::task::yield_now().await;
            Err(Failure::Backend)
        };

        let mut progress = self.progress.lock();
        match result {
            Ok(Refreshed::Unchanged) => progress.counts.unchanged += 1,
            Ok(Refreshed::Changed) => progress.counts.changed += 1,
            Ok(Refreshed::Revoked) => progress.counts.revoked += 1,
            Ok(Refreshed::Deferred) => progress.counts.deferred += 1,
            Err(failure) => {
                progress.counts.failed += 1;
                progress.error.get_or_insert_with(|| failure.describe().to_owned());
                self.failures_in_a_row.fetch_add(1, Relaxed);
                return;
            }
        }

        self.failures_in_a_row.store(0, Relaxed);
    }
}
