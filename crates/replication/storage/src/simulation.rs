//! A thread-local simulated clock and random number generator for tests (feature `simulation`).
//!
//! The feature is additive: threads that do not run a simulation use the real clock and real randomness. The server
//! therefore behaves the same when a workspace build enables the feature.

use std::cell::Cell;

thread_local! {
    static NOW_MS: Cell<Option<u64>> = const { Cell::new(None) };
    static RNG_STATE: Cell<u64> = const { Cell::new(0) };
}

/// Sets the simulated clock, and marks this thread as running a simulation.
pub fn set_now_ms(now: u64) {
    NOW_MS.set(Some(now));
}

/// Returns the simulated time, or `None` if this thread does not run a simulation.
#[must_use]
pub fn now_ms() -> Option<u64> {
    NOW_MS.get()
}

/// Replaces the random number generator's state and returns the old state. Each simulated node has its own state, so
/// the nodes' random sequences are independent.
pub fn swap_rng_state(state: u64) -> u64 {
    RNG_STATE.replace(state)
}

/// Returns the next random number, or `None` if this thread does not run a simulation.
#[must_use]
pub fn next_random() -> Option<u64> {
    now_ms()?;
    // This is the SplitMix64 generator.
    let state = RNG_STATE.get().wrapping_add(0x9e37_79b9_7f4a_7c15);
    RNG_STATE.set(state);
    let mixed = (state ^ (state >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    let mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    Some(mixed ^ (mixed >> 31))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_thread_outside_a_simulation_has_no_simulated_clock_or_randomness() {
        set_now_ms(7);
        let before = swap_rng_state(1);
        let first = next_random();
        assert!(first.is_some());

        swap_rng_state(1);
        assert_eq!(next_random(), first, "the same state draws the same");
        assert_ne!(next_random(), first);

        swap_rng_state(before);
        let other = std::thread::spawn(|| (now_ms(), next_random())).join();
        assert_eq!(other.ok(), Some((None, None)));
    }
}
