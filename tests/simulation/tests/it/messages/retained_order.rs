//! A new subscriber ends with a topic's newest value, although wills do not wait for the store, nor QoS 0 for an inbox.

use rollcall_proto::Kind;
use rollcall_test_simulation::script::{Calls, Client, Cluster, Connect, Setup, ensure, passes};
use rollcall_types::QoS;

fn retain_old_value(c: &mut Cluster) -> Client {
    let device = c.connect(5, Connect::clean("plug"));
    let stored = device.publish_retained("status", "old", QoS::AtLeastOnce);
    c.until("the PUBACK", |_| stored.is_acked());
    c.run(500);
    device
}

/// Partitions have different leaders only if they are on different sets of nodes.
fn with_several_leaders() -> Setup {
    Setup { partitions: 3, holders: 5, ..Setup::default() }
}

#[test]
fn a_qos_0_value_follows_the_copy_that_is_on_its_way_to_the_inbox() {
    for delay_ms in [100, 1500] {
        passes(Setup::default(), |c: &mut Cluster| {
            let device = retain_old_value(c);
            let watcher = c.connect(4, Connect::persistent("watcher"));
            let copy = c.hold(Calls::of(Kind::InboxPropose).from(4).containing("old"));

            c.subscribe(&watcher, "status", QoS::AtLeastOnce);
            c.until("the copy", |c| c.matched(copy) > 0);
            device.publish_retained("status", "new", QoS::AtMostOnce);
            c.run(delay_ms);
            c.release(copy);
            c.expect_payloads(&watcher, &["old", "new"])
        });
    }
}

#[test]
fn an_uncommitted_qos_0_value_supersedes_the_stored_one_in_a_later_read() {
    passes(Setup::default(), |c: &mut Cluster| {
        let device = retain_old_value(c);
        let watcher = c.connect(4, Connect::clean("watcher"));
        let reads = c.lose(Calls::of(Kind::RetainedRead).from(4));
        c.hold(Calls::of(Kind::RetainedPropose).from(5));
        c.subscribe(&watcher, "status", QoS::AtLeastOnce);
        device.publish_retained("status", "new", QoS::AtMostOnce);

        c.run(6500);
        c.subscribe(&watcher, "other", QoS::AtLeastOnce);
        c.release(reads);
        c.run(2000);
        c.expect_payloads(&watcher, &["new"])
    });
}

#[test]
fn a_later_subscribe_gets_a_value_that_arrived_live_while_another_one_waited() {
    passes(Setup::default(), |c: &mut Cluster| {
        let device = retain_old_value(c);
        let watcher = c.connect(4, Connect::clean("watcher"));
        c.subscribe(&watcher, "status", QoS::AtLeastOnce);
        c.expect_payloads(&watcher, &["old"])?;

        let reads = c.lose(Calls::of(Kind::RetainedRead).from(4));
        c.subscribe(&watcher, "other", QoS::AtLeastOnce);
        device.publish_retained("status", "new", QoS::AtMostOnce);
        c.run(1500);
        c.subscribe(&watcher, "status", QoS::AtLeastOnce);
        c.release(reads);
        c.expect_payloads(&watcher, &["old", "new", "new"])
    });
}

#[test]
fn a_subscription_ends_with_a_value_that_was_published_before_it_and_committed_after_it() {
    // The second filter is the client's own.
    for id in ["watcher", "status"] {
        passes(Setup::default(), |c: &mut Cluster| {
            let device = retain_old_value(c);
            let watcher = c.connect(4, Connect::clean(id));
            let commit = c.hold(Calls::of(Kind::RetainedPropose).from(5));

            device.publish_retained("status", "new", QoS::AtMostOnce);
            c.until("the proposal", |c| c.matched(commit) > 0);
            c.subscribe(&watcher, "status", QoS::AtLeastOnce);
            c.run(2000);
            c.release(commit);
            c.expect_payloads(&watcher, &["old", "new"])
        });
    }
}

