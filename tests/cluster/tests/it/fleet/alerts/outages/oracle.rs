//! Derives from the devices' observations when an alert may be open and when it must be. It reads no client event.

use super::device::{Attempt, PUBLISH_INTERVAL};
use super::spans::{NEVER, Span, gaps, overlap, span};
use super::timeline::{THRESHOLD, Timeline};
use crate::fleet::alerts::Ms;

/// The tolerance between the test's clock and the timestamps of events.
pub(super) const CLOCK_TOLERANCE: Ms = 250;

/// One absence, silence or series of disconnects.
#[derive(Debug)]
pub(super) struct Case {
    pub(super) since: Ms,
    /// `None` if it must raise no alert.
    pub(super) allowed: Option<Span>,
}

/// What one rule implies for one device or site.
#[derive(Debug, Default)]
pub(super) struct Expectation {
    pub(super) cases: Vec<Case>,
    /// One alert must cover each of these, unless it is empty.
    pub(super) required: Vec<Span>,
    /// No alert may be raised in this period.
    pub(super) grace: Option<Span>,
}

fn possibly_offline(attempts: &[Attempt]) -> Vec<Span> {
    let mut served: Vec<_> = attempts.iter().filter_map(|attempt| attempt.served).collect();
    // A first attempt that fails can create the record.
    served.extend(attempts.first().filter(|first| first.served.is_none()).map(|it| span(it.dialed, it.dialed)));
    gaps(&served)
}

fn certainly_offline(timeline: &Timeline, attempts: &[Attempt]) -> Vec<Span> {
    let known = attempts.iter().skip_while(|attempt| attempt.served.is_none());
    gaps(&known.map(|attempt| span(attempt.dialed, timeline.latest_end(attempt))).collect::<Vec<_>>())
}

/// For a condition that must last for the threshold. `latest_clear` gets the time at which it ended.
fn lasting(timeline: &Timeline, possible: &[Span], certain: &[Span], latest_clear: impl Fn(Ms) -> Ms) -> Expectation {
    let case = |period: &Span| {
        let due = timeline.earliest_raise(period.start);
        let allowed = (due <= period.end + CLOCK_TOLERANCE).then(|| span(due, latest_clear(period.end)));
        Case { since: period.start, allowed }
    };
    let required = certain.iter().map(|period| span(timeline.latest_raise(period.start), period.end)).collect();
    Expectation { cases: possible.iter().map(case).collect(), required, grace: timeline.grace() }
}

pub(super) fn offline(timeline: &Timeline, attempts: &[Attempt]) -> Expectation {
    lasting(timeline, &possibly_offline(attempts), &certainly_offline(timeline, attempts), |connack| connack)
}

/// For an online share below 50 %.
pub(super) fn share(timeline: &Timeline, devices: &[&[Attempt]]) -> Expectation {
    let possible: Vec<_> = devices.iter().copied().flat_map(possibly_offline).collect();
    let certain: Vec<_> = devices.iter().flat_map(|attempts| certainly_offline(timeline, attempts)).collect();
    let majority = devices.len() / 2 + 1;
    let mut possible = overlap(majority, &possible);
    // The samples can miss a short recovery.
    possible.extend(gaps(&possible).into_iter().filter(|gap| gap.end <= timeline.latest(gap.start)));
    lasting(timeline, &overlap(1, &possible), &overlap(majority, &certain), |end| timeline.latest(end))
}

