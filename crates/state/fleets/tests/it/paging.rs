//! The cost and the consistency of lists with many pages.

use crate::world::{OFFLINE, World};
use rollcall_fleets::{
    AlertQuery, Cursor, DeviceOrder, DeviceQuery, DeviceState, Directory, FleetState, ListQuery, ListSource, Lookahead,
    Page,
};
use std::cell::Cell;

const DEVICES: usize = 3000;

struct Counting<'a> {
    world: &'a World,
    reads: Cell<usize>,
}

impl ListSource for Counting<'_> {
    fn read<T>(&self, read: impl FnOnce(&FleetState, &dyn Directory) -> T) -> Option<T> {
        self.reads.set(self.reads.get() + 1);
        self.world.read(read)
    }
}

/// Also returns the ids, longest offline first.
fn offline_fleet() -> (World, Vec<String>) {
    let mut world = World::with_rule(OFFLINE);
    let ids: Vec<String> = (0..DEVICES).map(|number| format!("d{}", number * 1237 % DEVICES)).collect();
    for id in &ids {
        world.flap(id);
        world.pause(1);
    }

    world.after(60);
    (world, ids)
}

fn offline(order: DeviceOrder, after: Option<Cursor>) -> DeviceQuery {
    let state = Some(DeviceState::Offline);
    DeviceQuery { fleet: "f".to_owned(), state, order, after, limit: 2, ..DeviceQuery::default() }
}

fn traverse<Q: ListQuery>(world: &World, query: impl Fn(Option<Cursor>) -> Q) -> Vec<Q::Item> {
    let source = Counting { world, reads: Cell::new(0) };
    let mut lookahead = Lookahead::default();
    let mut items = Vec::new();
    let mut after = None::<Cursor>;
    loop {
        // As with several partitions, the merged page ends before this partition's part.
        let mut page = Page::<Q::Item>::new(None, 1);
        page.merge(lookahead.read_page(&query(after), &source).unwrap());
        assert_eq!(page.total(), DEVICES as u64);

        after = page.next_cursor();
        items.extend(page.into_items());

        // A page of two takes four reads, and a scan takes seven.
        assert!(source.reads.get() < 4 * DEVICES + 120, "too many scans");

        if after.is_none() {
            return items;
        }
    }
}

#[test]
fn a_whole_list_takes_a_few_scans_in_any_order() {
    let (world, mut ids) = offline_fleet();
    let devices = |order: DeviceOrder| -> Vec<String> {
        traverse(&world, |after| offline(order, after)).iter().map(|device| device.client_id.to_string()).collect()
    };
    let alerts = traverse(&world, |after| AlertQuery { after, limit: 2, ..AlertQuery::default() });
    assert_eq!(alerts.iter().map(|alert| alert.client_id().unwrap().to_string()).collect::<Vec<_>>(), ids);
    assert_eq!(devices(DeviceOrder::Oldest), ids);

    ids.sort();
    assert_eq!(devices(DeviceOrder::ClientId), ids);
}

#[test]
fn a_page_omits_devices_that_no_longer_match_and_a_repeated_page_shows_new_ones() {
    let (mut world, mut ids) = offline_fleet();
    ids.sort();

    let mut lookahead = Lookahead::default();
    let mut read = |world: &World, after: Option<Cursor>| {
        let page = lookahead.read_page(&offline(DeviceOrder::ClientId, after), world).unwrap();
        (page.next_cursor(), page.into_items()[0].client_id.to_string())
    };

    let (second, _) = read(&world, None);
    let (third, _) = read(&world, second);
    ids[..2000].iter().for_each(|id| world.connect(id));
    assert_eq!(read(&world, third.clone()).1, ids[2000]);

    world.flap(&ids[9]);
    assert_eq!(read(&world, third).1, ids[9]);
}
