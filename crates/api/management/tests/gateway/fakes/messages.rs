//! Messages, subscriptions and what operators do to clients.

use crate::{fakes::Call, fakes::Fake};
use async_trait::async_trait;
use rollcall_contracts::{
    BroadcastSubscriptions, CallDenied, CallFailure, CallOutcome, ClientControl, ControlError, DataPlane, DeviceCall,
    HttpPublisher, InterestPage, InterestQuery, Interests, KeepAliveError, ListedMessage, LoginSelector,
    OfflineSession, OfflineSessionPage, PersistentSession, PublishAccepted, PublishError, RefreshProgress, RetainError,
    RetainedCursor, RetainedListing, RetainedOrigin, RetainedPage, RetainedPosition, RetainedPublisher,
    RetainedReadError, RetainedStore, RoutingCounts, RoutingReport, SessionCursor, SessionPage, SubscriptionState,
    TopicSelection, filter_matches,
};
use rollcall_types::{ClientId, Epoch, Message, NodeId, QoS, Subscription};
use std::{num::NonZeroU32, sync::Arc, time::Duration};

#[async_trait]
impl DataPlane for Fake {
    async fn publish(self: Arc<Self>, from: HttpPublisher, message: Message) -> Result<PublishAccepted, PublishError> {
        assert!(from.source.is_loopback());
        self.0.note(Call::Publish(from.account.username.clone(), from.client_id.as_str().to_owned(), message));
        self.let_go().await;
        *self.0.published.lock().unwrap()
    }

    async fn call_device(&self, _: &HttpPublisher, call: &DeviceCall, _: Duration) -> Result<CallOutcome, CallDenied> {
        if call.client_id.as_str() == "silent" {
            std::future::pending::<()>().await;
        }

        if call.client_id.as_str() == "slow" {
            self.0.note(Call::Status("slow".to_owned()));
            self.let_go().await;
        }

        if call.client_id.as_str() == "asleep" && !call.is_retry {
            return Ok(CallOutcome::NotSent(CallFailure::Offline));
        }

        Ok(CallOutcome::Answered(call.message.clone()))
    }

    fn authorize_call(&self, _: &HttpPublisher, _: &DeviceCall) -> Result<(), CallDenied> {
        Ok(())
    }

    async fn change_keep_alive(&self, client_id: &ClientId, keep_alive_s: u16) -> Result<(), KeepAliveError> {
        self.0.note(Call::KeepAlive(client_id.as_str().to_owned(), keep_alive_s));
        self.let_go().await;
        *self.0.changed.lock().unwrap()
    }
}

#[async_trait]
impl ClientControl for Fake {
    async fn check_device_keys(&self, client_ids: Vec<ClientId>) -> Vec<ClientId> {
        client_ids
    }

    async fn keys_in_use(&self, _: Vec<ClientId>) -> Vec<(ClientId, usize)> {
        Vec::new()
    }

    async fn kick(&self, client_id: &ClientId, and_session: bool) -> Result<(), ControlError> {
        self.0.note(Call::Kick(client_id.as_str().to_owned(), and_session));
        self.let_go().await;
        *self.0.controlled.lock().unwrap()
    }

    async fn subscription_states(&self, client_id: &ClientId) -> Result<Vec<SubscriptionState>, ControlError> {
        let active = |subscription| SubscriptionState { subscription, suspension: None };
        Ok(self.subscriptions_of(client_id).await?.into_iter().map(active).collect())
    }

    async fn subscriptions_of(&self, _: &ClientId) -> Result<Vec<Subscription>, ControlError> {
        self.let_go().await;

        let held = Subscription {
            filter: "$share/g/a/#".into(),
            qos: QoS::ExactlyOnce,
            no_local: false,
            retain_as_published: true,
            subscription_id: NonZeroU32::new(7),
            condition: None,
        };

        self.0.controlled.lock().unwrap().map(|()| vec![held])
    }

    async fn subscribe_client(
        self: Arc<Self>,
        client_id: &ClientId,
        wanted: Subscription,
    ) -> Result<bool, ControlError> {
        let is_new = wanted.filter != "there/already";
        self.0.note(Call::Subscribe(client_id.as_str().to_owned(), wanted));
        self.let_go().await;
        self.0.controlled.lock().unwrap().map(|()| is_new)
    }

    async fn persistent_session(&self, client_id: &ClientId) -> Result<PersistentSession, ControlError> {
        self.0.controlled.lock().unwrap().map(|()| PersistentSession {
            client_id: client_id.clone(),
            username: "ada".into(),
            subscriptions: 2,
            queued_messages: 3,
            dropped_messages: 7,
            queued_bytes: 40,
            expiry_s: 60,
            expires_in_ms: Some(500),
        })
    }

    async fn persistent_sessions(&self, after: Option<ClientId>, limit: usize) -> Result<SessionPage, ControlError> {
        let session = self.persistent_session(&ClientId::new("away").unwrap()).await?;
        Ok(SessionPage { sessions: vec![session; limit], next: after })
    }

