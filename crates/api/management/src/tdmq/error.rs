//! The errors of the TDMQ-compatible API, and their mapping from the errors of `/api/v1`.

use actix_http::StatusCode;
use rollcall_http_gateway::error_response::Problem;

/// The maximum length of a message, which may quote the request.
const MESSAGE_BYTES_MAX: usize = 1024;

pub(super) const ALREADY_EXISTS: &str = "UnsupportedOperation.ResourceAlreadyExists";
pub(super) const NOT_FOUND: &str = "ResourceNotFound";
/// A create or an update lost against a concurrent change.
pub(super) const CONFLICT: &str = "FailedOperation";

#[derive(Debug)]
pub(super) struct ApiError {
    pub(super) code: &'static str,
    pub(super) message: String,
}

impl ApiError {
    pub(super) fn new(code: &'static str, message: impl Into<String>) -> Self {
        let mut message = message.into();
        message.truncate(message.floor_char_boundary(MESSAGE_BYTES_MAX));
        ApiError { code, message }
    }

    pub(super) fn missing(name: &str) -> Self {
        ApiError::new("MissingParameter", format!("{name} is required"))
    }

    pub(super) fn invalid(message: impl Into<String>) -> Self {
        ApiError::new("InvalidParameterValue", message)
    }

    /// Maps an error response of `/api/v1`.
    pub(super) fn from_problem(status: StatusCode, code: &str, detail: &str) -> Self {
        let code = match (status.as_u16(), code) {
            (_, "unknown_user") => "ResourceNotFound.Username",
            (_, "unknown_policy") => "ResourceNotFound.AuthorizationPolicy",
            (_, "unknown_authority") => "ResourceNotFound.Ca",
            (_, "unknown_certificate") => "ResourceNotFound.Certificate",
            (_, "unknown_message") => "ResourceNotFound.Message",
            (_, "history_off") => "FailedOperation",
            (_, "invalid_certificate") => "FailedOperation.CertificateVerificationFailed",
            (_, "authority_in_use") => "FailedOperation.RelatedDeviceCertificateExists",
            (_, "limit_reached") => "LimitExceeded",
            (_, "not_ready" | "older_members" | "restoring") => "FailedOperation.InstanceNotReady",
            (_, "role_too_low") => "UnauthorizedOperation",
            (403 | 409, _) => "OperationDenied",
            (404, _) => NOT_FOUND,
            (412, _) => CONFLICT,
            (413, _) => "RequestSizeLimitExceeded",
            (429, _) => "RequestLimitExceeded",
            (400 | 408 | 422, _) => "InvalidParameterValue",
            _ => "ResourceUnavailable",
        };

        ApiError::new(code, detail)
    }
}

impl From<Problem> for ApiError {
    fn from(problem: Problem) -> Self {
        ApiError::from_problem(problem.status, problem.code, problem.detail())
    }
}
