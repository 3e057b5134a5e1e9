//! Fails if a message needs more allocations on its way from one socket, through the broker, to another socket.
//!
//! Allocations are counted per thread, so the connections and their clients all run on one. The clients allocate
//! nothing per message. Admission and the routes of other nodes are fakes; `cargo xtask count` includes them.

#[allow(dead_code, unused_imports)] // shared with the tests of the broker, which use more of it
#[path = "../../broker/tests/it/fakes/mod.rs"]
mod fakes;

use crate::{
    config::{ListenerConfig, ListenerContext, Transport},
    serve::{Accepted, AcceptedSocket, serve},
};
use fakes::{FakeAdmission, FakeLease, FakePeers, FakeStore};
use ntex::rt::{DefaultRuntime, System};
use rollcall_broker::{Broker, BrokerConfig, Connections, Dependencies, Extensions};
use rollcall_client::mqtt::{
    Connect, Version,
    frames::{self, Frames},
    kind::{CONNACK, PUBACK, PUBLISH, SUBACK},
    subscribe,
};
use std::{
    sync::{Arc, atomic::Ordering},
    time::Duration,
};
use tokio::{
    io::AsyncWriteExt as _,
    net::{TcpListener, TcpStream},
    sync::Semaphore,
};

/// The message, its topic and its payload.
const PER_MESSAGE: u64 = 3;
const BURST: u16 = 16;
/// An empty queue frees its memory, and grows again with the next burst.
const PER_BURST_AND_QUEUE: u64 = 3;
const READS: u64 = 32;
/// Statics and ntex's timers add a few allocations to some runs, so the lowest count of this many is taken.
const RUNS: usize = 3;
const TOPIC: &str = "devices/1/state";
const TIMEOUT: Duration = Duration::from_secs(60);

#[test]
fn a_message_at_qos_0_takes_three_allocations() {
    check(TOPIC, 0);
}

#[test]
fn a_message_at_qos_1_takes_three_allocations() {
    check(TOPIC, 1);
}

#[test]
fn a_message_to_a_shared_subscription_takes_three_allocations() {
    check("$share/backends/devices/+/state", 1);
}

fn check(filter: &'static str, qos: u8) {
    // At QoS 1, the in-flight window is a second queue.
    for (per_read, growing_queues) in [(1, 0), (BURST, 1 + u64::from(qos))] {
        // The difference between two lengths leaves out the start and the connects.
        let [short, long] =
            [READS, 2 * READS].map(|reads| (0..RUNS).map(|_| count(filter, qos, per_read, reads)).min().unwrap());
        let counted = (long - short + READS / 2) / READS;
        let limit = PER_MESSAGE * u64::from(per_read) + PER_BURST_AND_QUEUE * growing_queues;
        assert!(
            (1..=limit).contains(&counted),
            "a read of {per_read} took {counted} allocations; the limit is {limit}"
        );
    }
}

fn count(filter: &'static str, qos: u8, per_read: u16, reads: u64) -> u64 {
    let run = async move { tokio::time::timeout(TIMEOUT, relay(filter, qos, per_read, reads)).await };
    let measure = move || allocation_counter::measure(|| System::new("count", DefaultRuntime).block_on(run).unwrap());
    std::thread::spawn(measure).join().unwrap().count_total
}

async fn relay(filter: &str, qos: u8, per_read: u16, reads: u64) {
    let lease = FakeLease::default();
    lease.is_frozen.store(true, Ordering::SeqCst);

    let dependencies = Dependencies {
        store: Arc::new(FakeStore::default()),
        lease: Arc::new(lease),
        admission: Arc::new(FakeAdmission::default()),
        peers: Arc::new(FakePeers { is_alone: true, ..FakePeers::default() }),
        connections: Connections::default(),
    };

    let broker = Broker::new(BrokerConfig::default(), dependencies, Extensions::default());
    let context = ListenerContext::new(broker, &ListenerConfig::default());
    let mut publisher = Client::connect(&context, "publisher").await;
    let mut subscriber = Client::connect(&context, "subscriber").await;
    subscriber.output = subscribe(Version::V311, 1, &[(filter, qos)]);
    subscriber.flush().await;
    subscriber.receive(SUBACK, 1).await;

    for _ in 0..reads {
        (1..=per_read).for_each(|id| frames::publish(&mut publisher.output, TOPIC, qos, id, &[0; 64]));
        publisher.flush().await;
        subscriber.receive(PUBLISH, per_read).await;
        publisher.receive(PUBACK, per_read * u16::from(qos)).await;
    }
}

struct Client {
    stream: TcpStream,
    input: Frames,
    output: Vec<u8>,
}

impl Client {
    /// Also starts the broker's side of the connection on this thread.
    async fn connect(context: &ListenerContext, client_id: &str) -> Client {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let stream = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
        let (served, peer) = listener.accept().await.unwrap();
        stream.set_nodelay(true).and(served.set_nodelay(true)).unwrap();

        let accepted = AcceptedSocket {
            connection: Accepted::Tcp(served.into_std().unwrap(), Transport::Tcp),
            peer,
            accepted_at: context.broker.lease.now(),
            closing: context.broker.sockets.closing_signal(),
            socket: context.broker.sockets.open(),
            dispatch_permit: Arc::new(Semaphore::new(1)).try_acquire_owned().unwrap(),
        };
        ntex_rt::spawn_detached(serve(Box::new(accepted), context.clone(), std::rc::Rc::default()));

        let output = Connect::new(Version::V311, client_id).keep_alive(60).bytes();
        let mut client = Client { stream, input: Frames::default(), output };
        client.flush().await;
        client.receive(CONNACK, 1).await;
        client
    }

    async fn flush(&mut self) {
        self.stream.write_all(&self.output).await.unwrap();
        self.output.clear();
    }

    /// Receives packets of one kind, and acknowledges the messages among them.
    async fn receive(&mut self, kind: u8, mut count: u16) {
        while count > 0 {
            self.input.fill(&mut self.stream).await.unwrap();
            while let Some(frame) = self.input.next_frame().unwrap() {
                assert_eq!(frame.kind, kind);
                if let (PUBLISH, Some((1, id, _))) = (kind, frame.message()) {
                    frames::acknowledge(&mut self.output, PUBACK, id);
                }
                count -= 1;
            }

            self.flush().await;
        }
    }
}
