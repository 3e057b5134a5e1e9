//! Alerts per value of a label, alerts about devices that never connected, and the details of alerts.

use crate::world::{OFFLINE, World, fleet, rule, site};
use rollcall_fleets::{
    AlertChange, AlertCondition, AlertSubject, Causes, FleetCommand, FleetState, LabelSums, MergedFleets, Mute,
    RuleOptions,
};
use rollcall_types::{
    DisconnectReason::{self, ConnectionLost, KeepaliveTimeout, NodeLost},
    PartitionId,
};
use std::ops::Range;

const SHARE: AlertCondition = AlertCondition::OnlineShare { below_basis_points: 8000, for_s: 10 };
const BRIEFLY_OFFLINE: AlertCondition = AlertCondition::Offline { for_s: 2 };

fn with_options(condition: AlertCondition, options: RuleOptions) -> World {
    let mut world = World::with_rule(condition);
    world.define(|it| it.rules[0].options = options);
    world
}

/// Has 20 online devices in Oslo, and 20 in Bergen.
fn with_sites(condition: AlertCondition) -> World {
    let mut world = with_options(condition, RuleOptions { group_by: Some("site".to_owned()), ..Default::default() });
    for site in ["oslo", "bergen"] {
        for number in 0..20 {
            world.register(&format!("{site}-{number}"), Some(site));
            world.connect(&format!("{site}-{number}"));
        }
    }

    assert_eq!(run(&mut world, 10), "");
    world
}

fn describe(change: AlertChange) -> String {
    let AlertSubject::Group(group) = &change.alert.subject else { panic!("{change:?}") };
    format!("{} {} {}", group.value, group.affected, change.cleared.map_or("raised", |reason| reason.name()))
}

/// Evaluates every second, and returns the events.
fn run(world: &mut World, seconds: u64) -> String {
    for _ in 0..seconds {
        world.pause(1);
        world.lead();
    }

    world.changes.drain(..).map(describe).collect::<Vec<_>>().join(", ")
}

/// Disconnects one device per second, while a device in Bergen keeps reconnecting.
fn leave(world: &mut World, numbers: Range<usize>, reason: DisconnectReason) {
    for number in numbers {
        world.disconnect(&format!("oslo-{number}"), reason);
        world.disconnect("bergen-0", ConnectionLost);
        world.pause(1);
        world.lead();
        world.connect("bergen-0");
    }
}

fn come_back(world: &mut World, numbers: Range<usize>) {
    for number in numbers {
        world.connect(&format!("oslo-{number}"));
        world.pause(1);
        world.lead();
    }
}

#[test]
fn a_gradual_outage_is_one_alert_even_after_earlier_losses_and_under_new_leaders() {
    for (condition, earlier) in [(SHARE, ""), (BRIEFLY_OFFLINE, "oslo 2 raised"), (OFFLINE, "oslo 2 raised")] {
        let mut world = with_sites(condition);
        leave(&mut world, 0..2, ConnectionLost);
        assert_eq!(run(&mut world, 70), earlier, "{condition:?}");

        leave(&mut world, 2..10, KeepaliveTimeout);
        world.change_leader();
        leave(&mut world, 10..19, KeepaliveTimeout);
        assert_eq!(run(&mut world, 200), "oslo 19 raised", "{condition:?}");

        world.change_leader();
        come_back(&mut world, 2..19);
        assert_eq!(run(&mut world, 200), "oslo 19 resolved", "{condition:?}");
    }
}

#[test]
fn the_first_flapping_devices_wait_for_the_rest_of_their_site() {
    let mut world = with_sites(AlertCondition::Flapping { count: 2, window_s: 600 });
    let flap_twice = |world: &mut World, site: &str, numbers: Range<usize>| {
        for _ in 0..2 {
            numbers.clone().for_each(|number| world.flap(&format!("{site}-{number}")));
            world.pause(1);
        }
    };

    flap_twice(&mut world, "bergen", 0..1);
    flap_twice(&mut world, "oslo", 0..2);
    assert_eq!(run(&mut world, 20), "");

    flap_twice(&mut world, "oslo", 2..20);
    assert_eq!(run(&mut world, 20), "oslo 20 raised");
    assert_eq!(run(&mut world, 300), "bergen 1 raised");
}

