//! `rollcall watch`: streams presence events and fails over between nodes without losing any. If events are no longer
//! available, it prints a gap notice and continues with new events.

mod arguments;
mod event_source;
mod line;

pub use arguments::WatchArguments;

use crate::{context::Target, port::Port, web_client};
use event_source::{Event, next_event};
use rollcall_api_model::{EndEventData, ProblemSummary};
use rollcall_client::http::encode_segment;
use rollcall_terminal::{failure::Failure, output};
use std::{
    io::{self, BufReader},
    thread,
    time::Duration,
};
use ureq::Agent;

/// A stream that sends nothing for this long is dead: a live node would have sent a `stalled` event and then closed it.
const IDLE_TIMEOUT: Duration = Duration::from_secs(30);
/// The initial retry delay after every node has failed once.
const RETRY_DELAY_MIN: Duration = Duration::from_millis(200);
/// The maximum retry delay. The delay doubles each time that all nodes have been tried without success.
const RETRY_DELAY_MAX: Duration = Duration::from_secs(5);
const ERROR_BODY_BYTES_MAX: u64 = 1 << 16;

/// Prints events until the process is interrupted or a permanent error occurs.
pub fn run(arguments: &WatchArguments) -> Result<(), Failure> {
    Watch::new(arguments)?.run(&mut |line| if arguments.json { output::json(line) } else { output::line(line) })
}

/// Receives the output lines. An error stops the command.
type Sink<'a> = dyn FnMut(String) -> Result<(), Failure> + 'a;

struct Watch<'a> {
    arguments: &'a WatchArguments,
    /// Each address has its own credentials, because those of a context are valid for one address only.
    nodes: Vec<(Agent, Target)>,
    /// The token to resume from. `None` requests only new events.
    from: Option<String>,
}

/// The reason why a stream ended or could not be opened.
enum StreamEnd {
    /// The stream can resume on another node, or on this one later.
    Interrupted(String),
    /// The events after the current position are no longer available.
    Gap(String),
    /// The address is unreachable, or the server did not send a valid event stream.
    Unreachable(String),
    /// The node rejected the request, and any other node would too.
    Refused(Failure),
}

