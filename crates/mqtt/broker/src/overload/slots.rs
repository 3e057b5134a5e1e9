//! A semaphore whose size can change while permits are held.

use parking_lot::Mutex;
use tokio::sync::{Semaphore, SemaphorePermit};

pub(super) struct Slots {
    semaphore: Semaphore,
    size: Mutex<Size>,
}

struct Size {
    limit: usize,
    /// Free and held permits. It exceeds the limit until enough held ones are released.
    permits: usize,
}

pub(super) struct Slot<'a>(&'a Slots);

impl Slots {
    pub(super) fn new(limit: usize) -> Self {
        Slots { semaphore: Semaphore::new(limit), size: Mutex::new(Size { limit, permits: limit }) }
    }

    pub(super) fn try_acquire(&self) -> Option<Slot<'_>> {
        self.semaphore.try_acquire().ok().map(|permit| self.hold(permit))
    }

    pub(super) async fn acquire(&self) -> Option<Slot<'_>> {
        self.semaphore.acquire().await.ok().map(|permit| self.hold(permit))
    }

    fn hold(&self, permit: SemaphorePermit<'_>) -> Slot<'_> {
        permit.forget();
        Slot(self)
    }

    pub(super) fn in_use(&self) -> usize {
        self.size.lock().permits.saturating_sub(self.semaphore.available_permits())
    }

    pub(super) fn set_limit(&self, limit: usize) {
        let mut size = self.size.lock();
        self.semaphore.add_permits(limit.saturating_sub(size.permits));
        let removed = self.semaphore.forget_permits(size.permits.saturating_sub(limit));
        *size = Size { limit, permits: size.permits.max(limit) - removed };
    }
}

impl Drop for Slot<'_> {
    fn drop(&mut self) {
        let mut size = self.0.size.lock();
        if size.permits > size.limit {
            size.permits -= 1;
        } else {
            self.0.semaphore.add_permits(1);
        }
    }
}
