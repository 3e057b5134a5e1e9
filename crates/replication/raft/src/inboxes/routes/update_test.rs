//! A follower against a real state, and the bytes between them.

#![allow(clippy::unwrap_used)]

use super::{
    source::{RouteRequest, RouteResponse},
    update::{FollowedRoutes, RouteCursor, RouteUpdate},
};
use rollcall_inbox::{
    Attach, Attachment, Batch, Command, FOLD_THRESHOLD, InboxLimits, InboxMaintenance, InboxState, Operation, Outcome,
    Step, StepOutcome, Subscription,
};
use rollcall_test_stored_bytes::{decode, encode, hold_in};
use rollcall_types::{
    ClientId, ClusterTime, Epoch, IdPattern, Incarnation, LogIndex, NodeId, OperationNumber, Owner, QoS, formats,
};
use std::collections::BTreeSet;

/// A group with one session, and a node that follows it.
#[derive(Default)]
struct Pair {
    state: InboxState,
    index: u64,
    attachment: Attachment,
    followed: FollowedRoutes,
    table: BTreeSet<String>,
    removed: BTreeSet<String>,
}

impl Pair {
    fn new() -> Pair {
        let state = InboxState::new(InboxLimits { messages: 10, bytes: 1 << 30, group_bytes: 1 << 30 });
        let mut pair = Pair { state, ..Pair::default() };
        pair.attach("car");
        pair
    }

    fn attach(&mut self, client: &str) {
        let attach = Attach {
            client_id: ClientId::new(client).unwrap(),
            epoch: Epoch(1),
            session: Epoch(1),
            username: "user".into(),
            identity: Vec::new(),
            expiry_s: 60,
            expects_import: false,
        };
        let Outcome::Attached(attached) = self.apply(Operation::Attach(Box::new(attach))) else { panic!("refused") };
        self.attachment = attached.attachment;
    }

    /// Has enough devices for a pattern, and over two pages of routes between the pattern and their filters.
    fn with_fleet() -> Pair {
        let mut pair = Pair::new();
        pair.subscribe((0..2500).map(|number| format!("a{number}")));
        for number in 0..FOLD_THRESHOLD {
            pair.attach(&format!("d{number}"));
            pair.subscribe([format!("z/d{number}")]);
        }
        pair
    }

    fn set_pattern_routes(&mut self, is_on: bool) {
        self.index += 1;
        let steps = vec![Step::Maintenance(InboxMaintenance::SetPatternRoutes(is_on))];
        self.state.apply(LogIndex(self.index), &Command { now: ClusterTime(1), steps });
    }

    fn catch_up_while_the_fleet_stays_routed(&mut self) {
        let pattern = IdPattern::of("d1", "z/d1").unwrap().route_key();
        while self.step() {
            assert!(self.table.contains(&pattern) || self.table.contains("z/d1"));
        }
        self.catch_up();
    }

    fn apply(&mut self, operation: Operation) -> Outcome {
        self.index += 1;

        let owner = Owner { node: NodeId(1), incarnation: Incarnation(1) };
        let batch = Batch { owner, number: OperationNumber(self.index), operations: vec![operation] };
        let command = Command { now: ClusterTime(1), steps: vec![Step::Batch(batch)] };
        match self.state.apply(LogIndex(self.index), &command).remove(0) {
            StepOutcome::Batch(mut outcomes) => outcomes.remove(0),
            other => panic!("{other:?}"),
        }
    }

    fn subscribe(&mut self, filters: impl IntoIterator<Item = impl Into<String>>) {
        let subscriptions = filters.into_iter().map(|filter| Subscription {
            filter: filter.into(),
            qos: QoS::AtLeastOnce,
            no_local: false,
            retain_as_published: false,
            subscription_id: None,
            retained: None,
        });
        self.apply(Operation::Subscribe(self.attachment, subscriptions.collect()));
    }

    fn unsubscribe(&mut self, filters: &[&str]) {
        self.apply(Operation::Unsubscribe(self.attachment, filters.iter().map(ToString::to_string).collect()));
    }

    /// False when there was nothing to follow.
    fn step(&mut self) -> bool {
        let update = RouteUpdate::read(&self.state, LogIndex(self.index), &self.followed.cursor);
        assert!(encode(&update).len() < 3 << 20);

        let has_news = !update.is_empty();
        for route in self.followed.apply(update) {
            if route.count == 0 {
                self.table.remove(&route.filter);
                self.removed.insert(route.filter);
            } else {
                self.table.insert(route.filter);
            }
        }

        has_news
    }

