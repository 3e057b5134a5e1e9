//! The stored end of a retry spool's running compaction, from which any node finds the oldest record.
//!
//! The mark expires when the head reaches it.

use rollcall_inbox::{Health, Spool};

pub(crate) fn encode(end: Option<u64>) -> Health {
    end.map_or(Health::Connected, Health::Compacting)
}

pub(crate) fn decode(retries: &Spool) -> Option<u64> {
    let Health::Compacting(end) = retries.health else { return None };
    (end > retries.head.offset).then_some(end)
}

/// Returns the offset of the oldest record if a compaction has moved it behind newer ones.
pub(crate) fn moved_oldest(retries: &Spool) -> Option<u64> {
    decode(retries).filter(|end| *end < retries.tail.offset)
}

#[cfg(test)]
mod tests {
    use super::*;
    use rollcall_inbox::SpoolPosition;

    #[test]
    fn the_mark_applies_from_the_first_move_until_the_head_reaches_it() {
        let at = |offset| SpoolPosition { sequence: 0, offset };
        for (head, tail, expected) in [(0, 50, None), (10, 60, Some(50)), (50, 90, None)] {
            let spool = Spool { head: at(head), tail: at(tail), health: encode(Some(50)), ..Spool::default() };
            assert_eq!(moved_oldest(&spool), expected);
        }
    }
}
