//! Sends status queries to the demo's nodes and waits until all nodes respond.

use super::{
    PASSWORD, USERNAME,
    checker::ReportedStatus,
    http::{self, cause},
    node_process::NodeProcess,
};
use reqwest::Method;
use rollcall_client::http::encode_segment;
use rollcall_terminal::failure::Failure;
use std::time::{Duration, Instant};
use tokio::time::{MissedTickBehavior, interval};

const QUERY_TIMEOUT: Duration = Duration::from_secs(3);
/// The interval between two rounds of status queries.
pub(super) const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// An unused client id. Querying it shows whether a node can serve status queries.
const PROBE_CLIENT_ID: &str = "nobody";

/// Queries the status of one client on the node with this HTTP port.
pub(super) async fn query_status(port: u16, id: &str) -> ReportedStatus {
    try_query_status(port, id).await.unwrap_or_else(ReportedStatus::Unknown)
}

async fn try_query_status(port: u16, id: &str) -> Result<ReportedStatus, String> {
    let request = http::request(Method::GET, port, &format!("/client-id/{}/status", encode_segment(id)))?;
    let response = request.basic_auth(USERNAME, Some(PASSWORD)).timeout(QUERY_TIMEOUT).send().await.map_err(cause)?;
    let node = response.headers().get("Rollcall-Node").and_then(|node| node.to_str().ok());
    let node = node.unwrap_or_default().to_owned();

    match (response.status().as_u16(), response.text().await.map_err(cause)?.as_str()) {
        (200, r#"{"online":true}"#) => Ok(ReportedStatus::Online { node }),
        (200, r#"{"online":false}"#) => Ok(ReportedStatus::Offline),
        (200, body) => Err(format!("200 {body}")),
        (status, _) => Err(status.to_string()),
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
            assert!(request.contains("\r\nauthorization: Basic dXNlcjA6c2VjcmV0MA==\r\n"), "{request}");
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
