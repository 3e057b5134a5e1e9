//! A JSON client for one HTTP listener of the cluster. It fails over between nodes, because any of them may be down.

use crate::target::{Server, TlsArguments};
use rollcall_api_model::ProblemSummary;
use rollcall_client::http::{ExchangeError, HttpConnection, HttpUrl};
use rollcall_terminal::failure::Failure;
use serde_json::Value;
use std::time::{Duration, Instant};

const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
/// Long enough for an election and an expired lease.
const RETRY_TIMEOUT: Duration = Duration::from_secs(30);
const RETRY_DELAY: Duration = Duration::from_millis(250);

pub(crate) struct Api {
    /// The command-line option that has the URLs, for error messages.
    option: &'static str,
    /// The first is the one in use.
    nodes: Vec<(HttpUrl, Server)>,
    authorization: Option<String>,
    connection: Option<HttpConnection>,
    /// Until a node has responded, a failed connection is probably a wrong URL, so each node is tried only once.
    has_responded: bool,
}

impl Api {
    pub(crate) async fn new(
        option: &'static str,
        urls: &[String],
        tls: &TlsArguments,
        authorization: Option<String>,
    ) -> Result<Api, Failure> {
        let mut nodes = Vec::new();
        for url in urls {
            let url = HttpUrl::parse(url)?;
            let server = Server::http(&url, tls).await?;
            nodes.push((url, server));
        }
        Ok(Api { option, nodes, authorization, connection: None, has_responded: false })
    }

    /// Returns a client for the same nodes, with a connection of its own.
    pub(crate) fn fork(&self) -> Api {
        Api { nodes: self.nodes.clone(), authorization: self.authorization.clone(), connection: None, ..*self }
    }

    /// Sends an idempotent request, and retries temporary failures. Deleting what does not exist succeeds.
    pub(crate) async fn call(&mut self, method: &str, path: &str, body: &str) -> Result<Value, Failure> {
        let deadline = Instant::now() + RETRY_TIMEOUT;
        let mut attempts = 0;
        loop {
            attempts += 1;

            let (reason, is_temporary) = match self.exchange(method, path, body).await {
                Ok((200..=299, body)) => return Ok(body),
                Ok((404, body)) if method == "DELETE" => return Ok(body),
                Ok((status, body)) => {
                    let ProblemSummary { code, detail } = serde_json::from_value(body).unwrap_or_default();
                    let detail = detail.as_deref().unwrap_or("unexpected response");
                    let is_temporary =
                        matches!(status, 429 | 502..=504) && code.as_deref() != Some("too_many_auth_failures");
                    (format!("{status}: {detail}"), is_temporary)
                }
                Err(error) => (error.to_string(), self.has_responded || attempts < self.nodes.len()),
            };

            if !is_temporary || Instant::now() >= deadline {
                let option = self.option;
                let node = &self.nodes[0].0.authority;
                let scheme = if self.nodes[0].0.is_tls { "https" } else { "http" };
                return Err(Failure::new(format!("{method} {path} at {option} {scheme}://{node} failed: {reason}")));
            }

            self.connection = None;
            self.nodes.rotate_left(1);
            tokio::time::sleep(RETRY_DELAY).await;
        }
    }

    async fn exchange(&mut self, method: &str, path: &str, body: &str) -> Result<(u16, Value), ExchangeError> {
        let (HttpUrl { authority, base, .. }, server) = &self.nodes[0];
        let login = self.authorization.as_ref().map(|value| format!("Authorization: {value}\r\n")).unwrap_or_default();
        let request = format!(
            "{method} {base}{path} HTTP/1.1\r\nHost: {authority}\r\n{login}Content-Type: application/json\r\n\
             Content-Length: {}\r\n\r\n{body}",
            body.len()
        );

        let connection = match self.connection.take().filter(HttpConnection::is_usable) {
            Some(connection) => connection,
            None => HttpConnection::open(server.endpoint(), Instant::now() + CONNECT_TIMEOUT).await?,
        };

        let deadline = Instant::now() + REQUEST_TIMEOUT;
        let response = self.connection.insert(connection).exchange(request.as_bytes(), deadline).await?;
        self.has_responded = true;
        Ok((response.status, serde_json::from_slice(response.body).unwrap_or_default()))
    }
}
