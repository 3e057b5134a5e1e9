//! Membership, retirement and lists.

use crate::world::{OFFLINE, World, fleet, patterns, rule};
use rollcall_fleets::{
    Cursor, DEVICES_PER_STEP, DeviceOrder, DeviceQuery, FLEETS_MAX, FleetCommand, FleetOutcome, Lookahead, Page,
};

fn list(world: &World, order: DeviceOrder, offline_for_ms: Option<u64>) -> Vec<String> {
    let query = DeviceQuery { fleet: "f".to_owned(), order, offline_for_ms, limit: 100, ..DeviceQuery::default() };
    let page = Lookahead::default().read_page(&query, world).unwrap();
    page.into_items().iter().map(|device| format!("{} {}", device.client_id, device.recent_disconnects)).collect()
}

#[test]
fn a_fleet_has_no_counts_until_all_its_members_are_known() {
    let mut world = World::with_rule(OFFLINE);
    let devices = 2 * DEVICES_PER_STEP as u64 + 1;
    (0..devices).for_each(|number| world.connect(&format!("d{number}")));
    world.define(|it| it.fleets.push(fleet("g", &["d*"])));

    // One device is behind the scan, and one is ahead of it.
    world.flap("d0");
    world.flap("d999");
    world.define(|it| it.fleets.push(fleet("h", &["d?"])));

    let all = Some([devices - 2, 2, 0]);
    assert_eq!(["f", "g", "h"].map(|name| world.counts(name)), [all, None, None]);

    world.state = postcard::from_bytes(&postcard::to_vec(&world.state).unwrap()).unwrap();
    world.apply(FleetCommand::Scan { through: world.clients.now });
    assert_eq!(["g", "h"].map(|name| world.counts(name)), [all, None]);

    let incomplete = world.state.summaries(None);
    world.lead();
    assert_eq!(world.counts("h"), Some([9, 1, 0]));
    assert_eq!(world.state.summaries(None).plus(&incomplete).unwrap().fleets["h"].counts, None);

    world.define(|_| {});
    assert_eq!(world.state.summaries(None).plus(&incomplete), None);
}

#[test]
fn a_scan_raises_the_alerts_that_were_due_when_it_was_proposed() {
    for (offline_s, expected) in [(59, 0), (60, 1)] {
        let mut world = World::with_rule(OFFLINE);
        (0..DEVICES_PER_STEP).for_each(|number| world.connect(&format!("d{number}")));
        world.flap("last");
        world.pause(offline_s);
        world.define(|_| {});

        let scan = FleetCommand::Scan { through: world.clients.now };
        world.pause(600);
        world.apply(scan);
        assert_eq!(world.changes.len(), expected);
    }
}

#[test]
fn the_overdue_devices_of_a_new_rule_do_not_delay_an_alert_that_is_due() {
    let mut world = World::default();
    world.define(|it| it.fleets = vec![fleet("f", &["recent"]), fleet("g", &["dead"])]);
    world.define(|it| it.rules.push(rule("f", OFFLINE)));
    world.flap("dead");
    world.pause(600);

    world.flap("recent");
    world.pause(61);
    world.define(|it| it.rules.push(rule("g", OFFLINE)));
    assert_eq!(world.after(0), "recent raised, dead raised");
}

#[test]
fn a_device_can_be_in_every_fleet() {
    let mut world = World::default();
    world.define(|it| it.fleets = (0..FLEETS_MAX).map(|number| fleet(&number.to_string(), &["*"])).collect());
    world.flap("a");
    assert!((0..FLEETS_MAX).all(|number| world.counts(&number.to_string()) == Some([0, 1, 0])));
}

#[test]
fn a_retired_device_stays_out_until_it_connects() {
    let mut world = World::with_rule(OFFLINE);
    world.flap("old");
    world.connect("online");
    assert_eq!(world.after(60), "old raised");

    world.flap("recent");
    let retire = FleetCommand::RetireOffline { fleet: "f".to_owned(), for_ms: 60_000, after: None };
    assert_eq!(world.apply(retire), FleetOutcome::Retired { count: 1, next: None });

    world.define(|_| {});
    assert_eq!(world.after(0), "old retired");
    assert_eq!(world.counts("f"), Some([1, 1, 0]));

    world.connect("old");
    assert_eq!(world.counts("f"), Some([2, 1, 0]));
}

#[test]
fn lists_show_the_longest_offline_and_the_most_disconnects_of_the_last_hour() {
    let mut world = World::with_rule(OFFLINE);
    world.connect("steady");

    for client in ["c", "b", "b", "a"] {
        world.flap(client);
        world.pause(600);
    }

    assert_eq!(list(&world, DeviceOrder::Oldest, Some(1_200_000)), ["c 1", "b 2"]);
    assert_eq!(list(&world, DeviceOrder::MostDisconnects, None), ["b 2", "a 1", "c 1"]);

    world.pause(1800);
    assert_eq!(list(&world, DeviceOrder::MostDisconnects, None), ["a 1", "b 1"]);
}

#[test]
fn a_pattern_that_matches_no_member_is_reported() {
    let mut world = World::default();
    world.define(|it| it.fleets.push(fleet("f", &["truck-*", "vna-*"])));
    world.connect("truck-1");
    world.connect("van-1");
    let unmatched = world.definitions.fleets[0].selector.clone().unmatched_in("f", &world).unwrap();
    assert_eq!(unmatched.client_ids, patterns(&["vna-*"]));
}

#[test]
fn merged_pages_hold_each_item_once_even_if_long_ids_shorten_them() {
    for (limit, long_id) in [(7, "a.b".to_owned()), (1000, "x".repeat(60_000))] {
        let mut seen = Vec::<u128>::new();
        let mut after = None::<Cursor>;
        loop {
            let mut page = Page::<u128>::for_merging(after.as_ref(), limit, 42 + seen.len() as u64);
            let mut parts = [Page::<u128>::new(after.clone(), limit), Page::new(after, limit)];
            for rank in (0..50_u128).map(|number| number * 37 % 50) {
                let is_long = rank < 20 || rank.is_multiple_of(3);
                parts[usize::from(is_long)].offer(rank, if is_long { long_id.as_str() } else { "y" }, || rank);
            }

            parts.into_iter().for_each(|part| page.merge(part));
            assert_eq!(page.total(), 50);

            after = page.next_cursor().map(|cursor| Cursor::parse(&cursor.to_string()).unwrap());
            seen.extend(page.into_items());

            if after.is_none() {
                break;
            }

            assert!(seen.len() < 50);
            assert_eq!(after.as_ref().map(Cursor::traversal), Some(42));
        }
        assert_eq!(seen, (0..50).collect::<Vec<u128>>());
    }
}
