//! Grants of what the instance has only so many of at a time: what is there is not given up, and all that is free goes to
//! where it is asked for.

use proptest::{collection::vec, prelude::*};
use rollcall_quota::{GrantTable, UsageReport};
use rollcall_types::{Incarnation, NodeId};

const LIMIT: u32 = 100;

#[derive(Clone, Copy, Default)]
struct Node {
    sequence: u64,
    at_most: u32,
    held: u32,
    asked: u32,
    /// Rounds for which it asks for one place more, since somebody was there lately.
    lately: u32,
    dead: bool,
}

/// Rounds in which a client that was refused comes again.
const LATELY: u32 = 10;

struct World {
    table: GrantTable,
    nodes: Vec<Node>,
}

impl World {
    fn new(nodes: usize) -> World {
        let mut world = World { table: GrantTable::new(LIMIT), nodes: vec![Node::default(); nodes] };
        (0..4).for_each(|_| world.round());
        world
    }

    /// How many of these are let in.
    fn come(&mut self, place: usize, clients: u32) -> u32 {
        let node = &mut self.nodes[place];
        if node.dead {
            return 0;
        }

        let let_in = clients.min(node.at_most.saturating_sub(node.held));
        node.held += let_in;
        node.asked += clients;
        let_in
    }

    fn leave(&mut self, place: usize, clients: u32) {
        let node = &mut self.nodes[place];
        node.held = node.held.saturating_sub(clients);
    }

    fn die(&mut self, place: usize) {
        self.nodes[place] = Node { dead: true, sequence: self.nodes[place].sequence, ..Node::default() };
    }

    fn beat(&mut self, place: usize) {
        let node = &mut self.nodes[place];
        if node.dead {
            return;
        }

        node.sequence += 1;
        let asked = std::mem::take(&mut node.asked);
        node.lately = if asked > 0 { LATELY } else { node.lately.saturating_sub(1) };

        let demand = node.held + (2 * asked).max(node.lately.min(1));
        let said = UsageReport { in_use: node.at_most.max(node.held), demand, held: node.held };
        let granted = self.table.heartbeat(NodeId(place as u64 + 1), Incarnation(1), node.sequence, said);
        self.nodes[place].at_most = granted.expect("the newest heartbeat is answered");
    }

    fn round(&mut self) {
        (0..self.nodes.len()).for_each(|place| self.beat(place));
        let alive = self.nodes.iter().enumerate().filter(|(_, node)| !node.dead);
        let alive: Vec<_> = alive.map(|(place, _)| (NodeId(place as u64 + 1), Incarnation(1))).collect();
        self.table.retain_alive(alive, false);
    }

    fn held(&self) -> u32 {
        self.nodes.iter().map(|node| node.held).sum()
    }

    fn step(&mut self, step: Step) {
        match step {
            Step::Come(place, clients) => _ = self.come(place, clients),
            Step::Leave(place, clients) => self.leave(place, clients),
            Step::Beat(place) => self.beat(place),
            Step::Round => self.round(),
        }
    }

    /// All places are taken, then one is free again, and for a while nobody comes.
    fn leave_one_place(&mut self) {
        for _ in 0..12 {
            self.come(0, LIMIT - self.held());
            self.round();
        }
        let fullest = (0..self.nodes.len()).max_by_key(|place| self.nodes[*place].held);
        self.leave(fullest.unwrap_or_default(), 1);
        (0..LATELY).for_each(|_| self.round());
    }

    /// Whether one client is let in that comes again after so many rounds, to a node so many places further on.
    fn finds_a_place(&mut self, first: usize, onward: usize, pause: u32) -> bool {
        (0..6).any(|time| {
            let let_in = self.come((first + time * onward) % 3, 1);
            (0..pause).for_each(|_| self.round());
            let_in == 1
        })
    }
}

#[derive(Clone, Copy, Debug)]
enum Step {
    Come(usize, u32),
    Leave(usize, u32),
    Beat(usize),
    Round,
}

fn step() -> impl Strategy<Value = Step> {
    prop_oneof![
        (0..3_usize, 1..60_u32).prop_map(|(place, clients)| Step::Come(place, clients)),
        (0..3_usize, 1..60_u32).prop_map(|(place, clients)| Step::Leave(place, clients)),
        (0..3_usize).prop_map(Step::Beat),
        Just(Step::Round),
    ]
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(2_000))]
    #[test]
    fn the_limit_is_reachable_and_never_exceeded(steps in vec(step(), 0..100), last in 0..3_usize) {
        let mut world = World::new(3);
        for step in steps {
            world.step(step);
            let held: Vec<_> = world.nodes.iter().map(|node| (node.held, node.at_most)).collect();
            prop_assert!(world.held() <= LIMIT, "{held:?} after {step:?}");
        }

        // Whoever is refused comes again, to one node alone.
        for _ in 0..12 {
            world.come(last, LIMIT - world.held());
            world.round();
        }
        prop_assert_eq!(world.held(), LIMIT);
    }

    /// Whatever happened before: it comes to one node alone, or to each in turn, soon or late.
    #[test]
    fn one_client_gets_the_last_slot(
        steps in vec(step(), 0..100),
        first in 0..3_usize,
        onward in 0..3_usize,
        pause in 1..25_u32,
    ) {
        let mut world = World::new(3);
        steps.into_iter().for_each(|step| world.step(step));
        world.leave_one_place();
        prop_assert!(world.finds_a_place(first, onward, pause));
    }
}

#[test]
fn the_last_slot_is_granted_despite_recent_demand_elsewhere() {
    let mut world = World::new(3);
    [Step::Come(0, 10), Step::Round, Step::Come(2, 1), Step::Leave(0, 10)]
        .into_iter()
        .for_each(|step| world.step(step));

    for _ in 0..12 {
        world.come(1, LIMIT - world.held());
        world.round();
    }
    assert_eq!(world.held(), LIMIT);
}

#[test]
fn a_client_that_switches_nodes_gets_the_last_slot() {
    let mut world = World::new(3);
    world.leave_one_place();
    assert!(world.finds_a_place(1, 1, 4));
}

#[test]
fn one_survivor_gets_capacity_for_the_clients_of_a_dead_node() {
    let mut world = World::new(3);
    for place in 0..3 {
        assert_eq!(world.come(place, 33), 33);
    }

    (0..3).for_each(|_| world.round());
    assert!(world.come(0, 33) <= 1, "all is in use");

    world.die(2);
    for _ in 0..6 {
        world.round();
        let waiting = LIMIT - world.held();
        world.come(0, waiting);
    }
    assert_eq!((world.held(), world.nodes[1].held), (LIMIT, 33));
}

#[test]
fn a_requested_slot_is_reserved_for_the_retry() {
    let mut world = World::new(3);
    world.come(1, 33);

    for _ in 0..12 {
        world.come(0, LIMIT - 1 - world.held());
        world.round();
    }
    assert_eq!(world.held(), LIMIT - 1);

    // Refused, it comes again some heartbeats later.
    let let_in = world.come(2, 1);
    (0..LATELY).for_each(|_| world.round());
    assert_eq!(let_in + world.come(2, 1), 1);
}
