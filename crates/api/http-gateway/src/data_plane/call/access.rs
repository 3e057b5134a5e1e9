//! Authorizes the caller again during a call, which can outlast its credentials and permissions.

use crate::{
    data_plane::context::Worker,
    error_response::Problem,
    request::{
        acting_client,
        authentication::{authenticate, authenticate_writer},
        route_access::RouteAccess,
    },
    route::Route,
};
use actix_http::Request;
use rollcall_contracts::{AccountOrigin, CallDenied, DeviceCall, HttpPublisher};
use std::{
    cell::Cell,
    time::{Duration, SystemTime, UNIX_EPOCH},
};
use tokio::time::sleep;

/// How long one attempt waits for a subscription.
pub(super) const SUBSCRIBE_WAIT_MS: u64 = 2000;
/// Longer than the wait for a subscription, because interrupting an attempt makes its result unknown.
const WATCH_INTERVAL: Duration = Duration::from_millis(SUBSCRIBE_WAIT_MS + 1000);
/// The delay between checks while authentication is unavailable.
const UNAVAILABLE_RETRY_DELAY: Duration = Duration::from_millis(500);

/// What entitles the caller to a call.
#[derive(Clone, Copy)]
pub enum CallAuthority {
    Policies,
    Route(RouteAccess),
}

pub(super) struct CallerAccess<'a> {
    worker: &'a Worker,
    request: &'a Request,
    authority: CallAuthority,
    pub(super) from: &'a HttpPublisher,
    /// The version of the access rules and the expiry of the credentials at the last successful check.
    checked: Cell<Option<(u64, Option<u64>)>>,
    /// The version of the access rules when the call began.
    first_version: u64,
}

impl<'a> CallerAccess<'a> {
    pub(super) fn new(
        worker: &'a Worker,
        request: &'a Request,
        authority: CallAuthority,
        from: &'a HttpPublisher,
    ) -> Self {
        let first_version = worker.deps.admission.authentication_version();

        CallerAccess { worker, request, authority, from, checked: Cell::new(None), first_version }
    }

    /// Repeats the checks of a new call. It waits while one of them is unavailable, so the caller sets the deadline.
    pub(super) async fn check(&self, call: &DeviceCall) -> Result<(), Problem> {
        let deps = &self.worker.deps;
        let version = deps.admission.authentication_version();
        let account = loop {
            let result = match self.authority {
                CallAuthority::Policies => authenticate_writer(deps, self.request, Route::Call).await,
                CallAuthority::Route(_) => authenticate(deps, self.request).await,
            };

            match result {
                Err(problem) if problem.status.is_server_error() => sleep(UNAVAILABLE_RETRY_DELAY).await,
                result => break result?,
            }
        };

        let expires_at_ms = account.expires_at_ms;
        while let Err(problem) = self.worker.visibility(&account, self.request).require(&call.client_id, None).await {
            if !problem.status.is_server_error() {
                return Err(problem);
            }
            sleep(UNAVAILABLE_RETRY_DELAY).await;
        }

        match self.authority {
            CallAuthority::Policies => {
                while let Err(problem) =
                    acting_client::authorize(deps, self.request, &account, &self.from.client_id).await
                {
                    if !problem.status.is_server_error() {
                        return Err(problem);
                    }
                    sleep(UNAVAILABLE_RETRY_DELAY).await;
                }

                let from = HttpPublisher { account, ..self.from.clone() };
                deps.data_plane.authorize_call(&from, call).map_err(denied)?;
            }
            CallAuthority::Route(access) => access.check(deps, &account, self.from.source)?,
        }

        self.checked.set(Some((version, expires_at_ms)));
        Ok(())
    }

    /// Returns true if the access rules have changed since the caller was last authorized.
    pub(super) fn is_outdated(&self) -> bool {
        let version = self.checked.get().map_or(self.first_version, |(version, _)| version);

        version != self.worker.deps.admission.authentication_version()
    }

    /// Completes when the caller has lost its access.
    pub(super) async fn lost(&self, call: &DeviceCall) -> Problem {
        loop {
            sleep(WATCH_INTERVAL).await;
            if self.may_have_changed()
                && let Err(problem) = Box::pin(self.check(call)).await
            {
                return problem;
            }
        }
    }

    /// Spares an authentication service most checks. An API token does not show its expiry, but is cheap to check.
    fn may_have_changed(&self) -> bool {
        let Some((version, expires_at_ms)) = self.checked.get() else { return true };
        let now_ms = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_millis();
        version != self.worker.deps.admission.authentication_version()
            || self.from.account.restriction.fleets.is_some()
            || expires_at_ms.is_some_and(|at| now_ms >= u128::from(at))
            || self.from.account.origin == AccountOrigin::ApiToken
    }
}

pub(super) fn denied(denied: CallDenied) -> Problem {
    match denied {
        CallDenied::Topic => Problem::FORBIDDEN_TOPIC,
        CallDenied::ReplyTopic => {
            Problem::FORBIDDEN_TOPIC.with_detail("no policy allows this user to subscribe to the reply topic")
        }
        CallDenied::Quota(refusal) => Problem::from(refusal),
    }
}
