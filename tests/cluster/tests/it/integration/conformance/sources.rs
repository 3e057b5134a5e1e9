//! The cases for sources. An HTTP sink collects what they publish.

use super::{KEYS, TIMEOUT, await_alarm, count_in_order, with};
use crate::integration::status::run;
use crate::integration::systems::Origin;
use crate::integration::{connect, get, http_target, publishers, take};
use crate::rules::put_rule as put;
use rollcall_test_cluster::http_target::HttpTarget;
use rollcall_test_cluster::{Cluster, deadline};
use serde_json::json;

const BACKLOG_RECORDS: u64 = 600;
const RECORD_BYTES: usize = 3_000;
pub(super) const BACKLOG_BYTES: u64 = BACKLOG_RECORDS * RECORD_BYTES as u64;

pub(super) fn an_invalid_record_blocks_no_other(cluster: &Cluster, origin: &mut dyn Origin) -> HttpTarget {
    let collector = http_target();
    connect(cluster, "collector", r#"SELECT * FROM "in/#""#, &json!({"type": "http", "url": collector.url()}));
    put(cluster, "sources/in", &with(&origin.keyed_source(), &json!({})));
    deadline::until("the source is connected", TIMEOUT, || {
        let status = get(cluster, 0, "sources/in/status");
        if status["state"] == "connected" { Ok(()) } else { Err(status.to_string()) }
    });

    let too_many_levels = ["a"; 2 * super::TOPIC_LEVELS_MAX as usize].join("/");
    origin.produce_keyed(&[(too_many_levels, b"invalid".to_vec()), ("next".to_owned(), b"valid".to_vec())]);
    assert_eq!(take(&collector, 1)[0].body, b"valid");

    await_alarm(cluster, "source_dropping", &["in"]);
    assert_eq!(get(cluster, 0, "sources/in/status")["dropped"], 1);

    await_alarm(cluster, "source_dead_letters", &["in"]);
    let letters = get(cluster, 0, "sources/in/dead-letters");
    assert_eq!(letters["dead_letters"][0]["record"]["payload"], "invalid");
    assert_eq!(letters["dead_letters"][0]["reason"], "the topic exceeds limits.topic_levels_max");

    collector
}

pub(super) fn a_dead_letter_is_published_after_a_correction(
    cluster: &Cluster,
    origin: &dyn Origin,
    collector: &HttpTarget,
) {
    let retry = |dead: u64| {
        run(cluster, 0, &["sources", "retry-dead-letters", "in"]);
        deadline::until("the retry is complete", TIMEOUT, || {
            let status = get(cluster, 0, "sources/in/status");
            let is_complete = status["retrying"] == 0 && status["dead"] == dead && status["dropped"] == 1;
            if is_complete { Ok(()) } else { Err(status.to_string()) }
        });
    };

    retry(1);
    run(cluster, 0, &["sources", "dead-letters", "in"]);
    put(cluster, "sources/in", &with(&origin.keyed_source(), &json!({"topic": "in/corrected"})));
    retry(0);
    deadline::until("the dead letter is published", TIMEOUT, || {
        collector.take_accepted().iter().any(|request| request.body == b"invalid").then_some(()).ok_or_else(String::new)
    });
}

pub(super) fn produce_backlog(origin: &mut dyn Origin) {
    let record = |index| {
        let key = format!("device-{}", index % KEYS);
        let payload = format!("{key} {:<RECORD_BYTES$}", index / KEYS);
        (key, payload.into_bytes())
    };
    origin.produce_keyed(&(0..BACKLOG_RECORDS).map(record).collect::<Vec<_>>());
}

pub(super) fn the_backlog_drains_in_order_and_about_once(collector: &HttpTarget) {
    let mut records = Vec::new();
    deadline::until("the source has published its backlog", TIMEOUT, || {
        records.extend(collector.take_accepted().iter().map(|request| publishers::parse(&request.body)));
        let count = count_in_order(&records, BACKLOG_RECORDS);
        if count == BACKLOG_RECORDS { Ok(()) } else { Err(count.to_string()) }
    });
}
