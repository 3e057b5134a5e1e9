//! Cluster time follows the applied entries, the peers and monotonic time, never a wall clock that jumps.

use proptest::prelude::*;
use rollcall_cluster::{ClockReading, ClusterClock, DOWNTIME_MS_MAX, Downtime, MachineTime, SavedClocks};
use rollcall_test_stored_bytes::hold;
use rollcall_types::{BootTime, ClusterTime, GroupId};

const HOUR_MS: u64 = 3_600_000;
const YEAR_MS: u64 = 365 * 24 * HOUR_MS;
/// The wall clock when the clocks were saved.
const WALL_MS: u64 = 50 * YEAR_MS;
/// The group's last entry, and its time when the clocks were saved.
const LAST_ENTRY: ClusterTime = ClusterTime(1_000);
const SAVED: ClusterTime = ClusterTime(41_000);
const START: BootTime = BootTime(0);

fn machine(boot_id: &str, boot_ms: u64, wall_ms: u64) -> MachineTime {
    MachineTime { boot_id: Some(boot_id.to_owned()), boot_ms, wall_ms }
}

fn synchronized(era: u64, time: ClusterTime) -> ClockReading {
    ClockReading { era, is_synchronized: true, time, estimate: None }
}

fn saved() -> SavedClocks {
    SavedClocks { at: machine("first", 500, WALL_MS), readings: [(GroupId(1), synchronized(1, SAVED))].into() }
}

/// A replica that starts from its log and its saved clock.
fn restarted(now: &MachineTime) -> ClusterClock {
    let mut clock = ClusterClock::new(LAST_ENTRY, START, ClusterTime(now.wall_ms));
    clock.merge(saved().readings[&GroupId(1)].after_downtime(saved().downtime(now)), START);
    clock
}

fn rebooted(wall_ms: u64) -> ClusterClock {
    restarted(&machine("second", 900, wall_ms))
}

/// The seconds since the clocks were saved, for a leader with this voter.
fn seconds_counted(mut leader: ClusterClock, voter: ClusterClock) -> u64 {
    leader.merge(voter.reading(START), START);
    leader.became_leader(2, START);
    (leader.at(START).0 + 500 - SAVED.0) / 1000
}

#[test]
fn the_wall_clock_counts_only_until_the_first_entry() {
    let mut clock = ClusterClock::new(ClusterTime(0), BootTime(100), ClusterTime(9_000_000));
    assert_eq!(clock.at(BootTime(150)), ClusterTime(9_000_050));
    // The leader's wall clock was an hour behind: this node's own does not matter.
    clock.record_applied(ClusterTime(5_400_000), BootTime(200));
    assert_eq!(clock.at(BootTime(250)), ClusterTime(5_400_050));
}

#[test]
fn the_clock_resumes_from_the_last_applied_time_after_a_restart() {
    let clock = ClusterClock::new(ClusterTime(700), BootTime(5), ClusterTime(9_000_000));
    assert_eq!(clock.at(BootTime(35)), ClusterTime(730));
}

#[test]
fn entries_that_arrive_late_do_not_set_the_clock_back() {
    let mut clock = ClusterClock::new(ClusterTime(1_000), BootTime(0), ClusterTime(0));
    clock.record_applied(ClusterTime(1_050), BootTime(90));
    assert_eq!(clock.at(BootTime(90)), ClusterTime(1_090));
    clock.record_applied(ClusterTime(2_000), BootTime(100));
    assert_eq!(clock.at(BootTime(110)), ClusterTime(2_010));
}

#[test]
fn a_new_leader_of_an_idle_group_takes_the_time_of_its_voters() {
    let newcomer = ClusterClock::new(LAST_ENTRY, START, ClusterTime(WALL_MS));
    assert_eq!(seconds_counted(newcomer, restarted(&machine("first", 30_500, WALL_MS))), 30);
}

#[test]
fn without_a_reboot_downtime_counts_whatever_the_wall_clock_says() {
    for wall_ms in [WALL_MS - YEAR_MS, WALL_MS, WALL_MS + HOUR_MS, WALL_MS + YEAR_MS] {
        let clock = restarted(&machine("first", 6_500, wall_ms));
        assert_eq!(seconds_counted(clock, clock), 6);
        assert_eq!(seconds_counted(rebooted(WALL_MS + HOUR_MS), clock), 6, "it beats an estimate");
    }
}

#[test]
fn after_a_reboot_one_wrong_wall_clock_expires_nothing() {
    let right = rebooted(WALL_MS + 60_000);
    assert_eq!(seconds_counted(right, right), 60);
    for wrong in [WALL_MS - YEAR_MS, WALL_MS + HOUR_MS, WALL_MS + YEAR_MS].map(rebooted) {
        assert!(wrong.at(START) <= SAVED, "only a leader uses an estimate");
        assert_eq!((seconds_counted(wrong, right), seconds_counted(right, wrong)), (60, 60));
    }
}

