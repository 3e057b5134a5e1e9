//! Power loss: everything that was not synced is gone, on all nodes at once.

use crate::common::{ALL, has_disks};
use crate::messages::retained::{retain, retained};
use rollcall_test_cluster::{Cluster, Options, deadline::until};

const CYCLES: usize = 4;

/// Nobody knows how long all were down. The third node stays away, so that nothing but time ends its claims.
#[test]
fn no_earlier_client_is_reported_online_after_a_full_restart() {
    let mut cluster = Cluster::start(Options::alone("restarts all nodes within a lease"));
    let _held = cluster.connect(2, "before");
    cluster.nodes.iter_mut().for_each(|node| {
        node.kill();
    });
    cluster.nodes[..2].iter_mut().for_each(|node| node.start());

    for place in 0..2 {
        let first = until("an answer", 4 * cluster.offline_within(), || cluster.ask(place, "before"));
        assert!(!first.online, "at n{}", place + 1);
    }
}

/// What was acknowledged is there after the power comes back, whatever `kill -9` would have left.
#[test]
fn acknowledged_claims_and_retained_messages_survive_power_loss_of_all_nodes() {
    if !has_disks("power loss of all nodes") {
        return;
    }

    let mut cluster = Cluster::on_disks(Options::default());
    let mut epoch = 0;
    for cycle in 0..CYCLES {
        // Many connects at once, so that syncs are shared; the last acknowledged is the one to look at.
        let id = format!("last-{cycle}");
        let _crowd: Vec<_> = (0..20).map(|n| cluster.connect(n % 3, &format!("crowd-{n}"))).collect();
        let _returning = cluster.connect(cycle % 3, "returning");
        let before = cluster.ask(cycle % 3, "returning").unwrap().epoch.unwrap();
        assert!(before > epoch, "cycle {cycle}: epoch {before} after {epoch}");
        // A claim and a retained message take turns at being the last thing before the cut.
        let early = (cycle % 2 == 1).then(|| cluster.connect((cycle + 1) % 3, &id));
        let kept = retain(&cluster, cycle % 3, &format!("cycle-{cycle}"));
        let last = early.unwrap_or_else(|| cluster.connect((cycle + 1) % 3, &id));

        for disk in &cluster.disks {
            disk.cut_power();
        }
        for node in &mut cluster.nodes {
            node.kill();
        }
        drop(last);
        for disk in &cluster.disks {
            disk.restore_power();
        }
        cluster.start_all();
        cluster.wait_online(&ALL, "returning", false, cluster.offline_within());

        for place in 0..3 {
            assert!(cluster.ask(place, &id).unwrap().epoch.is_some(), "cycle {cycle}: an acknowledged claim is gone");
            assert_eq!(cluster.ask(place, "returning").unwrap().epoch, Some(before), "cycle {cycle}");
            let got = retained(&cluster, place, &format!("cycle-{cycle}-at-{place}"), kept.len());
            assert_eq!(got, kept, "cycle {cycle} at n{}", place + 1);
        }
        epoch = before;
    }
}