    fn catch_up(&mut self) {
        assert!((0..100).any(|_| !self.step()));
        assert_eq!(self.followed.cursor, RouteCursor { index: LogIndex(self.index), reload_after: None });
        assert!(self.table.iter().eq(self.state.routes("", 10_000).iter().map(|route| &route.filter)));
    }
}

#[test]
fn a_reload_removes_only_routes_that_are_gone_and_misses_no_change_between_its_pages() {
    let mut pair = Pair::new();
    pair.subscribe((0..3000).map(|number| format!("{number:04}")));
    pair.catch_up();
    pair.unsubscribe(&["0000", "1025", "2999"]);

    // A snapshot has no changes.
    pair.state = decode(&encode(&pair.state));
    pair.step();
    assert_eq!(pair.followed.cursor.reload_after.as_deref(), Some("1024"));

    pair.unsubscribe(&["0001", "2500"]);
    pair.subscribe(["0001/new", "2500/new"]);
    pair.catch_up();
    assert_eq!(Vec::from_iter(pair.removed), ["0000", "0001", "1025", "2500", "2999"]);
}

#[test]
fn borrowed_routes_outlast_older_changes_and_end_with_the_newer_ones() {
    let mut pair = Pair::new();
    pair.subscribe(["again"]);
    pair.unsubscribe(&["again"]);
    pair.subscribe((0..3000).map(|number| format!("{number:04}")));
    pair.subscribe(["again", "gone"]);
    pair.catch_up();

    let lender = std::mem::take(&mut pair.followed);
    let mut filters: Vec<String> = Vec::new();
    while let Some((_, page)) = lender.lend(filters.last().map_or("", String::as_str)).filter(|it| !it.1.is_empty()) {
        filters.extend(page);
    }
    pair.table = pair.followed.borrow(LogIndex(pair.index), filters).into_iter().map(|route| route.filter).collect();
    assert_eq!(pair.table.len(), 3002);

    pair.unsubscribe(&["gone"]);
    while pair.step() {
        assert!(pair.table.contains("again"));
    }
    pair.catch_up();
}

#[test]
fn a_reload_keeps_a_withdrawn_pattern_until_its_filters_are_loaded() {
    let mut pair = Pair::with_fleet();
    pair.set_pattern_routes(true);
    pair.catch_up();
    pair.set_pattern_routes(false);
    pair.state = decode(&encode(&pair.state));
    pair.catch_up_while_the_fleet_stays_routed();
}

#[test]
fn a_reload_keeps_folded_filters_until_their_pattern_arrives_behind_other_changes() {
    let mut pair = Pair::with_fleet();
    pair.catch_up();
    pair.subscribe(["b"]);
    pair.state = decode(&encode(&pair.state));
    pair.step();

    for round in 0..5 {
        pair.subscribe((0..1024).map(|number| format!("A{round}-{number}")));
    }

    pair.set_pattern_routes(true);
    pair.catch_up_while_the_fleet_stays_routed();
}

#[test]
fn an_entry_with_more_changes_than_fit_in_a_reply_comes_in_pages() {
    let mut pair = Pair::new();
    pair.subscribe((0..60).map(|number| format!("{number:060000}")));
    pair.catch_up();
    assert_eq!(pair.table.len(), 60);
}

#[test]
fn the_cursor_passes_entries_of_raft_itself() {
    let mut pair = Pair::new();
    pair.subscribe(["a"]);
    pair.index += 2;
    pair.catch_up();
    assert!(!pair.step());
}

#[test]
fn route_request_and_reply_encoding_is_stable() {
    let mut pair = Pair::new();
    pair.subscribe(["a/+"]);

    let cursor = RouteCursor { index: LogIndex(1), reload_after: Some("a".to_owned()) };
    let update = RouteResponse::Update(RouteUpdate::read(&pair.state, LogIndex(2), &cursor));
    let replies = [("changes and a page", update), ("elsewhere", RouteResponse::Redirect(Some(NodeId(300))))];
    hold_in(formats::INBOXES, "inbox-routes-reply", &replies);

    let request = RouteRequest { cursor, until: Some(LogIndex(70_000)) };
    hold_in(formats::INBOXES, "inbox-routes-request", &[("while loading", request)]);
}
