//! Nodes 4 and 5 have no replica, and receive only the feed entries that they need.

#![allow(clippy::unwrap_used)]

use rollcall_contracts::{PresenceFeeds as _, PresenceQueries as _, mutants::Mutant};
use rollcall_proto::Kind;
use rollcall_raft::GroupsConfig;
use rollcall_test_simulation::script::{Calls, Client, Cluster, Connect, Setup, catches, ensure, passes};
use rollcall_types::{ClientId, GroupId, NodeId, PartitionId, QoS::AtLeastOnce};
use std::time::Duration;

/// Far below the second after which a filtered poll returns by itself.
const PROMPTLY_MS: u64 = 200;

fn feed_reads(node: u64) -> Calls {
    Calls::of(Kind::ReadFeed).from(node)
}

/// Returns when `node` has just begun a poll at `replica`. Its previous poll has noticed that filtering is active.
fn begin_poll(c: &mut Cluster, node: u64, replica: u64) {
    let groups = c.member(node).replication.groups().clone();
    c.until("filtering is active", |_| groups.scale_out().filtered_feeds());
    let polls = c.count(feed_reads(node).to(replica));
    c.until("a new poll", |c| {
        groups.set_leader_hint(GroupId::partition(PartitionId(0)), Some(NodeId(replica)));
        c.matched(polls) > 0
    });
}

/// Returns a replica that leads neither the partition nor the cluster group.
fn follower(c: &Cluster) -> u64 {
    let leads_cluster = |node| c.member(node).replication.groups().handle(GroupId::CLUSTER).unwrap().is_leader();
    (1..=3).find(|node| *node != c.leader(0) && !leads_cluster(*node)).unwrap()
}

fn subscriber(c: &mut Cluster, node: u64, connect: Connect, filter: &str) -> Client {
    let client = c.connect(node, connect);
    c.subscribe(&client, filter, AtLeastOnce);
    client
}

fn device(c: &mut Cluster, node: u64, id: &str, will_topic: &str) -> Client {
    c.connect(node, Connect::clean(id).will(will_topic, id, AtLeastOnce))
}

/// Returns the client ids in the received events, or the payloads of other messages.
fn subjects(client: &Client) -> Vec<String> {
    let id_in =
        |payload: &str| Some(serde_json::from_str::<serde_json::Value>(payload).ok()?["clientid"].as_str()?.to_owned());
    client.payloads().into_iter().map(|payload| id_in(&payload).unwrap_or(payload)).collect()
}

#[test]
fn a_will_arrives_once_after_its_reply_is_lost_and_the_replica_dies() {
    catches(Mutant::FeedSkipsOnRetry, Setup::default(), |c| {
        let watcher = subscriber(c, 4, Connect::clean("watcher"), "status/#");
        let car = device(c, 5, "car", "status/car");
        let replica = follower(c);
        begin_poll(c, 4, replica);
        let lost = c.lose(feed_reads(4).to(replica).replies());
        car.abort();
        c.until("the reply is lost", |c| c.matched(lost) > 0);
        c.kill(replica);

        // A retry that chooses the dead replica again costs another timeout.
        c.within(10_000, "the will", |_| !watcher.payloads().is_empty())?;
        c.expect_payloads(&watcher, &["car"])
    });
}

#[test]
fn a_replica_without_a_lease_sends_everything() {
    catches(Mutant::FeedFilteredWithoutLease, Setup { lease_ms: 1000, ..Setup::default() }, |c| {
        let replica = follower(c);
        c.lose(Calls::of(Kind::Heartbeat).from(replica));
        c.lose(Calls::of(Kind::ClusterPropose).from(replica));
        c.wait_until_fenced(replica);

        let car = device(c, 5, "car", "status/car");
        let watcher = subscriber(c, 4, Connect::clean("watcher"), "status/#");
        begin_poll(c, 4, replica);
        car.abort();
        c.expect_payloads(&watcher, &["car"])
    });
}

