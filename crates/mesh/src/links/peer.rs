//! One peer: the task that keeps a link to it, and the link that is up now.

use crate::{
    limits::{
        BACKOFF_FIRST, BACKOFF_MAX, DIAL_DEADLINE, LINK_STEADY, MESSAGE_BYTES_MAX, NO_LINK_TOLD_EVERY, REACH_WITHIN,
        SILENT_AFTER,
    },
    links::{
        link::{Answer, Link},
        return_links,
    },
    local::Local,
    transport::dial::{self, DialError},
};
use parking_lot::{Mutex, RwLock};
use rand::Rng as _;
use rollcall_contracts::CallError;
use rollcall_proto::{FrameBatch, Request, mesh_client::MeshClient};
use rollcall_types::NodeId;
use std::{sync::Arc, time::Duration};
use tokio::{sync::Notify, time::Instant};
use tokio_util::sync::CancellationToken;
use tonic::{Streaming, transport::Channel};

/// A peer that this node keeps a link to.
pub(crate) struct Peer {
    id: NodeId,
    address: Mutex<String>,
    /// The address is another one: dial now.
    moved: Notify,
    state: RwLock<State>,
    pub(crate) stop: CancellationToken,
}

/// A link, its answers, and the connection that it is on.
type Opened = (Arc<Link>, Streaming<FrameBatch>, MeshClient<Channel>);

/// Dials without a link in a row, and when somebody was last told.
#[derive(Default)]
struct Failures {
    tries: u64,
    told: Option<Instant>,
}

impl Failures {
    /// Counts one; how many there were, where it is time to say so: at once, and then in a while.
    fn one_more(&mut self, now: Instant) -> Option<u64> {
        self.tries += 1;
        let is_due = self.told.is_none_or(|told| now.duration_since(told) >= NO_LINK_TOLD_EVERY);
        is_due.then(|| {
            self.told = Some(now);
            self.tries
        })
    }
}

enum State {
    Up(Arc<Link>),
    /// Why there is no link.
    Down(String),
}

impl Peer {
    pub(crate) fn new(id: NodeId, address: String, stop: CancellationToken) -> Self {
        let state = RwLock::new(State::Down("not dialled yet".to_owned()));
        Peer { id, address: Mutex::new(address), moved: Notify::new(), state, stop }
    }

    pub(crate) fn address(&self) -> String {
        self.address.lock().clone()
    }

    /// Dials there from now on. A link that is up stays: its other end has proved to be this peer.
    pub(crate) fn move_to(&self, address: &str) {
        let mut present = self.address.lock();
        if *present != address {
            address.clone_into(&mut present);
            self.moved.notify_one();
        }
    }

    /// Begins a call on the link that this node dialled, or on the peer's own where only that one brings answers.
    pub(crate) fn begin(&self, local: &Local, request: Request, deadline: Duration) -> Result<Answer, CallError> {
        let link = match &*self.state.read() {
            State::Up(link) if !link.is_silent_for(SILENT_AFTER) => Arc::clone(link),
            State::Up(link) => {
                let answering = local.returns.get(self.id).filter(|other| !other.is_silent_for(SILENT_AFTER));
                answering.unwrap_or_else(|| Arc::clone(link))
            }
            State::Down(why) => local.returns.get(self.id).ok_or_else(|| CallError::Unreachable(why.clone()))?,
        };
        link.begin(request, deadline)
    }

    /// Where the link that this node dialled has said nothing for a while, asks on it and on the peer's own, so that the one
    /// that answers is known by the time it is needed.
    pub(crate) fn ask_on_both_if_silent(&self, local: &Local, request: &Request) {
        let State::Up(own) = &*self.state.read() else { return };
        if own.is_silent_for(SILENT_AFTER / 2) {
            for link in [Some(Arc::clone(own)), local.returns.get(self.id)].into_iter().flatten() {
                // That an answer came is noted by the link.
                drop(link.begin(request.clone(), REACH_WITHIN));
            }
        }
    }

    /// When the peer last answered something, on whichever link.
    pub(crate) fn heard(&self, local: &Local) -> Option<Instant> {
        let own = match &*self.state.read() {
            State::Up(link) => Some(link.heard()),
            State::Down(_) => None,
        };
        own.max(local.returns.get(self.id).map(|link| link.heard()))
    }

