//! Periods of time, and sets of them.

use crate::fleet::alerts::Ms;

/// Later than any event, and safe to add to.
pub(super) const NEVER: Ms = Ms::MAX / 2;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct Span {
    pub(super) start: Ms,
    pub(super) end: Ms,
}

pub(super) fn span(start: Ms, end: Ms) -> Span {
    Span { start, end }
}

impl Span {
    pub(super) fn length(self) -> Ms {
        self.end - self.start
    }

    pub(super) fn has(self, time: Ms) -> bool {
        (self.start..=self.end).contains(&time)
    }

    pub(super) fn covers(self, other: Span) -> bool {
        self.has(other.start) && self.has(other.end)
    }
}

/// Returns the periods that at least `count` of the spans cover, in order.
pub(super) fn overlap(count: usize, spans: &[Span]) -> Vec<Span> {
    let valid = spans.iter().filter(|one| one.length() >= 0);
    let mut edges: Vec<(Ms, bool)> = valid.flat_map(|one| [(one.start, false), (one.end, true)]).collect();
    edges.sort_unstable();

    let mut periods = Vec::new();
    let mut depth = 0;
    let mut start = 0;
    for (time, is_end) in edges {
        if is_end {
            periods.extend((depth == count).then_some(span(start, time)));
            depth -= 1;
        } else {
            depth += 1;
            start = if depth == count { time } else { start };
        }
    }

    periods
}

/// Returns the periods after the first span that no span covers.
pub(super) fn gaps(spans: &[Span]) -> Vec<Span> {
    let covered = overlap(1, spans);
    let ends = covered.iter().skip(1).map(|next| next.start).chain([NEVER]);
    covered.iter().zip(ends).map(|(before, end)| span(before.end, end)).collect()
}
