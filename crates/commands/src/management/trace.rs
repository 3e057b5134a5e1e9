//! Implements `rollcall trace`, which prints the packets of a client or topic from all nodes.

use super::{
    Api,
    arguments::ManagementArguments,
    history::{cell, time},
    listing::{cells, parameters},
};
use crate::payload;
use clap::{ArgGroup, Args};
use rollcall_terminal::{
    failure::Failure,
    output::{self, printable},
};
use serde_json::Value;
use std::{
    io::{BufRead, BufReader, Read},
    time::Duration,
};

/// A node sends a heartbeat at least every 5 seconds.
const IDLE_TIMEOUT: Duration = Duration::from_secs(30);
/// Enough for the longest client id and topic with every character escaped.
const LINE_BYTES_MAX: u64 = 2 << 20;

#[derive(Args, Debug)]
#[command(group(ArgGroup::new("subject").required(true).multiple(true)))]
pub struct TraceArguments {
    /// Only packets of this client.
    #[arg(long, value_name = "ID", group = "subject")]
    client_id: Option<String>,
    /// Only packets whose topic matches this filter.
    #[arg(long, value_name = "FILTER", group = "subject")]
    topic: Option<String>,
    /// Duration of the trace.
    #[arg(long, value_name = "S", default_value_t = 60, value_parser = clap::value_parser!(u16).range(1..=3600))]
    seconds: u16,
    #[command(flatten)]
    api: ManagementArguments,
}

pub fn run(TraceArguments { client_id, topic, seconds, api }: &TraceArguments) -> Result<(), Failure> {
    let subject = parameters(&[("client_id", client_id), ("topic", topic)]);
    let body = Api::streaming(api, IDLE_TIMEOUT)?.stream(&format!("trace?seconds={seconds}{subject}"))?;
    follow(BufReader::new(body.into_reader()), |record| {
        if record["notice"].is_string() {
            output::print_stderr(printable(&cell(&record["message"])));
            return Ok(());
        }
        if api.json { output::json(record) } else { output::line(line(record)) }
    })
}

/// Passes on each record, and fails unless the node ends the trace.
fn follow(mut stream: impl BufRead, mut show: impl FnMut(&Value) -> Result<(), Failure>) -> Result<(), Failure> {
    let mut line = Vec::new();
    loop {
        line.clear();
        let read = stream.by_ref().take(LINE_BYTES_MAX).read_until(b'\n', &mut line);
        if read.map_err(|error| Failure::io("the trace was interrupted", &error))? == 0 {
            return Err(Failure::new("the trace was interrupted: the node closed the connection"));
        }
        if line.trim_ascii().is_empty() {
            continue;
        }
        let record: Value = serde_json::from_slice(&line)
            .map_err(|error| format!("the trace was interrupted by an invalid line: {error}"))?;
        show(&record)?;
        if record["notice"] == "ended" {
            return Ok(());
        }
    }
}

fn line(packet: &Value) -> String {
    let origin = cells(packet, &["node", "client_id", "address"]).join("  ");
    let [direction, kind, summary] = ["direction", "packet", "summary"].map(|field| cell(&packet[field]));
    let (at, payload) = (time(&packet["at"]), payload::text(packet));
    printable(&format!("{at}  {origin}  {direction:<3}  {kind:<11}  {summary}  {payload}")).trim_end().to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn a_trace_without_its_last_notice_is_a_failure() {
        let started = "{\"notice\":\"started\"}\n\n{\"packet\":\"PINGREQ\"}\n";
        assert!(follow(started.as_bytes(), |_| Ok(())).unwrap_err().messages()[0].contains("interrupted"));
        assert!(follow(format!("{started}{{\"notice\":\"ended\"}}\n").as_bytes(), |_| Ok(())).is_ok());
    }

    #[test]
    fn a_packet_is_one_line() {
        let packet = json!({
            "at": 0, "node": "n1", "client_id": "a\n", "address": "x", "direction": "in", "packet": "PUBLISH",
            "summary": "qos=0", "payload": "\u{1b}",
        });
        assert_eq!(line(&packet), "1970-01-01T00:00:00.000Z  n1  a\\u{a}  x  in   PUBLISH      qos=0  \\u{1b}");
    }
}
