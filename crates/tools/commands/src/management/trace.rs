//! Implements `rollcall trace`, which prints the packets of a client or topic from all nodes.

use super::{Api, arguments::ManagementArguments, listing::parameters, received::Received, table::cells};
use crate::{payload, utc::utc};
use clap::{ArgGroup, Args};
use rollcall_api_model::{PacketLine, PacketTraceLine};
use rollcall_terminal::{
    duration,
    failure::Failure,
    output::{self, printable},
};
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
    #[arg(long = "duration", value_name = "DURATION", default_value = "1m")]
    #[arg(value_parser = duration::seconds::<u16>(1..=3600))]
    seconds: u16,
    #[command(flatten)]
    api: ManagementArguments,
}

pub fn run(TraceArguments { client_id, topic, seconds, api }: &TraceArguments) -> Result<(), Failure> {
    let subject = parameters(&[("client_id", client_id), ("topic", topic)]);
    let body = Api::streaming(api, IDLE_TIMEOUT)?.stream(&format!("trace?seconds={seconds}{subject}"))?;
    follow(BufReader::new(body.into_reader()), |record| match &record.body {
        PacketTraceLine::Notice(notice) => {
            output::print_stderr(printable(&notice.message));
            Ok(())
        }
        PacketTraceLine::Packet(_) if api.json => output::json(&record.json),
        PacketTraceLine::Packet(packet) => output::line(line(packet)),
    })
}

/// Passes on each record, and fails unless the node ends the trace.
fn follow(
    mut stream: impl BufRead,
    mut show: impl FnMut(&Received<PacketTraceLine>) -> Result<(), Failure>,
) -> Result<(), Failure> {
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

        let record: Received<PacketTraceLine> = serde_json::from_slice(&line)
            .map_err(|error| format!("the trace was interrupted by an invalid line: {error}"))?;
        show(&record)?;

        if matches!(&record.body, PacketTraceLine::Notice(notice) if notice.notice == "ended") {
            return Ok(());
        }
    }
}

fn line(packet: &PacketLine) -> String {
    let origin = cells(&[&packet.node, &packet.client_id, &packet.address]).join("  ");
    let PacketLine { direction, packet: kind, summary, .. } = packet;
    let at = utc(packet.at);
    let payload = payload::from_fields(packet.payload.as_deref(), packet.payload_base64.as_deref());
    printable(&format!("{at}  {origin}  {direction:<3}  {kind:<11}  {summary}  {payload}")).trim_end().to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn a_trace_without_its_last_notice_is_a_failure() {
        let notice = |name: &str| json!({"notice": name, "message": ""});
        let started = format!("{}\n\n{}\n", notice("started"), json!(PacketLine::default()));
        assert!(follow(started.as_bytes(), |_| Ok(())).unwrap_err().messages()[0].contains("interrupted"));
        assert!(follow(format!("{started}{}\n", notice("ended")).as_bytes(), |_| Ok(())).is_ok());
    }

    #[test]
    fn a_packet_is_one_line() {
        let packet = json!({
            "at": 0, "node": "n1", "client_id": "a\n", "address": "x", "direction": "in", "packet": "PUBLISH",
            "summary": "qos=0", "payload": "\u{1b}",
        });

        assert_eq!(
            line(&serde_json::from_value(packet).unwrap()),
            "1970-01-01T00:00:00.000Z  n1  a\\u{a}  x  in   PUBLISH      qos=0  \\u{1b}"
        );
    }
}
