//! Compares the alerts of one rule with the oracle's expectations, and counts the cases.

use super::oracle::{CLOCK_TOLERANCE, Expectation};
use super::spans::{Span, span};
use crate::fleet::alerts::Ms;

#[derive(Default)]
pub(super) struct Tally {
    pub(super) alerts: usize,
    /// The start of each case that had to raise an alert.
    pub(super) required: Vec<Ms>,
    /// The start of each case that had to raise none.
    pub(super) forbidden: Vec<Ms>,
    pub(super) in_margin: usize,
}

impl Tally {
    /// `alerts` are the periods in which one device or site had an alert. The rule was deleted after `end`.
    pub(super) fn check(&mut self, expected: &Expectation, alerts: &[Span], end: Ms) -> Result<(), String> {
        let required = expected.required.iter().map(|it| span(it.start, it.end.min(end) - CLOCK_TOLERANCE));
        let required: Vec<_> = required.filter(|it| it.length() > 0).collect();
        self.alerts += alerts.len();

        for case in expected.cases.iter().filter(|case| case.since < end) {
            match case.allowed {
                None => self.forbidden.push(case.since),
                Some(allowed) if required.iter().any(|it| allowed.covers(*it)) => self.required.push(case.since),
                Some(allowed) => self.in_margin += usize::from(allowed.start < end),
            }
        }

        if let Some(period) = required.iter().find(|it| !alerts.iter().any(|alert| alert.covers(**it))) {
            return Err(format!("no alert covers {period:?}"));
        }

        for (index, alert) in alerts.iter().enumerate() {
            let mut allowed = expected.cases.iter().filter_map(|case| case.allowed);
            if !allowed.any(|it| span(it.start - CLOCK_TOLERANCE, it.end + CLOCK_TOLERANCE).covers(*alert)) {
                return Err(format!("{alert:?} is unfounded, raised early or cleared late"));
            }

            let is_in = |it: Span| span(it.start + CLOCK_TOLERANCE, it.end - CLOCK_TOLERANCE).has(alert.start);
            if expected.grace.is_some_and(is_in) {
                return Err(format!("{alert:?} is raised in the grace period"));
            }

            if alerts[..index].iter().any(|other| other.start < alert.end && alert.start < other.end) {
                return Err(format!("{alert:?} overlaps another alert"));
            }
        }

        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::super::{device::Attempt, oracle, schedule::FaultKind, timeline::Fault, timeline::Timeline};
    use super::*;

    fn seconds((start, end): (Ms, Ms)) -> Span {
        span(start * 1_000, end * 1_000)
    }

    fn visit(period: (Ms, Ms)) -> Attempt {
        let it = seconds(period);
        Attempt { dialed: it.start, served: Some(it), has_left: true, closed: it.end, ..Attempt::default() }
    }

    fn accepts(expected: &Expectation, alerts: &[(Ms, Ms)]) -> bool {
        let alerts: Vec<_> = alerts.iter().copied().map(seconds).collect();
        Tally::default().check(expected, &alerts, 100_000).is_ok()
    }

    #[test]
    fn the_oracle_rejects_missing_early_late_repeated_and_unfounded_alerts() {
        let calm = Timeline::new(Vec::new(), Vec::new());
        let absent = [(0, 10), (40, 60), (69, 100)].map(visit);
        let flaps = [(0, 10), (11, 19), (20, 20), (21, 100)].map(visit);
        for expected in [
            oracle::offline(&calm, &absent),
            oracle::share(&calm, &[absent.as_slice()]),
            oracle::silent(&calm, &[Attempt { publishes: vec![seconds((40, 40))], ..visit((10, 44)) }]),
            oracle::flapping(&calm, &flaps, 3, 21_000),
        ] {
            assert!(accepts(&expected, &[(20, 40)]) && accepts(&expected, &[(25, 40)]), "{expected:?}");
            assert!(!accepts(&expected, &[]), "{expected:?}");

            for wrong in [(19, 40), (26, 40), (20, 39), (20, 46)] {
                assert!(!accepts(&expected, &[wrong]), "{wrong:?}: {expected:?}");
            }

            for extra in [(21, 40), (68, 69)] {
                assert!(!accepts(&expected, &[(20, 40), extra]), "{extra:?}: {expected:?}");
            }
        }
    }

    #[test]
    fn the_oracle_rejects_an_alert_for_a_device_that_returns_promptly_after_a_stop() {
        let down = seconds((10, 40));
        let stop = Fault { kind: FaultKind::Stop, nodes: vec![0], whole: down, down };
        let timeline = Timeline::new(vec![stop], vec![9_900, 40_100]);
        let expected = oracle::offline(&timeline, &[Attempt { has_left: false, ..visit((0, 10)) }, visit((45, 100))]);
        assert!(accepts(&expected, &[]) && !accepts(&expected, &[(41, 45)]));
    }
}
