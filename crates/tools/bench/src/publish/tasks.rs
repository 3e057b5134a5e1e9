//! The publisher and subscriber tasks of `rollcall bench publish`. Each task owns one connection.

use super::flow::Shared;
use crate::latency::Latencies;
use crate::pace::{PreciseTimer, Schedule};
use rollcall_client::mqtt::{
    Version,
    frames::{self, Frames},
    kind::{PUBACK, PUBCOMP, PUBLISH, PUBREC, PUBREL},
};
use rollcall_client::transport::Stream;
use rollcall_terminal::failure::Failure;
use std::{
    io,
    sync::{Arc, Mutex, PoisonError, atomic::Ordering::Relaxed},
    time::Instant,
};
use tokio::{
    io::{AsyncRead, AsyncWrite, AsyncWriteExt},
    sync::watch,
    time::timeout_at,
};

/// Maximum number of messages per socket write.
const WRITE_BATCH: u64 = 64;

/// Receives and acknowledges messages until `stopped` is set or the connection fails.
pub(super) async fn run_subscriber(
    shared: Arc<Shared>,
    version: Version,
    mut stream: Stream,
    mut stopped: watch::Receiver<bool>,
) -> Result<(), Failure> {
    let failed = |error: io::Error| Failure::io("a subscriber's connection failed", &error);
    let mut frames = Frames::default();

    let mut answers = Vec::new();
    let mut latencies = Latencies::new()?;
    let mut deliveries = 0;
    loop {
        tokio::select! {
            biased;
            filled = frames.fill(&mut stream) => filled.map_err(failed)?,
            _ = stopped.wait_for(|stop| *stop) => break,
        }

        let now = Instant::now();
        let counts = now >= shared.warm_up_end && now < shared.end;
        while let Some(packet) = frames.next_frame().map_err(failed)? {
            match packet.kind {
                PUBLISH => {
                    let message = if version == Version::V5 { packet.message_v5() } else { packet.message() };
                    let Some((qos, id, payload)) = message else { continue };
                    match qos {
                        0 => {}
                        1 => frames::acknowledge(&mut answers, PUBACK, id),
                        _ => frames::acknowledge(&mut answers, PUBREC, id),
                    }

                    let Some((due, flow)) = shared.parse_header(payload) else { continue };
                    flow.delivered.fetch_add(1, Relaxed);
                    flow.progressed.notify_one();

                    if counts {
                        deliveries += 1;
                        latencies.record(now.saturating_duration_since(due));
                    }
                }
                PUBREL => frames::acknowledge(&mut answers, PUBCOMP, packet.id()),
                _ => {}
            }
        }

        if !answers.is_empty() {
            stream.send(&answers).await.map_err(failed)?;
            answers.clear();
        }
    }

    let mut measured = shared.delivery_stats();
    measured.deliveries += deliveries;
    measured.latencies.merge(&latencies);
    Ok(())
}

/// Publishes until the measurement ends, then handles acknowledgements until `stopped` is set or the connection fails.
pub(super) async fn run_publisher(
    shared: Arc<Shared>,
    publisher: u32,
    topic: String,
    schedule: Option<Schedule>,
    stream: Stream,
    stopped: watch::Receiver<bool>,
) -> Result<(), Failure> {
    // Only the halves of a TLS stream share a lock.
    match stream {
        Stream::Plain(tcp) => publish(&shared, publisher, &topic, schedule, tcp.into_split(), stopped).await,
        Stream::Tls(tls) => publish(&shared, publisher, &topic, schedule, tokio::io::split(tls), stopped).await,
    }
}

async fn publish(
    shared: &Shared,
    publisher: u32,
    topic: &str,
    schedule: Option<Schedule>,
    (mut read, write): (impl AsyncRead + Unpin, impl AsyncWrite + Unpin),
    mut stopped: watch::Receiver<bool>,
) -> Result<(), Failure> {
    // PUBREL packets (QoS 2) that the read half queues for the write half.
    let releases = Mutex::new(Vec::new());
    let reading = read_acknowledgements(shared, publisher, &mut read, &releases);
    let writing = send_messages(shared, publisher, topic, schedule, write, &releases);
    tokio::select! {
        heard = reading => heard,
        sent = writing => sent,
        _ = stopped.wait_for(|stop| *stop) => Ok(()),
    }
}

async fn read_acknowledgements(
    shared: &Shared,
    publisher: u32,
    read: &mut (impl AsyncRead + Unpin),
    releases: &Mutex<Vec<u8>>,
) -> Result<(), Failure> {
    let failed = |error: io::Error| Failure::io("a publisher's connection failed", &error);
    let flow = &shared.publisher_counters[publisher as usize];
    let mut frames = Frames::default();
    loop {
        frames.fill(read).await.map_err(failed)?;
        while let Some(packet) = frames.next_frame().map_err(failed)? {
            match packet.kind {
                PUBACK | PUBCOMP => {
                    flow.acknowledged.fetch_add(1, Relaxed);
                }
                PUBREC => {
                    let mut releases = releases.lock().unwrap_or_else(PoisonError::into_inner);
                    frames::acknowledge(&mut releases, PUBREL, packet.id());
                }
                _ => {}
            }
        }

        flow.progressed.notify_one();
    }
}

async fn send_messages(
    shared: &Shared,
    publisher: u32,
    topic: &str,
    schedule: Option<Schedule>,
    mut write: impl AsyncWrite + Unpin,
    releases: &Mutex<Vec<u8>>,
) -> Result<(), Failure> {
    let failed = |error: io::Error| Failure::io("a publisher's connection failed", &error);
    let flow = &shared.publisher_counters[publisher as usize];
    let timer = PreciseTimer::new()?;

    let mut payload = shared.payload_format.blank(shared.payload_bytes);
    let mut bytes = Vec::new();
    let mut due_next = schedule.as_ref().map(Schedule::take_slot);
    loop {
        std::mem::swap(&mut bytes, &mut releases.lock().unwrap_or_else(PoisonError::into_inner));

        let now = Instant::now();
        let mut room = if now < shared.end { WRITE_BATCH } else { 0 };
        if due_next.is_none() {
            room = room.min(shared.available_window(flow));
        }

        for _ in 0..room {
            let due = match (&schedule, due_next) {
                (Some(schedule), Some(due)) if due <= now => {
                    due_next = Some(schedule.take_slot());
                    due
                }
                (Some(_), _) => break,
                (None, _) => now,
            };

            shared.write_header(&mut payload, due, publisher);
            let number = flow.sent.fetch_add(1, Relaxed);

            // Packet identifiers cycle through 1 to 65 535.
            let packet_id = (number % 65_535 + 1) as u16;
            frames::publish(&mut bytes, topic, shared.qos, packet_id, &payload);
        }

        if !bytes.is_empty() {
            write.write_all(&bytes).await.map_err(failed)?;
            write.flush().await.map_err(failed)?;
            bytes.clear();
            continue;
        }

        match due_next.filter(|due| *due < shared.end && now < shared.end) {
            Some(due) => {
                tokio::select! {
                    slept = timer.sleep_until(due) => slept?,
                    () = flow.progressed.notified() => {}
                }
            }
            None if now < shared.end => drop(timeout_at(shared.end.into(), flow.progressed.notified()).await),
            None => flow.progressed.notified().await,
        }
    }
}
