//! Disks that are slow, fail, or lie.

use rollcall_contracts::StatusError;
use rollcall_raft::{ReadPointQuery, ReadPointResult, WriteFault};
use rollcall_test_simulation::{Faults, Setting, World, ms};
use rollcall_types::{GroupId, NodeId, PartitionId};
use std::cell::Cell;
use std::panic::{self, AssertUnwindSafe, catch_unwind};
use std::sync::Once;

#[test]
fn a_node_whose_disk_fails_stops_serving_and_the_others_go_on() {
    for (seed, leads) in [(61, true), (62, false)] {
        let mut world = World::new(&Setting::three(seed));
        let leader = world.elected(0, &[]);
        let broken = if leads { leader } else { world.others(leader)[0] };

        world.load(true);
        world.run(500);
        world.disk(broken, Faults { syncs_fail: true, ..Faults::default() });
        world.run(3000);

        let new = world.elected(0, &[broken]);
        world.claimed(new, "after");
        assert!(world.answered(new, "after").online);

        let failure = world.replication(broken).unwrap().groups().handles().iter().find_map(|handle| handle.failure());
        assert!(failure.is_some(), "the node says what is wrong");
        assert!(!world.replication(broken).unwrap().groups().handles().iter().any(|handle| handle.is_leader()));

        let asked = world.status(broken, "after");
        let answer = world.wait("a refusal", &asked);
        assert!(matches!(answer, Err(StatusError::NoQuorum)), "{answer:?}");

        world.conclude();
    }
}

#[test]
fn a_node_whose_disk_hangs_leads_nothing_and_answers_nothing_until_the_write_ends() {
    for (seed, leads) in [(65, true), (66, false)] {
        let mut world = World::new(&Setting::three(seed));
        let leader = world.elected(0, &[]);
        let hung = if leads { leader } else { world.others(leader)[0] };
        let fault = |world: &World| world.replication(hung).unwrap().groups().write_fault();

        world.load(true);
        world.disk(hung, Faults { sync_min_us: 15_000_000, sync_max_us: 15_000_000, ..Faults::default() });
        world.run(4500);
        assert_eq!(fault(&world), None, "it may only be slow");

        world.until("the hang is noticed", 1500, |world| matches!(fault(world), Some(WriteFault::Stalled(_))));
        assert!(!world.replication(hung).unwrap().groups().handles().iter().any(|handle| handle.is_leader()));

        let new = world.elected(0, &[hung]);
        world.claimed(new, "after");

        let asked = world.status(hung, "after");
        assert!(matches!(world.wait("a refusal", &asked), Err(StatusError::NoQuorum)));

        world.disk(hung, Faults::default());
        world.until("the write ends", 15_000, |world| fault(world).is_none());
        assert!(world.answered(hung, "after").online);

        world.conclude();
    }
}

#[test]
fn slow_syncs_delay_and_do_not_harm() {
    let mut world = World::new(&Setting::three(63));
    world.load(true);
    for round in 0..4 {
        let slow = 1 + round % 3;
        world.disk(slow, Faults { sync_min_us: 100_000, sync_max_us: 600_000, ..Faults::default() });
        world.run(2000);
        assert_eq!(world.replication(slow).unwrap().groups().write_fault(), None);
        world.disk(slow, Faults::default());
        world.run(500);
    }

    world.conclude();
}

#[test]
fn brief_disk_stalls_block_queries_but_not_lease_renewals() {
    /// Whether anybody gives a read point of the cluster group, and of a partition.
    fn given(world: &mut World) -> [bool; 2] {
        let mut given = [false; 2];
        for node in 1..=3 {
            let asks = [GroupId::CLUSTER, GroupId::partition(PartitionId(0))]
                .map(|group| ReadPointQuery { group, saved_term: None });
            let asked = world.on(node, |replication| async move {
                replication.read_points().resolve(NodeId(node), &asks, ms(300)).await
            });
            for (given, answer) in given.iter_mut().zip(world.wait("an answer", &asked)) {
                *given |= matches!(answer, ReadPointResult::Point { .. });
            }
        }

        given
    }

    let mut world = World::new(&Setting::three(64));
    let leader = world.elected(0, &[]);
    let hangs = Faults { sync_min_us: 4_000_000, sync_max_us: 4_000_000, ..Faults::default() };
    (1..=3).for_each(|node| world.disk(node, hangs));

    let claim = world.claim(leader, "waits for the disks");
    world.run(200);
    assert_eq!(given(&mut world), [true, true], "nothing has waited for long");

    world.run(1200);
    assert_eq!(given(&mut world), [true, false]);

    (1..=3).for_each(|node| world.disk(node, Faults::default()));
    let _ = world.wait("the claim", &claim);
    assert!(world.answered(leader, "waits for the disks").online);

    world.conclude();
}

/// Returns the number of panics on this thread. They include those in tasks, which the runtime catches.
fn panics() -> usize {
    thread_local!(static PANICS: Cell<usize> = const { Cell::new(0) });
    static HOOK: Once = Once::new();

    HOOK.call_once(|| {
        let previous = panic::take_hook();
        panic::set_hook(Box::new(move |info| {
            PANICS.set(PANICS.get() + 1);
            previous(info);
        }));
    });

    PANICS.get()
}

/// Whether a run with these faults on every disk, and power lost everywhere again and again, was found out.
fn found_out(seed: u64, faults: Faults) -> bool {
    let run = || {
        let mut world = World::new(&Setting::three(seed));
        let mut chance = world.chance();
        (1..=3).for_each(|node| world.disk(node, faults));
        world.load(true);

        for _ in 0..6 {
            world.run(chance.between(50, 700));
            (1..=3).for_each(|node| world.crash(node));
            (1..=3).for_each(|node| world.start(node));
        }

        !world.verdict().is_empty()
    };

    // A lost vote can fail an assertion in a Raft task before it changes the history.
    let before = panics();
    catch_unwind(AssertUnwindSafe(run)).unwrap_or(true) || panics() > before
}

#[test]
fn a_disk_that_acknowledges_before_syncing_is_detected() {
    let faults = Faults { acknowledges_early: true, sync_min_us: 50_000, sync_max_us: 90_000, ..Faults::default() };
    assert!((70..75).any(|seed| found_out(seed, faults)));
    let honest = Faults { acknowledges_early: false, ..faults };
    assert!(!found_out(70, honest), "the same without the mutation is sound");
}

#[test]
fn a_disk_that_loses_votes_is_detected() {
    assert!((75..95).any(|seed| found_out(seed, Faults { forgets_votes: true, ..Faults::default() })));
    assert!(!found_out(75, Faults::default()), "the same without the mutation is sound");
}
