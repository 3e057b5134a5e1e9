//! The replies that are awaited from called clients that may reconnect to this node.

use crate::connection::reply_matching::is_reply;
use parking_lot::Mutex;
use rollcall_contracts::DeviceCall;
use rollcall_types::{ClientId, Message};
use std::{
    collections::HashMap,
    hash::{BuildHasher, RandomState},
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
};
use tokio::sync::oneshot;

/// While any reply is awaited, every publish looks for its client, so one lock would serialize the publishers.
const SHARDS: usize = 32;

type Shard = Mutex<HashMap<ClientId, Vec<Listener>>>;

/// Bounded by the limits on pending calls.
#[derive(Debug, Default)]
pub(crate) struct ReplyListeners {
    /// Spares a publish the lock.
    count: AtomicUsize,
    hasher: RandomState,
    shards: [Shard; SHARDS],
}

#[derive(Debug)]
struct Listener {
    request: Arc<Message>,
    reply: oneshot::Sender<Arc<Message>>,
}

struct Registration<'a>(&'a ReplyListeners, &'a DeviceCall);

impl Drop for Registration<'_> {
    fn drop(&mut self) {
        // The attempts of a call share its id, but not its message.
        self.0.take(&self.1.client_id, |listener| Arc::ptr_eq(&listener.request, &self.1.message));
    }
}

impl ReplyListeners {
    /// Waits for the call's reply from any connection of its client. The caller sets the timeout.
    pub(crate) async fn listen(&self, call: &DeviceCall) -> Option<Arc<Message>> {
        let (reply, received) = oneshot::channel();
        {
            let mut by_client = self.shard(&call.client_id).lock();
            let listener = Listener { request: call.message.clone(), reply };
            by_client.entry(call.client_id.clone()).or_default().push(listener);
            self.count.fetch_add(1, Ordering::Release);
        }

        let _registration = Registration(self, call);
        received.await.ok()
    }

    /// Returns true if the message was an awaited reply.
    pub(crate) fn accept_reply(
        &self,
        from: &ClientId,
        message: &Message,
        enhanced: impl FnOnce() -> Arc<Message>,
    ) -> bool {
        self.count.load(Ordering::Acquire) > 0
            && self
                .take(from, |listener| is_reply(&listener.request, message))
                .is_some_and(|listener| listener.reply.send(enhanced()).is_ok())
    }

    fn shard(&self, client_id: &ClientId) -> &Shard {
        &self.shards[self.hasher.hash_one(client_id) as usize % SHARDS]
    }

    fn take(&self, client_id: &ClientId, is_wanted: impl Fn(&Listener) -> bool) -> Option<Listener> {
        let mut by_client = self.shard(client_id).lock();
        let listeners = by_client.get_mut(client_id)?;
        let index = listeners.iter().position(is_wanted)?;
        let listener = listeners.swap_remove(index);

        if listeners.is_empty() {
            by_client.remove(client_id);
        }

        self.count.fetch_sub(1, Ordering::Release);
        Some(listener)
    }
}