#[test]
fn a_device_that_does_not_return_from_an_outage_gets_an_alert_later() {
    let mut world = with_sites(BRIEFLY_OFFLINE);
    leave(&mut world, 0..20, KeepaliveTimeout);
    assert_eq!(run(&mut world, 100), "oslo 20 raised");

    come_back(&mut world, 0..19);
    assert_eq!(run(&mut world, 50), "oslo 20 resolved");
    assert_eq!(run(&mut world, 20), "oslo 1 raised");

    come_back(&mut world, 19..20);
    assert_eq!(run(&mut world, 1), "oslo 1 resolved");
}

#[test]
fn a_group_that_never_settles_still_gets_its_alert() {
    let mut world = with_sites(SHARE);
    (1..15).for_each(|number| world.disconnect(&format!("oslo-{number}"), ConnectionLost));

    let mut events = String::new();
    for _ in 0..21 {
        world.disconnect("oslo-0", ConnectionLost);
        events += &run(&mut world, 1);
        world.connect("oslo-0");
        events += &run(&mut world, 1);
    }

    assert_eq!(events, "oslo 15 raised");
}

#[test]
fn a_muted_group_is_announced_when_the_mute_ends_and_cleared_with_its_rule() {
    let mut world = with_sites(BRIEFLY_OFFLINE);
    world.define(|it| it.mutes = vec![Mute { fleet: "f".to_owned(), ..Mute::default() }]);
    leave(&mut world, 0..20, KeepaliveTimeout);
    assert_eq!(run(&mut world, 20), "");
    assert_eq!(world.state.summaries(None).fleets["f"].rules["f-offline"].fleet_alerts.muted, 1);
    assert!(world.state.announced_fleet_alerts(&world.clients).is_empty());

    world.define(|it| it.mutes.clear());
    assert_eq!(run(&mut world, 1), "oslo 20 raised");
    assert_eq!(world.state.announced_fleet_alerts(&world.clients).len(), 1);

    world.define(|it| it.rules.clear());
    assert_eq!(run(&mut world, 1), "oslo 20 rule_deleted");
    assert!(world.state.extensions().is_none());
}

#[test]
fn a_muted_device_raises_nothing_when_a_mute_of_its_fleet_ends() {
    let mut world = with_sites(BRIEFLY_OFFLINE);
    let of_fleet = Mute { fleet: "f".to_owned(), ..Mute::default() };
    let of_device = Mute { client_id: Some("oslo-0".to_owned()), ..of_fleet.clone() };
    world.define(|it| it.mutes = vec![of_device, of_fleet]);
    leave(&mut world, 0..1, ConnectionLost);
    assert_eq!(run(&mut world, 20), "");

    world.define(|it| it.mutes.truncate(1));
    assert_eq!(run(&mut world, 20), "");

    world.define(|it| it.mutes.clear());
    assert_eq!(run(&mut world, 20), "oslo 1 raised");
}

#[test]
fn a_restored_group_is_cleared_and_not_raised_again() {
    let mut world = with_sites(SHARE);
    leave(&mut world, 0..20, KeepaliveTimeout);
    assert_eq!(run(&mut world, 20), "oslo 20 raised");

    let commands = std::mem::take(&mut world.state).into_restored(0);
    for command in commands.iter().chain(&commands) {
        world.apply(command.clone());
    }

    world.define(|_| {});
    assert_eq!(run(&mut world, 100), "");
    come_back(&mut world, 0..20);
    assert_eq!(run(&mut world, 10), "oslo 20 resolved");
}

#[test]
fn a_group_keeps_its_alert_in_the_first_of_another_number_of_partitions() {
    let mut world = with_sites(SHARE);
    leave(&mut world, 0..20, KeepaliveTimeout);
    assert_eq!(run(&mut world, 20), "oslo 20 raised");

    let id = world.state.announced_fleet_alerts(&world.clients)[0].id;
    let first = std::mem::take(&mut world.state).into_restored(0);
    let second = with_sites(SHARE).state.into_restored(0);

    for (target, expected) in [(PartitionId(1), vec![]), (PartitionId(0), vec![id])] {
        let mut merged = MergedFleets::new(target);
        merged.add(PartitionId(0), &first, |_| true);
        merged.add(PartitionId(1), &second, |_| false);

        world.state = FleetState::default();
        for command in merged.into_restored() {
            world.apply(command);
        }

        let open = world.state.announced_fleet_alerts(&world.clients);
        assert_eq!(open.iter().map(|alert| alert.id).collect::<Vec<_>>(), expected);
    }

    world.define(|_| {});
    assert_eq!(run(&mut world, 100), "");
    come_back(&mut world, 0..20);
    assert_eq!(run(&mut world, 10), "oslo 20 resolved");
}