#[test]
fn a_gateways_own_filter_gets_a_will_that_was_delivered_before_it_and_committed_after_it() {
    for gateway in [Connect::clean, Connect::persistent] {
        passes(with_several_leaders(), |c: &mut Cluster| {
            c.fold(4, "sites/{id}/#");

            let leader_of = |name: &str| c.leader(c.partition_of(name));
            let mut topics = (0..50).map(|n| format!("sites/gateway/{n}"));
            let topic = topics.find(|topic| leader_of(topic) != leader_of("plug")).unwrap();
            let device = c.connect(5, Connect::clean("plug").retained_will(&topic, "offline", QoS::AtLeastOnce));
            let stored = device.publish_retained(&topic, "online", QoS::AtLeastOnce);
            c.until("the PUBACK", |_| stored.is_acked());

            let gateway = c.connect(4, gateway("gateway"));
            let commit = c.hold(Calls::of(Kind::RetainedPropose));

            device.abort();
            c.until("the proposal", |c| c.matched(commit) > 0);
            c.run(100);
            c.subscribe(&gateway, "sites/gateway/#", QoS::AtLeastOnce);
            c.run(300);
            c.release(commit);
            c.expect_payloads(&gateway, &["offline"])
        });
    }
}

#[test]
fn consecutive_values_share_commits_and_keep_their_order_among_other_messages() {
    passes(Setup::default(), |c: &mut Cluster| {
        let device = c.connect(5, Connect::clean("plug"));
        let watcher = c.connect(4, Connect::clean("watcher"));
        c.subscribe(&watcher, "status", QoS::AtLeastOnce);
        c.run(500);

        let commits = c.count(Calls::of(Kind::RetainedPropose).from(5));
        let values = ["1", "2", "3", "4", "5", "6", "7", "8", "not retained"];
        for value in &values[..8] {
            device.publish_retained("status", value, QoS::AtLeastOnce);
        }

        device.publish("status", values[8], QoS::AtLeastOnce);
        c.expect_payloads(&watcher, &values)?;
        ensure(c.matched(commits) <= 2, format!("{} commits", c.matched(commits)))?;
        c.subscribe(&device, "status", QoS::AtLeastOnce);
        c.expect_payloads(&device, &["8"])
    });
}

#[test]
fn a_qos_0_value_is_delivered_without_the_store_and_stored_when_it_returns() {
    passes(Setup::default(), |c: &mut Cluster| {
        let device = c.connect(5, Connect::clean("plug"));
        let watcher = c.connect(4, Connect::clean("watcher"));
        c.subscribe(&watcher, "status", QoS::AtMostOnce);

        let commits = c.lose(Calls::of(Kind::RetainedPropose).from(5));
        for value in ["sent", "queued"] {
            device.publish_retained("status", value, QoS::AtMostOnce);
            c.run(3000);
        }

        c.run(3000);
        c.expect_payloads(&watcher, &["sent", "queued"])?;
        c.release(commits);
        c.run(3000);
        c.subscribe(&device, "status", QoS::AtLeastOnce);
        c.expect_payloads(&device, &["queued"])
    });
}

#[test]
fn a_qos_0_value_follows_the_stored_one_at_the_end_of_a_backlog() {
    passes(Setup::default(), |c: &mut Cluster| {
        let device = c.connect(5, Connect::clean("plug"));
        let watcher = c.connect(4, Connect::persistent("watcher"));
        c.subscribe(&watcher, "#", QoS::AtLeastOnce);
        watcher.disconnect();
        c.until("the close", |_| watcher.is_closed());

        // The backlog takes several pages.
        for _ in 0..8 {
            c.publish(&device, "log", &"x".repeat(60_000), QoS::AtLeastOnce);
        }

        let stored = device.publish_retained("status", "old", QoS::AtLeastOnce);
        c.until("the PUBACK", |_| stored.is_acked());

        let watcher = c.connect(4, Connect::persistent("watcher"));
        let reads = c.hold(Calls::of(Kind::InboxRead).from(4));
        device.publish_retained("status", "new", QoS::AtMostOnce);
        c.run(200);
        assert!(c.matched(reads) > 0);

        c.release(reads);
        c.until("all messages", |_| watcher.payloads().len() == 10);
        ensure(watcher.payloads()[8..] == ["old", "new"], "the QoS 0 value overtook the backlog")
    });
}

#[test]
fn a_qos_0_value_precedes_its_successor_in_the_backlog_of_a_client_with_a_full_window() {
    const BACKLOG: usize = 600;

    passes(Setup::default(), |c: &mut Cluster| {
        let device = c.connect(5, Connect::clean("plug"));
        let watcher = c.connect(4, Connect::persistent("watcher"));
        c.subscribe(&watcher, "#", QoS::AtLeastOnce);
        watcher.disconnect();
        c.until("the close", |_| watcher.is_closed());

        for _ in 0..BACKLOG {
            c.publish(&device, "log", &"x".repeat(600), QoS::AtLeastOnce);
        }

        let watcher = c.connect(4, Connect::persistent("watcher"));
        watcher.limit_acknowledgements(0);
        c.run(500);

        // The first message finds the queue long, so the next ones do not wake the connection by themselves.
        device.publish("log", "first", QoS::AtMostOnce);
        c.run(200);
        device.publish_retained("status", "old", QoS::AtMostOnce);
        c.run(500);
        let stored = device.publish_retained("status", "new", QoS::AtLeastOnce);
        c.until("the PUBACK", |_| stored.is_acked());

        watcher.limit_acknowledgements(usize::MAX);
        c.until("all messages", |_| watcher.payloads().len() == BACKLOG + 3);
        ensure(watcher.payloads()[BACKLOG + 1..] == ["old", "new"], "the older value came last")
    });
}

