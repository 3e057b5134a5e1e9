//! Batches the status queries of one worker thread. A cross-thread wake-up costs more than the rest of a query, so the
//! presence store sends all results that are ready in one message. The worker then dispatches them to its requests on
//! its own thread.

use actix_web::rt;
use rollcall_contracts::{OnlineStatus, PresenceStore, StatusError, StatusReceiver};
use rollcall_types::ClientId;
use std::{
    cell::{Cell, RefCell},
    collections::HashMap,
    rc::Rc,
    sync::Arc,
    time::{Duration, Instant},
};
use tokio::sync::{Notify, mpsc, oneshot};

/// Interval at which pending queries are checked for expired deadlines.
const SWEEP_INTERVAL: Duration = Duration::from_millis(20);
/// Maximum number of result batches queued for the worker.
const CHANNEL_CAPACITY: usize = 65_536;

type StatusResult = Result<OnlineStatus, StatusError>;
type ResultBatch = Vec<(u64, StatusResult)>;
type PendingQueries = Rc<RefCell<HashMap<u64, (Instant, oneshot::Sender<StatusResult>)>>>;

/// Tracks the in-flight status queries of one worker.
pub(crate) struct StatusBatcher {
    presence: Arc<dyn PresenceStore>,
    inbox: Arc<dyn StatusReceiver>,
    pending: PendingQueries,
    /// Resumes the checks for expired deadlines, which pause while no query is pending.
    submitted: Rc<Notify>,
    next_ticket: Cell<u64>,
    dispatch_task: rt::task::JoinHandle<()>,
}

/// Sends query results from any thread to the worker thread. Every queued batch of results answers pending queries, so
/// the queue is never longer than the number of connections.
struct ResultSender(mpsc::Sender<ResultBatch>);

impl StatusReceiver for ResultSender {
    fn deliver_results(&self, answers: ResultBatch) {
        // A send error can be ignored. Either the worker has exited and its requests are gone, or it is stalled and its
        // requests will time out.
        let _ = self.0.try_send(answers);
    }
}

impl StatusBatcher {
    /// Creates a batcher and spawns its dispatch task on the current worker thread.
    pub(crate) fn open(presence: Arc<dyn PresenceStore>) -> StatusBatcher {
        let (inbox, answers) = mpsc::channel(CHANNEL_CAPACITY);
        let pending = PendingQueries::default();
        let submitted = Rc::new(Notify::new());
        let dispatch_task = rt::spawn(dispatch_results(Rc::clone(&pending), Rc::clone(&submitted), answers));
        StatusBatcher {
            presence,
            inbox: Arc::new(ResultSender(inbox)),
            pending,
            submitted,
            next_ticket: Cell::new(0),
            dispatch_task,
        }
    }

    /// Returns the client's status from a linearizable read.
    pub(crate) async fn status(&self, client_id: ClientId) -> StatusResult {
        let ticket = self.next_ticket.get();
        self.next_ticket.set(ticket.wrapping_add(1));
        let (reply, answer) = oneshot::channel();
        // Register the query first, because the result may arrive before `submit_status_query` returns.
        let far = Instant::now() + Duration::from_secs(60);
        self.pending.borrow_mut().insert(ticket, (far, reply));
        self.submitted.notify_one();
        let _entry = PendingQueryGuard { pending: &self.pending, ticket };
        match self.presence.submit_status_query(&client_id, ticket, &self.inbox) {
            None => self.presence.status(client_id).await,
            Some(until) => {
                if let Some((deadline, _)) = self.pending.borrow_mut().get_mut(&ticket) {
                    *deadline = until;
                }
                answer.await.unwrap_or(Err(StatusError::NotReady))
            }
        }
    }
}

impl Drop for StatusBatcher {
    fn drop(&mut self) {
        self.dispatch_task.abort();
    }
}

/// Removes a pending query when its request completes or is cancelled.
struct PendingQueryGuard<'a> {
    pending: &'a PendingQueries,
    ticket: u64,
}

impl Drop for PendingQueryGuard<'_> {
    fn drop(&mut self) {
        self.pending.borrow_mut().remove(&self.ticket);
    }
}

