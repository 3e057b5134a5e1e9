//! One row of the route table, and the syntax in which it is written.

use crate::{call::Call, detailed_problem::DetailedProblem, path::PathParameters};
use actix_http::{Method, Request, Response};
use bytes::Bytes;
use futures_util::future::LocalBoxFuture;
use rollcall_contracts::{Account, AccountOrigin, Role, Scope};
use rollcall_http_gateway::{
    body::Body,
    data_plane::worker::into_buffered,
    error_response::Problem,
    request::{body, route_access::RouteRule},
};

type HandlerResult = Result<Response<Body>, Problem>;
type Handler =
    dyn for<'a> Fn(&'a Call<'a>, &'a mut Request, PathParameters) -> LocalBoxFuture<'a, HandlerResult> + Send + Sync;

pub(crate) struct Route {
    /// A GET route also serves HEAD.
    pub(crate) method: Method,
    /// The pattern, relative to [`crate::path::PREFIX`]. A segment in braces is a URL-encoded parameter.
    pub(crate) path: String,
    /// The minimum role of the caller.
    pub(crate) role: Role,
    /// A scoped credential needs one of these, in addition to the role.
    pub(crate) scopes: &'static [Scope],
    pub(super) flags: &'static [Flag],
    pub(crate) handler: Box<Handler>,
}

impl Route {
    pub(crate) fn has(&self, flag: Flag) -> bool {
        self.flags.contains(&flag)
    }

    /// Checks the caller's scopes, fleets and role. Scopes come first, so that the error names the missing one.
    pub(crate) fn authorize(&self, account: &Account, parameters: &PathParameters) -> Result<(), Problem> {
        if !self.has(Flag::OwnCredential) {
            account.restriction.check_route(self.scopes, self.has(Flag::Fleets))?;
        }

        // Devices often share a user, and one of them could otherwise lock out the rest.
        let is_owner = self.has(Flag::SelfService)
            && account.role > Role::Client
            && account.origin == AccountOrigin::StoredUser
            && account.username == parameters[0];
        if account.role >= self.role || is_owner { Ok(()) } else { Err(role_too_low(account.role, self.role)) }
    }
}

impl RouteRule for Route {
    fn check(&self, account: &Account) -> Result<(), Problem> {
        // Only self-service reads the parameters, and no such route stays open.
        self.authorize(account, &PathParameters::default())
    }
}

/// Names both roles. `rollcall apply` recognizes this error by its first words.
fn role_too_low(actual: Role, required: Role) -> Problem {
    Problem::ROLE_TOO_LOW.with_detail(match (actual, required) {
        (Role::Client, Role::Viewer) => "the caller's role is too low: it is client, and this needs viewer",
        (Role::Client, Role::Operator) => "the caller's role is too low: it is client, and this needs operator",
        (Role::Client, Role::Admin) => "the caller's role is too low: it is client, and this needs admin",
        (Role::Viewer, Role::Operator) => "the caller's role is too low: it is viewer, and this needs operator",
        (Role::Viewer, Role::Admin) => "the caller's role is too low: it is viewer, and this needs admin",
        (Role::Operator, Role::Admin) => "the caller's role is too low: it is operator, and this needs admin",
        _ => return Problem::ROLE_TOO_LOW,
    })
}

/// An exception to how requests are routed and checked.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Flag {
    /// The handler evaluates `If-Match` and `If-None-Match`. Other writes reject these headers.
    Conditional,
    /// The route has a dry run. Its handler must change nothing except through [`crate::review::Review`].
    DryRun,
    /// `auth.backup_token` is accepted in place of the role.
    BackupToken,
    /// The stored user that the first path parameter names does not need the role.
    SelfService,
    /// The body is a device call, whose timeout also limits the wait for authentication.
    CallTimeout,
    /// Other methods on this path go to the next pattern that matches, instead of getting a 405 error.
    FallThrough,
    /// The handler reveals nothing outside the caller's fleets. Other routes deny a caller that is limited to fleets.
    Fleets,
    /// The route concerns only the caller's own credential, so no scope or fleet limits it.
    OwnCredential,
}

/// Expands the table into `fixed_routes` and `Operations`. Its first line names the variables that the rows may use.
macro_rules! route_table {
    (
        |$call:ident, $request:ident, $parameters:pat_param|
        $(
            $method:ident $path:literal $role:ident ($($scope:ident),*) $([$($flag:ident),+])?
                => $($handler:ident)::+($($argument:expr),+) $(.$wait:tt)?;
        )+
    ) => {
        #[allow(unused_variables, reason = "few handlers take every argument")]
        pub(crate) fn fixed_routes() -> Vec<Route> {
            vec![$(Route {
                method: Method::$method,
                path: $path.to_owned(),
                role: Role::$role,
                scopes: &[$(Scope::$scope),*],
                flags: &[$($(Flag::$flag),+)?],
                handler: Box::new(|$call, $request, $parameters| {
                    Box::pin(async move {
                        let output = $($handler)::+($($argument),+) $(.$wait)?;
                        output.finish($request).await
                    })
                }),
            }),+]
        }

        /// The OpenAPI annotations of the table's handlers.
        #[derive(utoipa::OpenApi)]
        #[openapi(paths($($($handler)::+),+))]
        pub(crate) struct Operations;
    };
}
pub(super) use route_table;

/// A type that a handler may return.
pub(super) trait HandlerOutput {
    async fn finish(self, request: &mut Request) -> HandlerResult;
}

impl HandlerOutput for Response<Bytes> {
    async fn finish(self, _: &mut Request) -> HandlerResult {
        Ok(into_buffered(self))
    }
}

impl HandlerOutput for Result<Response<Bytes>, Problem> {
    async fn finish(self, _: &mut Request) -> HandlerResult {
        self.map(into_buffered)
    }
}

impl HandlerOutput for Result<Response<Body>, Problem> {
    async fn finish(self, _: &mut Request) -> HandlerResult {
        self
    }
}

impl HandlerOutput for Result<Response<Bytes>, DetailedProblem> {
    async fn finish(self, request: &mut Request) -> HandlerResult {
        // Drain a small body, so that the client can read an error before the connection closes.
        let _unread = body::ignore(request).await;
        Ok(into_buffered(self.unwrap_or_else(|problem| problem.response())))
    }
}
