//! Handles a message whose records exceed what one proposal can hold.

use crate::{planned::PlannedExports, withheld::Withheld};
use rollcall_inbox::{Export, STEP_BYTES_MAX};
use rollcall_resources::integration::encode_undeliverable;
use rollcall_types::{EncodedRecord, Record};
use std::sync::Arc;

/// The maximum size of all records for one message. It leaves space for the rest of their proposal.
pub(crate) const RECORD_BYTES_MAX: usize = STEP_BYTES_MAX - (1 << 20);

/// Replaces the largest records with one copy of the original until all fit. That copy is never sent, because it may have
/// fields that a rule omits.
pub(crate) fn replace(exports: &mut Vec<Export>, original: &Record, bytes_max: usize) {
    let mut bytes: usize = exports.iter().map(|export| export.record.0.len()).sum();
    if bytes <= bytes_max {
        return;
    }

    let reason = format!(
        "the rules made {bytes} bytes of records from this message, and the limit is {bytes_max}; \
         select fewer fields and retry the dead letter"
    );

    let record = encode_undeliverable(original, reason);
    let mut withheld = Withheld::default();
    let mut by_size: Vec<_> = exports.iter_mut().collect();
    by_size.sort_by_key(|export| export.record.0.len());

    while bytes > bytes_max.saturating_sub(record.0.len())
        && let Some(largest) = by_size.pop()
    {
        bytes -= largest.record.0.len();
        let removed = std::mem::replace(&mut largest.record, Arc::new(EncodedRecord(Vec::new())));
        withheld.add(removed, std::mem::take(&mut largest.spools));
    }

    exports.push(withheld.into_letter(record, original.id.time().unix_ms()));
}

impl PlannedExports {
    /// Returns true if the records fit into one proposal with an operation of this size.
    pub fn fits_with(&self, operation_bytes: usize) -> bool {
        operation_bytes + self.exports.iter().map(Export::bytes).sum::<usize>() <= RECORD_BYTES_MAX
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use rollcall_inbox::SpoolId;
    use rollcall_resources::integration::{decode_deliverable, decode_record};
    use rollcall_types::{ClientId, InboxGroup, Message, MessageId, MessageProperties, QoS};

    #[test]
    fn a_large_message_does_not_share_a_proposal_with_its_record() {
        let record = Arc::new(EncodedRecord(vec![0; 13 << 20]));
        let export = Export { record, unix_ms: 0, spools: vec![SpoolId::Sink("a".into())], dropped: Vec::new() };
        let planned = PlannedExports { group: InboxGroup(1), exports: vec![export] };
        assert!(planned.fits_with(1 << 20));
        assert!(!planned.fits_with(13 << 20));
    }

    #[test]
    fn only_the_sinks_of_the_largest_records_get_the_message_as_a_dead_letter() {
        let original = Record {
            id: MessageId::new(1, 2, 3),
            client_id: ClientId::new("car").unwrap(),
            username: "".into(),
            address: "".into(),
            message: Arc::new(Message {
                topic: "t".to_owned(),
                payload: b"{}".to_vec(),
                qos: QoS::AtLeastOnce,
                retain: false,
                properties: MessageProperties::default(),
            }),
        };

        let sink = |name: &str| SpoolId::Sink(name.into());
        let mut exports = Vec::from([("a", 700), ("b", 300), ("c", 2_000)].map(|(name, bytes)| Export {
            record: Arc::new(EncodedRecord(vec![0; bytes])),
            unix_ms: 0,
            spools: vec![sink(name)],
            dropped: Vec::new(),
        }));
        replace(&mut exports, &original, 3_000);
        assert_eq!(exports.len(), 3);

        replace(&mut exports, &original, 1_000);
        let spools: Vec<_> = exports.iter().map(|export| export.spools.clone()).collect();
        assert_eq!(spools, [vec![], vec![sink("b")], vec![], vec![sink("a"), sink("c")]]);
        assert!(decode_deliverable(&exports[3].record).unwrap_err().contains("3000 bytes"));
        assert_eq!(decode_record(&exports[3].record), Some(original));
    }
}
