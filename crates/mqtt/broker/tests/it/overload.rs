//! A node that is short of files or memory rejects new clients before it claims their ids.

use crate::world::{World, peer, request};
use rollcall_broker::{Extensions, MemoryProbe, Peer};
use rollcall_quota::{FileBudget, MemoryUsage, SocketKind};
use rollcall_session::ConnectRefusal;
use rollcall_types::DisconnectReason;
use std::sync::Arc;

fn shortages(world: &World) -> Vec<String> {
    world.broker.overload.alarms().into_iter().map(|alarm| alarm.subject).collect()
}

#[tokio::test]
async fn a_node_without_files_accepts_only_takeovers_and_quic() {
    let files = Arc::new(FileBudget::new(256));
    let world = World::with(Extensions { files: files.clone(), ..Extensions::default() });
    let _old = world.connect("a").await;
    let others: Vec<_> = std::iter::from_fn(|| files.try_charge(SocketKind::Client)).collect();
    assert_eq!(world.refused("b").await, ConnectRefusal::OutOfFiles);
    assert_eq!((shortages(&world), world.store.asked()), (vec!["open_files".to_owned()], 1));

    let _new = world.connect("a").await;
    let _quic = world.broker.connector.connect(request("q"), Peer { uses_file: false, ..peer().into() }).await.unwrap();
    drop(others);

    let _b = world.connect("b").await;
    assert!(shortages(&world).is_empty());
}

struct AlmostFull;

impl MemoryProbe for AlmostFull {
    fn usage(&self) -> Option<MemoryUsage> {
        Some(MemoryUsage { used: 9, limit: 10 })
    }
}

#[tokio::test]
async fn a_node_that_is_low_on_memory_only_replaces_clients_that_have_left() {
    let world = World::with(Extensions { memory: Some(Arc::new(AlmostFull)), ..Extensions::default() });
    let mut clients = Vec::new();
    for number in 0..256 {
        clients.push(world.connect(&number.to_string()).await);
    }

    assert_eq!(world.refused("late").await, ConnectRefusal::OutOfMemory);
    assert_eq!(shortages(&world), ["memory"]);

    clients.pop().unwrap().release(DisconnectReason::Normal);
    let _late = world.connect("late").await;
}