#[test]
fn a_stored_qos_0_value_precedes_its_successor_while_another_device_reconnects() {
    passes(Setup::default(), |c: &mut Cluster| {
        let device = c.connect(5, Connect::clean("plug"));
        let watcher = c.connect(4, Connect::persistent("watcher"));
        device.publish_retained("status", "old", QoS::AtMostOnce);
        c.subscribe(&watcher, "lamp", QoS::AtLeastOnce);

        // A filter that the inbox group already has needs no read.
        let other = c.connect(5, Connect::persistent("other"));
        c.subscribe(&other, "status", QoS::AtLeastOnce);
        c.run(500);

        // The takeover places a barrier, whose position stays unknown.
        let reads = c.lose(Calls::of(Kind::InboxRead).from(4));
        let _lamps = [1, 2].map(|node| c.connect(node, Connect::clean("lamp").will("lamp", "will", QoS::AtLeastOnce)));
        c.subscribe(&watcher, "status", QoS::AtLeastOnce);
        c.run(300);

        let stored = device.publish_retained("status", "new", QoS::AtLeastOnce);
        c.until("the PUBACK", |_| stored.is_acked());
        c.release(reads);
        c.expect_payloads(&watcher, &["old", "will", "new"])
    });
}

#[test]
fn a_subscription_gets_a_value_that_was_routed_before_it_because_its_commit_stalled() {
    for (qos, disconnects) in [(QoS::AtMostOnce, false), (QoS::AtMostOnce, true), (QoS::AtLeastOnce, true)] {
        passes(Setup::default(), |c: &mut Cluster| {
            let device = retain_old_value(c);
            let watchers = [Connect::clean("clean"), Connect::persistent("persistent")].map(|one| c.connect(4, one));
            let commit = c.lose(Calls::of(Kind::RetainedPropose).from(5));
            device.publish_retained("status", "new", qos);
            c.until("the proposal", |c| c.matched(commit) > 0);

            if disconnects {
                device.abort();
            }

            c.run(if disconnects { 2500 } else { 5500 });
            watchers.iter().for_each(|watcher| c.subscribe(watcher, "status", QoS::AtLeastOnce));
            c.run(2000);
            c.release(commit);
            watchers.iter().try_for_each(|watcher| c.expect_payloads(watcher, &["new"]))
        });
    }
}

#[test]
fn a_subscription_gets_a_will_whose_leader_stalls_or_fails_before_the_commit() {
    for fails in [false, true] {
        passes(with_several_leaders(), |c: &mut Cluster| {
            let leader = c.leader(c.partition_of("plug"));
            let mut topics = (0..50).map(|n| format!("status/{n}"));
            let topic = topics.find(|topic| c.leader(c.partition_of(topic)) != leader).unwrap();
            let device = c.connect(5, Connect::clean("plug").retained_will(&topic, "offline", QoS::AtLeastOnce));
            let stored = device.publish_retained(&topic, "online", QoS::AtLeastOnce);
            c.until("the PUBACK", |_| stored.is_acked());

            let watcher = c.connect(4, Connect::clean("watcher"));
            let commit = c.lose(Calls::of(Kind::RetainedPropose).from(leader));
            device.abort();
            c.until("the proposal", |c| c.matched(commit) > 0);
            c.run(100);
            c.subscribe(&watcher, &topic, QoS::AtLeastOnce);

            if fails {
                c.kill(leader);
            }

            c.run(4000);
            c.release(commit);
            c.expect_payloads(&watcher, &["offline"])
        });
    }
}

