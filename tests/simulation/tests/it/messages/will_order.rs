//! A will precedes the messages of the client's next connection, although only the nodes that need it are awaited.

use rollcall_contracts::{RetainedPosition, RetainedStore as _, mutants::Mutant};
use rollcall_proto::Kind;
use rollcall_test_simulation::script::{Calls, Check, Client, Cluster, Connect, Rule, Setup, catches, ensure, passes};
use rollcall_types::{NodeId, PartitionId, QoS};

const DEVICE: &str = "plug-17";
const STATUS: &str = "devices/plug-17/status";
const ALL_STATUSES: &str = "devices/+/status";
const QOS: QoS = QoS::AtLeastOnce;

fn device() -> Connect {
    Connect::clean(DEVICE).retained_will(STATUS, "offline", QOS)
}

fn watch(c: &mut Cluster, node: u64, filter: &str) -> Client {
    let watcher = c.connect(node, Connect::clean("watcher"));
    c.subscribe(&watcher, filter, QOS);
    watcher
}

fn hold_feed(c: &mut Cluster, node: u64) -> Rule {
    c.hold(Calls::of(Kind::ReadFeed).from(node).replies())
}

/// Leaves node 4 with an unread will, and without a route for it.
fn delay_will_without_route(c: &mut Cluster, device: Connect) -> Rule {
    let earlier = watch(c, 4, ALL_STATUSES);
    let rule = hold_feed(c, 4);
    c.connect(1, device).abort();
    c.run(100);
    earlier.disconnect();
    c.run(200);
    rule
}

/// Leaves an offline session that adds its route when it resumes, even if the feed does not catch up.
fn store_subscription(c: &mut Cluster) {
    let client = c.connect(2, Connect::persistent("resumer"));
    c.subscribe(&client, ALL_STATUSES, QoS::AtMostOnce);
    client.disconnect();
}

fn lose_device(c: &mut Cluster, node: u64) {
    c.connect(node, device()).abort();
    c.run(100);
}

fn reconnect_during(c: &mut Cluster, rule: Rule, node: u64, connect: Connect) {
    c.begin_connect(node, connect).publish_retained(STATUS, "online", QOS);
    c.run(300);
    c.release(rule);
}

#[test]
fn a_connection_without_a_will_waits_for_the_will_that_its_claim_reports() {
    catches(Mutant::ReportedWillsIgnored, Setup::default(), |c: &mut Cluster| {
        let watcher = watch(c, 4, ALL_STATUSES);
        let rule = hold_feed(c, 4);
        lose_device(c, 1);
        reconnect_during(c, rule, 5, Connect::clean(DEVICE));
        c.expect_payloads(&watcher, &["offline", "online"])
    });
}

#[test]
fn a_connack_waits_for_a_lagging_node_with_a_subscriber() {
    catches(Mutant::WillRecipientsNotFlushed, Setup::default(), |c: &mut Cluster| {
        let watcher = watch(c, 4, ALL_STATUSES);
        let rule = hold_feed(c, 4);
        lose_device(c, 1);

        let next = c.begin_connect(5, device());
        c.run(300);
        ensure(!next.has_connack(), "the CONNACK preceded the will")?;
        c.release(rule);
        c.within(200, "the CONNACK", |_| next.has_connack())?;
        c.expect_payloads(&watcher, &["offline"])
    });
}

#[test]
fn a_second_takeover_waits_for_the_node_that_publishes_the_first_will() {
    catches(Mutant::WillPublisherNotFlushed, Setup::default(), |c: &mut Cluster| {
        let watcher = watch(c, 2, ALL_STATUSES);

        // At a higher QoS, the wait for the will's confirmation also keeps the order.
        c.connect(1, Connect::clean(DEVICE).retained_will(STATUS, "offline", QoS::AtMostOnce));

        let rule = hold_feed(c, 4);
        c.begin_connect(4, Connect::clean(DEVICE));
        c.run(100);
        reconnect_during(c, rule, 5, device());
        c.expect_payloads(&watcher, &["offline", "online"])
    });
}

