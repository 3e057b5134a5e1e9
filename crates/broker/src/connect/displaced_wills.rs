//! The wills of connections that were displaced by one of this node. They are this node's to publish, as any message, before
//! the newcomer hears that it is in: whatever it publishes then comes behind them, on every node and in what is retained.
//!
//! Each node delivers wills that are due for another reason to its own subscribers (`retained/mod.rs`).

use crate::{Broker, publish::origin::WithoutConnection};
use parking_lot::Mutex;
use rollcall_contracts::ClaimGranted;
use rollcall_types::{ClientId, Message};
use std::{collections::HashSet, pin::pin, sync::Arc, time::Duration};
use tokio::{
    sync::Notify,
    time::{Instant, timeout_at},
};

/// Longest wait of a CONNECT for the will of the connection that it displaced.
const OUT_WITHIN: Duration = Duration::from_secs(2);

/// Those that are being published.
#[derive(Debug, Default)]
pub(crate) struct DisplacedWills {
    under_way: Mutex<HashSet<ClientId>>,
    one_is_out: Notify,
}

impl Broker {
    /// A claim of this node has displaced a connection whose will is due. To be called before the feed delivers the claim.
    pub fn will_of_displaced(self: &Arc<Self>, client_id: &ClientId, will: Arc<Message>) {
        let Some(incarnation) = self.lease.serving() else { return };
        self.displaced_wills.under_way.lock().insert(client_id.clone());
        let (broker, client_id) = (Arc::clone(self), client_id.clone());
        self.publishes.spawn(async move {
            let from = WithoutConnection { incarnation, client_id: client_id.clone() };
            let verdict = broker.hand_on(&from, &will, true).verdict().await;
            tracing::debug!(%client_id, ?verdict, "the will of a displaced connection is published");
            broker.displaced_wills.under_way.lock().remove(&client_id);
            broker.displaced_wills.one_is_out.notify_waiters();
        });
    }

    /// Waits, not for long, until the will of the connection that a claim has displaced is out, if there was one.
    pub(crate) async fn await_displaced_will(&self, client_id: &ClientId, granted: &ClaimGranted) {
        let known = self.store.claim_known(client_id, granted.epoch).filter(|_| granted.displaced.is_some());
        let Some(known) = known else { return };
        let until = Instant::now() + OUT_WITHIN;
        // The feed delivers the will before the claim.
        if !self.knows_claim(known.partition, client_id, granted.epoch).await {
            return;
        }
        loop {
            let mut one_is_out = pin!(self.displaced_wills.one_is_out.notified());
            one_is_out.as_mut().enable();
            let is_out = !self.displaced_wills.under_way.lock().contains(client_id);
            if is_out || timeout_at(until, one_is_out).await.is_err() {
                return;
            }
        }
    }
}
