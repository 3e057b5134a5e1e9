//! Persistent sessions whose inbox group announces a pattern instead of their filters.

use rollcall_contracts::{InboxLog as _, mutants::Mutant};
use rollcall_inbox::{FOLD_THRESHOLD, InboxMaintenance, InboxState};
use rollcall_proto::Kind;
use rollcall_test_simulation::script::{Calls, Client, Cluster, Connect, Rule, Setup, catches, ensure, passes};
use rollcall_types::{
    InboxGroup,
    QoS::{AtLeastOnce, ExactlyOnce},
};

const FILTER: &str = "devices/car/#";
const TOPIC: &str = "devices/car/command";
/// Less than the 250 ms that the CONNACK of a resumed session waits for an unresponsive node.
const PROMPT_MS: u64 = 150;

fn leader_state_is(c: &Cluster, group: u16, holds: impl Fn(&InboxState) -> bool) -> bool {
    let leader = c.member(c.inbox_leader(group));
    let mut result = false;
    leader.replication.inboxes().inspect_if_leader(InboxGroup(group), &mut |state, _| result = holds(state));
    result
}

/// Subscribes enough sessions on node 4 for the group of `car` to announce the pattern. Does not wait for SUBACKs.
fn begin_fleet(c: &mut Cluster) -> Vec<Client> {
    let group = c.partition_of("car");
    let ids = (0..).map(|number| format!("d{number}")).filter(|id| c.partition_of(id) == group);
    let subscribe = |id: String| {
        let device = c.begin_connect(4, Connect::persistent(&id));
        device.subscribe(&format!("devices/{id}/#"), AtLeastOnce);
        device
    };

    let fleet = ids.take(FOLD_THRESHOLD + 2).map(subscribe).collect();
    c.until("the group folds", |c| leader_state_is(c, group, |state| state.subscription_routing().folded > 0));
    fleet
}

fn wait_for_confirmation(c: &mut Cluster) {
    let group = c.partition_of("car");
    c.until("the routes are confirmed", |c| leader_state_is(c, group, |state| state.routes_to_confirm().is_none()));
}

pub(super) fn announce_pattern(c: &mut Cluster) -> Vec<Client> {
    let fleet = begin_fleet(c);
    wait_for_confirmation(c);
    fleet
}

fn disconnect(c: &mut Cluster, client: &Client) {
    client.disconnect();
    c.until("the connection closes", |_| client.is_closed());
}

fn subscribed_car(c: &mut Cluster) -> Client {
    let car = c.connect(4, Connect::persistent("car"));
    c.subscribe(&car, FILTER, ExactlyOnce);
    car
}

/// Subscribes a persistent `car`, and releases the held calls only if its SUBACK waits for them.
fn subscribe_despite(c: &mut Cluster, held: &[Rule]) -> Client {
    let car = c.connect(4, Connect::persistent("car"));
    let suback = car.subscribe(FILTER, AtLeastOnce);
    if c.within(PROMPT_MS, "SUBACK", |_| suback.is_acked()).is_err() {
        held.iter().for_each(|rule| c.release(*rule));
        c.until("SUBACK", |_| suback.is_acked());
    }
    car
}

#[test]
fn a_suback_waits_for_a_node_that_lacks_the_groups_pattern() {
    catches(Mutant::InboxRoutesConfirmedEarly, Setup::default(), |c| {
        let backend = c.connect(5, Connect::clean("backend"));
        let held = c.hold(Calls::of(Kind::InboxRoutes).from(5).replies());
        begin_fleet(c);

        // The leader has two opportunities to confirm the pattern.
        c.run(600);

        let car = subscribe_despite(c, &[held]);
        c.publish(&backend, TOPIC, "a", AtLeastOnce);
        c.expect_payloads(&car, &["a"])
    });
}

#[test]
fn a_frozen_bystander_delays_no_connack_and_no_suback_for_announced_routes() {
    catches(Mutant::InboxRoutesNeverConfirmed, Setup::default(), |c| {
        // Node 3 has its own routes from clean sessions, and has never waited for those of the group.
        let neighbours = c.fold(3, "devices/{id}/#");
        c.subscribe(&neighbours[0], "all/#", AtLeastOnce);

        let fleet = begin_fleet(c);
        c.subscribe(&fleet[0], "all/#", AtLeastOnce);

        // This route is known for the node, and will be new only in the group.
        c.subscribe(&neighbours[0], "unrelated", AtLeastOnce);

        let _ = c.within(600, "confirmation", |c| leader_state_is(c, 0, |state| state.routes_to_confirm().is_none()));
        c.freeze(5);

        let unrelated = c.connect(3, Connect::persistent("backend")).subscribe("unrelated", AtLeastOnce);
        c.until("a new route", |c| leader_state_is(c, 0, |state| state.subscription_routing().broadcast == 2));
        for (node, is_resumed) in [(3, false), (4, true)] {
            let car = c.begin_connect(node, Connect::persistent("car"));
            c.within(PROMPT_MS, "CONNACK", |_| car.has_connack())?;
            assert_eq!(car.session_present(), is_resumed);

            for filter in [FILTER, "all/#"] {
                let suback = car.subscribe(filter, AtLeastOnce);
                c.within(PROMPT_MS, filter, |_| suback.is_acked())?;
            }
        }

        ensure(!unrelated.is_acked(), "a new route did not wait for the frozen node")
    });
}

