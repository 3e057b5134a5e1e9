//! Converts a sink's record to a Kafka record.

use bytes::BytesMut;
use krafka::Record;
use rollcall_resources::integration::SinkRecord;

pub(super) fn encode(record: &SinkRecord, tombstones: bool) -> Record {
    // The value, the key and the headers' values share one allocation.
    let payload = &record.record.message.payload;
    let headers = record.headers();
    let header_bytes: usize = headers.iter().map(|(_, value)| value.len()).sum();
    let mut buffer = BytesMut::with_capacity(payload.len() + record.key.len() + header_bytes);
    let mut copy = |bytes: &[u8]| {
        buffer.extend_from_slice(bytes);
        buffer.split().freeze()
    };

    let mut encoded = Record::new(record.topic.as_str(), copy(payload));
    encoded.key = (!record.key.is_empty()).then(|| copy(record.key.as_bytes()));

    if tombstones && payload.is_empty() && encoded.key.is_some() {
        encoded.value = None;
    }

    encoded.timestamp = i64::try_from(record.record.id.time().unix_ms()).ok();
    encoded.headers =
        headers.into_iter().map(|(name, value)| (name.into_owned(), Some(copy(value.as_bytes())))).collect();
    encoded
}
