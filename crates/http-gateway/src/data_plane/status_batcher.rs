//! Batches the status queries of one worker thread. A cross-thread wake-up costs more than the rest of a query, so the
//! presence store sends all results that are ready in one message. The worker then dispatches them to its requests on
//! its own thread.

use actix_web::rt;
use rollcall_contracts::{PresenceStore, StatusAnswer, StatusError, StatusInbox};
use rollcall_types::ClientId;
use std::{
    cell::{Cell, RefCell},
    collections::HashMap,
    rc::Rc,
    sync::Arc,
    time::{Duration, Instant},
};
use tokio::sync::{mpsc, oneshot};

/// Interval at which pending queries are checked for expired deadlines.
const SWEEP_EVERY: Duration = Duration::from_millis(20);
/// Maximum number of result batches queued for the worker.
const MESSAGES_MAX: usize = 65_536;

type Answer = Result<StatusAnswer, StatusError>;
type Answers = Vec<(u64, Answer)>;
type Waiting = Rc<RefCell<HashMap<u64, (Instant, oneshot::Sender<Answer>)>>>;

/// Tracks the in-flight status queries of one worker.
pub(crate) struct StatusBatcher {
    presence: Arc<dyn PresenceStore>,
    inbox: Arc<dyn StatusInbox>,
    waiting: Waiting,
    next: Cell<u64>,
    handing_out: rt::task::JoinHandle<()>,
}

/// Sends results from any thread to the worker. Each message completes pending queries, so the number of connections
/// bounds the queue length.
struct Inbox(mpsc::Sender<Answers>);

impl StatusInbox for Inbox {
    fn answers(&self, answers: Answers) {
        // Sending fails if the worker has exited, which ends its requests, or if it is stalled, in which case its
        // requests time out.
        let _ = self.0.try_send(answers);
    }
}

impl StatusBatcher {
    /// Creates a batcher and spawns its dispatch task on the current worker thread.
    pub(crate) fn open(presence: Arc<dyn PresenceStore>) -> StatusBatcher {
        let (inbox, answers) = mpsc::channel(MESSAGES_MAX);
        let waiting = Waiting::default();
        let handing_out = rt::spawn(hand_out(Rc::clone(&waiting), answers));
        StatusBatcher { presence, inbox: Arc::new(Inbox(inbox)), waiting, next: Cell::new(0), handing_out }
    }

    /// Returns the client's status from a linearizable read.
    pub(crate) async fn status(&self, client_id: ClientId) -> Answer {
        let ticket = self.next.get();
        self.next.set(ticket.wrapping_add(1));
        let (reply, answer) = oneshot::channel();
        // Register the query first, because the result may arrive before `ask` returns.
        let far = Instant::now() + Duration::from_secs(60);
        self.waiting.borrow_mut().insert(ticket, (far, reply));
        let _entry = Entry { waiting: &self.waiting, ticket };
        match self.presence.ask(&client_id, ticket, &self.inbox) {
            None => self.presence.status(client_id).await,
            Some(until) => {
                if let Some((deadline, _)) = self.waiting.borrow_mut().get_mut(&ticket) {
                    *deadline = until;
                }
                answer.await.unwrap_or(Err(StatusError::NotReady))
            }
        }
    }
}

impl Drop for StatusBatcher {
    fn drop(&mut self) {
        self.handing_out.abort();
    }
}

/// Removes a pending query when its request completes or is cancelled.
struct Entry<'a> {
    waiting: &'a Waiting,
    ticket: u64,
}

impl Drop for Entry<'_> {
    fn drop(&mut self) {
        self.waiting.borrow_mut().remove(&self.ticket);
    }
}

async fn hand_out(waiting: Waiting, mut answers: mpsc::Receiver<Answers>) {
    let mut sweep = tokio::time::interval(SWEEP_EVERY);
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
            _ = sweep.tick() => {
                let now = Instant::now();
                let mut waiting = waiting.borrow_mut();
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
    use rollcall_contracts::{ClaimError, ClaimGranted, Recorded};
    use rollcall_presence::ClaimDetails;
    use rollcall_types::{DisconnectReason, Epoch, LogIndex, PartitionId};

    type Asked = (u64, Arc<dyn StatusInbox>);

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
        fn release(&self, _: ClientId, _: Epoch, _: DisconnectReason) -> Recorded {
            Box::pin(std::future::ready(Err(ClaimError::NotServing)))
        }
        async fn kick(&self, _: ClientId) -> Result<bool, ClaimError> {
            Err(ClaimError::NotServing)
        }
        async fn status(&self, _: ClientId) -> Answer {
            Err(StatusError::NotReady)
        }
        fn ask(&self, _: &ClientId, ticket: u64, inbox: &Arc<dyn StatusInbox>) -> Option<Instant> {
            self.asked.lock().push((ticket, Arc::clone(inbox)));
            Some(Instant::now() + self.patience)
        }
        async fn released(&self, _: Duration) -> bool {
            true
        }
    }

    fn answer(index: u64) -> StatusAnswer {
        StatusAnswer { online: true, partition: PartitionId(0), index: LogIndex(index), epoch: None, node: None }
    }

    fn on_a_worker<F: Future<Output = ()>>(test: F) {
        actix_web::rt::System::new().block_on(test);
    }

    #[test]
    fn each_question_gets_its_own_answer_out_of_one_message() {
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
                asked[0].1.answers(answers);
            };
            let (first, second, ()) = tokio::join!(batcher.status(id.clone()), batcher.status(id), answering);
            assert_eq!((first.unwrap().index, second.unwrap().index), (LogIndex(100), LogIndex(101)));
            assert!(batcher.waiting.borrow().is_empty());
        });
    }

    #[test]
    fn a_question_without_an_answer_ends_at_its_deadline_and_a_late_answer_counts_no_more() {
        on_a_worker(async {
            let store = Arc::new(Held { patience: Duration::from_millis(30), ..Held::default() });
            let batcher = StatusBatcher::open(store.clone());
            assert_eq!(batcher.status(ClientId::new("a").unwrap()).await, Err(StatusError::NoQuorum));
            let (ticket, inbox) = store.asked.lock().pop().unwrap();
            inbox.answers(vec![(ticket, Ok(answer(1)))]);
            assert!(batcher.waiting.borrow().is_empty());
        });
    }

    #[test]
    fn a_request_that_is_given_up_leaves_nothing_behind() {
        on_a_worker(async {
            let store = Arc::new(Held { patience: Duration::from_secs(60), ..Held::default() });
            let batcher = StatusBatcher::open(store);
            let given_up = tokio::time::timeout(Duration::from_millis(1), batcher.status(ClientId::new("a").unwrap()));
            assert!(given_up.await.is_err());
            assert!(batcher.waiting.borrow().is_empty());
        });
    }
}