#[test]
fn a_reconnect_waits_until_the_leader_has_dispatched_the_will_to_a_shared_subscription() {
    catches(Mutant::WillPublisherNotFlushed, Setup::default(), |c: &mut Cluster| {
        let member = watch(c, 4, "$share/g/devices/+/status");
        let leader = c.leader(0);
        let rule = c.hold(Calls::of(Kind::Stream).from(leader).to(4));
        lose_device(c, 5);
        reconnect_during(c, rule, 5, device());
        c.expect_payloads(&member, &["offline", "online"])
    });
}

#[test]
fn a_shared_subscription_gets_the_will_that_a_failed_leader_did_not_dispatch() {
    catches(Mutant::WillConfirmedEarly, Setup::default(), |c: &mut Cluster| {
        let member = watch(c, 4, "$share/g/devices/+/status");
        let leader = c.leader(0);
        c.hold(Calls::of(Kind::Stream).from(leader).to(4));
        lose_device(c, 5);

        let online = c.begin_connect(5, device()).publish(STATUS, "online", QOS);
        c.run(100);
        c.kill(leader);
        c.within(25_000, "the PUBACK", |_| online.is_acked())?;
        c.expect_payloads(&member, &["offline", "online"])
    });
}

#[test]
fn a_persistent_shared_subscription_gets_each_will_once_across_leader_transfers() {
    passes(Setup::default(), |c: &mut Cluster| {
        let member = c.connect(4, Connect::persistent("member"));
        c.subscribe(&member, "$share/g/devices/+/status", QOS);
        for delay_ms in [0, 2, 4, 8] {
            let leader = c.leader(0);
            c.connect(5, device()).abort();
            c.run(delay_ms);
            c.call(leader, move |node| async move {
                let hosted = node.replication.groups().replica_of(PartitionId(0)).expect("the leader has a replica");
                hosted.handle().transfer_leadership(NodeId(leader % 3 + 1), u64::MAX).await;
            });
            c.run(1000);
        }

        c.expect_payloads(&member, &["offline"; 4])
    });
}

#[test]
fn a_frozen_bystander_delays_no_connack_or_retained_publish_and_receives_no_client_id() {
    catches(Mutant::WillFlushedOnAllNodes, Setup::default(), |c: &mut Cluster| {
        c.fold(5, "devices/{id}/#");
        let watcher = c.connect(2, Connect::persistent("watcher"));
        c.subscribe(&watcher, ALL_STATUSES, QOS);
        c.run(1200);

        let calls = c.count(Calls::any().to(5).containing(DEVICE));
        let replies = c.count(Calls::any().from(5).replies().containing(DEVICE));
        c.freeze(5);
        lose_device(c, 1);

        // The second connection is a takeover.
        for node in [4, 3] {
            let online = c.begin_connect(node, device()).publish_retained(STATUS, "online", QOS);
            c.within(250, "the CONNACK and the PUBACK", |_| online.is_acked())?;
        }

        c.thaw(5);
        c.run(1200);
        ensure(c.matched(calls) + c.matched(replies) == 0, "the bystander received the client id")?;
        c.expect_payloads(&watcher, &["offline", "online", "offline", "online"])
    });
}

/// A subscription that is younger than the will need not receive it.
fn ends_online(c: &mut Cluster, watcher: &Client) -> Check {
    c.run(2000);
    let payloads = watcher.payloads();
    ensure(payloads == ["online"] || payloads == ["offline", "online"], format!("received {payloads:?}"))
}

#[test]
fn a_lagging_node_that_subscribes_after_the_connack_delivers_the_will_first() {
    catches(Mutant::LaterRecipientsNotFlushed, Setup::default(), |c: &mut Cluster| {
        store_subscription(c);
        let rule = delay_will_without_route(c, Connect::clean(DEVICE).will(STATUS, "offline", QOS));
        let next = c.connect(5, device());
        let watcher = c.connect(4, Connect::persistent("resumer"));

        next.publish(STATUS, "online", QOS);
        c.run(300);
        c.release(rule);
        ends_online(c, &watcher)
    });
}

