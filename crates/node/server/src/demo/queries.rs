//! Sends status queries to the demo's nodes and waits until all nodes respond.

use super::{PASSWORD, USERNAME, checker::ReportedStatus, node_process::NodeProcess};
use rollcall_client::http::{HttpConnection, basic, encode_segment};
use rollcall_terminal::failure::Failure;
use std::{
    net::{Ipv4Addr, SocketAddr},
    time::{Duration, Instant},
};
use tokio::time::{MissedTickBehavior, interval};

const QUERY_TIMEOUT: Duration = Duration::from_secs(3);
/// The interval between two rounds of status queries.
pub(super) const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// An unused client id. Querying it shows whether a node can serve status queries.
const PROBE_CLIENT_ID: &str = "nobody";

/// Queries the status of one client on the node with this HTTP port.
pub(super) async fn query_status(port: u16, id: &str) -> ReportedStatus {
    let deadline = Instant::now() + QUERY_TIMEOUT;
    let request = format!(
        "GET /client-id/{}/status HTTP/1.1\r\nHost: 127.0.0.1:{port}\r\nAuthorization: {}\r\nConnection: close\r\n\r\n",
        encode_segment(id),
        basic(USERNAME, PASSWORD)
    );

    let address = SocketAddr::from((Ipv4Addr::LOCALHOST, port));
    let mut connection = match HttpConnection::open(address, deadline).await {
        Ok(connection) => connection,
        Err(error) => return ReportedStatus::Unknown(error.to_string()),
    };

    match connection.exchange(request.as_bytes(), deadline).await {
        Ok(response) => match (response.status, response.body) {
            (200, b"{\"online\":true}") => {
                ReportedStatus::Online { node: response.header("Rollcall-Node").unwrap_or_default().to_owned() }
            }
            (200, b"{\"online\":false}") => ReportedStatus::Offline,
            (200, body) => ReportedStatus::Unknown(format!("200 {}", String::from_utf8_lossy(body))),
            (status, _) => ReportedStatus::Unknown(status.to_string()),
        },
        Err(error) => ReportedStatus::Unknown(error.to_string()),
    }
}

/// Waits until every node responds to a status query with 200.
pub(super) async fn wait_until_all_respond(nodes: &mut [NodeProcess], longest: Duration) -> Result<(), Failure> {
    let deadline = Instant::now() + longest;
    let mut rounds = interval(POLL_INTERVAL);
    rounds.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        rounds.tick().await;
        let mut silent = None;
        for node in nodes.iter_mut() {
            node.check_running()?;
            if let ReportedStatus::Unknown(why) = query_status(node.ports().http, PROBE_CLIENT_ID).await {
                silent = Some(format!("node {} is not serving status queries: {why}", node.name()));
            }
        }

        match silent {
            None => return Ok(()),
            Some(why) if Instant::now() >= deadline => {
                return Err(Failure::new(format!("timed out after {} s: {why}", longest.as_secs())));
            }
            Some(_) => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{ReportedStatus, query_status};
    use rollcall_client::test_server::serve;
    use tokio::io::{AsyncReadExt, AsyncWriteExt};

    async fn seen(answer: &'static str) -> ReportedStatus {
        let server = serve(move |mut stream| async move {
            let mut request = [0; 1_024];
            let length = stream.read(&mut request).await.unwrap();
            let request = std::str::from_utf8(&request[..length]).unwrap();
            assert!(request.starts_with("GET /client-id/a%2Fb/status HTTP/1.1\r\n"), "{request}");
            assert!(request.contains("\r\nAuthorization: Basic dXNlcjA6c2VjcmV0MA==\r\n"), "{request}");
            stream.write_all(answer.as_bytes()).await.unwrap();
        })
        .await;

        query_status(server.address.port(), "a/b").await
    }

    #[tokio::test]
    async fn a_status_response_must_match_the_exact_bytes() {
        assert_eq!(
            seen("HTTP/1.1 200 OK\r\nRollcall-Node: n2\r\nContent-Length: 15\r\n\r\n{\"online\":true}").await,
            ReportedStatus::Online { node: "n2".to_owned() }
        );
        assert_eq!(
            seen("HTTP/1.1 200 OK\r\nContent-Length: 16\r\n\r\n{\"online\":false}").await,
            ReportedStatus::Offline
        );

        for answer in [
            "HTTP/1.1 503 x\r\nContent-Length: 0\r\n\r\n",
            "HTTP/1.1 200 OK\r\nContent-Length: 16\r\n\r\n{\"online\": true}",
            "HTTP/1.1 200 OK\r\nContent-Length: 16\r\n\r\n{\"online\":",
        ] {
            assert!(matches!(seen(answer).await, ReportedStatus::Unknown(_)), "{answer}");
        }
    }
}
