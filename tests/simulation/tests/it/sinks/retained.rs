//! The retain flag of a deferred record after a failover.

use super::{group::SINK, start};
use parking_lot::Mutex;
use rollcall_inbox::SpoolId;
use rollcall_integration::SinkLog as _;
use rollcall_resources::integration::RecordOutcome::{Delivered, Unavailable};
use serde_json::json;
use std::{sync::Arc, time::Duration};
use tokio::time::sleep;

#[tokio::test(start_paused = true)]
async fn a_new_leader_clears_the_retain_flag_only_of_an_overtaken_record() {
    let journal = SpoolId::RetryKeys(format!("{SINK}/retained").into());

    // Each record has its own local topic.
    for (topic, is_overtaken) in [("merged", true), ("${topic}", false)] {
        for is_inherited in [false, true] {
            let mut group = start();
            group.settings =
                json!({"type": "mqtt", "url": "mqtt://127.0.0.1", "single_connection": true, "topic": topic});
            group.change_leader();
            group.target.fail(Unavailable("busy".into()), |record| record.sequence == 0);
            group.publish_with(0, 10, true);

            if is_inherited {
                group.publish(1, 10);
                sleep(Duration::from_secs(45)).await;
                group.change_leader();
            }

            group.publish_with(1, 10, true);
            sleep(Duration::from_secs(45)).await;
            assert_eq!((group.log.spool().pending_records(), group.log.retry_spool().pending_records()), (0, 1));
            assert_eq!(group.log.spool_of(&journal).pending_records(), u64::from(is_overtaken));

            group.change_leader();
            let flags = Arc::new(Mutex::new(Vec::new()));
            let received = flags.clone();
            group.target.respond_with(move |one| {
                received.lock().push(one.record.message.retain);
                Delivered
            });
            group.drain(20).await.unwrap();
            sleep(Duration::from_secs(2)).await;
            assert_eq!(*flags.lock(), [!is_overtaken]);
            assert_eq!(group.log.spool_of(&journal).pending_records(), 0);
        }
    }
}
