//! Implements the benchmark's actions (subscribe, queue, resume and delete) for a single session, with MQTT 3.1.1 at
//! QoS 1. The caller applies the timeout.

use crate::{arguments::Step, ids::IdSpace, source_address::loopback_source, target::Server};
use rollcall_client::mqtt::{
    self, Connect, DISCONNECT, MqttConnection, Version,
    frames::{self, Frames},
    kind::{PUBACK, PUBLISH, SUBACK},
};
use rollcall_client::transport::Stream;
use std::{io, time::Duration};
use tokio::{
    io::AsyncReadExt,
    time::{Instant, sleep_until},
};

/// Delay before a client tries the next broker after a transient connect failure.
const CONNECT_RETRY_DELAY: Duration = Duration::from_millis(50);
/// Maximum unacknowledged messages per publisher.
const MAX_IN_FLIGHT: u16 = 100;

/// The sessions of a benchmark, numbered from 0.
pub(super) struct Sessions {
    pub(super) targets: Vec<Server>,
    pub(super) ids: IdSpace,
    pub(super) messages: u16,
    pub(super) payload_bytes: usize,
    pub(super) username: Option<String>,
    pub(super) password: Option<String>,
    /// The timeout for one action, such as subscribe or resume, on one session.
    pub(super) step_timeout: Duration,
}

impl Sessions {
    /// Runs one action, such as subscribe or resume, for one session. The `publisher` connection is reused across
    /// sessions.
    pub(super) async fn run_step(&self, step: Step, number: u64, publisher: &mut Option<Stream>) -> io::Result<()> {
        let id = self.ids.id(number);
        let topic = format!("bench/{id}");
        match step {
            Step::Subscribe => subscribe(self.connect_with_retry(&id, false, number).await?, &topic).await,
            Step::Queue => {
                let stream = match publisher {
                    Some(stream) => stream,
                    None => publisher.insert(self.connect_with_retry(&format!("{id}-p"), true, number).await?),
                };
                self.queue(stream, &topic).await
            }
            Step::Resume => self.receive(self.connect_with_retry(&id, false, number).await?).await,
            Step::Delete => disconnect(self.connect_with_retry(&id, true, number).await?).await,
        }
    }

    async fn connect_with_retry(&self, id: &str, clean: bool, number: u64) -> io::Result<Stream> {
        let connect = Connect { clean, ..Connect::new(Version::V311, id) }
            .account(self.username.as_deref(), self.password.as_deref());
        let deadline = Instant::now() + self.step_timeout;
        let mut turn = number as usize;
        loop {
            let target = &self.targets[turn % self.targets.len()];
            let opened =
                MqttConnection::open(target.endpoint(), loopback_source(number, target.ip()), &connect, deadline).await;
            let again = Instant::now() + CONNECT_RETRY_DELAY;
            match opened {
                Ok(connection) => return Ok(connection.into_stream()),
                Err(error) if error.is_retryable() && again < deadline => sleep_until(again).await,
                Err(error) => return Err(io::Error::other(format!("cannot connect to {target}: {error}"))),
            }

            turn += 1;
        }
    }

    async fn queue(&self, stream: &mut Stream, topic: &str) -> io::Result<()> {
        let mut frames = Frames::default();
        let mut bytes = Vec::new();

        let mut payload = vec![0; self.payload_bytes];
        let mut sent = 0_u16;
        let mut acknowledged = 0_u16;
        while acknowledged < self.messages {
            while sent < self.messages.min(acknowledged.saturating_add(MAX_IN_FLIGHT)) {
                payload[..2].copy_from_slice(&sent.to_be_bytes());
                sent += 1;
                frames::publish(&mut bytes, topic, 1, sent, &payload);
            }

            stream.send(&std::mem::take(&mut bytes)).await?;
            frames.fill(stream).await?;

            while let Some(packet) = frames.next_frame()? {
                acknowledged = acknowledged.saturating_add((packet.kind == PUBACK).into());
            }
        }

        Ok(())
    }

    async fn receive(&self, mut stream: Stream) -> io::Result<()> {
        let mut frames = Frames::default();
        let mut answers = Vec::new();
        let mut due = 0_u16;
        while due < self.messages {
            frames.fill(&mut stream).await?;
            while let Some(packet) = frames.next_frame()?.filter(|_| due < self.messages) {
                let Some((_, id, payload)) = packet.message().filter(|_| packet.kind == PUBLISH) else { continue };
                if !payload.starts_with(&due.to_be_bytes()) {
                    return Err(io::Error::other(format!(
                        "expected message number {due}, but received a different message"
                    )));
                }

                frames::acknowledge(&mut answers, PUBACK, id);
                due += 1;
            }

            stream.send(&std::mem::take(&mut answers)).await?;
        }

        disconnect(stream).await
    }
}

async fn subscribe(mut stream: Stream, topic: &str) -> io::Result<()> {
    stream.send(&mqtt::subscribe(Version::V311, 1, &[(topic, 1)])).await?;

    let mut answer = [0; 5];
    stream.read_exact(&mut answer).await?;
    match answer {
        [first, 3, 0, 1, 1] if first >> 4 == SUBACK => disconnect(stream).await,
        [first, ..] if first >> 4 == PUBLISH => {
            Err(io::Error::other("the session already has queued messages; run the delete step first"))
        }
        _ => {
            Err(io::Error::other(format!("the broker did not grant the subscription to {topic} at QoS 1: {answer:?}")))
        }
    }
}

/// Sends DISCONNECT and waits for the broker to close the socket, because only then is the client offline.
async fn disconnect(mut stream: Stream) -> io::Result<()> {
    stream.send(&DISCONNECT).await?;
    tokio::io::copy(&mut stream, &mut tokio::io::sink()).await.map(drop)
}
