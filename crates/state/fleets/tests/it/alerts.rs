//! When alerts are raised and cleared.

use crate::world::{OFFLINE, World, fleet, id, owner, rule};
use rollcall_fleets::{AlertCondition, AlertSubject, DEVICES_PER_STEP, FleetCommand, Mute};
use rollcall_types::DisconnectReason::{ConnectionLost, NodeLost, ServerShutdown};

const SHARE: AlertCondition = AlertCondition::OnlineShare { below_basis_points: 5000, for_s: 60 };

#[test]
fn an_outage_raises_nothing_for_devices_that_return_within_the_grace_period() {
    for (for_s, grace_s) in [(1, 10), (60, 60), (3600, 300)] {
        let mut world = World::with_rule(AlertCondition::Offline { for_s });
        world.flap("dead");
        world.flap("returns");
        world.pause(86_400);

        // Other entries may precede the one that logs the outage.
        world.register("returns", Some("x"));
        world.define(|_| {});
        world.apply(FleetCommand::Resume);
        assert_eq!(world.after(grace_s - 1), "");

        world.connect("returns");
        assert_eq!(world.after(1), "dead raised");
    }
}

#[test]
fn rejected_logins_extend_only_a_grace_period_and_to_at_most_an_hour() {
    let mut world = World::with_rule(OFFLINE);
    world.flap("a");
    world.apply(FleetCommand::Resume);

    for round in 1..=72 {
        world.apply(FleetCommand::ExtendGrace);
        assert_eq!(world.after(50), if round == 72 { "a raised" } else { "" });
    }

    world.flap("b");
    world.apply(FleetCommand::Resume);
    world.pause(60);
    world.apply(FleetCommand::ExtendGrace);
    assert_eq!(world.after(0), "b raised");
}

#[test]
fn repeated_outages_do_not_postpone_an_alert_forever() {
    let mut world = World::with_rule(AlertCondition::Offline { for_s: 600 });
    world.flap("a");
    world.pause(601);
    for expected in ["", "", "", "a raised"] {
        world.apply(FleetCommand::Resume);
        assert_eq!([world.after(9), world.after(200)], ["", expected]);
    }
}

#[test]
fn frequent_outages_postpone_an_alert_by_minutes_and_a_continuous_one_until_its_end() {
    // The fourth counted outage grants no grace period, but the one for which the timer is set still runs out.
    for (for_s, gap_s, raised_after_s) in
        [(60, 20, Some(160)), (60, 59, Some(295)), (600, 30, Some(540)), (60, 4, None)]
    {
        let mut world = World::with_rule(AlertCondition::Offline { for_s });
        world.flap("a");
        world.pause(3600);

        let raised = (0..100).map(|round| round * gap_s).find(|_| {
            world.apply(FleetCommand::Resume);
            world.after(gap_s) == "a raised"
        });
        assert_eq!(raised, raised_after_s, "every {gap_s} s");
        assert_eq!(world.after(50), "");
    }
}

#[test]
fn the_commands_of_a_paused_leader_change_nothing() {
    let mut world = World::with_rule(OFFLINE);
    world.flap("a");
    world.pause(60);

    let stale = [world.next_command().unwrap(), FleetCommand::Define(world.definitions.clone())];
    world.connect("a");
    world.flap("b");
    world.define(|it| it.fleets.push(fleet("g", &["a"])));
    world.pause(60);

    let before = world.state.clone();
    for command in stale {
        world.apply(command);
    }
    assert_eq!(world.state, before);
}

#[test]
fn a_connect_in_the_millisecond_of_the_deadline_does_not_disable_later_alerts() {
    let mut world = World::with_rule(OFFLINE);
    world.flap("a");
    assert_eq!(world.after(60), "a raised");

    world.flap("a");
    assert_eq!(world.after(59), "a resolved");

    world.pause(1);
    world.flap("a");
    assert_eq!([world.after(0), world.after(60)], ["", "a raised"]);
}