#[test]
fn a_point_to_point_message_follows_the_will_on_a_lagging_node() {
    catches(Mutant::LaterRecipientsNotFlushed, Setup::default(), |c: &mut Cluster| {
        store_subscription(c);
        let rule = delay_will_without_route(c, Connect::clean(DEVICE).will(STATUS, "offline", QOS));
        let next = c.connect(5, device());
        let watcher = c.connect(4, Connect::persistent("resumer"));

        next.publish("devices/p2p/resumer", "online", QOS);
        c.run(300);
        c.release(rule);
        ends_online(c, &watcher)
    });
}

fn replace_delayed_will(c: &mut Cluster) -> Rule {
    let rule = delay_will_without_route(c, device());
    let online = c.connect(5, device()).publish_retained(STATUS, "online", QOS);
    c.until("the PUBACK", |_| online.is_acked());
    rule
}

fn subscribe_behind_the_feed(c: &mut Cluster, client_id: &str) -> Check {
    let rule = replace_delayed_will(c);
    let watcher = c.connect(4, Connect::clean(client_id));
    watcher.subscribe(ALL_STATUSES, QOS);
    c.run(300);
    c.release(rule);
    ends_online(c, &watcher)
}

#[test]
fn an_old_will_does_not_follow_the_retained_message_that_replaced_it() {
    // The second id ends with a level of the filter.
    for id in ["watcher", "fleet-status"] {
        catches(Mutant::SubscribesBehindFeed, Setup::default(), move |c: &mut Cluster| {
            subscribe_behind_the_feed(c, id)
        });
    }
}

#[test]
fn the_next_inbox_leader_gives_no_replaced_will_to_a_new_subscription() {
    // The second id is a level of the filter.
    for id in ["watcher", "devices"] {
        catches(Mutant::SubscribesBehindFeed, Setup::default(), |c: &mut Cluster| {
            let watcher = c.connect(4, Connect::persistent(id));
            lose_device(c, 5);

            let online = c.connect(5, device()).publish_retained(STATUS, "online", QOS);
            c.until("the PUBACK", |_| online.is_acked());
            c.subscribe(&watcher, ALL_STATUSES, QOS);
            c.until("the retained message", |_| !watcher.payloads().is_empty());
            c.kill(c.inbox_leader(0));
            c.run(10_000);
            c.expect_payloads(&watcher, &["online"])
        });
    }
}

#[test]
fn a_reconnect_during_a_subscribe_waits_for_the_new_route() {
    for filtered_feeds in [true, false] {
        let mut setup = Setup::default();
        setup.groups.filtered_feeds = filtered_feeds;
        setup.groups.pattern_routes = filtered_feeds;
        catches(Mutant::SubscribesBehindFeed, setup, |c: &mut Cluster| {
            let watcher = c.connect(4, Connect::persistent("watcher"));
            c.run(1500);

            let commit = c.hold(Calls::of(Kind::InboxPropose).from(4).containing(ALL_STATUSES));
            let subscribed = watcher.subscribe(ALL_STATUSES, QOS);
            c.until("the proposal", |c| c.matched(commit) > 0);
            lose_device(c, 5);
            c.begin_connect(5, device()).publish_retained(STATUS, "online", QOS);

            c.run(150);
            c.release(commit);
            c.until("a message", |_| subscribed.code().is_some() && !watcher.payloads().is_empty());
            c.kill(c.inbox_leader(0));
            c.run(12_000);

            let payloads = watcher.payloads();
            ensure(payloads.last().is_some_and(|last| last == "online"), format!("received {payloads:?}"))
        });
    }
}

#[test]
fn a_subscribe_fails_rather_than_overtake_an_old_will_and_needs_no_read_point() {
    passes(Setup { lease_ms: 1000, ..Setup::default() }, |c: &mut Cluster| {
        let rule = replace_delayed_will(c);
        let watcher = c.connect(4, Connect::clean("watcher"));
        let first = watcher.subscribe(ALL_STATUSES, QOS);
        c.until("the first SUBACK", |_| first.code().is_some());
        ensure(first.code() == Some(0x80), "the subscription was added behind the feed")?;
        c.lose(Calls::of(Kind::PresenceRead).from(4));

        let second = watcher.subscribe(ALL_STATUSES, QOS);
        c.run(1200);
        ensure(second.code().is_none(), "a failed read point ended the wait")?;
        c.release(rule);
        c.expect_payloads(&watcher, &["online"])
    });
}

