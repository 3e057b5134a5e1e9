//! When `silent` alerts are raised and cleared.

use crate::world::{World, site};
use rollcall_fleets::{Activity, ActivityBatch, AlertCondition, FleetCommand, FleetOutcome};
use rollcall_types::{
    DisconnectReason::{ConnectionLost, NodeLost, ServerShutdown},
    Epoch,
};

/// With the wait for reports, it is raised after 60 s.
const SILENT: AlertCondition = AlertCondition::Silent { for_s: 58 };

fn connected() -> World {
    let mut world = World::with_rule(SILENT);
    world.connect("a");
    world
}

fn send(world: &mut World, batch: ActivityBatch) -> FleetOutcome {
    let sent_at_ms = world.clients.now.0;
    world.apply(FleetCommand::Report(ActivityBatch { sent_at_ms, ..batch }))
}

fn report_quiet(world: &mut World) -> FleetOutcome {
    let batch = world.report("a", Activity::Quiet);
    send(world, batch)
}

fn publish(world: &mut World, activity: impl FnOnce(Epoch) -> Activity) {
    let mut batch = world.report("a", activity);
    batch.reports[0].since_ms = world.clients.now.0;
    batch.reports[0].has_published = true;
    send(world, batch);
}

#[test]
fn a_silent_device_stays_online_and_stale_reports_are_ignored() {
    let world = &mut connected();
    let quiet = world.report("a", Activity::Quiet);
    send(world, quiet.clone());
    assert_eq!([world.after(59), world.after(1)], ["", "a raised"]);
    assert_eq!(world.counts("f"), Some([1, 0, 0]));

    publish(world, Activity::Publishing);
    send(world, quiet);
    assert_eq!(world.after(100), "a resolved");

    let of_old_connection = world.report("a", Activity::Quiet);
    world.connect("a");
    send(world, of_old_connection);
    assert_eq!(world.after(100), "");

    world.definitions.revision += 1;
    assert_eq!(report_quiet(world), FleetOutcome::NotReady);
}

#[test]
fn a_device_that_keeps_reconnecting_has_one_alert_until_it_stays_offline() {
    let mut world = World::with_rule(SILENT);
    for round in 0..20 {
        world.flap("a");
        assert_eq!([world.after(0), world.after(10)], [if round == 7 { "a raised" } else { "" }, ""], "{round}");
    }
    assert_eq!([world.after(47), world.after(1), world.after(600)], ["", "a disconnected", ""]);
}

#[test]
fn short_connections_that_publish_raise_nothing() {
    let mut world = World::with_rule(SILENT);
    for _ in 0..5 {
        world.connect("a");
        assert_eq!(world.after(3), "");
        world.release("a", ConnectionLost);
        let at_ms = world.clients.now.0;
        publish(&mut world, |epoch| Activity::Closed { epoch, at_ms, is_by_cluster: false });
        assert_eq!([world.after(3), world.after(600)], ["", ""]);
    }
}

#[test]
fn an_absence_pauses_the_silence_in_either_order_of_the_reports() {
    for order in [[0_usize, 1], [1, 0]] {
        let world = &mut connected();
        world.pause(40);

        let closed = world.close_report("a", true);
        world.release("a", ServerShutdown);
        world.pause(86_400);
        world.connect_as("a", "user", 2);

        let reports = [closed, world.report("a", Activity::Quiet)];
        for index in order {
            send(world, reports[index].clone());
        }
        assert_eq!([world.after(19), world.after(1)], ["", "a raised"]);
    }
}

#[test]
fn a_late_report_does_not_revive_a_silence_that_a_publish_has_ended() {
    let world = &mut connected();
    world.pause(50);

    let late = world.close_report("a", false);
    world.connect_as("a", "user", 2);
    publish(world, Activity::Publishing);
    send(world, late);
    world.disconnect("a", NodeLost);

    world.connect("a");
    report_quiet(world);
    assert_eq!([world.after(59), world.after(1)], ["", "a raised"]);
}

#[test]
fn an_http_publish_postpones_and_clears_the_alert() {
    let world = &mut connected();
    world.pause(30);
    publish(world, |_| Activity::HttpPublish);
    report_quiet(world);
    assert_eq!([world.after(59), world.after(1)], ["", "a raised"]);
    publish(world, |_| Activity::HttpPublish);
    assert_eq!([world.after(59), world.after(1)], ["a resolved", "a raised"]);
}

#[test]
fn only_the_silence_of_a_non_member_is_logged_in_case_its_identity_changes() {
    let world = &mut connected();
    world.define(|it| it.fleets[0].selector.properties = site("x"));

    let is_logged = |world: &mut World, activity: fn(Epoch) -> Activity| {
        let mut batch = world.report("a", activity);
        world.state.retain_relevant(&mut batch, &world.clients);
        !batch.reports.is_empty()
    };
    assert!(!is_logged(world, Activity::Publishing) && is_logged(world, Activity::Quiet));

    report_quiet(world);
    assert!(is_logged(world, Activity::Publishing));
    assert_eq!(world.after(60), "");

    world.register("a", Some("x"));
    assert_eq!(world.after(0), "a raised");
}
