//! Each record is written once, whatever is sent again.

use super::{Target, numbers, stream};
use crate::batches::{PROMPTLY, assert_outage, assert_rejected, context, send, send_with_retries};
use rollcall_connectors::postgres;
use rollcall_types::MessageId;
use serde_json::json;
use std::time::Duration;
use tokio::time::{sleep, timeout};

pub(super) async fn a_repeated_record_gets_its_first_outcome(target: &Target) {
    target.sql("CREATE TABLE repeated (n int CONSTRAINT not_three CHECK (n <> 3))");
    let batch = numbers(0..6);
    assert_rejected(&target.write("repeated", &batch[3..5]).await, &[(0, "not_three")]);

    target.sql("ALTER TABLE repeated DROP CONSTRAINT not_three");

    // Records from a retry spool arrive after later ones.
    assert_eq!(target.write("repeated", &batch[1..2]).await, []);

    let (first, second) = tokio::join!(target.write("repeated", &batch), target.write("repeated", &batch));
    assert_rejected(&first, &[(3, "not_three")]);
    assert_eq!((first, target.numbers("repeated").as_str()), (second, "0 1 2 4 5"));
}

pub(super) async fn a_changed_or_missing_table_repeats_and_loses_nothing(target: &Target) {
    target.sql("CREATE TABLE changing (n int); CREATE SCHEMA other");
    let batch = stream((0..4).map(|n| json!({"n": n, "added": n}).to_string()));
    let mut sink = target.sink("changing", json!({}));
    assert_eq!(send(&mut *sink, &batch[..1]).await, []);

    target.sql("ALTER TABLE changing ADD added int");
    assert_eq!(send(&mut *sink, &batch[..2]).await, []);

    target.sql("ALTER TABLE changing SET SCHEMA other");
    assert_outage(&mut *sink, &batch, "does not exist").await;
    assert_eq!(target.write("other.changing", &batch[..3]).await, []);

    target.sql("ALTER TABLE other.changing SET SCHEMA public");
    assert_eq!(send(&mut *sink, &batch).await, []);
    assert_eq!(target.sql("TABLE changing"), "0|\n1|1\n2|2\n3|3");
}

pub(super) async fn other_records_with_the_same_numbers_are_new(target: &Target) {
    target.sql("CREATE TABLE shared (n int)");
    let mut batch = numbers(0..3);
    target.write("shared", &batch).await;

    // The cluster has started from a copy of its disks, which had only the first record.
    let later = MessageId::new(batch[2].record.id.time().unix_ms() + 1, 1, 1);
    batch[1..].iter_mut().for_each(|one| one.record.id = later);

    for end in [2, 3, 3] {
        target.write("shared", &batch[..end]).await;
    }
    assert_eq!(target.numbers("shared"), "0 1 1 2 2");

    batch[0].via = "another-cluster/test".into();
    target.write("shared", &batch[..1]).await;
    assert_eq!(target.numbers("shared"), "0 0 1 1 2 2");
}

pub(super) async fn only_an_unwritten_record_can_be_skipped(target: &Target) {
    let batch = numbers(0..2);
    let settings = target.settings("skipping", json!({}));
    assert_eq!(postgres::skip(&settings, context(), &batch[0], "skipped").await, Ok(true));
    target.sql("CREATE TABLE skipping (n int)");
    assert_rejected(&target.write("skipping", &batch).await, &[(0, "skipped")]);
    assert_eq!(postgres::skip(&settings, context(), &batch[1], "skipped").await, Ok(false));
    assert_eq!(target.numbers("skipping"), "1");
}

pub(super) async fn a_stuck_leader_does_not_block_its_successor(target: &Target) {
    target.sql(
        "CREATE SEQUENCE attempts;
         CREATE TABLE stuck (n int, slow text DEFAULT pg_sleep(CASE nextval('attempts') WHEN 2 THEN 300 ELSE 0 END))",
    );

    let batch = numbers(0..2);
    let mut leader = target.sink("stuck", json!({"timeout_ms": 300_000}));
    let successor = async {
        while target.sql("SELECT last_value FROM attempts") != "2" {
            sleep(Duration::from_millis(20)).await;
        }
        send_with_retries(&mut *target.sink("stuck", json!({"timeout_ms": 1_000})), &batch).await
    };

    let (stuck, rejected) = timeout(PROMPTLY, async { tokio::join!(leader.send(&batch), successor) }).await.unwrap();
    assert!(stuck.error.is_some() && rejected.is_empty());
    assert_eq!(send(&mut *leader, &batch).await, []);
    assert_eq!(target.numbers("stuck"), "0 1");
}

pub(super) async fn waiting_records_do_not_enlarge_the_position(target: &Target) {
    target.sql("CREATE TABLE overtaken (n int CHECK (n <> 3))");
    let mut all = numbers(0..6_000);
    let mut sink = target.sink("overtaken", json!({}));
    let stream = all[0].stream.clone();
    let stored = |what: &str| target.sql(&format!("SELECT {what} FROM rollcall_positions WHERE stream ~ '/{stream}'"));

    let overtaking: Vec<_> = all.iter().step_by(3).cloned().collect();
    for batch in overtaking.chunks(500) {
        send(&mut *sink, batch).await;
    }
    assert_eq!(stored("max(length(position::text)) < 6000"), "t");

    // The gap of the first record starts in the previous page.
    assert_eq!(send(&mut *sink, &all[2_048..2_050]).await, []);
    assert_rejected(&send(&mut *sink, &all[..3_000]).await, &[(3, "check")]);
    assert_eq!(target.sql("SELECT count(*), count(DISTINCT n) FROM overtaken"), "3999|3999");

    // Reused sequence numbers make the later pages obsolete.
    let later = MessageId::new(all[5_999].record.id.time().unix_ms() + 1, 1, 1);
    all[3_000..].iter_mut().for_each(|one| one.record.id = later);
    sink.set_removed_before(&stream, 3_000);

    for end in [3_001, 6_000, 6_000] {
        assert_eq!(send(&mut *sink, &all[3_000..end]).await, []);
    }

    assert_eq!(target.sql("SELECT count(*), count(DISTINCT n) FROM overtaken"), "6999|5999");
    assert_eq!(stored("count(*)"), "1");
}

pub(super) async fn dead_letters_behind_a_waiting_record_leave_the_position(target: &Target) {
    target.sql("CREATE TABLE discarded (n int CHECK (n % 8 <> 1))");
    let all = numbers(0..2_400);
    let mut sink = target.sink("discarded", json!({}));

    // The first record waits, and the second expires unsent.
    let rejected = send(&mut *sink, &all[2..2_399]).await;
    sink.note_discarded(&Vec::from_iter(rejected.iter().map(|(index, _)| *index as u64 + 2).chain([1])));
    send(&mut *sink, &all[2_399..]).await;

    let size =
        format!("SELECT sum(length(position::text)) < 200 FROM rollcall_positions WHERE stream ~ '/{}'", all[0].stream);
    assert_eq!(target.sql(&size), "t");

    send(&mut *sink, &all[..1]).await;
    assert_eq!(target.sql("SELECT count(*) FROM discarded"), "2100");
}