    /// Whether there is a link to it.
    pub(crate) fn is_up(&self, local: &Local) -> bool {
        matches!(&*self.state.read(), State::Up(_)) || local.returns.get(self.id).is_some()
    }

    /// Keeps a link to the peer until told to stop.
    pub(crate) async fn run(self: Arc<Self>, local: Arc<Local>) {
        let mut identity = local.identity.subscribe();
        let mut pause = BACKOFF_FIRST;
        let mut failures = Failures::default();
        loop {
            let known = identity.wait_for(Option::is_some);
            match self.stop.run_until_cancelled(known).await {
                Some(Ok(_)) => {}
                Some(Err(_)) | None => break,
            }
            let opened =
                match self.stop.run_until_cancelled(tokio::time::timeout(DIAL_DEADLINE, self.open(&local))).await {
                    None => break,
                    Some(Ok(opened)) => opened,
                    Some(Err(_)) => {
                        let ms = DIAL_DEADLINE.as_millis();
                        Err(DialError::Unreachable(format!("{} gave no link within {ms} ms", self.address())))
                    }
                };
            match opened {
                Ok((link, answers, client)) => {
                    tracing::info!(peer = %self.id, node = %local.name, "link up");
                    failures = Failures::default();
                    let since = Instant::now();
                    let why = self.hold(&local, &link, answers, client).await;
                    tracing::info!(peer = %self.id, node = %local.name, %why, "link down");
                    if since.elapsed() >= LINK_STEADY {
                        pause = BACKOFF_FIRST;
                    }
                }
                Err(error) => {
                    let why = error.to_string();
                    match failures.one_more(Instant::now()) {
                        Some(tries) => tracing::warn!(peer = %self.id, tries, %why, "no link"),
                        None => tracing::debug!(peer = %self.id, %why, "no link"),
                    }
                    *self.state.write() = State::Down(why);
                }
            }
            let wait = pause.mul_f64(rand::rng().random_range(0.5..=1.0));
            pause = (pause * 2).min(BACKOFF_MAX);
            tokio::select! {
                () = self.stop.cancelled() => break,
                () = self.moved.notified() => pause = BACKOFF_FIRST,
                () = tokio::time::sleep(wait) => {}
            }
        }
        *self.state.write() = State::Down("this node keeps no link to the peer any more".to_owned());
    }

    async fn open(&self, local: &Local) -> Result<Opened, DialError> {
        let dialled = dial::dial(local, &self.address(), Some(self.id)).await?;
        let mut client = MeshClient::new(dialled.channel)
            .max_decoding_message_size(MESSAGE_BYTES_MAX)
            .max_encoding_message_size(MESSAGE_BYTES_MAX);
        let (link, batches) = Link::new(local.call_queue_max, Arc::clone(&local.metrics));
        let answers = client.link(batches).await;
        let answers = answers.map_err(|status| DialError::Unreachable(dial::sentence(&status)))?;
        Ok((link, answers.into_inner(), client))
    }

    /// Serves a link until it breaks; then everything that waits on it is unknown at once.
    async fn hold(
        &self,
        local: &Arc<Local>,
        link: &Arc<Link>,
        answers: Streaming<FrameBatch>,
        client: MeshClient<Channel>,
    ) -> String {
        *self.state.write() = State::Up(Arc::clone(link));
        local.look_at(self.id);
        let ended = local.ended.child_token();
        let _ended = ended.clone().drop_guard();
        local.tasks.spawn(return_links::serve(Arc::clone(local), self.id, client, ended));
        let mut identity = local.identity.subscribe();
        identity.mark_unchanged();
        let why = tokio::select! {
            biased;
            () = self.stop.cancelled() => "this node has ended it".to_owned(),
            _ = identity.changed() => "this node has another id now".to_owned(),
            why = link.receive_all(answers) => why,
        };
        // In this order: who learns of a failed call finds the link down.
        *self.state.write() = State::Down(why.clone());
        local.look_at(self.id);
        link.end(&why);
        local.metrics.breaks.increment(1);
        why
    }
}