pub(super) fn silent(timeline: &Timeline, attempts: &[Attempt]) -> Expectation {
    let mut expectation = Expectation { grace: timeline.grace(), ..Expectation::default() };
    for (index, attempt) in attempts.iter().enumerate() {
        let end = if timeline.was_cut(attempt) { attempt.closed } else { timeline.latest_end(attempt) };

        // A connection that ends without a publish continues the silence of the earlier ones.
        if attempt.publishes.is_empty() && !timeline.was_unreachable(attempt) {
            let due = earliest_start_of_silence(timeline, &attempts[..=index]) + THRESHOLD;
            if due <= end + CLOCK_TOLERANCE {
                let closed = attempt.served.map_or(attempt.dialed, |served| served.end);
                let allowed = span(due.max(closed), end_of_silence(timeline, &attempts[index..], end));
                expectation.cases.push(Case { since: attempt.dialed, allowed: Some(allowed) });
            }
        }

        let Some(served) = attempt.served else { continue };
        let mut marks = vec![span(attempt.dialed, served.start)];
        marks.extend_from_slice(&attempt.publishes);
        marks.push(span(served.end, end));

        for pair in marks.windows(2) {
            let possible = span(pair[0].start, pair[1].end);

            // The usual pause between two publishes is no case.
            if possible.length() < PUBLISH_INTERVAL.as_millis() as Ms + 1_000 {
                continue;
            }

            let allowed = (possible.length() + CLOCK_TOLERANCE >= THRESHOLD).then(|| {
                let cleared = end_of_silence(timeline, &attempts[index..], possible.end);
                span(timeline.earliest_raise(possible.start), cleared)
            });
            expectation.cases.push(Case { since: possible.start, allowed });
            expectation.required.push(span(timeline.latest_raise(pair[0].end), pair[1].start));
        }
    }

    expectation
}

/// A node that fails may not report a publish.
fn reported_publishes(timeline: &Timeline, attempt: &Attempt) -> Vec<Span> {
    let until = if timeline.was_released(attempt) { NEVER } else { attempt.served.map_or(0, |served| served.end) };
    attempt.publishes.iter().copied().filter(|publish| timeline.latest(publish.end) <= until).collect()
}

/// Returns the time of the last publish, plus the longest absence since then.
fn earliest_start_of_silence(timeline: &Timeline, attempts: &[Attempt]) -> Ms {
    let published = attempts.iter().rev().find_map(|attempt| reported_publishes(timeline, attempt).pop());
    let since = published.map_or(attempts[0].dialed, |publish| publish.start);
    let absences = certainly_offline(timeline, attempts).into_iter().filter(|it| it.start >= since && it.end < NEVER);
    since + absences.map(Span::length).max().unwrap_or(0)
}

/// Returns when a publish or a long absence has cleared a silent alert at the latest.
fn end_of_silence(timeline: &Timeline, attempts: &[Attempt], from: Ms) -> Ms {
    let published = attempts.iter().flat_map(|it| reported_publishes(timeline, it)).find(|it| it.end >= from);
    let absent = certainly_offline(timeline, attempts).into_iter().find(|it| timeline.latest_raise(it.start) < it.end);
    let resolved = published.map_or(NEVER, |publish| timeline.latest(publish.end));
    resolved.min(absent.map_or(NEVER, |absence| timeline.latest_raise(absence.start)))
}

pub(super) fn flapping(timeline: &Timeline, attempts: &[Attempt], count: usize, window: Ms) -> Expectation {
    // The periods in which each disconnect is in the window.
    let mut possible = Vec::new();
    let mut certain = Vec::new();
    for attempt in attempts.iter().filter(|attempt| !timeline.was_cut(attempt) && !timeline.was_unreachable(attempt)) {
        let earliest = attempt.served.map_or(attempt.dialed, |it| it.end);
        let latest = timeline.latest_end(attempt);
        possible.push(span(earliest, timeline.latest(latest + window)));
        if timeline.was_released(attempt) && !timeline.is_near_recovery(latest) {
            certain.push(span(timeline.latest(latest), earliest + window));
        }
    }

    let open = |periods: &[Span]| -> Vec<Span> {
        let raises = overlap(count, periods);
        let from_raise = |held: Span| raises.iter().find(|it| held.has(it.start)).map(|it| span(it.start, held.end));
        overlap(count / 2 + 1, periods).into_iter().filter_map(from_raise).collect()
    };

    let allowed = open(&possible);
    let mut cases: Vec<_> = allowed.iter().map(|it| Case { since: it.start, allowed: Some(*it) }).collect();
    let series: Vec<_> = attempts.iter().map(|attempt| span(attempt.closed, attempt.closed + window)).collect();
    for one in overlap(1, &series) {
        if allowed.iter().all(|it| it.end < one.start || it.start > one.end) {
            cases.push(Case { since: one.start, allowed: None });
        }
    }

    Expectation { cases, required: open(&certain), grace: None }
}
