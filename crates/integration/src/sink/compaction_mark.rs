//! The stored end of a retry spool's running compaction, from which any node finds the oldest record.
//!
//! It takes the place of the retry spool's health, which has no other use. It expires when the head reaches it.

use rollcall_inbox::{Health, Spool};

/// Stored since format 8.
const PREFIX: &str = "compacting up to offset ";

pub(super) fn encode(end: Option<u64>) -> Health {
    end.map_or(Health::Connected, |end| Health::Failing(format!("{PREFIX}{end}")))
}

pub(super) fn decode(retries: &Spool) -> Option<u64> {
    let Health::Failing(text) = &retries.health else { return None };
    text.strip_prefix(PREFIX)?.parse::<u64>().ok().filter(|end| *end > retries.head.offset)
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
        assert_eq!(encode(Some(50)), Health::Failing("compacting up to offset 50".into()));
        let at = |offset| SpoolPosition { sequence: 0, offset };
        for (head, tail, expected) in [(0, 50, None), (10, 60, Some(50)), (50, 90, None)] {
            let spool = Spool { head: at(head), tail: at(tail), health: encode(Some(50)), ..Spool::default() };
            assert_eq!(moved_oldest(&spool), expected);
        }
    }
}