#[test]
fn a_stored_value_does_not_overtake_the_unrouted_values_before_it() {
    for (qos, freezes) in [(QoS::AtMostOnce, false), (QoS::AtLeastOnce, false), (QoS::AtLeastOnce, true)] {
        passes(Setup { partitions: 3, ..Setup::default() }, |c: &mut Cluster| {
            let device = c.connect(5, Connect::clean("plug"));
            let watchers =
                [(4, Connect::clean("remote")), (4, Connect::persistent("inbox")), (5, Connect::clean("local"))];
            let watchers = watchers.map(|(node, connect)| c.connect(node, connect));
            let mut topics = (0..50).map(|n| format!("slow/{n}"));
            let slow = topics.find(|topic| c.partition_of(topic) != c.partition_of("status")).unwrap();

            // The values are committed, but are routed after this message.
            let commit = c.hold(Calls::of(Kind::RetainedPropose).from(5).containing("slow/"));
            device.publish_retained(&slow, "first", qos);

            let values = ["1", "2", "3"];
            for value in values {
                device.publish_retained("status", value, qos);
            }

            c.run(1200);
            assert!(c.matched(commit) > 0);

            watchers.iter().for_each(|watcher| c.subscribe(watcher, "status", QoS::AtLeastOnce));
            if freezes {
                c.freeze(5);
            }

            c.run(1700);
            if freezes {
                c.thaw(5);
            }

            c.release(commit);
            watchers.iter().try_for_each(|watcher| c.expect_payloads(watcher, &values))
        });
    }
}

#[test]
fn a_stalled_node_does_not_replace_the_will_or_the_value_of_a_client_that_has_reconnected() {
    for (qos, expected) in [(QoS::AtMostOnce, "new"), (QoS::AtLeastOnce, "new"), (QoS::AtLeastOnce, "offline")] {
        passes(Setup::default(), |c: &mut Cluster| {
            let old = c.connect(5, Connect::clean("plug").retained_will("status", "offline", QoS::AtLeastOnce));
            let commit = c.lose(Calls::of(Kind::RetainedPropose).from(5));
            old.publish_retained("status", "old", qos);
            c.until("the proposal", |c| c.matched(commit) > 0);
            c.freeze(5);

            let new = c.connect(4, Connect::clean("plug"));
            c.thaw(5);

            let topic = if expected == "new" { "status" } else { "other" };
            let stored = new.publish_retained(topic, "new", QoS::AtLeastOnce);
            c.until("the PUBACK", |_| stored.is_acked());
            c.release(commit);

            let retry = c.count(Calls::of(Kind::RetainedPropose).from(5));
            c.until("the retry", |c| c.matched(retry) > 0);
            c.run(1000);
            c.subscribe(&new, "status", QoS::AtLeastOnce);
            c.expect_payloads(&new, &[expected])
        });
    }
}

#[test]
fn a_subscriber_gets_no_outdated_value_from_a_node_that_resumes_slowly() {
    for qos in [QoS::AtMostOnce, QoS::AtLeastOnce] {
        passes(Setup::default(), |c: &mut Cluster| {
            let old = c.connect(5, Connect::clean("plug"));
            let watcher = c.connect(4, Connect::clean("watcher"));
            c.subscribe(&watcher, "status", QoS::AtLeastOnce);

            let commit = c.hold(Calls::of(Kind::RetainedPropose).from(5));
            old.publish_retained("status", "old", qos);
            c.until("the proposal", |c| c.matched(commit) > 0);
            c.freeze(5);

            let new = c.connect(4, Connect::clean("plug"));
            let stored = new.publish_retained("status", "new", QoS::AtLeastOnce);
            c.until("the PUBACK", |_| stored.is_acked());
            c.run(1000);
            c.thaw(5);

            c.run(300);
            c.release(commit);
            c.run(3000);
            c.expect_payloads(&watcher, &["new"])
        });
    }
}

#[test]
fn a_reconnect_to_the_same_node_loses_no_message_behind_a_stalled_commit() {
    for aborts in [false, true] {
        passes(Setup::default(), |c: &mut Cluster| {
            let watcher = c.connect(4, Connect::persistent("watcher"));
            c.subscribe(&watcher, "log", QoS::AtLeastOnce);

            let old = c.connect(5, Connect::clean("plug").will("log", "will", QoS::AtLeastOnce));
            let commit = c.lose(Calls::of(Kind::RetainedPropose).from(5));
            old.publish_retained("status", "old", QoS::AtMostOnce);
            old.publish("log", "last", QoS::AtLeastOnce);
            c.until("the proposal", |c| c.matched(commit) > 0);

            if aborts {
                old.abort();
                c.run(100);
            }

            let _new = c.connect(5, Connect::clean("plug"));
            c.expect_payloads(&watcher, &["last", "will"])
        });
    }
}
