//! The verdict: compares what the devices did with what the backend and the status query observed. It does no I/O.

use super::records::{DeviceRecord, State};
use serde::Serialize;
use std::ops::Range;

const EXAMPLES_MAX: usize = 5;

/// What the backend has received from one device.
#[derive(Clone, Debug, Default)]
pub(super) struct Observed {
    /// The last message on the status topic.
    pub(super) online: Option<bool>,
    /// The retained message of that topic, as a new subscriber receives it.
    pub(super) retained: Option<bool>,
    pub(super) retained_unavailable: bool,
    /// One more than the highest number received.
    next: u64,
    /// The missing numbers below `next`.
    gaps: Vec<Range<u64>>,
    duplicates: u64,
    reordered: u64,
}

impl Observed {
    /// QoS 1 allows duplicates, so only the first arrival of a number must be in order.
    pub(super) fn record_number(&mut self, number: u64) {
        if number >= self.next {
            self.gaps.extend((number > self.next).then_some(self.next..number));
            self.next = number.saturating_add(1);
        } else if let Some(index) = self.gaps.iter().position(|gap| gap.contains(&number)) {
            let gap = self.gaps.swap_remove(index);
            self.gaps.extend([gap.start..number, number + 1..gap.end].into_iter().filter(|rest| !rest.is_empty()));
            self.reordered += 1;
        } else {
            self.duplicates += 1;
        }
    }

    fn missing_below(&self, end: u64) -> u64 {
        let in_gaps: u64 = self.gaps.iter().map(|gap| gap.end.min(end).saturating_sub(gap.start)).sum();
        in_gaps + end.saturating_sub(self.next)
    }
}

/// The violations of one check.
#[derive(Debug, Default, Serialize)]
pub(super) struct Violations {
    pub(super) count: u64,
    /// The numbers of the first affected devices.
    pub(super) examples: Vec<u32>,
}

impl Violations {
    fn add(&mut self, device: u32, count: impl Into<u64>) {
        let count = count.into();
        self.count += count;
        if count > 0 && self.examples.len() < EXAMPLES_MAX {
            self.examples.push(device);
        }
    }
}

#[derive(Debug, Default, Serialize)]
pub(super) struct Verdict {
    pub(super) online: u32,
    pub(super) offline: u32,
    pub(super) acknowledged: u64,
    pub(super) duplicates: u64,
    not_connected: Violations,
    status_unavailable: Violations,
    wrong_status_query: Violations,
    wrong_status_topic: Violations,
    wrong_retained_status: Violations,
    sessions_lost: Violations,
    lost: Violations,
    reordered: Violations,
}

impl Verdict {
    /// All slices are indexed by device number. `queried` is shorter than the others if a status query failed.
    pub(super) fn new(devices: &[DeviceRecord], observed: &[Observed], queried: &[bool]) -> Verdict {
        let mut verdict = Verdict::default();
        for (number, (device, observed)) in (0..).zip(devices.iter().zip(observed)) {
            verdict.acknowledged += device.acknowledged;
            verdict.duplicates += observed.duplicates;
            verdict.lost.add(number, observed.missing_below(device.acknowledged));
            verdict.reordered.add(number, observed.reordered);
            verdict.sessions_lost.add(number, device.sessions_lost);

            let online = match device.state {
                State::Online | State::FinishedOnline => true,
                State::FinishedOffline => false,
                // Either status can be correct while a CONNECT is in flight.
                State::Connecting | State::Reconnecting | State::Rejected | State::Removed => {
                    verdict.not_connected.add(number, true);
                    continue;
                }
            };

            verdict.online += u32::from(online);
            verdict.offline += u32::from(!online);
            verdict.wrong_status_topic.add(number, observed.online != Some(online));
            verdict
                .wrong_retained_status
                .add(number, !observed.retained_unavailable && observed.retained != Some(online));

            let reported = queried.get(number as usize);
            verdict.wrong_status_query.add(number, reported == Some(&!online));
            verdict.status_unavailable.add(number, reported.is_none() || observed.retained_unavailable);
        }

        verdict
    }

    pub(super) fn has_missing_messages(&self) -> bool {
        self.lost.count > 0 || self.wrong_status_topic.count > 0
    }

