//! A message that was acknowledged to its publisher reaches the persistent session that wanted it, under one number, whichever
//! node the session is resumed at.

use super::Verdict;
use std::collections::{BTreeMap, BTreeSet};

const NAME: &str = "acknowledged_message_is_kept";

/// The messages of one session. Each is known by its payload, a serial.
#[derive(Default)]
pub(crate) struct Messages {
    acknowledged: BTreeSet<u64>,
    number_of: BTreeMap<u64, u64>,
    serial_of: BTreeMap<u64, u64>,
    contradiction: Option<String>,
}

impl Messages {
    pub(crate) fn acknowledged(&mut self, serial: u64) {
        self.acknowledged.insert(serial);
    }

    pub(crate) fn received(&mut self, number: u64, serial: u64) {
        let before = (*self.number_of.entry(serial).or_insert(number), *self.serial_of.entry(number).or_insert(serial));
        if before != (number, serial) {
            self.contradiction
                .get_or_insert(format!("number and message {:?} come after {before:?}", (number, serial)));
        }
    }

    pub(crate) fn session_lost(&mut self) {
        self.contradiction.get_or_insert("a session is gone".to_owned());
    }

    pub(crate) fn count(&self) -> u64 {
        self.acknowledged.len() as u64
    }

    /// Once the client has had time to read all.
    pub(crate) fn at_the_end(&self) -> Verdict {
        let missing = self.acknowledged.iter().find(|serial| !self.number_of.contains_key(serial));
        let found = self.contradiction.clone().or(missing.map(|serial| format!("message {serial} never arrives")));
        found.map_or(Ok(()), |sentence| Err((NAME, sentence)))
    }
}
