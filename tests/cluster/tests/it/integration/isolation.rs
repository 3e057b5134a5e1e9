//! A sink or source leaves space to the others.

use super::{await_sink, connect, get, http_target, start, take};
use crate::common::has_disks;
use crate::inboxes::devices::WITHIN;
use crate::rules::client::Client;
use crate::rules::put_rule as put;
use rollcall_test_cluster::mqtt::Publish;
use rollcall_test_cluster::{Cluster, Options, config::USER, deadline};
use serde_json::json;
use std::time::Duration;

#[test]
fn a_failed_sink_leaves_space_for_the_others() {
    let more = "[integration]\nspool_bytes = 1048576".to_owned();
    let cluster = start(Options { more, ..Options::beside_others() });
    let target = http_target();
    let down = json!({"type": "http", "url": target.url(), "enabled": false, "when_full": "drop"});
    connect(&cluster, "down", r#"SELECT * FROM "down""#, &down);

    let mut publisher = Client::clean(&cluster, 0, "publisher");
    (0..30).for_each(|_| publisher.publish(Publish::new("down", vec![0; 50_000]).at(1, 1)));
    await_sink(&cluster, "down", WITHIN, |status| status["spool_full"] == true);
    connect(&cluster, "up", r#"SELECT * FROM "up""#, &json!({"type": "http", "url": target.url()}));
    publisher.publish(Publish::new("up", "order").at(1, 1));
    assert_eq!(take(&target, 1).len(), 1);
}

#[test]
fn the_fullest_disk_limits_the_spools_on_every_node() {
    if !has_disks("spools on a small disk") {
        return;
    }

    let cluster = Cluster::on_disks(Options::beside_others());
    let target = http_target();
    connect(&cluster, "out", r#"SELECT * FROM "t""#, &json!({"type": "http", "url": target.url()}));

    let await_limit = |mib: std::ops::Range<u64>| {
        await_sink(&cluster, "out", WITHIN, |status| {
            mib.contains(&(status["spool_bytes_max"].as_u64().unwrap() >> 20))
        });
    };
    await_limit(110..170);

    let filler = cluster.data_dir(2).join("other-data");
    std::fs::write(&filler, vec![1; 100 << 20]).unwrap();
    await_limit(1..110);
    std::fs::remove_file(filler).unwrap();
    await_limit(110..170);
}

#[test]
fn a_source_waits_for_a_subscriber_on_any_node() {
    const COUNT: usize = 60;

    let limits = &[("client_queue_messages", 8), ("client_inflight", 4)];
    let cluster = start(Options { limits, messages_per_second: 0, ..Options::beside_others() });
    let url = format!("mqtt://{}", cluster.nodes[0].addresses.mqtt);
    let source =
        json!({"type": "mqtt", "url": url, "username": USER.0, "password": USER.1, "filters": ["in"], "topic": "out"});
    put(&cluster, "sources/in", &source);

    deadline::until("the source has subscribed", WITHIN, || {
        let status = get(&cluster, 0, "sources/in/status");
        if status["state"] == "connected" { Ok(()) } else { Err(status.to_string()) }
    });

    let mut publisher = Client::clean(&cluster, 0, "publisher");
    for place in 0..3 {
        let mut subscriber = Client::clean(&cluster, place, "subscriber").subscribed("out", 1, &[]);
        (0..COUNT).for_each(|_| publisher.publish(Publish::new("in", "command").at(1, 1)));

        // The subscriber pauses for longer than backpressure delays an acknowledgement.
        deadline::holds("the source waits", Duration::from_millis(700), || {
            let status = get(&cluster, 0, "sources/in/status");
            if status["published"] == (place + 1) * COUNT { Err(status.to_string()) } else { Ok(()) }
        });
        assert_eq!(subscriber.take(COUNT).len(), COUNT);

        subscriber.disconnect();
    }
}
