//! The endpoint that deletes users in batches.

use super::user_changes::user_problem;
use crate::{call::Call, condition, consent::ConsentParameter, json_body::import_body};
use actix_http::{Request, Response};
use bytes::Bytes;
use rollcall_api_model as api;
use rollcall_cluster::{Condition, ManagedChange, Role, User};
use rollcall_http_gateway::error_response::Problem;

/// The maximum number of names in one request, which becomes one log entry.
const NAMES_MAX: usize = 2_000;
const BODY_ERROR: &str = "the body must be {\"usernames\":[\"…\"]}";

/// Deletes users atomically, with one audit record. Unknown names are skipped.
#[utoipa::path(
    post,
    path = "/api/v1/user-deletions",
    params(ConsentParameter),
    request_body = api::GivenUserDeletion,
    responses((status = 204, description = "success")),
)]
pub(crate) async fn delete(call: &Call<'_>, request: &mut Request) -> Result<Response<Bytes>, Problem> {
    let api::GivenUserDeletion { usernames } = import_body(request, BODY_ERROR).await?;
    if usernames.len() > NAMES_MAX {
        return Err(Problem::invalid("invalid_user", "a request may delete at most 2000 users"));
    }

    for (position, name) in usernames.iter().enumerate() {
        let user = User { username: name.clone(), password_hash: "$".to_owned(), role: Role::Client };
        user.validate().map_err(|error| user_problem(error).with_position(position))?;
    }

    let change = ManagedChange::DeleteUsers(usernames.into_iter().collect());
    call.submit_change(Condition::Always, change).await?;
    Ok(condition::no_content())
}
