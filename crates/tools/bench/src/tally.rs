//! Counts the responses, errors and latencies of `rollcall bench status`.

use super::latency::Latencies;
use rollcall_client::http::ExchangeError;
use rollcall_terminal::failure::Failure;
use std::{collections::BTreeMap, time::Duration};

/// Longer response bodies are not searched for `true` or `false`.
const MAX_BODY_BYTES: usize = 256;

/// The online status found in a response body.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum BodyStatus {
    True,
    False,
    Other,
}

impl BodyStatus {
    /// Searches the body for `true` or `false`, so that both `true` and `{"online":true}` are recognized.
    pub(crate) fn from_body(body: &[u8]) -> BodyStatus {
        let holds = |word: &[u8]| body.windows(word.len()).any(|window| window == word);
        if body.len() > MAX_BODY_BYTES {
            BodyStatus::Other
        } else if holds(b"true") {
            BodyStatus::True
        } else if holds(b"false") {
            BodyStatus::False
        } else {
            BodyStatus::Other
        }
    }

    /// Returns this status as `[true, false, other]` counts.
    pub(crate) fn counts(self) -> [u64; 3] {
        let mut counts = [0; 3];
        counts[self as usize] = 1;
        counts
    }

    /// Returns the `[true, false, other]` counts for the ids in a batch response.
    pub(crate) fn counts_in_batch(body: &[u8]) -> [u64; 3] {
        let count = |wanted: &[u8]| body.windows(wanted.len()).filter(|window| *window == wanted).count() as u64;
        match [count(b"\"online\":true"), count(b"\"online\":false"), 0] {
            [0, 0, _] => BodyStatus::Other.counts(),
            counts => counts,
        }
    }

    fn name(self) -> &'static str {
        match self {
            BodyStatus::True => "true",
            BodyStatus::False => "false",
            BodyStatus::Other => "other",
        }
    }
}

/// Counts and latencies for the measurement period, excluding the warm-up.
#[derive(Debug)]
pub(crate) struct Tally {
    pub(crate) latencies: Latencies,
    pub(crate) codes: BTreeMap<u16, u64>,
    body_counts: [u64; 3],
    pub(crate) errors: BTreeMap<&'static str, u64>,
    /// Number of times that a connection had to be reopened.
    pub(crate) reconnects: u64,
    /// The number of scheduled queries for which no connection became free before the measurement ended.
    pub(crate) not_started: u64,
}

impl Tally {
    pub(crate) fn new() -> Result<Tally, Failure> {
        Ok(Tally {
            latencies: Latencies::new()?,
            codes: BTreeMap::new(),
            body_counts: [0; 3],
            errors: BTreeMap::new(),
            reconnects: 0,
            not_started: 0,
        })
    }

    /// Records one response. `said` holds how many clients it reported as online, as offline and as neither.
    pub(crate) fn record_response(&mut self, status: u16, said: [u64; 3], latency: Duration) {
        self.latencies.record(latency);
        *self.codes.entry(status).or_default() += 1;
        if status == 200 {
            self.body_counts.iter_mut().zip(said).for_each(|(sum, more)| *sum += more);
        }
    }

    pub(crate) fn record_error(&mut self, error: &ExchangeError) {
        *self.errors.entry(error.name()).or_default() += 1;
    }

    /// Returns the number of complete responses, with any HTTP status.
    pub(crate) fn response_count(&self) -> u64 {
        self.codes.values().sum()
    }

    /// Returns how many ids were reported as `true`, `false` or `other` in HTTP 200 responses.
    pub(crate) fn bodies(&self) -> BTreeMap<&'static str, u64> {
        [BodyStatus::True, BodyStatus::False, BodyStatus::Other]
            .into_iter()
            .map(|said| (said.name(), self.body_counts[said as usize]))
            .collect()
    }
}

#[cfg(test)]
mod tests {
    use super::BodyStatus;

    #[test]
    fn answers_of_rollcall_and_its_peers_are_told_apart() {
        for (body, said) in [
            (&b"{\"online\":true}"[..], BodyStatus::True),
            (b"{\"online\":false}", BodyStatus::False),
            (b"true", BodyStatus::True),
            (b"false\n", BodyStatus::False),
            (b"{\"kvs\":[]}", BodyStatus::Other),
            (b"", BodyStatus::Other),
        ] {
            assert_eq!(BodyStatus::from_body(body), said, "{body:?}");
        }
        assert_eq!(BodyStatus::from_body(&b"true".repeat(100)), BodyStatus::Other);
    }

    #[test]
    fn each_id_of_a_batch_is_counted() {
        let body = br#"{"results":[{"client_id":"true","online":true},{"online":false},{"online":false}]}"#;
        assert_eq!(BodyStatus::counts_in_batch(body), [1, 2, 0]);
        assert_eq!(BodyStatus::counts_in_batch(b"{}"), [0, 0, 1]);
        assert_eq!(BodyStatus::False.counts(), [0, 1, 0]);
    }
}
