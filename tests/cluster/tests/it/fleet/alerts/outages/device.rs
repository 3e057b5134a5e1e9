//! A device that follows its mode, fails over between nodes, and records what it observes.

use super::schedule::{Mode, client_id};
use super::spans::{Span, span};
use crate::fleet::alerts::{Ms, now};
use rollcall_client::mqtt::{Connect, ConnectError, DISCONNECT, MqttConnection, PINGREQ, Publish, Version, kind};
use rollcall_client::transport::Stream;
use std::{
    collections::BTreeSet,
    net::SocketAddr,
    sync::{Arc, Mutex},
    time::Duration,
};
use tokio::{
    io::AsyncReadExt as _,
    sync::watch,
    time::{Instant, sleep, timeout},
};

pub(super) const PUBLISH_INTERVAL: Duration = Duration::from_secs(4);
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(3);

/// The times at which a login reached a node and failed, rounded up to seconds.
pub(super) type Rejections = Arc<Mutex<BTreeSet<Ms>>>;

/// One TCP connection. Even without a CONNACK, the cluster may have recorded it.
#[derive(Clone, Debug, Default)]
pub(super) struct Attempt {
    pub(super) node: usize,
    pub(super) dialed: Ms,
    /// From the CONNACK to the sending of the last packet that got a response.
    pub(super) served: Option<Span>,
    /// From each PUBLISH to its PUBACK.
    pub(super) publishes: Vec<Span>,
    /// The device ended a working connection.
    pub(super) has_left: bool,
    pub(super) closed: Ms,
}

/// Runs until the mode is `Offline` and its sender is dropped.
pub(super) async fn run(
    number: usize,
    nodes: [SocketAddr; 3],
    mut mode: watch::Receiver<Mode>,
    rejections: Rejections,
) -> Vec<Attempt> {
    let username = format!("device{number}");
    let password = format!("secret-{number}");
    let connect = Connect::new(Version::V311, &client_id(number)).account(Some(&username), Some(&password));

    let backoff = Duration::from_millis(200 + number as u64 * 37 % 1_000);
    let mut attempts = Vec::new();
    let mut node = number;
    while mode.wait_for(|mode| *mode != Mode::Offline).await.is_ok() {
        node = (node + 1 + number % 2) % nodes.len();

        let mut attempt = Attempt { node, dialed: now(), ..Attempt::default() };
        let opened = MqttConnection::open(nodes[node], None, &connect, Instant::now() + RESPONSE_TIMEOUT).await;
        let has_reached_node = !matches!(opened, Err(ConnectError::Tcp(_)));
        if has_reached_node && opened.is_err() {
            rejections.lock().unwrap().insert(now() / 1_000 * 1_000 + 1_000);
        }

        if let Ok(connection) = opened {
            let mut stream = connection.into_stream();
            attempt.has_left = serve(&mut stream, &mut mode, &mut attempt).await.is_some();
            // The other devices just close the socket.
            if attempt.has_left && number % 7 < 3 {
                drop(stream.send(&DISCONNECT).await);
            }
        }

        attempt.closed = now();
        if !attempt.has_left {
            sleep(backoff).await;
        }

        attempts.extend(has_reached_node.then_some(attempt));
    }

    attempts
}

/// Returns `None` if the connection fails before the device is due to leave.
async fn serve(stream: &mut Stream, mode: &mut watch::Receiver<Mode>, attempt: &mut Attempt) -> Option<()> {
    let accepted = now();
    let publish = Publish::new("readings", b"1").at(1, 1).bytes(Version::V311);
    attempt.served = Some(span(accepted, accepted));
    loop {
        let current = *mode.borrow_and_update();
        let sent = now();
        if current == Mode::Publishing {
            exchange(stream, &publish, &[kind::PUBACK << 4, 2, 0, 1]).await?;
            attempt.publishes.push(span(sent, now()));
        } else {
            exchange(stream, &PINGREQ, &[kind::PINGRESP << 4, 0]).await?;
        }

        attempt.served = Some(span(accepted, sent));
        if current == Mode::Offline {
            return Some(());
        }

        tokio::select! {
            changed = mode.changed() => changed.ok()?,
            () = sleep(PUBLISH_INTERVAL) => {}
            _ = stream.read_u8() => return None,
        }
    }
}

async fn exchange(stream: &mut Stream, request: &[u8], expected: &[u8]) -> Option<()> {
    stream.send(request).await.ok()?;
    let mut response = vec![0_u8; expected.len()];
    timeout(RESPONSE_TIMEOUT, stream.read_exact(&mut response)).await.ok()?.ok()?;
    assert_eq!(response, expected);
    Some(())
}
