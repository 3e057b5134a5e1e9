//! A TCP server for tests. It listens on loopback and passes each connection to a handler that the test supplies.

#![allow(clippy::unwrap_used)]

use std::{future::Future, net::SocketAddr};
use tokio::{
    io::{AsyncBufReadExt, AsyncWriteExt, BufReader},
    net::{TcpListener, TcpStream},
    task::JoinSet,
};

/// A running test server. Dropping it closes the listener and all connections.
pub struct LoopbackServer {
    pub address: SocketAddr,
    tasks: JoinSet<()>,
}

impl LoopbackServer {
    /// Stops listening and drops all connections.
    pub async fn end(mut self) {
        self.tasks.shutdown().await;
    }
}

/// Starts a server on a free port and runs `handle` for each connection.
pub async fn serve<F, Connection>(handle: F) -> LoopbackServer
where
    F: Fn(TcpStream) -> Connection + Send + 'static,
    Connection: Future<Output = ()> + Send + 'static,
{
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    let mut tasks = JoinSet::new();
    tasks.spawn(async move {
        let mut connections = JoinSet::new();
        loop {
            let (stream, _) = listener.accept().await.unwrap();
            connections.spawn(handle(stream));
        }
    });

    LoopbackServer { address, tasks }
}

/// Starts an HTTP server. For each request, `answer` receives the request line and returns the complete response.
pub async fn http_server<F, Answer>(answer: F) -> LoopbackServer
where
    F: Fn(String) -> Answer + Clone + Send + Sync + 'static,
    Answer: Future<Output = String> + Send,
{
    serve(move |stream| {
        let answer = answer.clone();
        async move {
            let (read, mut write) = stream.into_split();
            let mut lines = BufReader::new(read).lines();
            let mut first = None;
            while let Ok(Some(line)) = lines.next_line().await {
                if !line.is_empty() {
                    first.get_or_insert(line);
                    continue;
                }

                let response = answer(first.take().unwrap()).await;
                if write.write_all(response.as_bytes()).await.is_err() {
                    return;
                }
            }
        }
    })
    .await
}

/// Formats a complete HTTP response.
pub fn response(status: &str, body: &str) -> String {
    format!("HTTP/1.1 {status}\r\nContent-Length: {}\r\n\r\n{body}", body.len())
}
