//! Calls to a peer that dials others and cannot be dialled.

use crate::{
    nodes::{FACTS, NOTE, Node, WITHIN, within},
    relaying::Net,
    wire::{Mode, Wire},
};
use bytes::Bytes;
use rollcall_types::NodeId;
use std::{collections::BTreeMap, time::Duration};
use tokio::time::Instant;

#[tokio::test]
async fn an_undialable_peer_is_called_over_its_outbound_connection() {
    let first = Node::identified(1, |_| {});
    let second = Node::identified(2, |_| {});
    let wall = Wire::to(first.mesh.local_addr()).await;
    wall.set(Mode::Cut);
    second.mesh.set_peers(BTreeMap::from([(NodeId(1), wall.address.to_string())]));
    first.link(2, second.address()).await;
    second.linked(1).await;

    let facts = second.mesh.call(NodeId(1), FACTS, 5, 0, Bytes::new(), Duration::from_millis(1234)).await;
    assert_eq!(facts, Ok(Bytes::from("from 2 kind 7 group 5 1234 ms")));

    let calls: Vec<_> =
        (0..300_u32).map(|n| second.mesh.begin_call(NodeId(1), NOTE, n, 7, Bytes::new(), WITHIN).unwrap()).collect();
    for call in calls {
        call.wait().await.unwrap();
    }

    let noted: Vec<u32> = first.script.noted.lock().unwrap().iter().map(|(group, _)| *group).collect();
    assert_eq!(noted, (0..300).collect::<Vec<_>>(), "a lane keeps its order");

    first.mesh.set_peers(BTreeMap::new());
    second.unlinked(1).await;
    wall.set(Mode::Pass);
    second.linked(1).await;
    assert!(second.echo(1, "dialled").await.is_ok());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn calls_fall_back_to_outbound_connections_of_a_peer_whose_inbound_ones_stall() {
    let net = Net::of(3).await;
    net.set_one_way([2, 1], Mode::Stall);
    net.set_one_way([3, 1], Mode::Stall);

    let began = Instant::now();
    let answered = within(async {
        while net.node(2).mesh.call(NodeId(1), FACTS, 0, 0, Bytes::new(), Duration::from_millis(300)).await.is_err() {}
        began.elapsed()
    })
    .await;
    assert!(answered < Duration::from_secs(4), "{answered:?}");
    assert!(net.node(2).mesh.is_connected(NodeId(1)) && net.node(2).mesh.relayed().is_empty());
}
