//! Turns a seed into what each device does in each round.

use crate::fleet::alerts::Ms;
use crate::random::Random;

/// Each round has its fault in the middle.
pub(super) const ROUNDS: [Option<FaultKind>; 4] =
    [Some(FaultKind::Kill), Some(FaultKind::Pause), Some(FaultKind::Stop), None];
/// The devices of a site lose their connections together.
pub(super) const SITES: [&str; 2] = ["north", "south"];
const FLAP_INTERVAL: Ms = 600;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum FaultKind {
    Kill,
    Pause,
    Stop,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Mode {
    Publishing,
    /// Sends only pings.
    Silent,
    Offline,
}

pub(super) fn client_id(device: usize) -> String {
    format!("{}-{device}", SITES.get(device % 20).unwrap_or(&"field"))
}

/// Returns the changes of a round in order: the time since its start, the device, and its new mode.
pub(super) fn changes(random: &mut Random, devices: usize, round: usize, length: Ms) -> Vec<(Ms, usize, Mode)> {
    let mut below = |limit: Ms| random.below(limit as usize) as Ms;
    let mut all = Vec::new();
    for device in 0..devices {
        // A threshold that starts then is reached during the fault.
        let before_fault = length / 2 - 9_000 + below(3_000);
        let start = below(length);
        let duration = 1_000 + below(25_000);
        let own = match (device % 20, round) {
            (0, 0) | (1, 1) => vec![(before_fault, Mode::Offline)],
            (0, 1) => vec![(length - 1 - below(2_000), Mode::Publishing)],
            (2, _) if device / 20 % 3 == round => vec![(before_fault, Mode::Offline)],
            (3, 0) => vec![(before_fault, Mode::Silent)],
            // Only the faults disconnect the groups 4 to 7.
            (0..8, _) => Vec::new(),
            _ => match below(10) {
                0..4 => vec![(start, Mode::Offline), (start + duration, Mode::Publishing)],
                4..6 => vec![(start, Mode::Silent), (start + duration, Mode::Publishing)],
                6..8 => (0..2 + below(6))
                    .map(|flap| start + flap * FLAP_INTERVAL)
                    .flat_map(|at| [(at, Mode::Offline), (at + FLAP_INTERVAL / 3, Mode::Publishing)])
                    .collect(),
                _ => vec![(start, Mode::Publishing)],
            },
        };

        all.extend(own.into_iter().filter(|(at, _)| *at < length).map(|(at, mode)| (at, device, mode)));
    }

    all.sort_by_key(|change| change.0);
    all
}