#[test]
fn a_new_threshold_keeps_the_alerts_that_still_hold() {
    let mut world = World::with_rule(OFFLINE);
    world.flap("old");
    assert_eq!(world.after(100), "old raised");
    world.flap("recent");
    assert_eq!(world.after(60), "recent raised");

    world.define(|it| it.rules[0].condition = AlertCondition::Offline { for_s: 30 });
    assert_eq!(world.after(0), "");

    world.define(|it| it.rules[0].condition = AlertCondition::Offline { for_s: 120 });
    assert_eq!([world.after(59), world.after(1)], ["recent rule_changed", "recent raised"]);

    world.connect("old");
    assert_eq!(world.after(0), "old resolved");
}

#[test]
fn new_and_edited_rules_apply_to_devices_that_are_already_offline() {
    let mut world = World::default();
    world.flap("a");
    world.pause(100);
    world.define(|it| (it.fleets, it.rules) = (vec![fleet("f", &["*"])], vec![rule("f", OFFLINE)]));
    assert_eq!(world.after(0), "a raised");

    world.define(|it| it.fleets[0] = fleet("f", &["a*"]));
    assert_eq!(world.after(0), "");

    world.define(|it| it.rules[0].condition = AlertCondition::Offline { for_s: 200 });
    assert_eq!([world.after(99), world.after(1)], ["a rule_changed", "a raised"]);

    world.define(|it| it.fleets[0] = fleet("f", &["b"]));
    world.define(|it| it.fleets[0] = fleet("f", &["?"]));
    assert_eq!(world.after(0), "a left_fleet, a raised");

    world.define(|it| it.fleets.clear());
    assert_eq!(world.after(0), "a rule_deleted");
    assert!(world.state.keeps(&id("a"), "user", None), "the deletion can still be undone");
    assert_eq!(world.after(3600), "");
    assert!(!world.state.is_active());
}

#[test]
fn many_timers_fire_in_bounded_steps_and_then_nothing_is_due() {
    let mut world = World::with_rule(OFFLINE);
    (0..=DEVICES_PER_STEP).for_each(|number| world.flap(&format!("d{number}")));
    assert_eq!(world.next_command(), None);

    world.pause(60);
    for raised in [DEVICES_PER_STEP, DEVICES_PER_STEP + 1] {
        assert!(world.state.has_backlog(world.clients.now));
        world.apply(world.next_command().unwrap());
        assert_eq!(world.changes.len(), raised);
    }

    world.pause(1_000_000);
    assert_eq!(world.next_command(), None);
}

#[test]
fn a_rule_that_is_edited_after_an_outage_keeps_the_grace_period() {
    let mut world = World::with_rule(OFFLINE);
    world.flap("a");
    world.pause(600);
    world.apply(FleetCommand::Resume);
    world.define(|it| it.rules[0].condition = AlertCondition::Offline { for_s: 30 });
    assert_eq!([world.after(29), world.after(1)], ["", "a raised"]);
}

#[test]
fn flapping_clears_at_half_the_count() {
    let mut world = World::with_rule(AlertCondition::Flapping { count: 4, window_s: 60 });
    for expected in ["", "", "", "a raised"] {
        world.flap("a");
        assert_eq!(world.after(10), expected);
    }
    assert_eq!([world.after(29), world.after(1)], ["", "a resolved"]);
}

#[test]
fn disconnects_that_the_cluster_causes_are_no_flapping() {
    let mut world = World::with_rule(AlertCondition::Flapping { count: 2, window_s: 60 });
    for reason in [ConnectionLost, NodeLost, ServerShutdown] {
        world.connect("a");
        world.disconnect("a", reason);
    }

    // A claim is granted after its CONNECT has timed out.
    world.connect("a");
    world.release("a", ConnectionLost);

    // Node 1 dies and node 2 is drained. Each time, the device reconnects before its claim ends.
    world.connect_as("a", "user", 1);
    world.connect_as("a", "user", 2);
    world.clients.fenced.push(owner(1));

    let drained = world.close_report("a", true);
    world.connect_as("a", "user", 3);
    world.apply(FleetCommand::Report(drained));
    assert_eq!(world.after(1), "");

    let taken_over = world.close_report("a", false);
    world.connect_as("a", "user", 4);
    world.apply(FleetCommand::Report(taken_over));
    assert_eq!(world.after(0), "a raised");
}

