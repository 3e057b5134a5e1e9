//! Limits the requests that unauthenticated callers make a node send to providers. The limit on failed logins does not
//! serve, because starting a flow and polling it are not failures.

use rollcall_contracts::SourceAddress;
use std::{collections::VecDeque, time::Duration};
use tokio::time::Instant;

const WINDOW: Duration = Duration::from_secs(1);
const REQUESTS_MAX: usize = 50;
const REQUESTS_PER_SOURCE_MAX: usize = 20;

#[derive(Default)]
pub(super) struct RequestRate(VecDeque<(Instant, SourceAddress)>);

impl RequestRate {
    pub(super) fn admit(&mut self, source: SourceAddress, now: Instant) -> bool {
        self.0.retain(|(at, _)| now < *at + WINDOW);
        let of_source = self.0.iter().filter(|(_, other)| *other == source).count();
        let is_admitted = self.0.len() < REQUESTS_MAX && of_source < REQUESTS_PER_SOURCE_MAX;
        self.0.extend(is_admitted.then_some((now, source)));
        is_admitted
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_address_cannot_use_the_whole_rate() {
        let mut rate = RequestRate::default();
        let now = Instant::now();
        let mut admitted = |host: u8, at| (0..100).filter(|_| rate.admit([127, 0, 0, host].into(), at)).count();
        assert_eq!([admitted(1, now), admitted(2, now), admitted(3, now), admitted(1, now + WINDOW)], [20, 20, 10, 20]);
    }
}