#[test]
fn a_replica_that_lacks_a_nodes_routes_sends_it_every_will() {
    catches(Mutant::FeedFilteredWithoutRoutes, Setup { lease_ms: 1000, ..Setup::default() }, |c| {
        let watcher = subscriber(c, 4, Connect::clean("watcher"), "status/#");
        let replica = follower(c);
        c.lose(Calls::of(Kind::Stream).from(4).to(replica));
        c.restart(replica);

        let car = device(c, 5, "car", "status/car");
        begin_poll(c, 4, replica);
        car.abort();
        c.expect_payloads(&watcher, &["car"])
    });
}

#[test]
fn a_will_goes_to_the_announcers_of_a_pattern_unless_it_names_its_own_client() {
    catches(Mutant::FeedIgnoresPatterns, Setup::default(), |c| {
        begin_poll(c, 4, 1);
        c.fold(4, "devices/{id}/#");

        let phone = subscriber(c, 4, Connect::clean("phone"), "devices/phone/#");
        let unneeded = c.count(feed_reads(4).replies().containing("truck"));
        device(c, 5, "truck", "devices/truck/status").abort();
        device(c, 5, "car", "devices/phone/alerts").abort();
        c.expect_payloads(&phone, &["car"])?;
        ensure(c.matched(unneeded) == 0, "node 4 received an entry that it does not need")
    });
}

#[test]
fn the_feed_closes_a_revoked_connection_and_gives_its_will_to_the_new_owner() {
    passes(Setup::default(), |c| {
        let watcher = subscriber(c, 1, Connect::clean("watcher"), "status/#");
        let old = device(c, 4, "car", "status/car");
        begin_poll(c, 5, 1);
        begin_poll(c, 4, 1);
        c.lose(Calls::of(Kind::ClaimEnded).to(4));

        let new = c.begin_connect(5, Connect::clean("car"));
        c.within(PROMPTLY_MS, "the takeover", |_| old.is_closed() && new.has_connack())?;
        c.expect_payloads(&watcher, &["car"])
    });
}

#[test]
fn subscribers_get_each_later_event_and_will_once_and_no_earlier_one() {
    // The evicted entries are no gap for a node that does not need them.
    let groups = GroupsConfig { feed_entries_max: 24, ..GroupsConfig::default() };
    passes(Setup { groups, ..Setup::default() }, |c| {
        let gaps = subscriber(c, 4, Connect::clean("gaps"), rollcall_contracts::EventsGap::TOPIC);
        begin_poll(c, 4, 1);
        (0..12).for_each(|number| device(c, 1, &format!("early{number}"), "status").abort());

        let ids: Vec<_> = (0..8).map(|number| format!("car{number}")).collect();
        let cars: Vec<_> = ids.iter().map(|id| device(c, 1, id, "status")).collect();
        let mut subscribe =
            |node, name: &str, filter| subscriber(c, node, Connect::clean(&format!("{name}{node}")), filter);
        let plain = subscribe(4, "plain", "$events/client_disconnected");
        let events = [4, 5].map(|node| subscribe(node, "events", "$share/g/$events/client_disconnected"));
        let wills = [4, 5].map(|node| subscribe(node, "wills", "$share/g/status"));

        cars.iter().for_each(Client::abort);
        c.run(PROMPTLY_MS);
        for members in [&[plain][..], &events[..], &wills[..]] {
            let mut received: Vec<_> = members.iter().flat_map(subjects).collect();
            received.sort();
            ensure(received == ids, format!("received {received:?}"))?;
        }

        c.expect_payloads(&gaps, &[])
    });
}