impl<'a> Watch<'a> {
    fn new(arguments: &'a WatchArguments) -> Result<Watch<'a>, Failure> {
        let node = |url: Option<&str>| -> Result<(Agent, Target), Failure> {
            let target = arguments.login.target(Port::Data, url)?;
            Ok((web_client::streaming(&target.url, target.ca_file.as_deref(), IDLE_TIMEOUT)?, target))
        };
        let urls = arguments.url.iter().map(|url| Some(url.as_str())).chain(arguments.url.is_empty().then_some(None));
        Ok(Watch { arguments, nodes: urls.map(node).collect::<Result<_, _>>()?, from: arguments.from.clone() })
    }

    fn run(mut self, sink: &mut Sink<'_>) -> Result<(), Failure> {
        let mut failed = 0;
        let mut reached = false;
        let mut place = 0;
        loop {
            let mut received = false;
            let over = self.follow(place, &mut received, sink)?;
            if received {
                failed = 0;
                reached = true;
            }

            let url = &self.nodes[place].1.url;
            match over {
                StreamEnd::Refused(failure) => return Err(failure),
                StreamEnd::Gap(why) => {
                    // Discard the resume token and reconnect to the same node immediately, because any node can start a
                    // stream of new events.
                    self.from = None;
                    reached = true;
                    sink(self.gap_notice(&why))?;
                    continue;
                }
                StreamEnd::Interrupted(why) => {
                    reached = true;
                    output::print_stderr(format_args!("{url}: {why}"));
                }
                StreamEnd::Unreachable(why) => output::print_stderr(format_args!("{url}: {why}")),
            }

            failed += 1;
            place = (place + 1) % self.nodes.len();

            if failed < self.nodes.len() {
                continue;
            }

            if !reached {
                return Err(Failure::new("no node could be reached; check that --url is a node's HTTP address"));
            }

            let rounds = u32::try_from(failed / self.nodes.len() - 1).unwrap_or(u32::MAX);
            back_off(retry_delay(rounds));
        }
    }

    /// Reads one node's stream until it ends.
    fn follow(&mut self, place: usize, received: &mut bool, sink: &mut Sink<'_>) -> Result<StreamEnd, Failure> {
        let (agent, target) = &self.nodes[place];
        let mut request = agent.get(self.stream_url(&target.url)).header("Accept", "text/event-stream");
        if let Some(authorization) = target.authorization() {
            request = request.header("Authorization", authorization);
        }

        let mut response = match request.call() {
            Ok(response) => response,
            Err(error) => return Ok(StreamEnd::Unreachable(web_client::describe_error(&error, Port::Data))),
        };

        let status = response.status().as_u16();
        if status != 200 {
            let body = response.body_mut().with_config().limit(ERROR_BODY_BYTES_MAX).read_to_vec().unwrap_or_default();
            return Ok(classify_error(status, &body));
        }

        let mut stream = BufReader::new(response.body_mut().as_reader());
        loop {
            let event = match next_event(&mut stream) {
                Ok(Some(event)) => event,
                Ok(None) => return Ok(StreamEnd::Interrupted("the stream was interrupted".to_owned())),
                Err(error) if error.kind() == io::ErrorKind::InvalidData => {
                    return Ok(StreamEnd::Unreachable(error.to_string()));
                }
                Err(error) => return Ok(StreamEnd::Interrupted(format!("the stream was interrupted: {error}"))),
            };

            *received = true;
            if let Some(id) = &event.id {
                self.from = Some(id.clone()).filter(|id| !id.is_empty());
            }

            match event.kind.as_str() {
                "gap" => return Ok(StreamEnd::Gap("the events have expired".to_owned())),
                "end" => {
                    let reason = serde_json::from_str::<EndEventData>(&event.data).map(|end| end.reason);
                    let reason = reason.unwrap_or_else(|_| "no reason given".to_owned());
                    return Ok(StreamEnd::Interrupted(format!("the node ended the stream: {reason}")));
                }
                _ => self.show(&event, sink)?,
            }
        }
    }

    fn show(&self, event: &Event, sink: &mut Sink<'_>) -> Result<(), Failure> {
        if self.arguments.json {
            return sink(line::json_line(event));
        }

        match event.kind.as_str() {
            "stalled" => {
                output::print_stderr("the stream is stalled: the node cannot confirm that it has sent all events")
            }
            "alert_raised" | "alert_cleared" => return line::alert_columns(event).map_or(Ok(()), sink),
            _ => return line::columns(event).map_or(Ok(()), sink),
        }

        Ok(())
    }

    fn gap_notice(&self, why: &str) -> String {
        match self.arguments.json {
            true => serde_json::json!({ "id": null, "event": "gap", "data": { "detail": why } }).to_string(),
            false => format!("-- gap: {why}; query the current status again --"),
        }
    }

    fn stream_url(&self, url: &str) -> String {
        let WatchArguments { client, prefix, alerts, fleet, .. } = self.arguments;
        let kinds = alerts.then(|| "alert_raised,alert_cleared".to_owned());
        let parameters =
            [("client_id", client), ("prefix", prefix), ("kinds", &kinds), ("fleet", fleet), ("from", &self.from)];
        let given = parameters.into_iter().filter_map(|(name, value)| Some((name, value.as_deref()?)));
        let query: Vec<String> = given.map(|(name, value)| format!("{name}={}", encode_segment(value))).collect();
        format!("{}/presence/events?{}", url.trim_end_matches('/'), query.join("&"))
    }
}

/// Classifies a response whose status is not 200.
fn classify_error(status: u16, body: &[u8]) -> StreamEnd {
    let problem: ProblemSummary = serde_json::from_slice(body).unwrap_or_default();
    let (code, detail) = problem.code.zip(problem.detail).unzip();
    let detail = detail.unwrap_or_else(|| Port::Data.advice().to_owned());
    match (status, code.as_deref()) {
        (410, Some("other_history")) => {
            StreamEnd::Gap("the token belongs to a different history of the cluster".to_owned())
        }
        (410, Some(_)) => StreamEnd::Gap("the events have expired".to_owned()),
        (429 | 500..=599, _) => StreamEnd::Interrupted(format!("{status}: {detail}")),
        _ => StreamEnd::Refused(Failure::new(format!("{status}: {detail}"))),
    }
}

/// Sleeps before the nodes are tried again.
#[allow(clippy::disallowed_methods, reason = "no condition to await: nothing signals that a node is reachable again")]
fn back_off(pause: Duration) {
    thread::sleep(pause);
}

fn retry_delay(rounds: u32) -> Duration {
    RETRY_DELAY_MIN.saturating_mul(2_u32.saturating_pow(rounds)).min(RETRY_DELAY_MAX)
}

#[cfg(test)]
mod tests {
    use super::*;
    use clap::Parser;
    use std::{
        io::{BufRead, Write},
        net::TcpListener,
    };

    #[derive(Parser)]
    struct Arguments {
        #[command(flatten)]
        watch: WatchArguments,
    }