#[test]
fn a_subscribe_reads_old_wills_although_a_resumed_session_has_added_its_route() {
    catches(Mutant::SubscribesBehindFeed, Setup::default(), |c: &mut Cluster| {
        store_subscription(c);
        let rule = replace_delayed_will(c);
        c.connect(4, Connect::persistent("resumer"));

        let watcher = c.connect(4, Connect::clean("watcher"));
        watcher.subscribe(ALL_STATUSES, QOS);
        c.run(300);
        c.release(rule);
        c.expect_payloads(&watcher, &["online"])
    });
}

#[test]
fn a_session_that_resumes_on_a_lagging_node_receives_no_replaced_will() {
    catches(Mutant::SubscribesBehindFeed, Setup::default(), |c: &mut Cluster| {
        store_subscription(c);

        let rule = replace_delayed_will(c);
        let resumer = c.begin_connect(4, Connect::persistent("resumer"));
        c.run(300);
        c.release(rule);
        c.until("CONNACK", |_| resumer.has_connack());

        let other = c.connect(5, Connect::clean("other"));
        c.publish(&other, STATUS, "later", QOS);
        c.expect_payloads(&resumer, &["later"])
    });
}

#[test]
fn a_node_that_does_not_filter_its_feeds_also_reads_old_wills_before_it_subscribes() {
    let mut setup = Setup::default();
    setup.groups.filtered_feeds = false;
    setup.groups.pattern_routes = false;
    catches(Mutant::SubscribesBehindFeed, setup, |c: &mut Cluster| {
        c.member(5).replication.groups().scale_out().set_filtered_feeds(true);
        subscribe_behind_the_feed(c, "watcher")
    });
}

#[test]
fn a_log_entry_without_feed_entries_does_not_delay_a_suback() {
    passes(Setup::default(), |c: &mut Cluster| {
        c.run(1200);
        for node in 1..=4 {
            let client = c.connect(node, Connect::clean(&format!("app-{node}")));
            let stored = client.publish_retained(STATUS, "online", QOS);
            c.until("the PUBACK", |_| stored.is_acked());
            let subscribed = client.subscribe(ALL_STATUSES, QOS);
            c.within(250, "the SUBACK", |_| subscribed.is_acked())?;
        }

        Ok(())
    });
}

#[test]
fn a_takeovers_will_is_not_sent_to_the_announcers_of_its_own_pattern_when_lookups_fail() {
    passes(Setup::default(), |c: &mut Cluster| {
        c.fold(5, "devices/{id}/#");
        let watcher = watch(c, 2, ALL_STATUSES);
        c.connect(1, device());
        c.lose(Calls::of(Kind::PresenceRead).from(4));

        let sent = c.count(Calls::of(Kind::Stream).to(5).containing(STATUS));
        c.connect(4, device());
        c.expect_payloads(&watcher, &["offline"])?;
        ensure(c.matched(sent) == 0, "the will went to a node that only announces the pattern")
    });
}

#[test]
fn a_new_route_waits_for_each_remote_feed_only_up_to_its_own_read_point() {
    passes(Setup { partitions: 2, ..Setup::default() }, |c: &mut Cluster| {
        // Each partition in turn has the longer log.
        for (partition, connects) in [(0, 10), (1, 30)] {
            let ids = (0..1000).map(|n| format!("filler-{n}")).filter(|id| c.partition_of(id) == partition);
            for id in ids.take(connects).collect::<Vec<_>>() {
                c.connect(1, Connect::clean(&id));
            }

            for node in [4, 5] {
                let client = c.connect(node, Connect::clean(&format!("watcher-{partition}-{node}")));
                let suback = client.subscribe(&format!("news/p{partition}/n{node}"), QOS);
                c.within(400, "SUBACK", |_| suback.is_acked())?;
            }
        }

        Ok(())
    });
}