#[test]
fn an_implausible_downtime_counts_as_none() {
    let longest = rebooted(WALL_MS + DOWNTIME_MS_MAX);
    assert_eq!(seconds_counted(longest, longest), DOWNTIME_MS_MAX / 1000);
    for wrong in [WALL_MS - 1, WALL_MS + DOWNTIME_MS_MAX + 1, WALL_MS + YEAR_MS].map(rebooted) {
        assert_eq!(seconds_counted(wrong, wrong), 0);
    }
}

#[test]
fn a_machine_without_a_boot_id_does_not_trust_its_boot_clock() {
    let nameless = |boot_ms, wall_ms| MachineTime { boot_id: None, boot_ms, wall_ms };
    let saved = SavedClocks { at: nameless(0, WALL_MS), ..saved() };
    assert_eq!(saved.downtime(&nameless(YEAR_MS, WALL_MS + 5)), Downtime::Estimated(5));
}

#[test]
fn a_replica_that_is_ahead_of_a_later_era_goes_back_and_moves_no_peer() {
    let mut leader = rebooted(WALL_MS + YEAR_MS);
    leader.became_leader(2, START);

    let time = leader.at(START);
    let mut returning = restarted(&machine("first", HOUR_MS, WALL_MS));
    leader.merge(returning.reading(START), START);
    returning.merge(leader.reading(START), START);
    returning.became_leader(3, START);
    assert_eq!(leader.at(START), time);
    assert!((time.0 - 1..=time.0).contains(&returning.at(START).0));
}

#[test]
fn the_wall_clock_of_a_replica_with_an_empty_log_reaches_no_peer() {
    let mut empty = ClusterClock::new(ClusterTime(0), START, ClusterTime(WALL_MS + YEAR_MS));
    empty.became_leader(1, START);
    assert_eq!(empty.reading(START), ClockReading::default());
}

#[test]
fn replicas_do_not_push_each_other_ahead_by_rounding() {
    let mut clocks = [ClusterClock::new(LAST_ENTRY, START, LAST_ENTRY); 2];
    // The second machine's clock ticks half a millisecond after the first one's.
    for ms in 1..=1_000 {
        clocks[1].merge(clocks[0].reading(BootTime(ms)), BootTime(ms - 1));
        clocks[0].merge(clocks[1].reading(BootTime(ms)), BootTime(ms));
    }
    assert_eq!(clocks[0].at(BootTime(1_000)), LAST_ENTRY.plus_ms(1_000));
}

#[test]
fn clocks_are_saved_when_one_is_set_and_otherwise_once_a_minute() {
    let later = |ms, wall_ms, reading| SavedClocks {
        at: machine("first", 500 + ms, wall_ms),
        readings: [(GroupId(1), reading)].into(),
    };

    let running = |ms| later(ms, WALL_MS + ms, synchronized(1, SAVED.plus_ms(ms)));
    assert!(!saved().is_outdated_by(&running(59_000)));
    assert!(saved().is_outdated_by(&running(60_000)));
    assert!(saved().is_outdated_by(&later(0, WALL_MS - 1_000, synchronized(1, SAVED))));
    assert!(saved().is_outdated_by(&later(0, WALL_MS, synchronized(1, SAVED.plus_ms(1_000)))));
    assert!(saved().is_outdated_by(&later(0, WALL_MS, synchronized(2, SAVED))));
    assert!(SavedClocks { readings: [].into(), ..saved() }.is_outdated_by(&saved()));
}

#[test]
fn readings_and_saved_clocks_keep_their_bytes() {
    let estimated = synchronized(1, SAVED).after_downtime(Downtime::Estimated(300));
    hold("clock-readings", &[("synchronized", synchronized(1, SAVED)), ("after a reboot", estimated)]);
    hold("saved-clocks", &[("one group", saved())]);
}

proptest! {
    #[test]
    fn time_never_runs_backwards_nor_below_what_was_applied(
        steps in proptest::collection::vec((0_u64..5_000, 0_u64..100_000), 1..40),
    ) {
        let mut clock = ClusterClock::new(ClusterTime(1), BootTime(0), ClusterTime(77));
        let mut now = 0;
        let mut last = ClusterTime(0);
        let mut applied = ClusterTime(0);
        for (elapsed, time) in steps {
            now += elapsed;
            clock.record_applied(ClusterTime(time), BootTime(now));
            applied = applied.max(ClusterTime(time));
            let read = clock.at(BootTime(now));
            prop_assert!(read >= last && read >= applied);
            last = read;
        }
    }
}
