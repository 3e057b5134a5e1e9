//! Decides whether one rule raises or clears an alert for one device.

use crate::{
    alert::ClearReason,
    causes::Trouble,
    definitions::AlertCondition,
    device::Symptoms,
    directory::{Connection, Directory},
    rules::KnownRule,
};
use rollcall_types::ClusterTime;

/// A `silent` rule waits this much longer, so that the report of a publish just before the threshold can arrive.
const REPORT_DELAY_MS: u64 = 2000;

pub(crate) enum Verdict {
    Raise {
        since: ClusterTime,
    },
    Clear(ClearReason),
    /// Nothing changes, at least until the given time.
    Keep(Option<ClusterTime>),
}

/// What a rule knows about a device, apart from its [`Symptoms`].
pub(crate) struct Evidence<'a> {
    pub(crate) now: ClusterTime,
    pub(crate) connection: Option<Connection<'a>>,
    /// Since when a device that has never connected has been expected to.
    pub(crate) expected_since: Option<ClusterTime>,
    /// Set only by a tick or a scan. Any other entry may be the first after an outage, so no deadline passes in it.
    pub(crate) elapsed_through: Option<ClusterTime>,
    /// Set only by the report of a publish.
    pub(crate) published_ms_ago: Option<u64>,
}

impl Evidence<'_> {
    pub(crate) fn judge(&self, known: &KnownRule, symptoms: &Symptoms, is_open: bool) -> Verdict {
        let duration_ms = known.rule.condition.duration_ms();
        match known.rule.condition {
            AlertCondition::Offline { .. } => match self.offline_since(known) {
                Some(since) if is_open && known.is_premature(since, self.now) => {
                    Verdict::Clear(ClearReason::RuleChanged)
                }
                Some(_) if is_open => Verdict::Keep(None),
                Some(since) => self.once_due(known.deadline(since), Verdict::Raise { since }),
                None => Verdict::Clear(ClearReason::Resolved),
            },
            AlertCondition::Silent { .. } if is_open => self.judge_open_silence(known, symptoms),
            AlertCondition::Silent { .. } => {
                let Some(silence) = &symptoms.silence else { return Verdict::Keep(None) };
                let Some(start) = silence.start(duration_ms, self.now) else { return Verdict::Keep(None) };
                self.once_due(known.deadline(start.plus_ms(REPORT_DELAY_MS)), Verdict::Raise { since: silence.since })
            }
            AlertCondition::Flapping { count, .. } => {
                // Clearing at half the count keeps the alert itself from flapping.
                let needed = if is_open { count / 2 + 1 } else { count };
                let oldest = symptoms.disconnects.iter().nth_back(needed.saturating_sub(1) as usize).copied();
                match oldest.filter(|at| *at >= known.created_at && self.now.since(*at) < duration_ms) {
                    Some(at) if is_open => Verdict::Keep(Some(at.plus_ms(duration_ms))),
                    Some(since) => {
                        let latest = symptoms.disconnects.last().copied().unwrap_or(since);
                        self.once_due(latest, Verdict::Raise { since })
                    }
                    None => Verdict::Clear(ClearReason::Resolved),
                }
            }
            AlertCondition::OnlineShare { .. } => Verdict::Keep(None),
        }
    }

    fn offline_since(&self, known: &KnownRule) -> Option<ClusterTime> {
        match self.connection {
            Some(connection) => connection.ended.map(|_| connection.since),
            None => self.expected_since.filter(|_| known.rule.options.include_never_connected),
        }
    }

    /// The alert outlasts short absences, or a device that keeps reconnecting would raise one per connection.
    fn judge_open_silence(&self, known: &KnownRule, symptoms: &Symptoms) -> Verdict {
        let duration_ms = known.rule.condition.duration_ms();
        if self.published_ms_ago.is_some_and(|ms| ms < duration_ms) {
            return Verdict::Clear(ClearReason::Resolved);
        }

        if symptoms.silence.as_ref().is_some_and(|silence| known.is_premature(silence.since, self.now)) {
            return Verdict::Clear(ClearReason::RuleChanged);
        }

        let clear = Verdict::Clear(ClearReason::Disconnected);
        match self.connection {
            Some(Connection { ended: None, .. }) => Verdict::Keep(None),
            Some(Connection { since, .. }) => {
                self.once_due(since.plus_ms(duration_ms.max(known.grace_ms())).max(known.not_before), clear)
            }
            None => clear,
        }
    }

    fn once_due(&self, deadline: ClusterTime, verdict: Verdict) -> Verdict {
        if self.elapsed_through >= Some(deadline) { verdict } else { Verdict::Keep(Some(deadline)) }
    }
}

/// Returns what a device contributes to the causes of a shared alert. `alert_since_ms` is set if the rule has an open
/// alert for the device.
pub(crate) fn trouble(
    condition: AlertCondition,
    connection: Option<Connection<'_>>,
    alert_since_ms: Option<u64>,
    directory: &dyn Directory,
) -> Option<Trouble> {
    if !condition.is_about_offline_devices() {
        return alert_since_ms.map(|since_ms| Trouble { since_ms, reason: None });
    }

    let last = connection.filter(|connection| connection.ended.is_some())?;
    let counts = alert_since_ms.is_some() || matches!(condition, AlertCondition::OnlineShare { .. });
    counts.then(|| Trouble { since_ms: directory.unix_ms(last.since), reason: last.ended })
}
