//! A broken broker: a node behind a relay that spoils exactly one behaviour.

use crate::breakage::{Breakage, Fate, Spoiler};
use crate::socket::read_more;
use crate::websocket;
use crate::world::Place;
use rollcall_client::mqtt::{Packet, Version, kind, read_variable};
use std::io::{self, Write};
use std::net::{Ipv4Addr, Shutdown, SocketAddr, TcpListener, TcpStream};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::thread::{self, JoinHandle};
use std::time::Duration;

/// How long the relay waits for the node.
const DIAL_WITHIN: Duration = Duration::from_secs(5);

/// The relay. Dropping it ends its connections.
pub struct Proxy {
    /// Where clients connect.
    pub address: SocketAddr,
    ended: Arc<AtomicBool>,
    open: Arc<Mutex<Vec<TcpStream>>>,
    accepting: Option<JoinHandle<()>>,
}

#[derive(Clone)]
struct Link {
    breakage: Breakage,
    is_v5: Arc<AtomicBool>,
}

impl Link {
    fn version(&self) -> Version {
        if self.is_v5.load(Ordering::SeqCst) { Version::V5 } else { Version::V311 }
    }
}

impl Proxy {
    /// Listens on loopback in front of this node.
    ///
    /// # Errors
    /// When it cannot listen.
    pub fn start(node: Place, breakage: Breakage) -> io::Result<Self> {
        let node = if breakage.is_of_websockets() { node.ws } else { node.mqtt };
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?;
        let address = listener.local_addr()?;
        let ended = Arc::new(AtomicBool::new(false));
        let open = Arc::new(Mutex::new(Vec::new()));

        let told = Arc::clone(&ended);
        let opened = Arc::clone(&open);
        let accepting = thread::spawn(move || {
            let mut relays = Vec::new();
            for client in listener.incoming().flatten() {
                if told.load(Ordering::SeqCst) {
                    break;
                }
                if let Ok(threads) = relay(client, node, breakage, &opened) {
                    relays.extend(threads);
                }
            }

            for thread in relays {
                drop(thread.join());
            }
        });

        Ok(Proxy { address, ended, open, accepting: Some(accepting) })
    }
}

impl Drop for Proxy {
    fn drop(&mut self) {
        self.ended.store(true, Ordering::SeqCst);

        // Wakes the listener.
        drop(TcpStream::connect(self.address));

        for stream in self.open.lock().unwrap_or_else(PoisonError::into_inner).iter() {
            drop(stream.shutdown(Shutdown::Both));
        }

        if let Some(accepting) = self.accepting.take() {
            drop(accepting.join());
        }
    }
}

fn relay(
    client: TcpStream,
    node: SocketAddr,
    breakage: Breakage,
    open: &Mutex<Vec<TcpStream>>,
) -> io::Result<[JoinHandle<()>; 2]> {
    let broker = TcpStream::connect_timeout(&node, DIAL_WITHIN)?;
    client.set_nodelay(true)?;
    broker.set_nodelay(true)?;
    open.lock().unwrap_or_else(PoisonError::into_inner).extend([client.try_clone()?, broker.try_clone()?]);

    let link = Link { breakage, is_v5: Arc::new(AtomicBool::new(false)) };
    if breakage.is_of_websockets() {
        let client_end = client.try_clone()?;
        let broker_end = broker.try_clone()?;
        return Ok([
            thread::spawn(move || websocket::to_broker(client, broker, breakage)),
            thread::spawn(move || websocket::to_client(broker_end, client_end, breakage)),
        ]);
    }

    let client_end = client.try_clone()?;
    let broker_end = broker.try_clone()?;
    let other_link = link.clone();
    Ok([
        thread::spawn(move || to_broker(client, broker, &link)),
        thread::spawn(move || to_client(broker_end, client_end, &other_link)),
    ])
}

/// Until either side ends. Errors are endings.
fn to_broker(mut client: TcpStream, mut broker: TcpStream, link: &Link) {
    let mut spoiler = Spoiler::default();
    let mut unread = Vec::new();
    while read_more(&mut client, &mut unread) {
        while let Some(asked) = Packet::take(&mut unread) {
            if asked.kind() == kind::CONNECT && asked.body.get(6) == Some(&5) {
                link.is_v5.store(true, Ordering::SeqCst);
            }

            match spoiler.for_broker(link.breakage, link.version(), asked) {
                Fate::On(bytes) => drop(broker.write_all(&bytes)),
                Fate::Answered(bytes) => drop(client.write_all(&bytes)),
                Fate::Closed => drop(client.shutdown(Shutdown::Both)),
            }
        }

        // What is no packet goes on as it is.
        if unread.len() > 5 && read_variable(&unread[1..]).is_none() {
            drop(broker.write_all(&unread));
            unread.clear();
        }
    }

    drop(broker.write_all(&unread));
    drop(broker.shutdown(Shutdown::Write));
}

fn to_client(mut broker: TcpStream, mut client: TcpStream, link: &Link) {
    let mut spoiler = Spoiler::default();
    let mut unread = Vec::new();
    while read_more(&mut broker, &mut unread) {
        while let Some(sent) = Packet::take(&mut unread) {
            match spoiler.for_client(link.breakage, link.version(), sent) {
                Fate::On(bytes) | Fate::Answered(bytes) => drop(client.write_all(&bytes)),
                Fate::Closed => drop(client.shutdown(Shutdown::Both)),
            }
        }
    }

    if !matches!(link.breakage, Breakage::NeverCloses | Breakage::Accepts) {
        drop(client.shutdown(Shutdown::Both));
    }
}