#[test]
fn connections_that_timed_out_during_an_outage_are_no_flapping() {
    let mut world = World::with_rule(AlertCondition::Flapping { count: 2, window_s: 60 });
    world.flap("a");
    world.flap("a");
    world.apply(FleetCommand::Resume);

    for expected in ["", "", "a raised"] {
        world.flap("a");
        assert_eq!(world.after(5), expected);
    }
}

#[test]
fn a_group_is_one_alert_however_many_devices_fail() {
    let mut world = World::with_rule(OFFLINE);
    world.define(|it| it.rules[0].group = true);
    world.flap("a");
    world.flap("b");

    let since = world.clients.now;
    world.pause(60);
    world.lead();
    assert_eq!(world.changes[0].alert.since_ms, since.0);
    assert_eq!(world.after(0), "fleet raised");
    assert_eq!(world.state.of_client(&id("a"), &world.clients).alerts.len(), 1);

    world.connect("a");
    assert_eq!(world.after(1), "");

    world.connect("b");
    assert_eq!(world.after(1), "fleet resolved");
}

#[test]
fn the_clear_of_a_group_counts_the_devices_that_failed_after_the_raise() {
    let mut world = World::with_rule(OFFLINE);
    world.define(|it| it.rules[0].group = true);

    for (client, events) in [("a", "fleet raised"), ("b", "")] {
        world.flap(client);
        assert_eq!(world.after(60), events);
    }

    for client in ["a", "b"] {
        world.connect(client);
        world.pause(1);
        world.lead();
    }
    assert!(matches!(&world.changes[0].alert.subject, AlertSubject::Fleet(reading) if reading.alerts.open == 2));
}

#[test]
fn a_mute_defers_raises_and_never_swallows_a_clear() {
    let mut world = World::with_rule(OFFLINE);
    world.flap("before");
    assert_eq!(world.after(60), "before raised");

    let until_ms = Some(world.clients.now.0 + 100_000);
    world.define(|it| it.mutes.push(Mute { fleet: "f".to_owned(), until_ms, ..Mute::default() }));
    world.flap("during");
    world.flap("remains");
    assert_eq!(world.after(60), "");

    world.connect("before");
    world.connect("during");
    assert_eq!([world.after(39), world.after(1)], ["before resolved", "remains raised"]);
}

#[test]
fn the_online_share_waits_for_its_duration_and_for_the_grace_period() {
    let mut world = World::with_rule(SHARE);
    world.register("in-stock", Some("x"));
    world.connect("a");
    world.flap("b");
    assert_eq!([world.after(1), world.after(100)], ["", ""], "exactly half");

    world.flap("c");
    assert_eq!([world.after(1), world.after(59)], ["", ""]);

    world.apply(FleetCommand::ResumeShares);
    assert_eq!([world.after(59), world.after(1)], ["", "fleet raised"]);
    assert_eq!(world.state.evaluation(&world.state.summaries(None), world.clients.now), None);

    world.connect("c");
    assert_eq!(world.after(1), "fleet resolved");
}

#[test]
fn outdated_counts_cannot_clear_a_fleet_alert() {
    let mut world = World::with_rule(AlertCondition::OnlineShare { below_basis_points: 5000, for_s: 1 });
    world.connect("a");

    let healthy = world.state.summaries(None);
    let read_at = world.clients.now;
    world.disconnect("a", ConnectionLost);
    assert_eq!([world.after(1), world.after(1)], ["", "fleet raised"]);

    world.apply(world.state.evaluation(&healthy, read_at).unwrap());
    world.define(|it| it.rules.clear());
    assert_eq!(world.after(1), "fleet rule_deleted");
}
