//! A world whose nodes run the groups alone: no lease ends, and scripts claim, release and ask.

pub mod check;
mod clients;
mod program;
mod verdict;

use crate::{
    history::{History, Operation},
    raft::clients::Client,
    world::{Pending, Setting, WITHIN, World, journal::Journal, node::Node},
};
use rollcall_contracts::{ClaimError, ClaimGranted, OnlineStatus, StatusError};
use rollcall_types::Epoch;
use std::sync::{
    Arc,
    atomic::{AtomicBool, Ordering},
};

impl World {
    /// Starts all nodes, and waits until each serves.
    #[must_use]
    pub fn new(setting: &Setting) -> World {
        let shared = (History::default(), Arc::<AtomicBool>::default());
        let (history, load) = shared.clone();
        let program = move |boot| Box::pin(program::run(boot, history.clone(), load.clone())) as _;
        let mut world = World::running(setting, Journal::default(), Arc::new(program));
        (world.history, world.load) = shared;
        world.until("every node serves", WITHIN, |world| world.nodes.values().all(Node::serves));
        world
    }

    fn client<T, F>(&self, node: u64, work: impl FnOnce(Client) -> F) -> Pending<T>
    where
        T: Send + 'static,
        F: Future<Output = T> + Send + 'static,
    {
        self.on(node, |replication| work(Client { replication, history: self.history.clone() }))
    }

    /// A client claims its id at a node.
    pub fn claim(&self, node: u64, key: &str) -> Pending<Result<ClaimGranted, ClaimError>> {
        self.client(node, |client| client.claim(key))
    }

    /// A client's claim is released.
    pub fn release(&self, node: u64, key: &str, epoch: Epoch) -> Pending<bool> {
        self.client(node, |client| client.release(key, epoch))
    }

    /// A node is asked whether a client is online.
    pub fn status(&self, node: u64, key: &str) -> Pending<Result<OnlineStatus, StatusError>> {
        self.client(node, |client| client.status(key))
    }

    /// A release that must be applied, and is waited for.
    pub fn released(&mut self, node: u64, key: &str, epoch: Epoch) {
        let pending = self.release(node, key, epoch);
        assert!(self.wait("a release", &pending), "{}: {key} was not released", self.place());
    }

    /// A claim that must be granted, and is waited for. Tried again while it is refused.
    pub fn claimed(&mut self, node: u64, key: &str) -> ClaimGranted {
        self.insist("a claim", |world| world.claim(node, key))
    }

    /// A question that must be answered, and is waited for. Asked again while it is refused.
    pub fn answered(&mut self, node: u64, key: &str) -> OnlineStatus {
        self.insist("an answer", |world| world.status(node, key))
    }

    fn insist<T, E>(&mut self, what: &str, begin: impl Fn(&World) -> Pending<Result<T, E>>) -> T {
        let begun = self.elapsed();
        loop {
            let pending = begin(self);
            if let Ok(value) = self.wait(what, &pending) {
                return value;
            }
            assert!(self.elapsed() < begun + WITHIN, "{}: never within {WITHIN} ms: {what}", self.place());
            self.step();
        }
    }

    /// Clients on every node work from now on, or rest.
    pub fn load(&self, on: bool) {
        self.load.store(on, Ordering::SeqCst);
    }

    /// What the clients did so far.
    #[must_use]
    pub fn operations(&self) -> Vec<Operation> {
        self.history.operations()
    }
}