#[test]
fn a_qos_0_will_that_waits_behind_another_devices_will_precedes_a_message_from_the_inbox() {
    catches(Mutant::HeldWillCountsAsDelivered, Setup::default(), |c: &mut Cluster| {
        let watcher = c.connect(4, Connect::persistent("watcher"));
        c.subscribe(&watcher, ALL_STATUSES, QOS);

        let other = || Connect::clean("plug-18").will("devices/plug-18/status", "other", QOS);
        c.connect(1, other());

        let lost = c.connect(1, Connect::clean(DEVICE).will(STATUS, "offline", QoS::AtMostOnce));
        let rule = c.hold(Calls::of(Kind::InboxRead).from(4));

        c.connect(2, other());
        lost.abort();
        c.run(100);
        reconnect_during(c, rule, 5, device());
        c.expect_payloads(&watcher, &["other", "offline", "online"])
    });
}

#[test]
fn a_fenced_nodes_late_copy_of_a_will_is_discarded() {
    catches(Mutant::FencedWillDelivered, Setup { lease_ms: 1000, ..Setup::default() }, |c: &mut Cluster| {
        let watcher = watch(c, 2, ALL_STATUSES);
        c.connect(1, device());

        let rule = c.hold(Calls::of(Kind::Stream).from(5).to(2));
        c.begin_connect(5, Connect::clean(DEVICE));
        c.run(100);
        c.isolate(5);
        c.wait_until_fenced(5);

        let next = c.connect(1, device());
        c.publish(&next, STATUS, "online", QOS);
        c.heal();
        c.release(rule);
        c.until("node 5 serves again", |c| c.is_ready(5));

        let later = c.connect(5, Connect::clean("later"));
        c.publish(&later, STATUS, "later", QOS);
        c.expect_payloads(&watcher, &["offline", "online", "later"])
    });
}

fn short_lease(filtered_feeds: bool) -> Setup {
    let mut setup = Setup { lease_ms: 1000, ..Setup::default() };
    setup.groups.filtered_feeds = filtered_feeds;
    setup.groups.pattern_routes = filtered_feeds;
    setup
}

/// Node 5 takes the device over and dies before it reads the will. Returns one subscriber of each kind.
fn lose_publisher(c: &mut Cluster, next: Connect) -> [Client; 3] {
    let stored = c.connect(2, Connect::persistent("stored"));
    let member = c.connect(3, Connect::clean("member"));
    c.subscribe(&stored, ALL_STATUSES, QOS);
    c.subscribe(&member, "$share/g/devices/+/status", QOS);

    let watcher = watch(c, 4, ALL_STATUSES);
    c.connect(1, device());
    hold_feed(c, 5);
    c.begin_connect(5, next);
    c.run(100);
    c.kill(5);
    [watcher, stored, member]
}

#[test]
fn the_will_of_a_takeover_survives_its_publisher_and_precedes_the_lost_connections_will() {
    catches(Mutant::TakeoverWillNotKept, short_lease(true), |c: &mut Cluster| {
        let watchers = lose_publisher(c, Connect::clean(DEVICE).will(STATUS, "lost", QOS));
        c.wait_until_fenced(5);
        watchers.iter().try_for_each(|watcher| c.expect_payloads(watcher, &["offline", "lost"]))
    });
}

#[test]
fn a_takeover_before_the_fence_publishes_after_the_reissued_will() {
    for filtered_feeds in [true, false] {
        passes(short_lease(filtered_feeds), |c: &mut Cluster| {
            let watchers = lose_publisher(c, Connect::clean(DEVICE));
            let rule = hold_feed(c, 4);

            c.begin_connect(1, Connect::clean(DEVICE)).publish_retained(STATUS, "online", QOS);
            c.wait_until_fenced(5);
            c.run(300);
            c.release(rule);
            watchers.iter().try_for_each(|watcher| c.expect_payloads(watcher, &["offline", "online"]))?;

            let later = watch(c, 2, STATUS);
            c.expect_payloads(&later, &["online"])
        });
    }
}

#[test]
fn only_a_publish_on_the_wills_topic_waits_for_the_confirmation() {
    catches(Mutant::UnconfirmedWillOvertaken, short_lease(true), |c: &mut Cluster| {
        let watcher = watch(c, 2, ALL_STATUSES);
        c.connect(1, Connect::clean(DEVICE).will(STATUS, "offline", QOS));

        let rule = hold_feed(c, 5);
        let next = c.begin_connect(5, Connect::clean(DEVICE));
        c.run(100);
        c.lose(Calls::of(Kind::Propose).from(5));
        c.release(rule);

        let data = next.publish("data", "1", QOS);
        c.within(250, "the CONNACK and the PUBACK", |_| data.is_acked())?;
        next.publish(STATUS, "online", QOS);
        c.run(100);
        c.kill(5);
        c.wait_until_fenced(5);
        c.expect_payloads(&watcher, &["offline", "offline"])
    });
}

