//! What it costs to ask the quota, which each message and each query does.

use crate::users::admission;
use rollcall_admission::AdmissionConfig;
use rollcall_contracts::Admission as _;
use std::{
    hint::black_box,
    time::{Duration, Instant},
};

/// Charges timed together.
const CHARGES: u32 = if cfg!(debug_assertions) { 1_000 } else { 100_000 };
const ROUNDS: usize = 20;
/// The most that one may take; without optimization it is only to be of that order.
const MOST: Duration = Duration::from_nanos(if cfg!(debug_assertions) { 10_000 } else { 200 });

/// What one charge took in the quickest round: what others did to the machine meanwhile is no cost of the quota.
fn quickest(charge: impl Fn()) -> Duration {
    let round = |_| {
        let began = Instant::now();
        for _ in 0..CHARGES {
            charge();
        }
        began.elapsed() / CHARGES
    };

    (0..ROUNDS).map(round).min().unwrap()
}

#[test]
fn a_charge_takes_less_than_200_ns_granted_or_refused() {
    let config = |messages_per_second| AdmissionConfig { messages_per_second, ..AdmissionConfig::default() };
    for (what, rate, granted) in [("no limit", 0, true), ("granted", 1_000_000_000, true), ("refused", 1, false)] {
        let (_, admission) = admission(config(rate));
        // The burst of the least limit.
        let _first = admission.charge(1);
        let took = quickest(|| assert_eq!(black_box(&admission).charge(black_box(1)).is_ok(), granted, "{what}"));
        println!("1 charge, {what}: {took:?}");
        assert!(took < MOST, "{what}: {took:?}");
    }
}
