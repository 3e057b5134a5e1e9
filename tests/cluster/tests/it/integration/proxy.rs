//! A TCP proxy that can limit the bandwidth, or silently discard everything, as a network that drops packets does.

use std::io::{Read, Write};
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::thread;
use std::time::{Duration, Instant};

/// On a limited link, connections take turns with this many bytes.
const CHUNK_BYTES: usize = 4_096;

#[derive(Default)]
struct Shared {
    is_silent: AtomicBool,
    is_stopped: AtomicBool,
    streams: Mutex<Vec<TcpStream>>,
    bytes_per_second: AtomicU64,
    transferred: AtomicU64,
    cut_at: Mutex<Option<&'static [u8]>>,
    /// For each direction, when the link is free again.
    busy_until: [Mutex<Option<Instant>>; 2],
}

impl Shared {
    /// Waits for as long as the link needs to carry these bytes.
    #[allow(clippy::disallowed_methods, reason = "the delay is what the link simulates")]
    fn carry(&self, direction: usize, bytes: u64) {
        self.transferred.fetch_add(bytes, Ordering::SeqCst);
        let Some(micros) = (bytes * 1_000_000).checked_div(self.bytes_per_second.load(Ordering::SeqCst)) else {
            return;
        };

        let mut busy_until = self.busy_until[direction].lock().unwrap();
        let now = Instant::now();
        let end = busy_until.unwrap_or(now).max(now) + Duration::from_micros(micros);
        *busy_until = Some(end);
        drop(busy_until);
        thread::sleep(end - now);
    }
}

pub(super) struct Proxy {
    pub(super) address: SocketAddr,
    shared: Arc<Shared>,
}

impl Proxy {
    pub(super) fn start(listener: TcpListener, target: String) -> Self {
        let proxy = Proxy { address: listener.local_addr().unwrap(), shared: Arc::default() };
        let shared = proxy.shared.clone();
        thread::spawn(move || {
            for client in listener.incoming().flatten().take_while(|_| !shared.is_stopped.load(Ordering::SeqCst)) {
                let Ok(server) = TcpStream::connect(&target) else { continue };
                for (direction, from, to) in [(0, &client, &server), (1, &server, &client)] {
                    let from = from.try_clone().unwrap();
                    let to = to.try_clone().unwrap();
                    let shared = shared.clone();
                    thread::spawn(move || copy(from, to, direction, &shared));
                }

                shared.streams.lock().unwrap().extend([client, server]);
            }
        });

        proxy
    }

    /// Limits each direction, for all connections together. 0 is no limit.
    pub(super) fn set_rate(&self, bytes_per_second: u64) {
        self.shared.bytes_per_second.store(bytes_per_second, Ordering::SeqCst);
    }

    /// Returns the bytes that were forwarded in both directions.
    pub(super) fn transferred(&self) -> u64 {
        self.shared.transferred.load(Ordering::SeqCst)
    }

    /// Closes a connection instead of forwarding the next response that contains these bytes.
    pub(super) fn cut_at_response(&self, pattern: &'static [u8]) {
        *self.shared.cut_at.lock().unwrap() = Some(pattern);
    }

    pub(super) fn has_cut(&self) -> bool {
        self.shared.cut_at.lock().unwrap().is_none()
    }

    /// The end of a silence closes all connections, because bytes are missing from them.
    pub(super) fn set_silent(&self, is_silent: bool) {
        if !is_silent {
            self.shared.streams.lock().unwrap().drain(..).for_each(|stream| drop(stream.shutdown(Shutdown::Both)));
        }
        self.shared.is_silent.store(is_silent, Ordering::SeqCst);
    }
}

impl Drop for Proxy {
    fn drop(&mut self) {
        self.shared.is_stopped.store(true, Ordering::SeqCst);
        self.set_silent(false);
        let _ = TcpStream::connect(self.address);
    }
}

fn copy(mut from: TcpStream, mut to: TcpStream, direction: usize, shared: &Shared) {
    let mut buffer = vec![0; 64 << 10];
    let mut has_lost_bytes = false;
    let _ = to.set_nodelay(true);
    while let Ok(length @ 1..) = from.read(&mut buffer) {
        let matches = |pattern: &mut &[u8]| buffer[..length].windows(pattern.len()).any(|window| window == *pattern);
        if direction == 1 && shared.cut_at.lock().unwrap().take_if(matches).is_some() {
            break;
        }

        has_lost_bytes |= shared.is_silent.load(Ordering::SeqCst);

        let forward = |chunk: &[u8]| {
            shared.carry(direction, chunk.len() as u64);
            to.write_all(chunk)
        };
        if !has_lost_bytes && buffer[..length].chunks(CHUNK_BYTES).try_for_each(forward).is_err() {
            break;
        }
    }

    if !shared.is_silent.load(Ordering::SeqCst) {
        let _ = to.shutdown(Shutdown::Both);
    }
}