    /// Returns one session per page: `a`, `returned`, and `z`.
    async fn offline_sessions(&self, from: SessionCursor) -> Result<OfflineSessionPage, ControlError> {
        let after = from.after.as_ref().map_or("", ClientId::as_str);
        let Some(id) = ["a", "returned", "z"].into_iter().find(|id| *id > after) else {
            return Ok(OfflineSessionPage::default());
        };

        let session = OfflineSession {
            client_id: ClientId::new(id).unwrap(),
            username: "ada".into(),
            epoch: Epoch(1),
            offline_ms: 3_600_000,
            queued_messages: 3,
            queued_bytes: 40,
        };
        let next = SessionCursor { after: Some(session.client_id.clone()), ..from };
        Ok(OfflineSessionPage { sessions: vec![session], next: Some(next) })
    }

    async fn remove_offline_session(&self, client_id: &ClientId, _: Epoch) -> Result<bool, ControlError> {
        self.0.note(Call::Kick(client_id.as_str().to_owned(), true));
        self.0.controlled.lock().unwrap().map(|()| client_id.as_str() != "returned")
    }

    async fn unsubscribe_client(&self, client_id: &ClientId, filter: &str) -> Result<(), ControlError> {
        self.0.note(Call::Unsubscribe(client_id.as_str().to_owned(), filter.to_owned()));
        self.let_go().await;
        *self.0.controlled.lock().unwrap()
    }

    async fn start_refresh(&self, _: u64, _: LoginSelector) -> Option<RefreshProgress> {
        Some(RefreshProgress::default())
    }

    async fn refresh_progress(&self, _: u64) -> Option<RefreshProgress> {
        Some(RefreshProgress::default())
    }
}

#[async_trait]
impl Interests for Fake {
    async fn routing(&self) -> RoutingReport {
        let examples = vec![(ClientId::new("c").unwrap(), "$share/g/a".to_owned())];
        let broadcast = [
            ("condition".to_owned(), BroadcastSubscriptions { count: 1, examples: Vec::new() }),
            ("shared".to_owned(), BroadcastSubscriptions { count: 2, examples }),
        ]
        .into();
        let counts = RoutingCounts { folded: 9, broadcast, broadcast_filters: 3, inbox_folded: 5, inbox_broadcast: 4 };
        RoutingReport { pattern_routes: true, counts, unresponsive_nodes: vec![NodeId(4)] }
    }

    async fn interests(&self, question: InterestQuery) -> Result<InterestPage, ControlError> {
        self.0.note(Call::Interests(question));
        self.let_go().await;
        self.0.controlled.lock().unwrap().map(|()| self.0.interests.lock().unwrap().clone())
    }
}

/// Only the message on the topic `a` has an origin.
#[async_trait]
impl RetainedStore for Fake {
    fn count_in_led_partitions(&self) -> u64 {
        unreachable!("the gateway does not count retained messages")
    }

    async fn store_message(&self, message: Arc<Message>, _: RetainedPublisher<'_>) -> Result<(), RetainError> {
        self.let_go().await;
        let mut retained = self.0.retained.lock().unwrap();
        retained.retain(|present| present.topic != message.topic);
        if !message.payload.is_empty() {
            retained.push(Message::clone(&message));
        }
        Ok(())
    }

    async fn flush(&self, _: Option<&str>) {}

    fn store_in_background(&self, _: Arc<Message>, _: RetainedPublisher<'_>) -> Result<(), RetainError> {
        Err(RetainError::NotServing)
    }

    async fn matching(&self, filter: &str, from: RetainedPosition) -> Result<RetainedPage, RetainedReadError> {
        let RetainedPosition { partition, within } = from;
        let page = RetainedStore::list(self, TopicSelection { filter, prefix: "" }, within, 2).await?;
        let messages = page.messages.into_iter().map(|listed| listed.message).collect();
        let next = page.next.map(|cursor| RetainedPosition { partition, within: Some(cursor) });
        Ok(RetainedPage { messages, next, recent: Vec::new() })
    }

    async fn list(
        &self,
        selection: TopicSelection<'_>,
        from: Option<RetainedCursor>,
        limit: usize,
    ) -> Result<RetainedListing, RetainedReadError> {
        self.let_go().await;
        let mut selected = self.0.retained.lock().unwrap().clone();
        selected.retain(|Message { topic, .. }| {
            filter_matches(selection.filter, topic)
                && topic.starts_with(selection.prefix)
                && Some(RetainedCursor::after(topic)) > from
        });

        let listed = |message: Message| {
            let origin = (message.topic == "a").then(|| RetainedOrigin { at_ms: 7, client_id: "car".to_owned() });
            ListedMessage { message, origin }
        };

        let all =
            RetainedListing { messages: selected.into_iter().map(listed).collect(), ..RetainedListing::default() };
        let mut page = RetainedListing::default();
        page.merge(all, limit, usize::MAX);
        Ok(page)
    }

    async fn count_selected(&self, selection: TopicSelection<'_>) -> Result<u64, RetainedReadError> {
        Ok(RetainedStore::list(self, selection, None, usize::MAX).await?.count)
    }
}
