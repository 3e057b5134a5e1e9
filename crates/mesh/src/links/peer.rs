//! One peer: its address, and the link that is up now.

use crate::{
    limits::{REACH_WITHIN, SILENT_AFTER},
    links::{
        link::{Answer, Link},
        return_links::ReturnLinks,
    },
};
use parking_lot::{Mutex, RwLock};
use rollcall_contracts::CallError;
use rollcall_proto::Request;
use rollcall_types::NodeId;
use std::{sync::Arc, time::Duration};
use tokio::{sync::Notify, time::Instant};
use tokio_util::sync::CancellationToken;

/// A peer that this node keeps a link to.
pub(crate) struct Peer {
    pub(crate) id: NodeId,
    address: Mutex<String>,
    /// The address is another one: dial now.
    pub(crate) moved: Notify,
    pub(crate) state: RwLock<State>,
    pub(crate) stop: CancellationToken,
}

pub(crate) enum State {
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
    pub(crate) fn begin(
        &self,
        returns: &ReturnLinks,
        request: Request,
        deadline: Duration,
    ) -> Result<Answer, CallError> {
        let link = match &*self.state.read() {
            State::Up(link) if !link.is_silent_for(SILENT_AFTER) => Arc::clone(link),
            State::Up(link) => {
                let answering = returns.get(self.id).filter(|other| !other.is_silent_for(SILENT_AFTER));
                answering.unwrap_or_else(|| Arc::clone(link))
            }
            State::Down(why) => returns.get(self.id).ok_or_else(|| CallError::Unreachable(why.clone()))?,
        };
        link.begin(request, deadline)
    }

    /// Where the link that this node dialled has said nothing for a while, asks on it and on the peer's own, so that the one
    /// that answers is known by the time it is needed.
    pub(crate) fn ask_on_both_if_silent(&self, returns: &ReturnLinks, request: &Request) {
        let State::Up(own) = &*self.state.read() else { return };
        if own.is_silent_for(SILENT_AFTER / 2) {
            for link in [Some(Arc::clone(own)), returns.get(self.id)].into_iter().flatten() {
                // That an answer came is noted by the link.
                drop(link.begin(request.clone(), REACH_WITHIN));
            }
        }
    }

    /// When the peer last answered something, on whichever link.
    pub(crate) fn heard(&self, returns: &ReturnLinks) -> Option<Instant> {
        let own = match &*self.state.read() {
            State::Up(link) => Some(link.heard()),
            State::Down(_) => None,
        };
        own.max(returns.get(self.id).map(|link| link.heard()))
    }

    /// Whether there is a link to it.
    pub(crate) fn is_up(&self, returns: &ReturnLinks) -> bool {
        matches!(&*self.state.read(), State::Up(_)) || returns.get(self.id).is_some()
    }
}
