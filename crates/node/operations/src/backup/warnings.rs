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
            "alerts that the old cluster raised after the backup (timestamp {taken_at_ms}) will get \
             no clear event. In the systems that received alerts, close those that \
             `rollcall alerts` does not list; this cluster raises new ones for devices that are still affected"
        )
    })
}

/// The new cluster has the number from its files, which may predate a `rollcall replicas`.
pub(super) fn about_replicas(in_backup: Option<u8>, in_cluster: Option<u8>) -> Option<String> {
    let (in_backup, in_cluster) = in_backup.zip(in_cluster)?;
    (in_backup > in_cluster).then(|| {
        format!(
            "the old cluster kept {in_backup} replicas of each partition, but this one keeps {in_cluster}. To survive \
             as many failures, run `rollcall replicas {in_backup}`"
        )
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_restore_warns_only_of_fewer_replicas() {
        assert!(about_replicas(Some(5), Some(3)).is_some_and(|warning| warning.contains("`rollcall replicas 5`")));
        assert_eq!(about_replicas(Some(3), Some(3)), None);
        assert_eq!(about_replicas(Some(1), Some(3)), None);
    }
}
