//! What a group reports about the messages that it discards, and the manual's list of the reasons.

use crate::world::*;

const GUARANTEES: &str = include_str!("../../../../../docs/concepts/guarantees.md");

fn of_car(reason: LossReason, count: u64) -> [(Loss, u64); 1] {
    [(Loss::of_client(reason, &client("car")), count)]
}

fn with_offline_car(policy: QueuePolicy) -> World {
    let mut world = World::limited(2, 1 << 20, u64::MAX).with_policy(policy);
    let car = world.subscriber("car", "t");
    world.detach(car, 0, 10);
    world
}

#[test]
fn the_guarantees_name_each_reason() {
    let unnamed = LossReason::ALL.into_iter().filter(|reason| !GUARANTEES.contains(&format!("`{}`", reason.name())));

    assert_eq!(unnamed.collect::<Vec<_>>(), []);
}

#[test]
fn a_repeated_batch_reports_its_losses_only_on_a_replica_that_has_not_yet() {
    for policy in [QueuePolicy::DropNewest, QueuePolicy::DropOldest] {
        let mut world = with_offline_car(policy);
        let batch = world.batch(vec![Operation::Publish(publish("t", "a", AtLeastOnce)); 5]);
        world.apply(vec![batch.clone()]);
        world.housekeep(InboxMaintenance::Expire(1));
        assert_eq!(world.state.take_losses(), [], "the previous leader may have reported them");

        for expected in [&of_car(LossReason::QueueFull, 3)[..], &[]] {
            world.apply(vec![batch.clone()]);
            assert_eq!(world.state.take_losses(), expected);
        }
    }
}

#[test]
fn expiry_and_the_end_of_a_session_report_what_was_queued() {
    let delete = InboxMaintenance::Delete(client("car"), Epoch(1));
    for (now, step, reason, count) in [
        (2000, InboxMaintenance::Expire(9), LossReason::Expired, 1),
        (20_000, InboxMaintenance::Expire(9), LossReason::SessionExpired, 2),
        (0, delete, LossReason::SessionDeleted, 2),
        (0, from_feed(vec![], &[("car", 2)], &[]), LossReason::SessionDeleted, 2),
    ] {
        let mut world = with_offline_car(QueuePolicy::DropNewest);
        world.publish(expiring(publish("t", "a", AtLeastOnce), 1));
        world.publish(publish("t", "b", AtLeastOnce));
        world.now = ClusterTime(now);
        world.housekeep(step);
        assert_eq!(world.state.take_losses(), of_car(reason, count));
    }
}

#[test]
fn a_suspension_stays_visible_after_a_restart() {
    let mut world = with_offline_car(QueuePolicy::DropNewest);
    let change = SuspensionChange { suspend: vec!["t".into()], resume: vec![] };
    world.housekeep(InboxMaintenance::ChangeSuspensions(client("car"), Epoch(1), change));
    assert_eq!(world.reloaded().offline_suspensions(), Some((1, client("car"))));

    world.housekeep(InboxMaintenance::Delete(client("car"), Epoch(1)));
    assert_eq!(world.state.offline_suspensions(), None);
}
