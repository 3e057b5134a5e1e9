//! A persistent session that has missed wills or events gets a gap notice, and then each client's newest ones.
#![allow(clippy::unwrap_used)]

use rollcall_contracts::{EventsGap, InboxLog as _};
use rollcall_proto::Kind;
use rollcall_raft::GroupsConfig;
use rollcall_test_simulation::script::{Calls, Check, Client, Cluster, Connect, Setup, ensure, passes};
use rollcall_types::{InboxGroup, QoS::AtLeastOnce};
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};

const FILTERS: [&str; 4] = ["status/#", "$events/client_connected", "$events/client_disconnected", EventsGap::TOPIC];
const CHECK_INTERVAL_MS: u64 = 500;
const CHECKS_MAX: usize = 40;
const STORAGE_BYTES: u64 = 200_000;

fn subscribe(c: &mut Cluster, node: u64, id: &str, filters: &[&str]) -> Client {
    let backend = c.connect(node, Connect::persistent(id));
    filters.iter().for_each(|filter| c.subscribe(&backend, filter, AtLeastOnce));
    backend
}

fn device(c: &mut Cluster, node: u64, id: &str, will_bytes: usize) -> Client {
    c.connect(node, Connect::clean(id).will(&format!("status/{id}"), &format!("{id:will_bytes$}"), AtLeastOnce))
}

fn stored_bytes(c: &mut Cluster) -> u64 {
    c.call(c.inbox_leader(0), |node| async move {
        let mut bytes = 0;
        node.replication.inboxes().inspect_if_leader(InboxGroup(0), &mut |state, _| bytes = state.counts().bytes);
        bytes
    })
}

/// Waits until the backend knows that all devices but the last are gone, from both their wills and their events.
fn expect_status(c: &mut Cluster, backend: &Client, ids: &[String]) -> Check {
    let (returned, gone) = ids.split_last().unwrap();

    let mut read = 0;
    let mut wills = BTreeSet::new();
    let mut online = BTreeMap::new();
    let mut has_notice = false;
    for _ in 0..CHECKS_MAX {
        c.run(CHECK_INTERVAL_MS);

        for payload in backend.payloads().into_iter().skip(read) {
            read += 1;
            match serde_json::from_str::<Value>(&payload) {
                Ok(event) if event["resync"] == true && !has_notice => {
                    return ensure(false, "an event was repeated before the gap notice");
                }
                Ok(event) if event["event"] == "events.gap" => has_notice = true,
                Ok(event) if event["online"].is_null() => {}
                Ok(event) => _ = online.insert(event["clientid"].as_str().unwrap().to_owned(), event["online"] == true),
                Err(_) => _ = wills.insert(payload.trim_end().to_owned()),
            }
        }

        let has_events = ids.iter().all(|id| online.get(id) == Some(&(id == returned)));
        if has_notice && has_events && gone.iter().all(|id| wills.contains(id)) {
            return ensure(!wills.contains(returned), "the will of a device that has returned was repeated");
        }
    }

    ensure(false, format!("gap notice: {has_notice}, wills: {wills:?}, online: {online:?}"))
}

#[test]
fn the_end_of_the_storage_leaves_no_wrong_status() {
    recovers_from_the_end_of_the_storage(&FILTERS);
}

#[test]
fn the_end_of_the_storage_leaves_no_wrong_status_in_a_shared_subscription() {
    recovers_from_the_end_of_the_storage(&["$share/g/status/#", "$share/g/$events/#"]);
}

#[test]
fn a_shared_subscription_that_misses_only_wills_gets_them_after_one_notice() {
    let mut setup = Setup { nodes: 3, ..Setup::default() };
    setup.groups.inbox_limits.group_bytes = STORAGE_BYTES;

    passes(setup, |c| {
        subscribe(c, 1, "backend", &["$share/g/status/#", EventsGap::TOPIC]).disconnect();

        let ids = Vec::from_iter((0..30).map(|number| format!("car{number}")));
        for id in &ids {
            device(c, 2, id, 16_000).abort();
            c.run(50);
        }

        let backend = c.connect(3, Connect::persistent("backend"));
        let mut received = Vec::new();
        let has_all_wills = (0..CHECKS_MAX).any(|_| {
            c.run(CHECK_INTERVAL_MS);
            let new = backend.payloads().into_iter().skip(received.len());
            received.extend(new.map(|payload| payload.trim_end().to_owned()));
            ids.iter().all(|id| received.contains(id))
        });
        ensure(has_all_wills, format!("some wills are missing: {received:?}"))?;

        let notices = received.iter().filter(|payload| payload.contains("events.gap")).count();
        ensure(notices == 1, format!("{notices} gap notices"))
    });
}

fn recovers_from_the_end_of_the_storage(filters: &'static [&'static str]) {
    let mut setup = Setup { nodes: 3, ..Setup::default() };
    setup.groups.inbox_limits.group_bytes = STORAGE_BYTES;

    passes(setup, move |c| {
        subscribe(c, 1, "backend", filters).disconnect();

        let ids = Vec::from_iter((0..30).map(|number| format!("car{number}")));
        for id in &ids {
            device(c, 2, id, 16_000).abort();
            c.run(50);
        }

        // Each of these connections takes over the previous one.
        let mut twins = Vec::new();
        for _ in 0..10 {
            twins.push(device(c, 2, "twin", 16_000));
            c.run(200);
        }

        let stored = stored_bytes(c);
        ensure(stored <= STORAGE_BYTES, format!("wills take {stored} bytes"))?;

        // The next leader knows what the backend has missed.
        let leader = c.inbox_leader(0);
        let other = leader % 3 + 1;
        let _returned = device(c, other, &ids[29], 0);
        c.kill(leader);

        // This connection ends before it gets its notice.
        c.connect(other, Connect::persistent("probe")).disconnect();
        let brief = c.begin_connect(other, Connect::persistent("backend"));
        brief.limit_acknowledgements(0);
        c.until("the first message", |_| !brief.payloads().is_empty());
        brief.abort();

        let backend = c.connect(other, Connect::persistent("backend"));
        expect_status(c, &backend, &ids)
    });
}

#[test]
fn a_gap_in_the_feed_leaves_no_wrong_status() {
    recovers_from_a_gap(&FILTERS);
}

#[test]
fn a_gap_in_the_feed_leaves_no_wrong_status_in_a_shared_subscription() {
    recovers_from_a_gap(&["status/#", "$share/g/$events/#"]);
}

fn recovers_from_a_gap(filters: &'static [&'static str]) {
    let groups = GroupsConfig { feed_entries_max: 8, ..GroupsConfig::default() };

    passes(Setup { nodes: 2, holders: 2, partitions: 2, replicas: 1, groups, ..Setup::default() }, move |c| {
        let ids_in = |name: &str, partition, count| {
            Vec::from_iter((0..).map(|n| format!("{name}{n}")).filter(|id| c.partition_of(id) == partition).take(count))
        };
        let ids = ids_in("car", 0, 12);
        let backend = ids_in("backend", 1, 1).remove(0);

        let replica = c.leader(0);
        let leader = c.inbox_leader(1);
        let backend = subscribe(c, leader, &backend, filters);

        let stalled = c.lose(Calls::of(Kind::ReadFeed).from(leader).replies());
        for id in ids.iter().rev() {
            device(c, replica, id, 0).abort();
            c.run(50);
        }
        let _returned = device(c, replica, &ids[11], 0);
        c.release(stalled);

        expect_status(c, &backend, &ids)
    });
}