    /// A node that answers one request after the other with these bytes, and the request lines it got.
    fn node(answers: Vec<String>) -> (String, thread::JoinHandle<Vec<String>>) {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let url = format!("http://{}", listener.local_addr().unwrap());
        let serving = thread::spawn(move || {
            let answer = |answer: String| {
                let (mut stream, _) = listener.accept().unwrap();
                let mut lines = BufReader::new(stream.try_clone().unwrap()).lines().map(Result::unwrap);
                let asked = lines.next().unwrap();
                while !lines.next().unwrap().is_empty() {}
                stream.write_all(answer.as_bytes()).unwrap();
                asked
            };

            answers.into_iter().map(answer).collect()
        });

        (url, serving)
    }

    fn stream(events: &str) -> String {
        format!("HTTP/1.1 200 OK\r\nContent-Type: text/event-stream\r\nConnection: close\r\n\r\n{events}")
    }

    fn problem(status: u16, code: &str) -> String {
        let body = format!(r#"{{"code":"{code}","detail":"because"}}"#);
        format!("HTTP/1.1 {status} X\r\nConnection: close\r\nContent-Length: {}\r\n\r\n{body}", body.len())
    }

    fn event(id: &str, client: &str) -> String {
        let data = format!(r#"{{"clientid":"{client}","node":"n1","timestamp":0,"online":true}}"#);
        format!("id: {id}\nevent: client_connected\ndata: {data}\n\n")
    }

    fn watch(arguments: &[&str]) -> (Vec<String>, Failure) {
        let arguments = Arguments::parse_from([&["watch"][..], arguments].concat()).watch;
        let mut lines = Vec::new();
        let over = Watch::new(&arguments).unwrap().run(&mut |line| {
            lines.push(line);
            Ok(())
        });
        (lines, over.unwrap_err())
    }

    #[test]
    fn watch_resumes_on_the_next_node_from_the_last_token_and_reports_gaps() {
        let first = stream(&format!(
            "id: T0\nevent: position\ndata: {{}}\n\n{}id: T1\nevent: end\ndata: {{}}\n\n",
            event("T1", "a")
        ));

        let second = stream(&format!("{}event: client_connected\ndata: cut o", event("T2", "b")));
        let third = stream(&format!("{}id: \nevent: gap\ndata: {{}}\n\n", event("T3", "c")));
        let (one, at_one) = node(vec![first, third, stream(&event("T9", "d"))]);
        let (two, at_two) = node(vec![second, problem(403, "not_authorized")]);
        let (lines, failure) = watch(&["--prefix", "x/y", "--url", &one, "--url", &two]);

        let shown = |id: &str| format!("1970-01-01T00:00:00.000Z  {id:<24}  online   n1");
        let gap = "-- gap: the events have expired; query the current status again --".to_owned();
        assert_eq!(lines, [shown("a"), shown("b"), shown("c"), gap, shown("d")]);
        assert_eq!(failure.messages(), ["403: because"]);

        let asked = |from: &str| format!("GET /presence/events?prefix=x%2Fy{from} HTTP/1.1");
        assert_eq!(at_one.join().unwrap(), [asked(""), asked("&from=T2"), asked("")]);
        assert_eq!(at_two.join().unwrap(), [asked("&from=T1"), asked("&from=T9")]);
    }

    #[test]
    fn an_expired_position_is_a_gap_and_a_busy_node_is_retried() {
        let answers =
            vec![problem(503, "busy"), problem(410, "position_gone"), stream(&event("T1", "a")), problem(401, "x")];
        let (url, asked) = node(answers);
        let (lines, failure) = watch(&["--client-id", "a b", "--from", "T0", "--json", "--url", &url]);
        assert_eq!(lines.len(), 2);
        assert!(lines[0].contains(r#""event":"gap""#) && lines[1].contains(r#""id":"T1""#), "{lines:?}");
        assert_eq!(failure.messages(), ["401: because"]);

        let asked = asked.join().unwrap();
        assert!(asked[1].contains("client_id=a%20b&from=T0") && asked[2].contains("client_id=a%20b HTTP"), "{asked:?}");
    }

    #[test]
    fn watch_exits_if_no_node_is_reachable() {
        let (lines, failure) = watch(&["--url", "http://127.0.0.1:1", "--url", "http://127.0.0.1:2"]);
        assert!(lines.is_empty() && failure.messages()[0].starts_with("no node could be reached"));
    }

    #[test]
    fn the_retry_delay_grows_to_its_limit() {
        assert_eq!([0, 1, 4, 5, 40].map(|n| retry_delay(n).as_millis()), [200, 400, 3200, 5000, 5000]);
    }
}
