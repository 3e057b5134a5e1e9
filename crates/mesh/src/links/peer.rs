//! The address and current outbound link of one peer.

use crate::{
    limits::{REACHABILITY_TIMEOUT, UNRESPONSIVE_AFTER},
    links::{
        link::{Link, PendingCall},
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

pub(crate) struct Peer {
    pub(crate) id: NodeId,
    address: Mutex<String>,
    /// Notified when the address changes, so that the link task redials immediately.
    pub(crate) address_changed: Notify,
    pub(crate) state: RwLock<State>,
    pub(crate) stop: CancellationToken,
}

pub(crate) enum State {
    Up(Arc<Link>),
    /// Contains the reason why there is no link.
    Down(String),
}

impl Peer {
    pub(crate) fn new(id: NodeId, address: String, stop: CancellationToken) -> Self {
        let state = RwLock::new(State::Down("not dialled yet".to_owned()));
        Peer { id, address: Mutex::new(address), address_changed: Notify::new(), state, stop }
    }

    pub(crate) fn address(&self) -> String {
        self.address.lock().clone()
    }

    /// Sets the address for future dials. An open link stays open, because the peer has already authenticated on it.
    pub(crate) fn set_address(&self, address: &str) {
        let mut present = self.address.lock();
        if *present != address {
            address.clone_into(&mut present);
            self.address_changed.notify_one();
        }
    }

    /// Starts a call on the outbound link. Uses the return link instead if the outbound link is down, or if only the
    /// return link is responsive.
    pub(crate) fn begin_call(
        &self,
        returns: &ReturnLinks,
        request: Request,
        deadline: Duration,
    ) -> Result<PendingCall, CallError> {
        let link = match &*self.state.read() {
            State::Up(link) if !link.is_unresponsive_for(UNRESPONSIVE_AFTER) => Arc::clone(link),
            State::Up(link) => {
                let answering = returns.get(self.id).filter(|other| !other.is_unresponsive_for(UNRESPONSIVE_AFTER));
                answering.unwrap_or_else(|| Arc::clone(link))
            }
            State::Down(why) => returns.get(self.id).ok_or_else(|| CallError::Unreachable(why.clone()))?,
        };
        link.begin_call(request, deadline)
    }

    /// Probes the outbound link and the return link if the outbound link has had no recent response. This identifies
    /// the working link before a call needs it.
    pub(crate) fn probe_links_if_unresponsive(&self, returns: &ReturnLinks, request: &Request) {
        let State::Up(own) = &*self.state.read() else { return };
        if own.is_unresponsive_for(UNRESPONSIVE_AFTER / 2) {
            for link in [Some(Arc::clone(own)), returns.get(self.id)].into_iter().flatten() {
                // The result is not needed, because the link records the time of every response.
                drop(link.begin_call(request.clone(), REACHABILITY_TIMEOUT));
            }
        }
    }

    /// Returns the time of the peer's last response on either link.
    pub(crate) fn last_seen(&self, returns: &ReturnLinks) -> Option<Instant> {
        let own = match &*self.state.read() {
            State::Up(link) => Some(link.last_seen()),
            State::Down(_) => None,
        };
        own.max(returns.get(self.id).map(|link| link.last_seen()))
    }

    /// Returns true if the outbound link or the return link is open.
    pub(crate) fn is_up(&self, returns: &ReturnLinks) -> bool {
        matches!(&*self.state.read(), State::Up(_)) || returns.get(self.id).is_some()
    }
}
