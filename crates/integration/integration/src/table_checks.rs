//! Runs the checks of a PostgreSQL sink's table for one inbox group, apart from the delivery.

use crate::{
    findings::{Finding, Findings},
    leader::GroupLeader,
    status_table,
};
use rollcall_connectors::postgres::{DiscardObserver, unused_outputs};
use rollcall_resources::integration::{CompiledSink, NamedOutputs, PostgresSinkSettings, SinkTarget};
use rollcall_types::InboxGroup;
use std::{sync::Arc, time::Duration};
use tokio::time::sleep;

const OUTPUT_CHECK_INTERVAL: Duration = Duration::from_secs(15);

pub(crate) struct TableChecks {
    leader: GroupLeader,
    name: Arc<str>,
    sink: Arc<CompiledSink>,
    findings: Findings,
}

impl TableChecks {
    pub(crate) fn new(leader: GroupLeader, name: Arc<str>, sink: Arc<CompiledSink>) -> Self {
        TableChecks { leader, name, sink, findings: Findings::default() }
    }

    /// Returns at once for another type of sink.
    pub(crate) async fn run(&self) {
        let TableChecks { leader, name, sink, findings } = self;
        let SinkTarget::Postgres(settings) = &sink.target else { return };
        let comparison = status_table::Comparison { leader, name, sink, settings, findings };
        tokio::join!(findings.keep_stored(leader, name), self.check_outputs(settings), comparison.run());
    }

    /// Raises the alarm before a value is lost, and keeps it raised between the records of slow devices.
    async fn check_outputs(&self, settings: &PostgresSinkSettings) {
        if self.leader.group != InboxGroup(0) {
            return;
        }

        loop {
            sleep(OUTPUT_CHECK_INTERVAL).await;
            // The delivery reports the failures of the database.
            if let Ok(Some(cause)) =
                unused_outputs(settings, self.leader.context(&self.name, 0), &self.named_outputs()).await
            {
                self.discarded(0, cause);
            }
        }
    }
}

impl DiscardObserver for TableChecks {
    fn named_outputs(&self) -> NamedOutputs {
        NamedOutputs::of_sink(&self.name, &self.sink, &self.leader.node.rules.load())
    }

    fn discarded(&self, rows: u64, cause: String) {
        self.findings.note(Finding::Discarded, rows, cause);
    }
}
