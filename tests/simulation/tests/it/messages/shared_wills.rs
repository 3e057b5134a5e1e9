//! A shared subscription gets a will once, and at the member that gets the client's other messages on that topic.

#![allow(clippy::expect_used)]

use rollcall_proto::Kind;
use rollcall_test_simulation::script::{Calls, Client, Cluster, Connect, Setup, ensure, passes};
use rollcall_types::{NodeId, PartitionId, QoS};

fn join_share(c: &mut Cluster) -> Client {
    let member = c.connect(4, Connect::clean("member"));
    c.subscribe(&member, "$share/g/status", QoS::AtLeastOnce);
    member
}

fn transfer_leadership(c: &mut Cluster, to: u64) {
    c.call(c.leader(0), move |node| async move {
        let hosted = node.replication.groups().replica_of(PartitionId(0)).expect("the leader has a replica");
        hosted.handle().transfer_leadership(NodeId(to), u64::MAX).await;
    });
    c.run(300);
}

#[test]
fn a_leader_without_the_routes_of_a_members_node_still_sends_it_the_will() {
    passes(Setup::default(), |c: &mut Cluster| {
        let member = join_share(c);

        // The leader knows this share, so the other replicas leave the will to it.
        let other = c.connect(5, Connect::clean("other"));
        c.subscribe(&other, "$share/other/status", QoS::AtLeastOnce);

        let device = c.connect(5, Connect::clean("plug").will("status", "offline", QoS::AtLeastOnce));
        let restarted = c.leader(0) % 3 + 1;
        c.hold(Calls::of(Kind::Stream).from(4).to(restarted));
        c.kill(restarted);
        c.restart(restarted);

        c.until("the restart", |c| c.is_ready(restarted));
        transfer_leadership(c, restarted);
        assert_eq!(c.leader(0), restarted);

        device.abort();
        c.expect_payloads(&member, &["offline"])?;
        c.expect_payloads(&other, &["offline"])
    });
}

#[test]
fn a_new_leader_does_not_repeat_a_qos_0_will() {
    passes(Setup::default(), |c: &mut Cluster| {
        let member = join_share(c);
        let leader = c.leader(0);
        let device = c.connect(5, Connect::clean("plug").will("status", "offline", QoS::AtMostOnce));
        c.run(500);

        // The followers store the entry, but do not learn that it is committed.
        let replies = c.hold(Calls::of(Kind::RaftAppend).from(leader).replies());
        device.abort();
        c.run(30);

        for node in 1..=3 {
            c.lose(Calls::any().from(leader).to(node));
        }

        c.release(replies);
        c.until("the will", |_| !member.payloads().is_empty());
        c.kill(leader);
        c.wait_until_fenced(leader);
        c.expect_payloads(&member, &["offline"])
    });
}

#[test]
fn a_will_reaches_a_share_and_the_retained_store_although_all_replicas_restart_before_it_is_sent() {
    passes(Setup::default(), |c: &mut Cluster| {
        let member = join_share(c);
        let device = c.connect(5, Connect::clean("plug").retained_will("status", "offline", QoS::AtLeastOnce));

        let rules = [1, 2, 3].map(|node| c.lose(Calls::of(Kind::Stream).from(node).to(4)));
        for node in 1..=3 {
            c.call(node, |member| async move { member.replication.retained().stop_serving().await });
        }
        device.abort();
        c.run(100);

        (1..=3).for_each(|node| c.kill(node));
        rules.into_iter().for_each(|rule| c.release(rule));
        c.restart_together(&[1, 2, 3]);
        c.within(20_000, "the will", |_| !member.payloads().is_empty())?;

        let watcher = c.connect(4, Connect::clean("watcher"));
        c.subscribe(&watcher, "status", QoS::AtLeastOnce);
        c.expect_payloads(&member, &["offline"])?;
        c.expect_payloads(&watcher, &["offline"])
    });
}

#[test]
fn one_member_gets_the_will_and_the_messages_on_its_topic() {
    let kinds: [fn(&str) -> Connect; 2] = [Connect::clean, Connect::persistent];
    for (connect, qos) in kinds.into_iter().flat_map(|kind| [(kind, QoS::AtLeastOnce), (kind, QoS::ExactlyOnce)]) {
        passes(Setup { partitions: 2, ..Setup::default() }, move |c: &mut Cluster| {
            let members = [(4, "a"), (4, "b"), (5, "c"), (5, "d")].map(|(node, id)| c.connect(node, connect(id)));
            members.iter().for_each(|member| c.subscribe(member, "$share/g/status/#", qos));

            let ids = Vec::from_iter((0..8).map(|number| format!("plug{number}")));
            for id in &ids {
                let topic = format!("status/{id}");
                let device = |c: &mut Cluster, node| {
                    let device = c.connect(node, Connect::clean(id).will(&topic, &format!("{id} offline"), qos));
                    c.publish(&device, &topic, &format!("{id} online"), qos);
                    device
                };

                // The first connection is taken over, and the second one is lost.
                let _first = device(c, 4);
                device(c, 5).abort();
                c.run(200);
                let _last = device(c, 1);
            }

            c.within(5000, "all statuses", |_| members.iter().map(|one| one.payloads().len()).sum::<usize>() >= 40)?;
            let received = members.map(|member| member.payloads());
            ensure(received.iter().filter(|one| !one.is_empty()).count() > 1, "one member got every status")?;

            ids.iter().try_for_each(|id| {
                let of_device =
                    |all: &Vec<String>| all.iter().filter_map(|one| one.strip_prefix(id)).collect::<String>();
                let is_whole =
                    received.iter().any(|all| of_device(all).starts_with(" online offline online offline online"));
                ensure(is_whole, format!("no member got the statuses of {id} in order: {received:?}"))
            })
        });
    }
}
