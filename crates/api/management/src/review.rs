//! Checks the change of one request before it is committed, and stops a dry run at that point.

use crate::check::{self, ChangeSet, DRY_RUN_TIMEOUT, Report, WRITE_TIMEOUT, lockout};
use rollcall_api_model::ChangeFinding;
use rollcall_cluster::{
    Actor, ClusterChange, ClusterCommand, ClusterOutcome, ClusterRefusal, ClusterState, ManagedChange, ManagedRequest,
};
use rollcall_contracts::{AccessChangeRequest, ChangeUnavailable};
use rollcall_http_gateway::{data_plane::worker::Worker, in_runtime::InRuntime};
use std::{
    cell::{Cell, OnceCell, RefCell},
    pin::pin,
    time::Duration,
};

/// Without a quorum, the check uses this node's copy of the settings.
const CATCH_UP_TIMEOUT: Duration = Duration::from_millis(500);

pub(crate) struct Review<'a> {
    worker: &'a Worker,
    is_dry_run: bool,
    /// A request is checked once, even if it commits in several steps or attempts.
    report: OnceCell<Report>,
    /// The copy of the state to which a dry run commits.
    scratch: RefCell<Option<Box<ClusterState>>>,
    has_stopped: Cell<bool>,
}

impl<'a> Review<'a> {
    pub(crate) fn new(worker: &'a Worker) -> Self {
        Review {
            worker,
            is_dry_run: false,
            report: OnceCell::new(),
            scratch: RefCell::default(),
            has_stopped: Cell::default(),
        }
    }

    pub(crate) fn dry_run(worker: &'a Worker) -> Self {
        Review { is_dry_run: true, ..Review::new(worker) }
    }

    pub(crate) fn is_dry_run(&self) -> bool {
        self.is_dry_run
    }

    pub(crate) fn findings(&self) -> &[ChangeFinding] {
        self.report.get().map_or(&[], |report| &report.findings)
    }

    /// Returns true if a dry run has reached a change that the cluster would accept.
    pub(crate) fn has_stopped(&self) -> bool {
        self.has_stopped.get()
    }

    /// Checks a change ahead of [`Self::commit`]. This node's copy of the settings is current afterwards.
    pub(crate) async fn prepare(&self, change: &ManagedChange, by: &str) {
        self.check(change, by, if self.is_dry_run { DRY_RUN_TIMEOUT } else { WRITE_TIMEOUT }).await;
    }

    /// Like [`Self::prepare`], for a change that depends on the findings.
    pub(crate) async fn prepare_thoroughly(&self, change: &ManagedChange, by: &str) {
        self.check(change, by, DRY_RUN_TIMEOUT).await;
    }

    /// Checks and commits a change. A dry run gets its refusal, or else an error that ends the handler.
    pub(crate) async fn commit(&self, request: AccessChangeRequest) -> Result<ClusterOutcome, ChangeUnavailable> {
        self.prepare(&request.change, &request.requested_by).await;
        if self.removes_last_admin(&request.change) {
            return Ok(ClusterOutcome::Refused(ClusterRefusal::LastAdmin));
        }

        let outcome = self.commit_maintenance(request).await?;
        self.has_stopped.set(self.is_dry_run && !matches!(outcome, ClusterOutcome::Refused(_)));
        if self.has_stopped() { Err(ChangeUnavailable) } else { Ok(outcome) }
    }

    /// Commits a change that only prepares the requested one, without a check.
    pub(crate) async fn commit_maintenance(
        &self,
        request: AccessChangeRequest,
    ) -> Result<ClusterOutcome, ChangeUnavailable> {
        let deps = &self.worker.deps;
        if !self.is_dry_run {
            return InRuntime { runtime: &deps.runtime, future: pin!(deps.access.change(request)) }.await;
        }

        let mut scratch = self.scratch.borrow_mut();
        if scratch.is_none() {
            deps.access.inspect_state(&mut |state| *scratch = Some(Box::new(state.clone())));
        }

        let state = scratch.as_mut().ok_or(ChangeUnavailable)?;
        let AccessChangeRequest { only_if, change, .. } = request;
        let request = ManagedRequest { by: Actor::default(), request: rand::random(), only_if, change };
        let index = state.applied();
        let at = state.time();
        Ok(state.apply(index, ClusterCommand { at, change: ClusterChange::Manage(Box::new(request)) }))
    }

    /// Checks a change that the handler does not commit.
    pub(crate) async fn preview(&self, change: &ManagedChange) -> Report {
        self.check(change, "", DRY_RUN_TIMEOUT).await;
        self.report.get().cloned().unwrap_or_default()
    }

    /// Sets the result for a request whose steps were checked together.
    pub(crate) fn set_report(&self, report: Report) {
        self.report.get_or_init(|| report);
    }

    /// The cluster group keeps the last stored administrator too, but ignores block rules and identity providers.
    fn removes_last_admin(&self, change: &ManagedChange) -> bool {
        let access = &self.worker.deps.access;
        let now = access.now();

        let mut removes = false;
        access.inspect_state(&mut |state| {
            removes = ChangeSet::of(state, change).is_some_and(|set| lockout::removes_last_admin(state, &set, now));
        });
        removes
    }

    async fn check(&self, change: &ManagedChange, by: &str, timeout: Duration) {
        let deps = &self.worker.deps;
        let read = || {
            let mut changes = None;
            deps.access.inspect_state(&mut |state| changes = ChangeSet::of_request(state, change, by));
            changes
        };
        if self.report.get().is_some() || read().is_none() {
            return;
        }

        // The previous change may just have been made through another node.
        let future = pin!(async { tokio::time::timeout(CATCH_UP_TIMEOUT, deps.access.catch_up()).await });
        let _may_be_stale = InRuntime { runtime: &deps.runtime, future }.await;

        if let Some(changes) = read() {
            self.set_report(check::run(self.worker, changes, timeout).await);
        }
    }
}
