//! An error response whose detail is built at run time.

use actix_http::Response;
use bytes::Bytes;
use rollcall_http_gateway::error_response::Problem;

/// The maximum length of a detail, which may quote a name or a field of the request.
const DETAIL_BYTES_MAX: usize = 1024;

/// A [`Problem`] whose static detail may be replaced.
pub(crate) struct DetailedProblem {
    problem: Problem,
    detail: Option<String>,
}

impl From<Problem> for DetailedProblem {
    fn from(problem: Problem) -> Self {
        DetailedProblem { problem, detail: None }
    }
}

impl DetailedProblem {
    pub(crate) fn new(problem: Problem, detail: String) -> Self {
        DetailedProblem { problem, detail: Some(shorten(detail)) }
    }

    /// Adds a clause to the detail.
    pub(crate) fn followed_by(self, clause: &str) -> Self {
        let detail = self.detail.as_deref().unwrap_or(self.problem.detail());
        DetailedProblem::new(self.problem, format!("{detail}; {clause}"))
    }

    pub(crate) fn is_server_error(&self) -> bool {
        self.problem.status.is_server_error()
    }

    pub(crate) fn response(&self) -> Response<Bytes> {
        match &self.detail {
            Some(detail) => self.problem.response_with_detail(detail),
            None => self.problem.response(),
        }
    }
}

/// Cuts out the middle of a long detail, because the field is at its start and the problem at its end.
fn shorten(detail: String) -> String {
    const ELLIPSIS: &str = "…";
    const KEPT_BYTES: usize = (DETAIL_BYTES_MAX - ELLIPSIS.len()) / 2;

    if detail.len() <= DETAIL_BYTES_MAX {
        return detail;
    }

    let head = detail.floor_char_boundary(KEPT_BYTES);
    let tail = detail.ceil_char_boundary(detail.len() - KEPT_BYTES);
    format!("{}{ELLIPSIS}{}", &detail[..head], &detail[tail..])
}
