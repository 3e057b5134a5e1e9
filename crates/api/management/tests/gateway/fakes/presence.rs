//! Who is online, as the test says.

use crate::{fakes::Call, fakes::Fake};
use async_trait::async_trait;
use rollcall_contracts::{
    ClaimError, ClaimGranted, ClientListQuery, ClientsPage, OnlineStatus, PresenceQueries, PresenceQueryResult,
    PresenceStore, RecordFuture, StatusError,
};
use rollcall_presence::{ClientSearch, FoundClient, PendingWill};
use rollcall_search::{Ranking, SearchPage, Window};
use rollcall_types::{ClientId, DisconnectReason, Epoch};
use std::time::Duration;

#[async_trait]
impl PresenceStore for Fake {
    async fn claim(&self, _: rollcall_presence::ClaimDetails) -> Result<ClaimGranted, ClaimError> {
        Err(ClaimError::Unavailable)
    }

    fn release(&self, _: ClientId, _: Epoch, _: DisconnectReason) -> RecordFuture {
        Box::pin(std::future::ready(Err(ClaimError::NotServing)))
    }

    async fn kick(&self, _: ClientId) -> Result<bool, ClaimError> {
        Err(ClaimError::Unavailable)
    }

    async fn status(&self, client_id: ClientId) -> Result<OnlineStatus, StatusError> {
        self.0.note(Call::Status(client_id.as_str().into()));
        let _let_go = self.0.held.read().await;
        let special = self.0.answers.lock().unwrap().get(client_id.as_str()).cloned();
        special.unwrap_or_else(|| self.0.otherwise.lock().unwrap().clone())
    }

    async fn wait_for_releases(&self, _: Duration) -> bool {
        true
    }
}

#[async_trait]
impl PresenceQueries for Fake {
    async fn statuses(&self, client_ids: Vec<ClientId>) -> Result<Vec<OnlineStatus>, StatusError> {
        self.0.note(Call::Statuses(client_ids.iter().map(|id| id.as_str().to_owned()).collect()));
        self.let_go().await;
        client_ids.iter().map(|id| self.answer(id.as_str())).collect()
    }

    async fn presence(&self, client_id: ClientId) -> Result<PresenceQueryResult, StatusError> {
        self.0.note(Call::Presence(client_id.as_str().into()));
        self.let_go().await;
        let OnlineStatus { partition, index, .. } = self.answer(client_id.as_str())?;
        let client = self.0.known_clients.lock().unwrap().get(client_id.as_str()).cloned();
        Ok(PresenceQueryResult { partition, index, lease_ms: 5000, client })
    }

    async fn will(&self, client_id: ClientId) -> Result<Option<PendingWill>, StatusError> {
        self.let_go().await;
        self.answer(client_id.as_str()).map(|_| self.0.wills.lock().unwrap().get(client_id.as_str()).cloned())
    }

    async fn clients(&self, question: ClientListQuery) -> Result<ClientsPage, StatusError> {
        self.0.note(Call::Clients(question));
        self.let_go().await;
        self.answer("").map(|_| self.0.page.lock().unwrap().clone())
    }

    async fn search_clients(&self, _: ClientSearch, window: Window) -> Result<SearchPage<FoundClient>, StatusError> {
        self.answer("").map(|_| Ranking::new(window).into_page())
    }

    async fn wait_for_status(
        &self,
        client_id: ClientId,
        online: bool,
        within: Duration,
    ) -> Result<OnlineStatus, StatusError> {
        self.0.note(Call::Wait(client_id.as_str().into(), online, within));
        self.let_go().await;
        self.answer(client_id.as_str())
    }
}
