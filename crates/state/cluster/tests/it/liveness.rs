//! What all go by when they judge who is alive, as the log changes it: which process may have an incarnation; and that format
//! version 4 is read and written alike for ever.

use crate::{access::Cluster, notation::directory};
use rollcall_cluster::{
    ClusterChange, ClusterOutcome, ClusterRefusal, LivenessChange, NodeAddresses, ProcessIdentity, Registration,
    RejoinRejection, RejoinRequest,
};
use rollcall_test_stored_bytes::hold_in;
use rollcall_types::{GroupId, Incarnation, LogIndex, NodeId, Owner};
use std::collections::BTreeMap;

const NODE: NodeId = NodeId(1);

fn change(change: LivenessChange) -> ClusterChange {
    ClusterChange::Liveness(Box::new(change))
}

fn registration(after: u64, number: u64, place: u64) -> LivenessChange {
    LivenessChange::Register(Registration {
        node: NODE,
        directory: directory(1),
        addresses: NodeAddresses::default(),
        after: Incarnation(after),
        process: ProcessIdentity { number, place, starts: number },
    })
}

#[test]
fn a_second_process_waits_until_the_previous_incarnation_is_retired() {
    let mut cluster = Cluster::new();
    let registered = |incarnation| ClusterOutcome::Registered { incarnation: Incarnation(incarnation) };
    assert_eq!(cluster.apply(change(registration(0, 1, 10))), registered(1));

    // Its lease has run out, and it has closed all its sockets.
    assert_eq!(cluster.apply(change(registration(1, 1, 10))), registered(2));

    // It was started again where it was: it holds the lock, so the one before has ended.
    assert_eq!(cluster.apply(change(registration(2, 2, 10))), registered(3));

    // A copy, or the directory itself on another machine: nobody can tell.
    let alive = ClusterOutcome::Refused(ClusterRefusal::StillAlive { incarnation: Incarnation(3) });
    assert_eq!(cluster.apply(change(registration(3, 3, 11))), alive);

    cluster.apply(ClusterChange::Retire { node: NODE, up_to: Incarnation(3) });
    assert_eq!(cluster.apply(change(registration(3, 3, 11))), registered(4));
    assert_eq!(
        cluster.apply(change(registration(4, 2, 10))),
        ClusterOutcome::Refused(ClusterRefusal::StillAlive { incarnation: Incarnation(4) })
    );
}

#[test]
fn format_4_change_encoding_is_stable() {
    let owner = Owner { node: NodeId(300), incarnation: Incarnation(7) };
    let changes = [
        ("another lease", change(LivenessChange::SetLease { lease_ms: 15_000 })),
        ("it is everybody's", change(LivenessChange::SettleLease { changed_at: LogIndex(300) })),
        ("a silence", change(LivenessChange::Silent { owner, number: 2, silent_ms: 1_250 })),
        ("its end", change(LivenessChange::Heard { owner, number: 2 })),
        ("a registration", change(registration(6, 8, u64::MAX))),
        (
            "a process",
            change(LivenessChange::Identify { owner, process: ProcessIdentity { number: 8, place: 1, starts: 2 } }),
        ),
        ("a predecessor", change(LivenessChange::Succeed { cluster_id: "00ff".to_owned() })),
    ];

    hold_in(4, "liveness", &changes);
    let mut cluster = Cluster::new();
    let mut states = vec![("unused", cluster.state.liveness().clone())];
    assert!(states[0].1.is_unused());

    cluster.apply(change(registration(0, 1, 10)));
    cluster.apply(changes[0].1.clone());

    let owner = Owner { node: NODE, incarnation: Incarnation(1) };
    cluster.apply(change(LivenessChange::Silent { owner, number: 1, silent_ms: 1_250 }));
    states.push(("a silence under another lease", cluster.state.liveness().clone()));
    hold_in(4, "liveness-state", &states);
}

/// As node 1 comes back with the directory that it has registered with.
fn introduction(cluster: &Cluster, process: ProcessIdentity) -> RejoinRequest {
    RejoinRequest {
        cluster_id: cluster.state.settings().unwrap().cluster_id.clone(),
        node: NODE,
        directory: directory(1),
        process,
        log_ends: [(GroupId::CLUSTER, 7)].into(),
    }
}

#[test]
fn a_copied_or_stale_data_directory_is_rejected() {
    let mut cluster = Cluster::new();
    cluster.apply(change(registration(0, 5, 10)));

    let objection = |introduction: &RejoinRequest, heard_ms, matched: u64| {
        introduction.rejection(&cluster.state, |_| heard_ms, &[(GroupId::CLUSTER, matched)].into())
    };

    let process = |number, place, starts| introduction(&cluster, ProcessIdentity { number, place, starts });
    assert_eq!(objection(&process(6, 10, 6), Some(0), 7), None, "started again where it was");
    assert_eq!(objection(&process(6, 11, 6), Some(300), 7), Some(RejoinRejection::InUse { heard_ms: 300 }));
    assert_eq!(objection(&process(6, 11, 6), Some(4_000), 7), None, "nobody has heard of the other for a lease");
    assert_eq!(objection(&process(6, 11, 6), None, 7), None, "nobody knows");

    assert_eq!(objection(&process(6, 11, 5), Some(4_000), 7), Some(RejoinRejection::OldDirectory));
    assert_eq!(
        objection(&process(6, 10, 6), Some(0), 8),
        Some(RejoinRejection::OldDirectory),
        "it once had another entry"
    );
    assert_eq!(objection(&process(5, 10, 5), Some(0), 7), None, "the process itself asks again");

    let other = RejoinRequest { cluster_id: "00ff".to_owned(), ..process(6, 10, 6) };
    assert_eq!(objection(&other, None, 0), None, "some cluster of that name");

    cluster.apply(change(LivenessChange::Succeed { cluster_id: "00ff".to_owned() }));
    let cluster_id = cluster.state.settings().unwrap().cluster_id.clone();
    let remade = Some(RejoinRejection::Remade { cluster_id });
    assert_eq!(other.rejection(&cluster.state, |_| None, &BTreeMap::new()), remade);
}