async fn dispatch_results(waiting: PendingQueries, submitted: Rc<Notify>, mut answers: mpsc::Receiver<ResultBatch>) {
    let mut is_idle = true;
    let mut sweep = tokio::time::interval(SWEEP_INTERVAL);
    sweep.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    loop {
        tokio::select! {
            biased;
            message = answers.recv() => {
                let Some(message) = message else { return };
                let mut waiting = waiting.borrow_mut();
                for (ticket, answer) in message {
                    if let Some((_, reply)) = waiting.remove(&ticket) {
                        let _ = reply.send(answer);
                    }
                }
            }
            () = submitted.notified(), if is_idle => is_idle = false,
            _ = sweep.tick(), if !is_idle => {
                let now = Instant::now();
                let mut waiting = waiting.borrow_mut();
                is_idle = waiting.is_empty();
                let over: Vec<u64> = waiting.iter().filter(|(_, (until, _))| *until <= now).map(|(t, _)| *t).collect();
                for ticket in over {
                    if let Some((_, reply)) = waiting.remove(&ticket) {
                        let _ = reply.send(Err(StatusError::NoQuorum));
                    }
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;
    use async_trait::async_trait;
    use parking_lot::Mutex;
    use rollcall_contracts::{ClaimError, ClaimGranted, RecordFuture};
    use rollcall_presence::ClaimDetails;
    use rollcall_types::{DisconnectReason, Epoch, LogIndex, PartitionId};

    type Asked = (u64, Arc<dyn StatusReceiver>);

    /// Keeps what it is asked; the test answers.
    #[derive(Default)]
    struct Held {
        asked: Mutex<Vec<Asked>>,
        patience: Duration,
    }

    #[async_trait]
    impl PresenceStore for Held {
        async fn claim(&self, _: ClaimDetails) -> Result<ClaimGranted, ClaimError> {
            Err(ClaimError::NotServing)
        }
        fn release(&self, _: ClientId, _: Epoch, _: DisconnectReason) -> RecordFuture {
            Box::pin(std::future::ready(Err(ClaimError::NotServing)))
        }
        async fn kick(&self, _: ClientId) -> Result<bool, ClaimError> {
            Err(ClaimError::NotServing)
        }
        async fn status(&self, _: ClientId) -> StatusResult {
            Err(StatusError::NotReady)
        }
        fn submit_status_query(&self, _: &ClientId, ticket: u64, inbox: &Arc<dyn StatusReceiver>) -> Option<Instant> {
            self.asked.lock().push((ticket, Arc::clone(inbox)));
            Some(Instant::now() + self.patience)
        }
        async fn wait_for_releases(&self, _: Duration) -> bool {
            true
        }
    }

    fn answer(index: u64) -> OnlineStatus {
        OnlineStatus { online: true, partition: PartitionId(0), index: LogIndex(index), epoch: None, node: None }
    }

    fn on_a_worker<F: Future<Output = ()>>(test: F) {
        actix_web::rt::System::new().block_on(test);
    }

    #[test]
    fn each_batched_query_gets_its_own_result() {
        on_a_worker(async {
            let store = Arc::new(Held { patience: Duration::from_secs(60), ..Held::default() });
            let batcher = StatusBatcher::open(store.clone());
            let id = ClientId::new("a").unwrap();
            let answering = async {
                while store.asked.lock().len() < 2 {
                    rt::task::yield_now().await;
                }
                let asked = std::mem::take(&mut *store.asked.lock());
                let answers = asked.iter().rev().map(|(ticket, _)| (*ticket, Ok(answer(*ticket + 100)))).collect();
                asked[0].1.deliver_results(answers);
            };
            let (first, second, ()) = tokio::join!(batcher.status(id.clone()), batcher.status(id), answering);
            assert_eq!((first.unwrap().index, second.unwrap().index), (LogIndex(100), LogIndex(101)));
            assert!(batcher.pending.borrow().is_empty());
        });
    }

    #[test]
    fn a_query_times_out_at_its_deadline_and_a_late_result_is_ignored() {
        on_a_worker(async {
            let store = Arc::new(Held { patience: Duration::from_millis(30), ..Held::default() });
            let batcher = StatusBatcher::open(store.clone());
            assert_eq!(batcher.status(ClientId::new("a").unwrap()).await, Err(StatusError::NoQuorum));
            let (ticket, inbox) = store.asked.lock().pop().unwrap();
            inbox.deliver_results(vec![(ticket, Ok(answer(1)))]);
            assert!(batcher.pending.borrow().is_empty());
        });
    }

    #[test]
    fn a_cancelled_request_leaks_no_state() {
        on_a_worker(async {
            let store = Arc::new(Held { patience: Duration::from_secs(60), ..Held::default() });
            let batcher = StatusBatcher::open(store);
            let given_up = tokio::time::timeout(Duration::from_millis(1), batcher.status(ClientId::new("a").unwrap()));
            assert!(given_up.await.is_err());
            assert!(batcher.pending.borrow().is_empty());
        });
    }
}
