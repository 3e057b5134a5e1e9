//! Checks the change of one request before it is committed. It stops a dry run at that point, and a change that
//! exceeds its consent.

use crate::{
    check::{self, ChangeSet, DRY_RUN_TIMEOUT, Report, WRITE_TIMEOUT, lockout},
    detailed_problem::DetailedProblem,
};
use rollcall_api_model::{ChangeFinding, Consent, RECORDS_DISCARDED};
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
    /// What the following steps may still do.
    consent: RefCell<Consent>,
    /// True once the handler has spent consent on a plan of its own, which covers its commits.
    has_own_plan: Cell<bool>,
    rejection: Cell<Option<DetailedProblem>>,
}

impl<'a> Review<'a> {
    pub(crate) fn new(worker: &'a Worker, consent: Consent) -> Self {
        Review {
            worker,
            is_dry_run: false,
            report: OnceCell::new(),
            scratch: RefCell::default(),
            has_stopped: Cell::default(),
            consent: RefCell::new(consent),
            has_own_plan: Cell::default(),
            rejection: Cell::default(),
        }
    }

    pub(crate) fn dry_run(worker: &'a Worker) -> Self {
        Review { is_dry_run: true, ..Review::new(worker, Consent::unlimited()) }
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

    /// Returns what remains of the request's consent.
    pub(crate) fn consent(&self) -> Consent {
        self.consent.borrow().clone()
    }

    /// Adds a consent that the request gives in its body.
    pub(crate) fn accept(&self, code: &str, is_set: bool) {
        self.consent.replace(self.consent().accepting(code, is_set));
    }

    /// Deducts the findings of a step that the handler has planned, and is about to commit.
    pub(crate) fn spend(&self, findings: &[ChangeFinding]) -> Result<(), DetailedProblem> {
        self.has_own_plan.set(true);
        Ok(self.consent.borrow_mut().spend(findings)?)
    }

    /// Returns the error that replaces the handler's response, if a commit lacked consent.
    pub(crate) fn take_rejection(&self) -> Option<DetailedProblem> {
        self.rejection.take()
    }

    /// Checks a change ahead of [`Self::commit`]. This node's copy of the settings is current afterwards.
    pub(crate) async fn prepare(&self, change: &ManagedChange, by: &str) {
        self.check(change, by, self.is_dry_run).await;
    }

    /// Checks and commits a change. A dry run gets its refusal, or else an error that ends the handler. So does a
    /// change that lacks consent.
    pub(crate) async fn commit(&self, request: AccessChangeRequest) -> Result<ClusterOutcome, ChangeUnavailable> {
        self.prepare(&request.change, &request.requested_by).await;
        if self.removes_last_admin(&request.change) {
            return Ok(ClusterOutcome::Refused(ClusterRefusal::LastAdmin));
        }

        if !self.has_own_plan.get()
            && let Err(missing) = self.consent().spend(self.findings())
        {
            // Consent would not help a change that the cluster refuses.
            if let refused @ ClusterOutcome::Refused(_) = self.apply_to_copy(request)? {
                return Ok(refused);
            }

            self.rejection.set(Some(DetailedProblem::from(missing).followed_by("this request changed nothing")));
            return Err(ChangeUnavailable);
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

        self.apply_to_copy(request)
    }

    fn apply_to_copy(&self, request: AccessChangeRequest) -> Result<ClusterOutcome, ChangeUnavailable> {
        let mut scratch = self.scratch.borrow_mut();
        if scratch.is_none() {
            self.worker.deps.access.inspect_state(&mut |state| *scratch = Some(Box::new(state.clone())));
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
        self.check(change, "", true).await;
        self.report.get().cloned().unwrap_or_default()
    }

    /// Checks all steps of a request together.
    pub(crate) async fn check_all(&self, changes: ChangeSet, is_preview: bool) {
        // A count that is cut short would reject the change.
        let needs_counts = changes.may_discard() && !self.consent.borrow().accepts(RECORDS_DISCARDED);
        let timeout = if is_preview || needs_counts { DRY_RUN_TIMEOUT } else { WRITE_TIMEOUT };

        self.set_report(check::run(self.worker, changes, timeout).await);
    }

    /// Sets the result for a request that the handler has planned.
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

    async fn check(&self, change: &ManagedChange, by: &str, is_preview: bool) {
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
            self.check_all(changes, is_preview).await;
        }
    }
}