#[test]
fn a_group_names_its_label_and_a_node_that_caused_it() {
    let mut world = with_sites(SHARE);
    leave(&mut world, 0..1, ConnectionLost);
    leave(&mut world, 1..20, NodeLost);
    let last_seen_ms = world.clients.connections["oslo-19"].since.0;

    world.pause(10);
    world.lead();
    let alert = world.changes.remove(0).alert;
    assert!(alert.is_caused_by_node());

    let details = alert.details.unwrap();
    assert_eq!((details.labels, details.last_seen_ms), (site("oslo"), Some(last_seen_ms)));
}

#[test]
fn a_clear_has_no_details_of_a_device_that_may_have_left_the_fleet() {
    for reason in ["left_fleet", "rule_changed", "rule_deleted"] {
        let mut world = World::with_rule(OFFLINE);
        world.register("a", Some("oslo"));
        world.flap("a");
        assert_eq!(world.after(60), "a raised");

        world.define(|it| match reason {
            "left_fleet" => it.fleets[0] = fleet("f", &["b"]),
            "rule_changed" => it.rules[0].condition = AlertCondition::Offline { for_s: 600 },
            _ => it.rules.clear(),
        });
        world.lead();

        let change = world.changes.remove(0);
        assert_eq!(change.cleared.unwrap().name(), reason);

        let details = change.alert.details.unwrap();
        assert!(details.labels.is_empty() && details.disconnect_reason.is_none() && details.last_seen_ms.is_none());
    }
}

#[test]
fn a_fleet_wide_alert_gets_the_causes_of_a_scan_and_keeps_them_in_a_backup() {
    let mut world = World::with_rule(SHARE);
    for (client, reason) in [("a", NodeLost), ("b", NodeLost), ("c", ConnectionLost)] {
        world.connect(client);
        world.disconnect(client, reason);
    }

    world.lead();
    world.pause(10);
    let evaluation = world.state.evaluation(&world.state.summaries(None), world.clients.now).unwrap();
    let rule = world.state.rules_to_explain(&evaluation).remove(0).name.clone();
    let causes = Causes::of_rule(&rule, &world).unwrap();

    world.apply(FleetCommand::SetCauses { revision: world.state.revision(), rule, causes });
    world.apply(evaluation.clone());
    assert!(world.changes.remove(0).alert.is_caused_by_node());
    assert!(world.state.rules_to_explain(&evaluation).is_empty());

    for command in std::mem::take(&mut world.state).into_restored(0) {
        world.apply(command);
    }

    world.define(|_| {});
    world.lead();
    assert!(world.state.announced_fleet_alerts(&world.clients)[0].is_caused_by_node());
}

#[test]
fn a_device_that_never_connects_alerts_only_under_a_rule_that_includes_it() {
    let mut world = with_options(OFFLINE, RuleOptions { include_never_connected: true, ..Default::default() });
    world.define(|it| it.rules.push(rule("f", SHARE)));
    world.connect("b");
    world.pause(3600);
    world.register("a", Some("oslo"));
    assert_eq!(world.after(59), "");

    world.register("a", Some("bergen"));
    assert_eq!(world.after(1), "a raised");

    world.define(|it| it.rules[1].options.include_never_connected = true);
    assert_eq!(world.after(1), "");
    assert_eq!(world.after(10), "fleet raised");

    world.connect("a");
    assert_eq!(world.after(1), "a resolved, fleet resolved");
}

#[test]
fn a_reader_gets_only_the_changed_tallies_and_many_in_several_replies() {
    let mut world = with_sites(SHARE);
    let long = "x".repeat(1000);
    (0..1200).for_each(|number| world.register(&format!("new-{number}"), Some(&format!("{long}{number}"))));

    let mut sums = LabelSums::default();
    let mut read = |world: &World| {
        let changes = world.state.tally_changes(&sums.cursors(PartitionId(0))).unwrap();
        let summary = (changes.is_complete, postcard::to_vec(&changes).unwrap().len());
        sums.add(PartitionId(0), changes);
        summary
    };

    assert_eq!([read(&world).0, read(&world).0, read(&world).0], [false, false, true]);
    assert_eq!(read(&world), (true, 2));

    world.disconnect("oslo-1", ConnectionLost);
    assert!((3..64).contains(&read(&world).1));
}
