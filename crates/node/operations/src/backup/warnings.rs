//! Reports what a restore cannot bring back.

use crate::backup::integrations::resources;
use rollcall_cluster::RestoreStep;
use rollcall_resources::{AlertRuleKind, ResourceKind as _};

/// What has expired since the backup.
#[derive(Default)]
pub(super) struct Expired {
    pub(super) sessions: usize,
    pub(super) messages: usize,
    /// Block rules, mutes and tokens.
    pub(super) settings: usize,
}

impl Expired {
    /// The age comes from the wall clocks of two clusters, so the operator must be able to see that it is wrong.
    pub(super) fn warning(&self, age_ms: u64) -> Option<String> {
        let Expired { sessions, messages, settings } = self;
        let minutes = age_ms / 60_000;
        (sessions + messages + settings > 0).then(|| {
            format!(
                "expired since the backup: {sessions} sessions with their queues, {messages} messages, and {settings} \
                 block rules, mutes or tokens. By this cluster's clock, the backup is {} h {} min old. If that is wrong, \
                 correct the clocks and restore the file into a new cluster",
                minutes / 60,
                minutes % 60
            )
        })
    }
}

pub(super) fn about_alerts(steps: &[RestoreStep], taken_at_ms: u64) -> Option<String> {
    resources(steps).any(|(key, _)| key.kind == AlertRuleKind::PATH).then(|| {
        format!(
            "alerts that the old cluster raised after the backup (timestamp {taken_at_ms}), or whose clear event was \
             still waiting for a sink, will get no clear event. In the systems that received alerts, close those that \
             `rollcall alerts` does not list; this cluster raises new ones for devices that are still affected"
        )
    })
}
