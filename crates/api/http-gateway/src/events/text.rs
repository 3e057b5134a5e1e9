//! Encodes the events of a stream as server-sent events (WHATWG HTML, "Server-sent events").

use bytes::{BufMut, Bytes, BytesMut};
use rollcall_api_model::{EndEventData, GapEventData, PositionEventData, StalledEventData};
use serde::Serialize;

/// The reconnection delay that the stream announces to clients.
const RETRY_MS: u32 = 1000;

/// The name of the heartbeat event, which reports the stream's position and confirms that all events up to it were
/// sent.
const POSITION: &str = "position";
/// The name of the event that is sent when no quorum confirms that the stream has sent all events.
const STALLED: &str = "stalled";
/// The event sent when the reader has missed events that are no longer retained.
const GAP: &str = "gap";
/// The event sent when the server ends the stream.
const END: &str = "end";

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum EndReason {
    ShuttingDown,
    NoQuorum,
    TooSlow,
    NotAuthorized,
    Unverified,
}

impl EndReason {
    pub(crate) fn name(self) -> &'static str {
        match self {
            EndReason::ShuttingDown => "shutting_down",
            EndReason::NoQuorum => "no_quorum",
            EndReason::TooSlow => "too_slow",
            EndReason::NotAuthorized => "not_authorized",
            EndReason::Unverified => "authentication_unavailable",
        }
    }

    fn detail(self) -> &'static str {
        match self {
            EndReason::ShuttingDown => "this node is shutting down; resume from this id on another node",
            EndReason::NoQuorum => "this node cannot read all partitions; resume from this id on another node",
            EndReason::TooSlow => {
                "the stream was not read for too long and another reader needed its slot; resume from this id"
            }
            EndReason::Unverified => "this node cannot verify the credentials again; resume from this id",
            EndReason::NotAuthorized => {
                "the user is no longer authorized to read this stream, or the credentials are no longer valid"
            }
        }
    }
}

/// A buffer of encoded server-sent events.
#[derive(Default)]
pub(crate) struct SseBuffer(BytesMut);

impl SseBuffer {
    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(crate) fn take(&mut self) -> Bytes {
        self.0.split().freeze()
    }

    /// Writes the SSE `retry` field (the reconnection delay), which starts every stream.
    pub(crate) fn write_retry(&mut self) {
        self.0.put_slice(format!("retry: {RETRY_MS}\n").as_bytes());
    }

    /// Writes one event. `data` must not contain line breaks, which holds for compact JSON.
    pub(crate) fn write_event(&mut self, id: Option<&str>, kind: &str, data: &str) {
        for (name, value) in [("id", id), ("event", Some(kind)), ("data", Some(data))] {
            let Some(value) = value else { continue };
            self.0.put_slice(name.as_bytes());
            self.0.put_slice(b": ");
            self.0.put_slice(value.as_bytes());
            self.0.put_u8(b'\n');
        }

        self.0.put_u8(b'\n');
    }

    fn write_json_event(&mut self, id: Option<&str>, kind: &str, data: &impl Serialize) {
        // Serializing numbers and strings cannot fail.
        self.write_event(id, kind, &serde_json::to_string(data).unwrap_or_default());
    }

    /// Writes a `position` event. `through` holds, for each partition, the log index up to which all events were sent.
    pub(crate) fn write_position(&mut self, id: &str, through: &[u64]) {
        self.write_json_event(Some(id), POSITION, &PositionEventData { through: through.to_vec() });
    }

    pub(crate) fn write_stalled(&mut self, partitions: &[u16]) {
        self.write_json_event(None, STALLED, &StalledEventData { partitions: partitions.to_vec() });
    }

    /// Writes a `gap` event, which reports missed events. Its id is empty, so a client that reconnects automatically
    /// sends no resume token.
    pub(crate) fn write_gap(&mut self, partition: u16) {
        let detail = "events after the last id are no longer retained; query the current state again and start a new \
             stream";
        let data = GapEventData { code: "position_gone".to_owned(), partition, detail: detail.to_owned() };
        self.write_json_event(Some(""), GAP, &data);
    }

    pub(crate) fn write_end(&mut self, id: &str, end: EndReason) {
        let data = EndEventData { reason: end.name().to_owned(), detail: end.detail().to_owned() };
        self.write_json_event(Some(id), END, &data);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_event_ends_with_a_blank_line() {
        let mut text = SseBuffer::default();
        text.write_retry();
        text.write_position("AQ", &[7, 9]);
        text.write_event(Some("AR"), "client_connected", "{}");
        text.write_stalled(&[1]);
        text.write_end("AR", EndReason::NoQuorum);
        text.write_gap(3);

        let expected = concat!(
            "retry: 1000\n",
            "id: AQ\nevent: position\ndata: {\"through\":[7,9]}\n\n",
            "id: AR\nevent: client_connected\ndata: {}\n\n",
            "event: stalled\ndata: {\"partitions\":[1]}\n\n",
            "id: AR\nevent: end\ndata: {\"reason\":\"no_quorum\",\"detail\":\"this node cannot read all partitions; ",
            "resume from this id on another node\"}\n\n",
            "id: \nevent: gap\ndata: {\"code\":\"position_gone\",\"partition\":3,\"detail\":\"events after the last id are ",
            "no longer retained; query the current state again and start a new stream\"}\n\n",
        );

        assert_eq!(text.take(), expected);
        assert!(text.is_empty());
    }
}
