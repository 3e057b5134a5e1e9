//! The metrics from which the shipped Prometheus rules derive their alerts. They are recorded for each scrape, so a
//! series exists only while it holds, and its labels tell a rule all that it needs about an alarm it has never seen.

use metrics::{Unit, describe_gauge, gauge};
use rollcall_contracts::AlarmKind;

const ACTIVE: &str = "rollcall_alarm_active";
const RECENT: &str = "rollcall_alarm_recent";

/// Records an alarm for the current scrape.
pub fn record_metric(kind: AlarmKind, subject: &str) {
    let name = kind.name();
    let severity = kind.severity();
    let scope = if kind.is_cluster_wide() { "cluster" } else { "node" };
    let subject = if has_exported_subject(kind) { subject.to_owned() } else { String::new() };

    if kind.is_incident() {
        describe_gauge!(RECENT, Unit::Count, "1 for ten minutes after a crash, a pause or a lost lease");
        gauge!(RECENT, "name" => name, "severity" => severity, "scope" => scope, "subject" => subject).set(1.0);
    } else {
        describe_gauge!(ACTIVE, Unit::Count, "1 for each active alarm; the scope is `node` or `cluster`");
        gauge!(ACTIVE, "name" => name, "severity" => severity, "scope" => scope, "subject" => subject).set(1.0);
    }
}

/// Metrics omit a subject such as a client id or a path. For a scraper without credentials, the gateway hides more.
fn has_exported_subject(kind: AlarmKind) -> bool {
    use AlarmKind as K;

    matches!(
        kind,
        K::NodeDown
            | K::NodeLost
            | K::LinkRelayed
            | K::EgressLost
            | K::LimitReached
            | K::Overloaded
            | K::MessagesDropping
            | K::MessagesLost
            | K::RetainedFilling
            | K::SinkLagging
            | K::SinkFailing
            | K::SinkDeadLetters
            | K::SinkFilling
            | K::SinkFull
            | K::SinkDiscardingValues
            | K::StatusTableDiverged
            | K::SourceFailing
            | K::SourceDropping
            | K::SourceDeadLetters
            | K::RuleFailing
            | K::EventExportStalled
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn client_ids_and_paths_are_not_exported() {
        assert!(has_exported_subject(AlarmKind::SinkLagging));
        assert!(!has_exported_subject(AlarmKind::QueueFilling) && !has_exported_subject(AlarmKind::FileUnusable));
    }
}
