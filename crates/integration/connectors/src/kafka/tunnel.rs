//! Performs TLS for a Kafka client whose broker's certificate is itself a configured authority.
//!
//! `krafka` rejects such a certificate, and accepts no other verifier. It does accept a SOCKS5 proxy (RFC 1928 and 1929),
//! so this is one on the loopback interface. A random password keeps other processes from using the client certificate.

use crate::dial::CONNECT_TIMEOUT_MAX;
use krafka::ProxyConfig;
use parking_lot::Mutex;
use rustls::{ClientConfig, pki_types::ServerName};
use std::{
    io,
    net::{Ipv4Addr, Ipv6Addr},
    sync::Arc,
    time::Duration,
};
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _, copy, split},
    net::{TcpListener, TcpStream},
    task::JoinSet,
    time::{sleep, timeout},
};
use tokio_rustls::TlsConnector;

const CONNECTIONS_MAX: usize = 1024;
const ACCEPT_RETRY_DELAY: Duration = Duration::from_millis(100);

const CHOOSE_PASSWORD_METHOD: [u8; 2] = [5, 2];
const PASSWORD_ACCEPTED: [u8; 2] = [1, 0];
const CONNECTED: [u8; 10] = [5, 0, 0, IPV4, 0, 0, 0, 0, 0, 0];
const IPV4: u8 = 1;
const HOST_NAME: u8 = 3;
const IPV6: u8 = 4;

/// Dropping it closes the listener and all connections.
pub(super) struct Tunnel {
    pub(super) proxy: ProxyConfig,
    relay: Arc<Relay>,
    _acceptor: JoinSet<()>,
}

struct Relay {
    tls: TlsConnector,
    password: u128,
    last_error: Mutex<Option<io::Error>>,
}

impl Tunnel {
    pub(super) async fn open(config: ClientConfig) -> io::Result<Self> {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await?;
        let password: u128 = rand::random();
        let proxy = ProxyConfig::with_credentials(listener.local_addr()?.to_string(), "rollcall", password.to_string());
        let relay = Arc::new(Relay { tls: Arc::new(config).into(), password, last_error: Mutex::new(None) });
        let mut acceptor = JoinSet::new();
        acceptor.spawn(relay.clone().accept(listener));
        Ok(Tunnel { proxy, relay, _acceptor: acceptor })
    }

    /// Returns the latest failure of a broker's connection. The client sees only that its own was closed.
    pub(super) fn take_error(&self) -> Option<io::Error> {
        self.relay.last_error.lock().take()
    }
}

impl Relay {
    async fn accept(self: Arc<Self>, listener: TcpListener) {
        let mut connections = JoinSet::new();
        loop {
            tokio::select! {
                Some(_) = connections.join_next() => {}
                accepted = listener.accept(), if connections.len() < CONNECTIONS_MAX => match accepted {
                    Ok((client, _)) => drop(connections.spawn(self.clone().serve(client))),
                    Err(_) => sleep(ACCEPT_RETRY_DELAY).await,
                },
            }
        }
    }

    async fn serve(self: Arc<Self>, mut client: TcpStream) {
        if let Ok(Ok((host, port))) = timeout(CONNECT_TIMEOUT_MAX, self.read_target(&mut client)).await
            && let Err(error) = self.forward(&mut client, &host, port).await
        {
            *self.last_error.lock() = Some(io::Error::other(format!("{host}:{port}: {error}")));
        }
    }

    async fn read_target(&self, client: &mut TcpStream) -> io::Result<(String, u16)> {
        client.set_nodelay(true)?;
        let _version = client.read_u8().await?;
        let _methods = read_field(client).await?;
        client.write_all(&CHOOSE_PASSWORD_METHOD).await?;

        let _version = client.read_u8().await?;
        let _username = read_field(client).await?;

        // Compared as a number, so that the time does not reveal a matching prefix.
        if read_field(client).await?.parse() != Ok(self.password) {
            return Err(io::ErrorKind::PermissionDenied.into());
        }

        client.write_all(&PASSWORD_ACCEPTED).await?;
        let [.., address_type] = client.read_u32().await?.to_be_bytes();
        let host = match address_type {
            IPV4 => Ipv4Addr::from(client.read_u32().await?).to_string(),
            IPV6 => Ipv6Addr::from(client.read_u128().await?).to_string(),
            HOST_NAME => read_field(client).await?,
            _ => return Err(io::ErrorKind::InvalidData.into()),
        };

        Ok((host, client.read_u16().await?))
    }

    async fn forward(&self, client: &mut TcpStream, host: &str, port: u16) -> io::Result<()> {
        let name = ServerName::try_from(host.to_owned()).map_err(io::Error::other)?;
        let connect = async {
            let socket = TcpStream::connect((host, port)).await?;
            socket.set_nodelay(true)?;
            self.tls.connect(name, socket).await
        };

        let (mut from_broker, mut to_broker) = split(timeout(CONNECT_TIMEOUT_MAX, connect).await??);
        client.write_all(&CONNECTED).await?;
        let (mut from_client, mut to_client) = client.split();

        // Kafka has no half-closed connections, and a dead broker would never close its half.
        tokio::select! {
            biased;
            result = copy(&mut from_broker, &mut to_client) => result.map(drop),
            result = copy(&mut from_client, &mut to_broker) => result.map(drop),
        }
    }
}

/// Reads a length byte, and that many bytes.
async fn read_field(client: &mut TcpStream) -> io::Result<String> {
    let mut field = vec![0; usize::from(client.read_u8().await?)];
    client.read_exact(&mut field).await?;
    Ok(String::from_utf8_lossy(&field).into_owned())
}

#[cfg(test)]
mod tests {
    use super::*;
    use rollcall_outbound_tls::ClientTls;

    #[tokio::test]
    async fn a_wrong_password_closes_the_connection() {
        let tunnel = Tunnel::open(ClientTls::new(None, None).unwrap().config).await.unwrap();
        let mut client = TcpStream::connect(tunnel.proxy.address()).await.unwrap();
        client.write_all(b"\x05\x01\x02\x01\x08rollcall\x017").await.unwrap();
        let mut response = Vec::new();
        client.read_to_end(&mut response).await.unwrap();
        assert_eq!(response, CHOOSE_PASSWORD_METHOD);
    }
}