    pub(super) fn checks(&self) -> [(&'static str, &Violations); 8] {
        [
            ("devices not connected", &self.not_connected),
            ("status unavailable", &self.status_unavailable),
            ("wrong status query", &self.wrong_status_query),
            ("wrong status topic", &self.wrong_status_topic),
            ("wrong retained status", &self.wrong_retained_status),
            ("sessions lost", &self.sessions_lost),
            ("messages lost", &self.lost),
            ("messages out of order", &self.reordered),
        ]
    }

    /// Describes each failed check. A run without messages proves nothing, so it fails too.
    pub(super) fn failures(&self) -> Vec<String> {
        let failed = self.checks().into_iter().filter(|(_, violations)| violations.count > 0);
        let empty = (self.acknowledged == 0).then(|| "no message was acknowledged".to_owned());
        failed.map(|(name, violations)| format!("{name}: {}", violations.count)).chain(empty).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn of_messages(acknowledged: u64, received: &[u64]) -> Verdict {
        let mut observed = Observed { online: Some(true), retained: Some(true), ..Observed::default() };
        received.iter().for_each(|number| observed.record_number(*number));
        Verdict::new(
            &[DeviceRecord { state: State::FinishedOnline, acknowledged, ..DeviceRecord::default() }],
            &[observed],
            &[true],
        )
    }

    fn of_status(state: State, topic: Option<bool>, queried: &[bool]) -> Vec<String> {
        let observed =
            Observed { online: topic, retained: Some(state == State::FinishedOnline), next: 1, ..Observed::default() };
        Verdict::new(&[DeviceRecord { state, acknowledged: 1, ..DeviceRecord::default() }], &[observed], queried)
            .failures()
    }

    #[test]
    fn duplicates_and_an_unacknowledged_message_pass() {
        let verdict = of_messages(3, &[0, 1, 2, 1, 2, 3]);
        assert_eq!((verdict.failures(), verdict.duplicates), (vec![], 2));
    }

    #[test]
    fn a_missing_number_fails_wherever_it_is() {
        for received in [&[1, 2][..], &[0, 2], &[0, 1], &[0, 0, 2], &[0, 1, 3], &[0, 1, u64::MAX]] {
            assert_eq!(of_messages(3, received).failures(), ["messages lost: 1"], "{received:?}");
        }
    }

    #[test]
    fn a_late_number_is_out_of_order_but_not_lost() {
        assert_eq!(of_messages(3, &[0, 2, 1, 1]).failures(), ["messages out of order: 1"]);
        assert_eq!(of_messages(5, &[4, 2]).failures(), ["messages lost: 3", "messages out of order: 1"]);
    }

    #[test]
    fn a_wrong_or_missing_status_fails() {
        for (state, online) in [(State::FinishedOnline, true), (State::FinishedOffline, false)] {
            assert!(of_status(state, Some(online), &[online]).is_empty());
            assert_eq!(of_status(state, Some(online), &[!online]), ["wrong status query: 1"]);
            assert_eq!(of_status(state, Some(online), &[]), ["status unavailable: 1"]);
            assert_eq!(of_status(state, Some(!online), &[online]), ["wrong status topic: 1"]);
            assert_eq!(of_status(state, None, &[online]), ["wrong status topic: 1"]);
        }
    }

    #[test]
    fn a_device_that_does_not_return_fails_even_if_it_is_reported_offline() {
        for state in [State::Connecting, State::Reconnecting, State::Rejected] {
            assert_eq!(of_status(state, Some(false), &[false]), ["devices not connected: 1"]);
        }
    }

    #[test]
    fn a_retained_status_that_was_not_read_is_unavailable_and_not_wrong() {
        let device = DeviceRecord { state: State::FinishedOnline, acknowledged: 1, sessions_lost: 0, connects: 1 };
        let observed = Observed { online: Some(true), retained_unavailable: true, next: 1, ..Observed::default() };
        assert_eq!(Verdict::new(&[device], &[observed], &[true]).failures(), ["status unavailable: 1"]);
    }

    #[test]
    fn a_stale_retained_status_and_a_lost_session_fail() {
        let device = DeviceRecord { state: State::FinishedOnline, acknowledged: 1, sessions_lost: 1, connects: 2 };
        for retained in [None, Some(false)] {
            let observed = Observed { online: Some(true), retained, next: 1, ..Observed::default() };
            let failures = Verdict::new(&[device], &[observed], &[true]).failures();
            assert_eq!(failures, ["wrong retained status: 1", "sessions lost: 1"]);
        }
    }

    #[test]
    fn a_run_without_messages_fails() {
        assert_eq!(of_messages(0, &[]).failures(), ["no message was acknowledged"]);
    }
}
