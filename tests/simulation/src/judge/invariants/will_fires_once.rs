//! Every ending that owes a will fires it once: at its time, or when its session ends before; and a connection that comes
//! back in time cancels it. That of a client which has left does not fire, wherever its next connection is. Reckoned here a second time, from the claims alone.

use super::Verdict;
use crate::judge::facts::{Change, ClaimKey};
use rollcall_presence::{ClaimDetails, FeedEntry, PartitionState, Transition, invariants};
use rollcall_types::{ClientId, ClusterTime, DisconnectReason};
use std::collections::{BTreeMap, BTreeSet};

const NAME: &str = "will_fires_once";
/// Housekeeping has this long to fire a will that is due.
pub(crate) const FIRED_WITHIN_MS: u64 = 2000;

/// What is known of one will.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Will {
    /// Its connection lasts; it would wait so many milliseconds.
    Held(u64),
    /// It waits until then.
    Waits(ClusterTime),
    /// It must not fire.
    Cancelled,
    /// It must have fired when the log entry is over.
    Owed,
    /// It fired before its time, which a connection that ends its session must explain.
    FiredEarly,
    /// It fired.
    Fired,
}

/// All wills.
#[derive(Default)]
pub(crate) struct Wills {
    wills: BTreeMap<ClaimKey, Will>,
    /// The last claim of each client.
    last: BTreeMap<ClientId, ClaimKey>,
    reissued: BTreeSet<ClaimKey>,
    delivered: BTreeSet<(u64, u64)>,
    /// Claims whose clients have left and know that this has counted.
    left: BTreeSet<ClaimKey>,
}

/// What the rules themselves promise of one state.
pub(crate) fn of_state(state: &PartitionState) -> Verdict {
    invariants::will_fires_once(state).map_err(|violation| (NAME, violation.to_string()))
}

/// What one log entry did to wills.
pub(crate) fn of_change(wills: &mut Wills, change: &Change<'_>) -> Verdict {
    for (event, claim) in change.events_with_claims() {
        let key = (change.partition, event.epoch);
        match (&event.transition, claim) {
            (Transition::Connected, Some(claim)) => wills.claimed(key, claim, change.at),
            (Transition::Connected, None) => return Err((NAME, format!("nobody claimed epoch {}", event.epoch))),
            (Transition::Disconnected(reason), _) => wills.ended(key, *reason, change.at),
            (Transition::WillDue(_), _) => wills.fires(key, event)?,
            (Transition::WillReissued(_), _) => {
                if wills.wills.get(&key) != Some(&Will::Fired) || !wills.reissued.insert(key) {
                    return Err((NAME, format!("the will of epoch {} is reissued twice or before it fired", key.1)));
                }
            }
            (Transition::Alert(_), _) => {}
        }
    }

    let wrong = wills.wills.iter().find(|(_, will)| matches!(will, Will::Owed | Will::FiredEarly));
    wrong.map_or(Ok(()), |((_, epoch), will)| {
        Err((NAME, format!("after entry {} the will of epoch {epoch} is {will:?}", change.index)))
    })
}

impl Wills {
    fn claimed(&mut self, key: ClaimKey, claim: &ClaimDetails, at: ClusterTime) {
        let before = self.last.insert(claim.client_id.clone(), key);

        // This connection ends the session of the one before, or goes on with it. A will that was owed has fired before this
        // event.
        if let Some(will) = before.and_then(|before| self.wills.get_mut(&before)) {
            match *will {
                Will::Waits(due) if claim.clean_start || due <= at => *will = Will::Owed,
                Will::Waits(_) => *will = Will::Cancelled,
                Will::FiredEarly if claim.clean_start => *will = Will::Fired,
                _ => {}
            }
        }

        if let Some(will) = &claim.will {
            let wait_s = will.delay_s.min(claim.session_expiry_s);
            self.wills.insert(key, Will::Held(u64::from(wait_s) * 1000));
        }
    }

    fn ended(&mut self, key: ClaimKey, reason: DisconnectReason, at: ClusterTime) {
        let Some(will) = self.wills.get_mut(&key) else { return };
        let Will::Held(wait_ms) = *will else { return };
        *will = match reason {
            DisconnectReason::Normal => Will::Cancelled,
            DisconnectReason::Takeovered if wait_ms > 0 => Will::Cancelled,
            DisconnectReason::Takeovered | DisconnectReason::Discarded => Will::Owed,
            // Those of a lost node become due one after the other.
            DisconnectReason::NodeLost => Will::Waits(at.plus_ms(wait_ms)),
            _ if wait_ms == 0 => Will::Owed,
            _ => Will::Waits(at.plus_ms(wait_ms)),
        };
    }

    /// The will of this claim fires no more: its client has said DISCONNECT, and seen the close.
    pub(crate) fn left_for_good(&mut self, key: ClaimKey) {
        // A kick ended the claim first, so the DISCONNECT came too late.
        if !matches!(self.wills.get(&key), Some(Will::Waits(_))) {
            self.left.insert(key);
        }
    }

    fn fires(&mut self, key: ClaimKey, event: &FeedEntry) -> Verdict {
        if self.left.contains(&key) {
            return Err((NAME, format!("the will of epoch {} fires after its client has left for good", key.1)));
        }

        let known = self.wills.get(&key).copied();
        let now = match known {
            Some(Will::Owed) => Will::Fired,
            Some(Will::Waits(due)) if due <= event.at => Will::Fired,
            Some(Will::Waits(_)) => Will::FiredEarly,
            _ => {
                return Err((
                    NAME,
                    format!("the will of epoch {} fires at {}, and is {known:?}", key.1, event.position),
                ));
            }
        };

        self.wills.insert(key, now);
        Ok(())
    }

    /// A subscriber gets the will of the socket `of`.
    pub(crate) fn delivered(&mut self, socket: u64, of: u64) -> Verdict {
        if self.delivered.insert((socket, of)) {
            return Ok(());
        }
        Err((NAME, format!("socket {socket} gets the will of socket {of} once more")))
    }

    /// How many fired.
    pub(crate) fn fired(&self) -> u64 {
        self.wills.values().filter(|will| **will == Will::Fired).count() as u64
    }
}

/// No will waits any more.
pub(crate) fn at_the_end(wills: &Wills) -> Verdict {
    let Some((key, will)) = wills.wills.iter().find(|(_, will)| matches!(will, Will::Waits(_))) else { return Ok(()) };
    Err((NAME, format!("the will of epoch {} of partition {} is still {will:?}", key.1, key.0)))
}
