//! The endpoints behind `rollcall export` and `rollcall apply`. The `manifest` crate computes exports and plans.
//!
//! Every write is conditional on the planned versions, and succeeds if its result is already stored. A client can
//! therefore repeat it on any node.

mod context;
mod findings;
mod planning;
mod records;
pub(crate) mod settings;
pub(crate) mod users;

use crate::{call::Call, path::ManifestEndpoint};
use actix_http::{Request, Response};
use bytes::Bytes;
use rollcall_http_gateway::request::body;

pub(crate) async fn dispatch(call: &Call<'_>, request: &mut Request, endpoint: ManifestEndpoint) -> Response<Bytes> {
    let result = match endpoint {
        ManifestEndpoint::Export => settings::export(call).await,
        ManifestEndpoint::Plan => settings::plan(call, request).await,
        ManifestEndpoint::Settings => settings::apply(call, request).await,
        ManifestEndpoint::PasswordChecks => users::check_passwords(call, request).await,
        ManifestEndpoint::Users => users::apply(call, request).await,
    };
    let _unread = body::ignore(request).await;
    result.unwrap_or_else(|problem| problem.response())
}
