//! Clear text, which only peers of releases up to 0.6.0 use.

use crate::{
    certificates::Authority,
    links::until_call_says,
    nodes::{GATE, Node, WITHIN, within},
};
use rollcall_contracts::CallError;
use rollcall_mesh::MeshConfig;
use rollcall_proto::{HelloRequest, PROTOCOL_VERSION, mesh_client::MeshClient};
use rollcall_types::NodeId;
use std::{
    net::SocketAddr,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
};
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _, copy_bidirectional},
    net::{TcpListener, TcpStream},
    task::JoinSet,
};
use tonic::transport::Channel;

/// An empty HTTP/2 SETTINGS frame, with which a clear-text server opens every connection.
const SETTINGS: [u8; 9] = [0, 0, 0, 4, 0, 0, 0, 0, 0];
const TLS_HANDSHAKE: u8 = 22;

/// Makes a node look like one of an earlier release: it responds to TLS with HTTP/2, and passes everything else on.
struct OldFront {
    address: String,
    clear_connections: Arc<AtomicUsize>,
    _task: JoinSet<()>,
}

impl OldFront {
    async fn of(node: &Node) -> OldFront {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap().to_string();
        let target = node.mesh.local_addr();
        let clear_connections = Arc::new(AtomicUsize::new(0));

        let count = Arc::clone(&clear_connections);
        let mut task = JoinSet::new();
        task.spawn(async move {
            let mut connections = JoinSet::new();
            loop {
                connections.spawn(serve(listener.accept().await.unwrap().0, target, Arc::clone(&count)));
            }
        });

        OldFront { address, clear_connections, _task: task }
    }
}

async fn serve(mut socket: TcpStream, target: SocketAddr, clear_connections: Arc<AtomicUsize>) -> std::io::Result<()> {
    let mut first = [0];
    socket.peek(&mut first).await?;

    if first == [TLS_HANDSHAKE] {
        socket.write_all(&SETTINGS).await?;
        return socket.read_to_end(&mut Vec::new()).await.map(drop);
    }

    clear_connections.fetch_add(1, Ordering::SeqCst);
    copy_bidirectional(&mut socket, &mut TcpStream::connect(target).await?).await.map(drop)
}

fn upgrading(config: &mut MeshConfig) {
    config.allow_clear_text = true;
}

async fn accepts_clear_text(node: &Node) -> bool {
    let endpoint = Channel::from_shared(format!("http://{}", node.address())).unwrap();
    let Ok(channel) = endpoint.connect().await else { return false };

    let mut client = MeshClient::new(channel);
    within(client.hello(HelloRequest { version: PROTOCOL_VERSION, claim: None })).await.is_ok()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_clear_link_closes_and_stays_closed_when_either_side_forbids_it() {
    for is_caller in [true, false] {
        let caller = Node::identified(1, upgrading);
        let callee = Node::identified(2, upgrading);
        let front = OldFront::of(&callee).await;

        caller.link(2, front.address.clone()).await;
        assert!(caller.echo(2, "x").await.is_ok());
        assert!(accepts_clear_text(&callee).await);

        let forbidding = if is_caller { &caller } else { &callee };
        forbidding.mesh.forbid_clear_text();
        caller.unlinked(2).await;

        assert!(!accepts_clear_text(forbidding).await);
        assert!(caller.mesh.hello(&front.address, WITHIN).await.is_err());
        if is_caller {
            until_call_says(&caller, 2, "does not use TLS", &mut String::new()).await;
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn forbidding_clear_text_keeps_encrypted_links_open() {
    let caller = Node::identified(1, upgrading);
    let callee = Node::identified(2, upgrading);
    caller.link(2, callee.address()).await;

    let held = caller.mesh.begin_call(NodeId(2), GATE, 0, 0, "x".into(), WITHIN).unwrap();
    callee.holds(1).await;
    caller.mesh.forbid_clear_text();
    callee.mesh.forbid_clear_text();

    callee.script.gate.add_permits(1);
    assert!(held.wait().await.is_ok());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn clear_text_is_off_by_default_and_with_certificate_files() {
    let callee = Node::identified(2, upgrading);
    let front = OldFront::of(&callee).await;

    let by_default = Node::identified(1, |_| {});
    let with_files = Node::identified(1, |config| {
        upgrading(config);
        config.tls = Some(Authority::new().files());
    });

    for node in [by_default, with_files] {
        let hello = node.mesh.hello(&front.address, WITHIN).await;
        assert!(matches!(&hello, Err(CallError::Unreachable(why)) if why.contains("does not use TLS")), "{hello:?}");
        assert!(!accepts_clear_text(&node).await);
    }

    assert_eq!(front.clear_connections.load(Ordering::SeqCst), 0);
}
