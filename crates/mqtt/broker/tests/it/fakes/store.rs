//! A fake presence store whose answers can be held back.

use async_trait::async_trait;
use rollcall_contracts::{
    ClaimError, ClaimGranted, KeepAliveFuture, LocalClaimInfo, OnlineStatus, PresenceStore, RecordFuture, StatusError,
};
use rollcall_presence::{ClaimDetails, ClaimHistory, Location, ReplacedClaim};
use rollcall_types::{ClientId, DisconnectReason, Epoch, LogIndex, NodeId, PartitionId};
use std::{
    collections::BTreeMap,
    sync::{
        Arc, Mutex,
        atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering},
    },
    time::Duration,
};
use tokio::sync::watch;

/// Claims are applied when asked for; their answers may be held back.
pub(crate) struct FakeStore {
    next_epoch: AtomicU64,
    /// If set, there is one partition, which locates every client on this node.
    clients_on: Option<NodeId>,
    held: watch::Sender<bool>,
    pub(crate) refuse: Mutex<Option<ClaimError>>,
    pub(crate) asked: Mutex<Vec<ClaimDetails>>,
    pub(crate) releases: Mutex<Vec<(ClientId, Epoch, DisconnectReason)>>,
    pub(crate) abandoned: AtomicUsize,
    pub(crate) all_released: AtomicBool,
    /// The test ends a session whose claim is already released.
    pub(crate) expects_offline_expiry: AtomicBool,
    /// Claims belong to partition 0, whose feed the test delivers.
    pub(crate) has_feed: AtomicBool,
    /// Epochs of claims made on other nodes.
    pub(crate) elsewhere: Mutex<BTreeMap<ClientId, Epoch>>,
    /// The session that each claim names.
    pub(crate) session: Mutex<Option<Epoch>>,
    /// If set, it replaces `session`: the first epoch of each persistent session.
    tracked_sessions: Mutex<Option<BTreeMap<ClientId, Epoch>>>,
    /// What each claim displaces.
    pub(crate) displaced: Mutex<Option<ReplacedClaim>>,
    /// The history that each claim reports.
    pub(crate) history: Mutex<Option<ClaimHistory>>,
    /// Keep-alives on record.
    pub(crate) keep_alives: Mutex<Vec<(ClientId, Epoch, u16)>>,
    /// What becomes of the next ones; `None`: they are recorded.
    pub(crate) keep_alive: Mutex<Option<Result<bool, ClaimError>>>,
    /// Session expiries on record that are not those of the claims.
    pub(crate) session_expiries: Mutex<Vec<(ClientId, Epoch, u32)>>,
    /// The answer to every question, where there is one.
    pub(crate) status: Mutex<Option<Result<OnlineStatus, StatusError>>>,
}

impl Default for FakeStore {
    fn default() -> Self {
        FakeStore {
            next_epoch: AtomicU64::new(1),
            clients_on: None,
            held: watch::Sender::new(false),
            refuse: Mutex::default(),
            asked: Mutex::default(),
            releases: Mutex::default(),
            abandoned: AtomicUsize::new(0),
            all_released: AtomicBool::new(true),
            expects_offline_expiry: AtomicBool::new(false),
            has_feed: AtomicBool::new(false),
            elsewhere: Mutex::default(),
            displaced: Mutex::default(),
            session: Mutex::default(),
            tracked_sessions: Mutex::default(),
            history: Mutex::default(),
            keep_alives: Mutex::default(),
            keep_alive: Mutex::default(),
            session_expiries: Mutex::default(),
            status: Mutex::default(),
        }
    }
}

impl FakeStore {
    pub(crate) fn with_clients_on(node: NodeId) -> Self {
        FakeStore { clients_on: Some(node), ..FakeStore::default() }
    }

    /// Claims and releases from now on are answered with [`FakeStore::answer`].
    pub(crate) fn hold(&self) {
        self.held.send_replace(true);
    }

    pub(crate) fn answer(&self) {
        self.held.send_replace(false);
    }

    pub(crate) fn refuse(&self, error: ClaimError) {
        *self.refuse.lock().unwrap() = Some(error);
    }

    /// Claims from now on have epochs behind those of another node.
    pub(crate) fn skip_epochs(&self, to: u64) {
        self.next_epoch.store(to, Ordering::SeqCst);
    }

    /// Claims from now on begin and resume sessions by their clean start and expiry.
    pub(crate) fn track_sessions(&self) {
        *self.tracked_sessions.lock().unwrap() = Some(BTreeMap::new());
    }

    fn session_of(&self, claim: &ClaimDetails, epoch: Epoch) -> Option<Epoch> {
        let mut tracked = self.tracked_sessions.lock().unwrap();
        let Some(sessions) = tracked.as_mut() else { return *self.session.lock().unwrap() };

        let previous = sessions.remove(&claim.client_id);
        let session = if claim.clean_start { epoch } else { previous.unwrap_or(epoch) };
        if claim.session_expiry_s > 0 {
            sessions.insert(claim.client_id.clone(), session);
        }
        Some(session)
    }

