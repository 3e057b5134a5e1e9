//! Replaces records that exceed a limit with one dead letter, whose retry makes only these records again.

use rollcall_inbox::{Export, SpoolId};
use rollcall_resources::integration::{Provenance, RuleInput};
use rollcall_types::EncodedRecord;
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

#[derive(Default)]
pub(crate) struct Withheld(Vec<(Arc<EncodedRecord>, Vec<SpoolId>)>);

impl Withheld {
    pub(crate) fn add(&mut self, record: Arc<EncodedRecord>, spools: Vec<SpoolId>) {
        self.0.push((record, spools));
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// `letter` is the original message, encoded as undeliverable.
    pub(crate) fn into_letter(self, mut letter: EncodedRecord, unix_ms: u64) -> Export {
        let mut by_rule = BTreeMap::new();
        for (record, spools) in &self.0 {
            for provenance in Provenance::read_all(record) {
                let sinks: Vec<_> = sink_names(spools).filter(|sink| provenance.applies_to(sink)).collect();
                let (_, indexes) =
                    by_rule.entry((provenance.rule, sinks)).or_insert_with(|| (provenance.clone(), BTreeSet::new()));
                indexes.extend(provenance.elements.into_iter().flat_map(|elements| elements.indexes));
            }
        }

        for ((_, sinks), (mut provenance, indexes)) in by_rule.into_iter().filter(|((_, sinks), _)| !sinks.is_empty()) {
            if let Some(elements) = &mut provenance.elements {
                elements.indexes = Vec::from_iter(indexes);
            }
            letter = Provenance { sinks, input: RuleInput::Record, ..provenance }.append_to(letter);
        }

        let spools: BTreeSet<_> = self.0.into_iter().flat_map(|(_, spools)| spools).collect();
        Export { record: Arc::new(letter), unix_ms, spools: Vec::from_iter(spools), dropped: Vec::new() }
    }
}

pub(crate) fn sink_names(spools: &[SpoolId]) -> impl Iterator<Item = String> {
    spools.iter().filter_map(|spool| if let SpoolId::Sink(name) = spool { Some(name.to_string()) } else { None })
}