#[test]
fn a_reissued_qos_2_will_reaches_each_subscription_once() {
    passes(short_lease(true), |c: &mut Cluster| {
        let subscribers = [
            (2, Connect::persistent("stored"), ALL_STATUSES),
            (4, Connect::clean("watcher"), ALL_STATUSES),
            (2, Connect::persistent("stored-member"), "$share/p/devices/+/status"),
            (3, Connect::clean("member-3"), "$share/g/devices/+/status"),
            (4, Connect::clean("member-4"), "$share/g/devices/+/status"),
        ]
        .map(|(node, connect, filter)| {
            let client = c.connect(node, connect);
            c.subscribe(&client, filter, QOS);
            client
        });

        let expect_each = |count: usize| {
            let counts = subscribers.each_ref().map(|client| client.payloads().len());
            ensure(
                [counts[0], counts[1], counts[2], counts[3] + counts[4]] == [count; 4],
                format!("received {counts:?}"),
            )
        };

        let with_will = || Connect::clean(DEVICE).will(STATUS, "offline", QoS::ExactlyOnce);
        c.connect(1, with_will());

        let rule = hold_feed(c, 5);
        c.begin_connect(5, with_will());
        c.run(100);
        c.lose(Calls::of(Kind::Propose).from(5));
        c.release(rule);

        c.run(300);
        expect_each(1)?;
        c.kill(5);
        c.wait_until_fenced(5);
        c.run(2000);

        // The lost connection's equal will is a different message.
        expect_each(2)
    });
}

#[test]
fn a_confirmed_will_is_not_repeated_when_its_publisher_dies() {
    passes(short_lease(true), |c: &mut Cluster| {
        let watcher = watch(c, 2, ALL_STATUSES);
        c.connect(1, device());

        let online = c.connect(5, Connect::clean(DEVICE)).publish(STATUS, "online", QOS);
        c.within(250, "the PUBACK", |_| online.is_acked())?;
        c.kill(5);
        c.wait_until_fenced(5);
        c.run(300);
        c.expect_payloads(&watcher, &["offline", "online"])
    });
}

#[test]
fn a_new_leader_retains_a_missed_will_unless_the_client_is_back_or_the_topic_has_changed() {
    passes(Setup::default(), |c: &mut Cluster| {
        let leader = c.leader(0);
        c.call(leader, |member| async move { member.replication.retained().stop_serving().await });

        let retain = |c: &mut Cluster, client: &Client, topic: &str, payload: &str| {
            let stored = client.publish_retained(topic, payload, QOS);
            c.until("the PUBACK", |_| stored.is_acked());
        };

        for id in ["a", "b", "c"] {
            let topic = format!("status/{id}");
            let client = c.connect(4, Connect::clean(id).retained_will(&topic, "offline", QOS));
            retain(c, &client, &topic, "online");
            client.abort();
        }

        c.run(100);
        let returned = c.connect(5, Connect::clean("b"));
        retain(c, &returned, "status/b", "back");
        retain(c, &returned, "status/c", "replaced");

        let stored = c.call(4, |member| async move {
            member.replication.retained().matching("status/a", RetainedPosition::default()).await.unwrap()
        });
        ensure(*stored.messages[0].payload == *b"online", "the leader did not miss the will")?;

        let before = c.connect(4, Connect::clean("early"));
        c.subscribe(&before, "status/+", QOS);
        c.kill(leader);
        c.wait_until_fenced(leader);
        c.run(4000);

        let after = watch(c, 4, "status/+");
        ensure(!before.is_closed(), "the early subscriber's node lost its lease")?;
        c.expect_payloads(&before, &["offline", "back", "replaced"])?;
        c.expect_payloads(&after, &["offline", "back", "replaced"])
    });
}
