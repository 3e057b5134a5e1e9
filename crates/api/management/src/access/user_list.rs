//! The endpoint that lists, searches and counts users.

use super::previous_password::overlap_end;
use crate::call::Call;
use actix_http::{Response, StatusCode};
use bytes::Bytes;
use rollcall_api_model as api;
use rollcall_cluster::{Role, User};
use rollcall_http_gateway::{
    error_response::Problem,
    request::parameters::{BadParameter, Parameters},
    response::json,
};
use rollcall_search::SearchText;
use std::ops::Bound::{Excluded, Unbounded};

/// The default and the maximum page size.
const PAGE_SIZES: (u64, u64) = (100, 1_000);
/// The number of users that are examined under one lock of the cluster state, which lease renewals also need.
const SCAN_STEP_MAX: usize = 4_096;
const PARAMETERS: &[&str] = &["search", "role", "after", "limit", "count"];
const UNKNOWN_PARAMETER_ERROR: &str =
    "unknown query parameter; valid parameters are search, role, after, limit and count";
const LIMIT_ERROR: &str = "limit must be an integer from 1 to 1000";
const ROLE_ERROR: &str = "role must be client, viewer, operator or admin";

struct UserFilter {
    text: SearchText,
    role: Option<Role>,
}

impl UserFilter {
    fn matches(&self, user: &User) -> bool {
        self.role.is_none_or(|role| role == user.role) && self.text.occurs_in(&user.username)
    }
}

/// Lists the users, sorted by name.
#[utoipa::path(
    get,
    path = "/api/v1/users",
    params(("search" = Option<String>, Query, description = "only names that contain this text, in any letter case"), ("role" = Option<String>, Query, description = "only this role: client, viewer, operator or admin"), ("after" = Option<String>, Query, description = "the `next` value from the previous page"), ("limit" = Option<u32>, Query, minimum = 1, maximum = 1000), ("count" = Option<bool>, Query, description = "also return `total`")),
    responses((status = 200, description = "success", body = api::Users)),
)]
pub(crate) async fn list(call: &Call<'_>) -> Result<Response<Bytes>, Problem> {
    let parameters = Parameters::parse_known(call.query.as_deref(), PARAMETERS, UNKNOWN_PARAMETER_ERROR)?;
    let limit = parameters.number("limit", 1..=PAGE_SIZES.1, LIMIT_ERROR)?.unwrap_or(PAGE_SIZES.0);
    let limit = usize::try_from(limit).unwrap_or(usize::MAX);
    let role = parameters.get("role").map(|name| serde_json::from_value::<api::Role>(name.into()));
    let role = role.transpose().map_err(|_| BadParameter::Invalid(ROLE_ERROR))?.map(Role::from);
    let filter = UserFilter { text: SearchText::new(parameters.get("search").unwrap_or_default()), role };
    let mut page = api::Users::default();

    if parameters.flag("count", "count must be true or false")? {
        page.total = Some(count(call, &filter).await?);
    }

    scan(call, &filter, parameters.get("after").unwrap_or_default(), |user| {
        if page.users.len() < limit {
            page.users.push(api::User {
                username: user.username.clone(),
                role: user.role.into(),
                overlap_ends_at: None,
            });
        } else {
            page.next = page.users.last().map(|last| last.username.clone());
        }
        page.next.is_none()
    })
    .await?;

    let now = call.deps.access.now();
    call.read_state(|state| {
        for user in &mut page.users {
            user.overlap_ends_at = overlap_end(state, &user.username, now);
        }
    })?;

    Ok(json(StatusCode::OK, &page))
}

/// Returns the names of the users with the role `client`, sorted.
pub(crate) async fn client_names(call: &Call<'_>) -> Result<Vec<String>, Problem> {
    let filter = UserFilter { text: SearchText::default(), role: Some(Role::Client) };
    let mut names = Vec::new();
    scan(call, &filter, "", |user| {
        names.push(user.username.clone());
        true
    })
    .await?;

    Ok(names)
}

async fn count(call: &Call<'_>, filter: &UserFilter) -> Result<u64, Problem> {
    if filter.role.is_none() && filter.text == SearchText::default() {
        return call.read_state(|state| state.users().len() as u64);
    }

    let mut total = 0;
    scan(call, filter, "", |_| {
        total += 1;
        true
    })
    .await?;

    Ok(total)
}

/// Visits the matching users after a name in order, until `visit` returns false.
async fn scan(
    call: &Call<'_>,
    filter: &UserFilter,
    after: &str,
    mut visit: impl FnMut(&User) -> bool,
) -> Result<(), Problem> {
    let mut after = after.to_owned();
    loop {
        let resume_after = call.read_state(|state| {
            for (index, (_, user)) in state.users().range::<str, _>((Excluded(after.as_str()), Unbounded)).enumerate() {
                if filter.matches(user) && !visit(user) {
                    break;
                }
                if index + 1 == SCAN_STEP_MAX {
                    return Some(user.username.clone());
                }
            }

            None
        })?;

        let Some(name) = resume_after else { return Ok(()) };
        after = name;
        tokio::task::yield_now().await;
    }
}