#[test]
fn an_inbox_group_gets_its_wills_and_events_from_another_nodes_partition() {
    passes(Setup { nodes: 2, holders: 2, partitions: 2, replicas: 1, ..Setup::default() }, |c| {
        let replica = c.leader(0);
        let leader = c.inbox_leader(1);
        assert_ne!(replica, leader);

        let id =
            |name, partition| (0..99).map(|n| format!("{name}{n}")).find(|id| c.partition_of(id) == partition).unwrap();
        let watcher = id("watcher", 1);
        let car = id("car", 0);
        let truck = id("truck", 0);

        begin_poll(c, leader, replica);
        let watcher = subscriber(c, leader, Connect::persistent(&watcher), "status/#");

        // This ends a poll that began before filtering was active.
        device(c, replica, &car, "status/car").abort();
        c.within(PROMPTLY_MS, "the will", |_| watcher.payloads().len() == 1)?;

        let unneeded = c.count(feed_reads(leader).replies().containing("truck"));
        device(c, replica, &truck, "other").abort();
        c.run(PROMPTLY_MS);
        c.subscribe(&watcher, "$events/client_connected", AtLeastOnce);
        c.connect(replica, Connect::clean(&car));
        c.run(PROMPTLY_MS);
        ensure(subjects(&watcher) == [car.as_str(); 2], format!("received {:?}", subjects(&watcher)))?;

        ensure(c.matched(unneeded) == 0, "the group's leader received an entry that it does not need")
    });
}

#[test]
fn a_long_poll_wakes_promptly_and_replays_no_will_or_event_to_a_new_subscription() {
    let script = |c: &mut Cluster, filter: &str| {
        begin_poll(c, 4, 1);
        device(c, 5, "car", "devices/phone").abort();
        c.run(PROMPTLY_MS);

        let phone = subscriber(c, 4, Connect::clean("phone"), filter);
        let status = c.spawn(4, |member| async move {
            member
                .replication
                .queries()
                .wait_for_status(ClientId::new("truck").unwrap(), true, Duration::from_secs(9))
                .await
        });

        c.run(PROMPTLY_MS);
        c.connect(5, Connect::clean("truck"));
        c.within(PROMPTLY_MS, "the long poll", |_| status.ready().is_some_and(|status| status.unwrap().online))?;
        c.expect_payloads(&phone, &[])
    };

    // This SUBSCRIBE advances the cursor itself, which hides the mutant.
    passes(Setup::default(), |c| script(c, "devices/phone"));
    catches(Mutant::FeedUnfilteredFromOldCursor, Setup::default(), |c| script(c, "$events/client_disconnected"));
}

#[test]
fn a_stream_has_no_gap_when_its_node_stops_and_resumes_filtering() {
    passes(Setup::default(), |c| {
        let start = c.call(4, |member| async move { member.replication.feeds().committed_positions().await });
        let mut cursors: Vec<_> = start.into_iter().flatten().collect();
        for round in 0..2 {
            let ids = ["skipped", "unreported", "live"].map(|name| format!("{name}{round}"));

            // A node reads unfiltered for two more seconds after a stream.
            c.run(round * 2000);
            begin_poll(c, 4, 1);

            let unneeded = c.count(feed_reads(4).replies().containing(&ids[0]));
            c.connect(5, Connect::clean(&ids[0]));
            begin_poll(c, 4, 1);
            c.connect(5, Connect::clean(&ids[1]));
            ensure(c.matched(unneeded) == 0, "node 4 reads unfiltered without a stream")?;

            let stream = c.spawn(4, |member| async move {
                let mut received = Vec::new();
                while received.len() < 3 {
                    let batch = member.replication.feeds().next(&cursors, 100, Duration::from_secs(9)).await.unwrap();
                    received.extend(batch.entries.iter().map(|(_, entry)| entry.client_id.as_str().to_owned()));
                    cursors = batch.through;
                }

                (received, cursors)
            });

            c.run(PROMPTLY_MS);
            c.connect(5, Connect::clean(&ids[2]));
            c.run(PROMPTLY_MS);

            let (received, through) = stream.ready().ok_or("the stream is late")?;
            ensure(received == ids, format!("received {received:?}"))?;
            cursors = through;
        }

        Ok(())
    });
}
