//! Runs the HTTP client over the shared TLS configuration, because its own accepts no custom verifier.

use rustls::{ClientConfig, ClientConnection, Stream, pki_types::ServerName};
use std::{
    fmt,
    io::{Read as _, Write as _},
    sync::Arc,
};
use ureq::{
    Agent, Error,
    config::Config,
    unversioned::{
        resolver::DefaultResolver,
        transport::{
            Buffers, ConnectionDetails, Connector, LazyBuffers, NextTimeout, TcpConnector, Transport, TransportAdapter,
        },
    },
};

/// Returns a client that uses TLS for every request. `server_name` replaces the URL's host in the handshake.
pub(crate) fn agent(config: Config, tls: ClientConfig, server_name: Option<String>) -> Agent {
    Agent::with_parts(config, TlsConnector { config: Arc::new(tls), server_name }, DefaultResolver::default())
}

#[derive(Debug)]
struct TlsConnector {
    config: Arc<ClientConfig>,
    server_name: Option<String>,
}

impl Connector for TlsConnector {
    type Out = TlsTransport;

    fn connect(&self, details: &ConnectionDetails<'_>, _: Option<()>) -> Result<Option<TlsTransport>, Error> {
        let host = details.uri.host().unwrap_or_default().trim_matches(['[', ']']);
        let host = self.server_name.as_deref().unwrap_or(host);
        let name = ServerName::try_from(host.to_owned()).map_err(|_| Error::Tls("invalid host name"))?;
        let mut session = ClientConnection::new(self.config.clone(), name)?;
        let Some(tcp) = TcpConnector::default().connect(details, None::<()>)? else { return Ok(None) };

        let tcp: Box<dyn Transport> = Box::new(tcp);
        let mut socket = TransportAdapter::new(tcp, details.current_time.clone());
        socket.set_timeout(details.timeout);
        session.complete_io(&mut socket)?;

        let buffers = LazyBuffers::new(details.config.input_buffer_size(), details.config.output_buffer_size());
        Ok(Some(TlsTransport { session, socket, buffers }))
    }
}

struct TlsTransport {
    session: ClientConnection,
    socket: TransportAdapter,
    buffers: LazyBuffers,
}

impl fmt::Debug for TlsTransport {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("TlsTransport")
    }
}

impl Transport for TlsTransport {
    fn buffers(&mut self) -> &mut dyn Buffers {
        &mut self.buffers
    }

    fn transmit_output(&mut self, bytes: usize, timeout: NextTimeout) -> Result<(), Error> {
        self.socket.set_timeout(timeout);
        Stream::new(&mut self.session, &mut self.socket).write_all(&self.buffers.output()[..bytes]).map_err(Error::from)
    }

    fn await_input(&mut self, timeout: NextTimeout) -> Result<bool, Error> {
        self.socket.set_timeout(timeout);
        let bytes = Stream::new(&mut self.session, &mut self.socket).read(self.buffers.input_append_buf())?;
        self.buffers.input_appended(bytes);
        Ok(bytes > 0)
    }

    fn is_open(&mut self) -> bool {
        self.socket.get_mut().is_open()
    }

    fn is_tls(&self) -> bool {
        true
    }
}
