//! Fake retained messages, in pages.

use async_trait::async_trait;
use rollcall_contracts::{
    RetainError, RetainedCursor, RetainedListing, RetainedPage, RetainedPosition, RetainedPublisher, RetainedReadError,
    RetainedStore, TopicSelection,
};
use rollcall_types::{Message, PartitionId};
use std::{
    sync::{
        Arc, Mutex,
        atomic::{AtomicBool, AtomicUsize, Ordering},
    },
    time::Duration,
};
use tokio::sync::{oneshot, watch};

/// As much of matching as these tests need: an exact topic, or all that begins alike.
fn begins_as(filter: &str, topic: &str) -> bool {
    filter.strip_suffix('#').map_or(filter == topic, |prefix| topic.starts_with(prefix))
}

/// Keeps messages in order of their arrival, and answers in pages of two. May refuse, and may fail to answer at first.
#[derive(Default)]
pub(crate) struct FakeRetained {
    pub(crate) kept: Mutex<Vec<Arc<Message>>>,
    pub(crate) refuse: Mutex<Option<RetainError>>,
    pub(crate) failures: AtomicUsize,
    /// When there is one, the next message waits for it before it is kept or refused.
    pub(crate) kept_late: Mutex<Option<oneshot::Receiver<()>>>,
    /// When there is one, the next page waits for it once it is read.
    pub(crate) late: Mutex<Option<oneshot::Receiver<()>>>,
    /// Says of all messages that they were kept just now.
    pub(crate) just_kept: AtomicBool,
    pub(crate) candidates: Mutex<Option<Vec<PartitionId>>>,
    /// Tells at once if it has no messages.
    pub(crate) is_local: AtomicBool,
    /// Pages that were answered.
    pub(crate) pages: watch::Sender<usize>,
}

#[async_trait]
impl RetainedStore for FakeRetained {
    fn count_in_led_partitions(&self) -> u64 {
        self.kept.lock().unwrap().len() as u64
    }

    async fn store_message(&self, message: Arc<Message>, publisher: RetainedPublisher<'_>) -> Result<(), RetainError> {
        let late = self.kept_late.lock().unwrap().take();
        if let Some(late) = late {
            late.await.unwrap();
        }
        self.store_in_background(message, publisher)
    }

    async fn list(
        &self,
        _: TopicSelection<'_>,
        _: Option<RetainedCursor>,
        _: usize,
    ) -> Result<RetainedListing, RetainedReadError> {
        unreachable!("only the management API lists messages")
    }

    async fn count_selected(&self, _: TopicSelection<'_>) -> Result<u64, RetainedReadError> {
        unreachable!("only the management API counts messages")
    }

    async fn flush(&self, _: Option<&str>) {}

    fn store_in_background(&self, message: Arc<Message>, _: RetainedPublisher<'_>) -> Result<(), RetainError> {
        match *self.refuse.lock().unwrap() {
            Some(error) => Err(error),
            None => {
                self.kept.lock().unwrap().push(message);
                Ok(())
            }
        }
    }

    fn has_no_match_now(&self, _: &str) -> bool {
        self.is_local.load(Ordering::SeqCst) && self.kept.lock().unwrap().is_empty()
    }

    async fn candidate_partitions(&self, _: &str) -> Option<Vec<PartitionId>> {
        self.candidates.lock().unwrap().clone()
    }

    async fn matching(&self, filter: &str, from: RetainedPosition) -> Result<RetainedPage, RetainedReadError> {
        let fails = |left: usize| left.checked_sub(1);
        if self.failures.try_update(Ordering::SeqCst, Ordering::SeqCst, fails).is_ok() {
            return Err(RetainedReadError::NoQuorum);
        }

        let page = self.page(filter, &from);
        let late = self.late.lock().unwrap().take();
        if let Some(late) = late {
            late.await.unwrap();
        }

        self.pages.send_modify(|pages| *pages += 1);
        Ok(page)
    }
}

impl FakeRetained {
    fn page(&self, filter: &str, from: &RetainedPosition) -> RetainedPage {
        let kept = self.kept.lock().unwrap();
        let pages: Vec<_> = kept.chunks(2).collect();
        let page = pages.get(usize::from(from.partition.0)).copied().unwrap_or_default();

        let is_last = |m: &Arc<Message>| RetainedPosition::after_topic(from.partition, &m.topic) == *from;
        let rest = &page[page.iter().rposition(is_last).map_or(0, |place| place + 1)..];
        let messages: Vec<_> = rest.iter().filter(|m| begins_as(filter, &m.topic)).map(|m| Message::clone(m)).collect();
        let recent = match self.just_kept.load(Ordering::SeqCst) {
            true => (0..messages.len()).map(|place| (place, Duration::ZERO)).collect(),
            false => Vec::new(),
        };

        let following = PartitionId(from.partition.0 + 1);
        let next = usize::from(following.0) < pages.len();
        RetainedPage { messages, recent, next: next.then_some(RetainedPosition { partition: following, within: None }) }
    }
}