    pub(crate) fn asked(&self) -> usize {
        self.asked.lock().unwrap().len()
    }

    pub(crate) fn released(&self) -> Vec<(Epoch, DisconnectReason)> {
        self.releases.lock().unwrap().iter().map(|(_, epoch, reason)| (*epoch, *reason)).collect()
    }
}

struct Abandoned<'a>(&'a FakeStore, bool);

impl Drop for Abandoned<'_> {
    fn drop(&mut self) {
        if !self.1 {
            self.0.abandoned.fetch_add(1, Ordering::SeqCst);
        }
    }
}

#[async_trait]
impl PresenceStore for FakeStore {
    fn partition_count(&self) -> u16 {
        u16::from(self.clients_on.is_some())
    }

    async fn locate(&self, _: PartitionId, client_ids: Vec<ClientId>) -> Result<Vec<Location>, StatusError> {
        let node = self.clients_on.ok_or(StatusError::NotReady)?;
        Ok(vec![Location { node: Some(node), may_have_inbox: false }; client_ids.len()])
    }

    async fn claim(&self, details: ClaimDetails) -> Result<ClaimGranted, ClaimError> {
        let mut held = self.held.subscribe();
        let epoch = Epoch(self.next_epoch.fetch_add(1, Ordering::SeqCst));
        let session = self.session_of(&details, epoch);
        self.asked.lock().unwrap().push(details);

        let mut abandoned = Abandoned(self, false);
        held.wait_for(|held| !held).await.unwrap();
        abandoned.1 = true;

        match *self.refuse.lock().unwrap() {
            Some(error) => Err(error),
            None => Ok(ClaimGranted {
                epoch,
                displaced: *self.displaced.lock().unwrap(),
                session,
                history: self.history.lock().unwrap().clone().map(Arc::new),
                unconfirmed_wills: Vec::new(),
            }),
        }
    }

    fn release(&self, client_id: ClientId, epoch: Epoch, reason: DisconnectReason) -> RecordFuture {
        self.releases.lock().unwrap().push((client_id, epoch, reason));
        let mut held = self.held.subscribe();
        Box::pin(async move { held.wait_for(|held| !held).await.map(|_| true).map_err(|_| ClaimError::NotServing) })
    }

    fn local_claim_info(&self, _: &ClientId, _: Epoch) -> Option<LocalClaimInfo> {
        self.has_feed.load(Ordering::SeqCst).then_some(LocalClaimInfo { partition: PartitionId(0), connected_at: None })
    }

    async fn kick(&self, _: ClientId) -> Result<bool, ClaimError> {
        Ok(false)
    }

    fn record_keep_alive(
        &self,
        client_id: &ClientId,
        epoch: Epoch,
        keep_alive_s: u16,
    ) -> Result<KeepAliveFuture, ClaimError> {
        let answer = self.keep_alive.lock().unwrap().unwrap_or(Ok(true));
        if answer == Err(ClaimError::Busy) {
            return Err(ClaimError::Busy);
        }
        self.keep_alives.lock().unwrap().push((client_id.clone(), epoch, keep_alive_s));
        Ok(Box::pin(async move { answer }))
    }

    fn record_session_expiry(
        &self,
        client_id: &ClientId,
        epoch: Epoch,
        session_expiry_s: u32,
    ) -> Result<KeepAliveFuture, ClaimError> {
        let is_released = self.releases.lock().unwrap().iter().any(|(_, released, _)| *released == epoch);
        assert!(!is_released || self.expects_offline_expiry.load(Ordering::SeqCst), "too late");
        let recorded = (client_id.clone(), epoch, session_expiry_s);
        let mut expiries = self.session_expiries.lock().unwrap();
        let changes = !expiries.contains(&recorded);
        expiries.push(recorded);
        Ok(Box::pin(async move { Ok(changes) }))
    }

    async fn status(&self, client_id: ClientId) -> Result<OnlineStatus, StatusError> {
        if let Some(answer) = self.status.lock().unwrap().clone() {
            return answer;
        }

        let elsewhere = self.elsewhere.lock().unwrap();
        let asked = self.asked.lock().unwrap();

        // The claim of place n was given epoch n + 1.
        let last = asked.iter().rposition(|details| details.client_id == client_id);
        let here = last.map(|place| Epoch(u64::try_from(place).unwrap() + 1));
        let epoch = elsewhere.get(&client_id).copied().max(here);
        Ok(OnlineStatus { online: false, partition: PartitionId(0), index: LogIndex(1), epoch, node: None })
    }

    async fn wait_for_releases(&self, _: Duration) -> bool {
        self.all_released.load(Ordering::SeqCst)
    }
}
