//! Keeps weak passwords away from management roles. Devices may have any, because a deployed one cannot be changed.

use super::previous_password::overlap_end;
use crate::call::Call;
use rollcall_api_model::password_weakness;
use rollcall_cluster::Role;
use rollcall_http_gateway::error_response::Problem;

const PROMOTION_NEEDS_PASSWORD: Problem = Problem::invalid(
    "weak_password",
    "a higher role needs a password that is not weak, and a stored hash cannot be checked; give the current or a new \
     password with the role, as in `rollcall users set NAME --role ROLE --password-stdin`",
);

const PROMOTION_IN_OVERLAP: Problem = Problem::invalid(
    "weak_password",
    "a higher role cannot be given during an overlap, because the previous password cannot be checked; omit the \
     overlap, or run `rollcall users end-overlap` first",
);

/// Checks a new password of a user that will have this role. `is_requested` extends the check to role `client`.
pub(crate) fn check_password(username: &str, role: Role, password: &str, is_requested: bool) -> Result<(), Problem> {
    if role == Role::Client && !is_requested {
        return Ok(());
    }

    password_weakness(username, password).map_or(Ok(()), |why| Err(Problem::invalid("weak_password", why)))
}

/// Checks a change of role that keeps the stored password.
pub(crate) fn check_kept_password(before: Role, after: Role) -> Result<(), Problem> {
    if after > before { Err(PROMOTION_NEEDS_PASSWORD) } else { Ok(()) }
}

/// Rejects a promotion while a previous password is valid, or would stay valid if `begins_overlap` is true.
pub(crate) fn check_overlap(call: &Call<'_>, username: &str, role: Role, begins_overlap: bool) -> Result<(), Problem> {
    let now = call.deps.access.now();
    let is_unchecked = call.read_state(|state| {
        let is_promotion = state.user(username).is_some_and(|user| role > user.role);
        is_promotion && (begins_overlap || overlap_end(state, username, now).is_some())
    })?;

    if is_unchecked { Err(PROMOTION_IN_OVERLAP) } else { Ok(()) }
}