#[test]
fn a_bystander_receives_nothing_about_a_session_from_its_start_to_its_expiry() {
    passes(Setup::default(), |c| {
        announce_pattern(c);
        let backend = c.connect(1, Connect::clean("backend"));

        // A node filters its feeds from its second read on.
        c.run(2000);

        let calls = [Calls::any().to(5), Calls::any().from(5).replies()].map(|calls| c.count(calls.containing("car")));
        subscribed_car(c);

        let mut connect = Connect::persistent("car").will("status/car", "offline", AtLeastOnce);
        connect.0.session_expiry_s = 1;

        let car = c.connect(4, connect);
        c.publish(&backend, TOPIC, "a", AtLeastOnce);
        c.expect_payloads(&car, &["a"])?;
        car.abort();
        c.until("expiry", |c| leader_state_is(c, 0, |state| state.counts().sessions == FOLD_THRESHOLD as u64 + 2));
        c.run(PROMPT_MS);
        ensure(calls.map(|rule| c.matched(rule)) == [0, 0], "the bystander received the client id")
    });
}

#[test]
fn an_offline_session_gets_wills_and_relayed_qos_2_messages_beyond_the_retention_of_records() {
    let mut setup = Setup { partitions: 2, ..Setup::default() };
    setup.groups.offline_record_keep_ms = 1;
    catches(Mutant::OfflineInboxSkipped, setup, |c| {
        announce_pattern(c);
        let car = subscribed_car(c);
        disconnect(c, &car);

        // The partition's leader has several opportunities to delete the record.
        c.run(300);

        let mut ids = (0..100).map(|number| format!("backend{number}"));
        let id = ids.find(|id| c.partition_of(id) != c.partition_of("car")).unwrap();
        let backend = c.connect(5, Connect::persistent(&id).will(TOPIC, "will", AtLeastOnce));
        c.publish(&backend, TOPIC, "a", AtLeastOnce);
        c.publish(&backend, TOPIC, "b", ExactlyOnce);

        let queued = |c: &Cluster, n| leader_state_is(c, c.partition_of("car"), |state| state.counts().messages == n);
        c.within(1000, "the relay", |c| queued(c, 2))?;
        backend.abort();
        c.within(1000, "the will", |c| queued(c, 3))?;

        let car = c.connect(3, Connect::persistent("car"));
        c.expect_payloads(&car, &["a", "b", "will"])
    });
}

#[test]
fn a_clean_connection_that_was_taken_over_does_not_hide_the_new_inbox() {
    catches(Mutant::InboxSessionNotifiesNoOwner, Setup::default(), |c| {
        announce_pattern(c);
        let backend = c.connect(5, Connect::clean("backend"));
        c.connect(5, Connect::clean("car"));

        let held = [
            Calls::of(Kind::ClaimEnded).to(5),
            Calls::of(Kind::SessionHandover).to(5),
            Calls::of(Kind::ReadFeed).from(5).replies(),
        ]
        .map(|calls| c.hold(calls));

        // The group folds even if the subscriber's node does not.
        let switches = c.member(4).replication.groups().scale_out().clone();
        switches.set_pattern_routes(false);
        switches.set_filtered_feeds(false);

        let car = subscribe_despite(c, &held);
        c.publish(&backend, TOPIC, "a", AtLeastOnce);
        c.expect_payloads(&car, &["a"])
    });
}

#[test]
fn a_watched_client_gets_its_messages_as_it_changes_between_clean_and_persistent() {
    catches(Mutant::WatchersNotNotified, Setup::default(), |c| {
        announce_pattern(c);
        let backend = c.connect(5, Connect::clean("backend"));
        let mut resumed_for_the_last_time = Connect::persistent("car");
        resumed_for_the_last_time.0.session_expiry_s = 0;

        let payloads = ["a", "b", "c", "d", "e", "f", "g", "h"];
        for connect in
            [Connect::clean("car"), Connect::persistent("car"), resumed_for_the_last_time, Connect::clean("car")]
        {
            let car = c.connect(4, connect);
            if !car.session_present() {
                c.subscribe(&car, FILTER, AtLeastOnce);
            }

            payloads.iter().for_each(|payload| c.publish(&backend, TOPIC, payload, AtLeastOnce));
            c.expect_payloads(&car, &payloads)?;
            disconnect(c, &car);
        }

        Ok(())
    });
}

#[test]
fn no_message_is_lost_while_the_group_switches_between_filters_and_the_pattern() {
    passes(Setup::default(), |c| {
        let car = subscribed_car(c);
        let backend = c.connect(5, Connect::clean("backend"));
        announce_pattern(c);

        let payloads: Vec<String> = (0..80).map(|number| number.to_string()).collect();
        for (round, payloads) in payloads.chunks(20).enumerate() {
            let step = InboxMaintenance::SetPatternRoutes(round % 2 == 1);
            let switched = c.spawn(1, |member| async move {
                member.replication.inboxes().propose_maintenance(InboxGroup(0), step).await.is_ok()
            });

            for payload in payloads {
                backend.publish(TOPIC, payload, ExactlyOnce);
                c.run(2);
            }

            c.until("the switch", |_| switched.ready() == Some(true));
        }

        c.expect_payloads(&car, &payloads.iter().map(String::as_str).collect::<Vec<_>>())
    });
}

#[test]
fn a_new_leader_confirms_the_pattern_and_a_restarted_node_loads_it() {
    passes(Setup { lease_ms: 2000, ..Setup::default() }, |c| {
        let held = c.hold(Calls::of(Kind::InboxRoutesKnown));
        begin_fleet(c);

        let former = c.inbox_leader(0);
        c.kill(former);
        c.release(held);
        c.wait_until_fenced(former);
        wait_for_confirmation(c);

        let car = subscribed_car(c);
        c.restart(former);

        let backend = c.connect(former, Connect::clean("backend"));
        c.publish(&backend, TOPIC, "a", AtLeastOnce);
        c.expect_payloads(&car, &["a"])
    });
}
