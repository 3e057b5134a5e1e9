//! Selects and repeats rounds of a plan, to reproduce a race.

use super::plan::{Action, Operation};

/// A round ends with its checkpoint and the UNSUBSCRIBEs that directly follow it.
pub(super) fn split(operations: &[Operation]) -> Vec<&[Operation]> {
    let mut rounds = Vec::new();
    let mut rest = operations;
    while let Some(checkpoint) = rest.iter().position(|one| *one == Operation::Checkpoint) {
        let is_cleanup = |one: &&Operation| matches!(one, Operation::Client(_, Action::Unsubscribe { .. }));
        let cleanup = rest[checkpoint + 1..].iter().take_while(is_cleanup).count();
        let (round, later) = rest.split_at(checkpoint + 1 + cleanup);
        rounds.push(round);
        rest = later;
    }

    rounds
}

/// `5,10x50` selects round 5, and then round 10 fifty times.
pub(super) fn select(operations: &[Operation], selection: &str) -> Result<Vec<Operation>, String> {
    let rounds = split(operations);
    let mut selected = Vec::new();
    for item in selection.split(',') {
        let (number, times) = item.split_once('x').unwrap_or((item, "1"));
        let round = number.parse::<usize>().ok().and_then(|number| rounds.get(number.checked_sub(1)?));
        let (Some(round), Ok(times @ 1..)) = (round, times.parse::<u16>()) else {
            return Err(format!("expected ROUND or ROUNDxTIMES with a round from 1 to {}, not `{item}`", rounds.len()));
        };
        (0..times).for_each(|_| selected.extend_from_slice(round));
    }

    Ok(selected)
}

#[test]
fn rounds_are_selected_with_their_cleanup_and_repeated() {
    let all = super::generator::generate(215).operations;
    let rounds = split(&all);
    assert_eq!(rounds.concat(), all);
    assert_eq!(select(&all, "5,10x2"), Ok([rounds[4], rounds[9], rounds[9]].concat()));
    for invalid in ["", "0", "11", "1x", "1x0", "a"] {
        assert!(select(&all, invalid).is_err(), "{invalid}");
    }
}
