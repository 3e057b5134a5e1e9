//! HTTP error responses, in the format `application/problem+json` (RFC 9457) with a stable `code`.
//!
//! `type` is `about:blank`, so `title` is the status phrase (RFC 9457, 4.2.1); programs should match on `code`. The
//! texts are static and echo no request data, except that an error about a management request's body
//! names the field or value.

mod management;

use crate::route::Route;
use actix_http::{
    Response, StatusCode,
    header::{ALLOW, CACHE_CONTROL, CONTENT_TYPE, HeaderValue, RETRY_AFTER, WWW_AUTHENTICATE},
};
use bytes::Bytes;
use rollcall_api_model as api;
use rollcall_contracts::{
    AuthError, KeepAliveError, PublishError, QuotaRefusal, RetainError, RetainedReadError, RouteDenial, Scope,
    StatusError,
};

/// Allowed methods of read-only resources on the admin listener.
pub const READ_METHODS: &str = "GET, HEAD";

/// RFC 7617, 2.1: user names and passwords are UTF-8.
const CHALLENGE: &str = r#"Basic realm="rollcall", charset="UTF-8""#;
/// The `Retry-After` value of 503 responses.
const UNAVAILABLE_RETRY_AFTER_S: u32 = 1;

/// An HTTP error response.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Problem {
    pub status: StatusCode,
    pub code: &'static str,
    detail: &'static str,
    retry_after_s: Option<u32>,
    allow: Option<&'static str>,
    /// The zero-based index of the invalid client id in a batch.
    position: Option<usize>,
    /// Set in a 503 response to a write: whether the write may have been applied.
    may_have_happened: Option<bool>,
    /// The `success` field of the JSON body: `false` in errors of the keep-alive endpoint, and omitted in all other
    /// errors.
    success: Option<bool>,
}

impl Problem {
    pub const fn new(status: StatusCode, code: &'static str, detail: &'static str) -> Self {
        Problem {
            status,
            code,
            detail,
            retry_after_s: None,
            allow: None,
            position: None,
            may_have_happened: None,
            success: None,
        }
    }

    /// Creates a 503 error with `Retry-After`.
    pub const fn unavailable(code: &'static str, detail: &'static str) -> Self {
        Problem {
            retry_after_s: Some(UNAVAILABLE_RETRY_AFTER_S),
            ..Problem::new(StatusCode::SERVICE_UNAVAILABLE, code, detail)
        }
    }

    pub const FORBIDDEN: Problem =
        Problem::new(StatusCode::FORBIDDEN, "not_authorized", "no policy allows this user to connect");
    pub const FORBIDDEN_READ_ALL: Problem = Problem::new(
        StatusCode::FORBIDDEN,
        "not_authorized",
        "listing all clients or streaming their events requires role viewer, or a policy that allows sub on \
         $events/#; to stream the events of one client, pass client_id (`rollcall watch --client-id`)",
    );
    pub const FORBIDDEN_KEEP_ALIVE: Problem = Problem::new(
        StatusCode::FORBIDDEN,
        "not_authorized",
        "changing a client's keep-alive requires role operator, or a policy that allows connecting with that \
         client id",
    );
    pub const NO_SUCH_ENDPOINT: Problem = Problem::new(
        StatusCode::NOT_FOUND,
        "not_found",
        "no such path; this port serves GET or POST /client-id/{client-id}/status, POST /client-ids/status, \
         GET /clients/{client-id}/presence, POST /clients/{client-id}/call, \
         GET /fleet-counts, GET /fleets/{name}/counts, /devices and /flapping, GET /alerts, \
         GET /clients, GET /presence/events, POST /topics/{topic} and POST \
         /keep-alive; see /openapi.json. URL-encode a client id or topic as one path segment. Management calls use \
         the admin port",
    );
    pub const NO_SUCH_ADMIN_PAGE: Problem = Problem::new(
        StatusCode::NOT_FOUND,
        "not_found",
        "no such path; the admin port serves / (the console), /healthz, /readyz, /metrics and /api/v1/. Status \
         queries use the data port",
    );
    pub const NO_SUCH_CLIENT: Problem =
        Problem::new(StatusCode::NOT_FOUND, "unknown_client", "no client with this id is recorded");
    pub const BODY_TOO_SLOW: Problem =
        Problem::new(StatusCode::REQUEST_TIMEOUT, "body_too_slow", "timed out while reading the request body");
    pub const BAD_BODY: Problem =
        Problem::new(StatusCode::BAD_REQUEST, "bad_body", "the request body is incomplete or malformed");
    pub const BODY_TOO_LARGE: Problem = Problem::new(
        StatusCode::PAYLOAD_TOO_LARGE,
        "body_too_large",
        "the request body is too large; this call takes no body, and ignores one only up to 64 KiB",
    );
    pub const BATCH_TOO_LARGE: Problem = Problem::new(
        StatusCode::PAYLOAD_TOO_LARGE,
        "body_too_large",
        "the batch is larger than 1 MiB; split it into smaller batches",
    );
    pub const BAD_JSON: Problem =
        Problem::new(StatusCode::BAD_REQUEST, "bad_json", "the request body is not valid JSON");
    pub const BAD_BATCH: Problem = Problem::new(
        StatusCode::BAD_REQUEST,
        "bad_batch",
        "the body must be {\"client_ids\":[\"…\"]}, with no other fields",
    );
    pub const NO_CLIENT_IDS: Problem =
        Problem::new(StatusCode::BAD_REQUEST, "no_client_ids", "a batch must contain at least one client id");
    pub const TOO_MANY_CLIENT_IDS: Problem =
        Problem::new(StatusCode::BAD_REQUEST, "too_many_client_ids", "a batch may contain at most 1000 client ids");
    pub const BAD_CURSOR: Problem = Problem::new(
        StatusCode::BAD_REQUEST,
        "bad_cursor",
        "the cursor is invalid, or was issued by another cluster or for other filters; start again without a \
         cursor",
    );
    pub const BAD_TOKEN: Problem = Problem::new(
        StatusCode::BAD_REQUEST,
        "bad_token",
        "from or Last-Event-ID is not a valid event id; it may have been truncated",
    );
    pub const POSITION_GONE: Problem = Problem::new(
        StatusCode::GONE,
        "position_gone",
        "events after this id are no longer retained; query the current state again and start a new stream",
    );
    pub const OTHER_HISTORY: Problem = Problem::new(
        StatusCode::GONE,
        "other_history",
        "this event id is not from this cluster's event history; query the current state again and start a \
         new stream",
    );
    pub const TOO_MANY_STREAMS: Problem =
        Problem::unavailable("too_many_streams", "too many event streams are open on this node; try another node");
    pub const UNKNOWN_NODE_PARAMETER: Problem = Problem::new(
        StatusCode::BAD_REQUEST,
        "unknown_node",
        "query parameter node does not match any node of the cluster",
    );
    pub const TOO_MANY_BATCHES: Problem =
        Problem::unavailable("busy", "too many batch queries are in progress on this node; retry later");
    pub const TOO_MANY_LISTS: Problem =
        Problem::unavailable("busy", "too many list requests are in progress on this node; retry later");
    pub const TOO_MANY_LONG_POLLS: Problem = Problem::unavailable(
        "too_many_waiting",
        "too many long polls are in progress on this node; retry later, or omit wait",
    );

    pub const FORBIDDEN_TOPIC: Problem = Problem::new(
        StatusCode::FORBIDDEN,
        "not_authorized",
        "no policy allows this user to publish to this topic with this client id, or the topic is reserved \
         for the broker",
    );
    pub const PAYLOAD_TOO_LARGE: Problem =
        Problem::new(StatusCode::PAYLOAD_TOO_LARGE, "body_too_large", "the payload is larger than payload_bytes_max");
    pub const TOO_MANY_PUBLISHES: Problem =
        Problem::unavailable("busy", "too many publish requests are in progress on this node; retry later");
    pub const TOO_MANY_KEEP_ALIVES: Problem =
        Problem::unavailable("busy", "too many keep-alive changes are in progress on this node; retry later");

    pub const fn bad_topic(detail: &'static str) -> Problem {
        Problem::new(StatusCode::BAD_REQUEST, "bad_topic", detail)
    }

    /// Adds the endpoint-specific fields: `may_have_happened` to a 503 from a write, and `success` to a keep-alive
    /// error.
    pub(crate) fn for_route(self, route: Route) -> Problem {
        let unknown = self.status == StatusCode::SERVICE_UNAVAILABLE && route.is_write();
        Problem {
            may_have_happened: self.may_have_happened.or(unknown.then_some(false)),
            success: (route == Route::KeepAlive).then_some(false),
            ..self
        }
    }

    pub fn not_applied(may_have_happened: bool) -> Problem {
        let problem = match may_have_happened {
            true => Problem::unavailable(
                "unconfirmed",
                "the operation was not confirmed in time; it may have been applied, or may still be applied",
            ),
            false => Problem::unavailable(
                "not_applied",
                "the operation is temporarily unavailable and was not applied; retry later",
            ),
        };

        Problem { may_have_happened: Some(may_have_happened), ..problem }
    }

    /// Creates a 405 error with an `Allow` header.
    pub const fn method_not_allowed(allow: &'static str) -> Problem {
        let problem = Problem::new(
            StatusCode::METHOD_NOT_ALLOWED,
            "method_not_allowed",
            "this path does not support the method; see the Allow header",
        );
        Problem { allow: Some(allow), ..problem }
    }

    /// Sets the index of the batch entry that caused the error.
    pub fn with_position(self, position: usize) -> Problem {
        Problem { position: Some(position), ..self }
    }

    pub fn detail(&self) -> &'static str {
        self.detail
    }

    pub fn with_detail(self, detail: &'static str) -> Problem {
        Problem { detail, ..self }
    }

    /// Builds the HTTP response. Actix omits the body for HEAD requests.
    pub fn response(&self) -> Response<Bytes> {
        self.response_with_detail(self.detail)
    }

    /// The caller must limit the length of `detail`.
    pub fn response_with_detail(&self, detail: &str) -> Response<Bytes> {
        let body = api::Problem {
            r#type: "about:blank".to_owned(),
            title: self.status.canonical_reason().unwrap_or("Error").to_owned(),
            status: self.status.as_u16(),
            detail: detail.to_owned(),
            code: self.code.to_owned(),
            position: self.position,
            may_have_happened: self.may_have_happened,
            success: self.success,
        };

        // Serializing strings and numbers cannot fail, and even an empty body would carry the right status.
        let body = serde_json::to_vec(&body).unwrap_or_default();
        let mut response = Response::with_body(self.status, Bytes::from(body));
        let headers = response.headers_mut();
        headers.insert(CONTENT_TYPE, HeaderValue::from_static("application/problem+json"));
        headers.insert(CACHE_CONTROL, HeaderValue::from_static("no-store"));

        if self.status == StatusCode::UNAUTHORIZED {
            headers.insert(WWW_AUTHENTICATE, HeaderValue::from_static(CHALLENGE));
        }

        if let Some(seconds) = self.retry_after_s {
            headers.insert(RETRY_AFTER, HeaderValue::from(seconds.max(1)));
        }

        if let Some(methods) = self.allow {
            headers.insert(ALLOW, HeaderValue::from_static(methods));
        }

        response
    }
}

/// Builds the 204 response to an OPTIONS request.
pub(crate) fn options(allow: &'static str) -> Response<Bytes> {
    let mut response = Response::with_body(StatusCode::NO_CONTENT, Bytes::new());
    response.headers_mut().insert(ALLOW, HeaderValue::from_static(allow));
    response
}

impl From<AuthError> for Problem {
    fn from(error: AuthError) -> Self {
        match error {
            AuthError::Rejected => {
                Problem::new(StatusCode::UNAUTHORIZED, "unauthorized", "the user name or password is missing or wrong")
            }
            AuthError::Expired => {
                Problem::new(StatusCode::UNAUTHORIZED, "unauthorized", "the credentials have expired")
            }
            AuthError::TooManyFailures { retry_after_s } => Problem {
                retry_after_s: Some(retry_after_s),
                ..Problem::new(
                    StatusCode::TOO_MANY_REQUESTS,
                    "too_many_auth_failures",
                    "too many failed authentication attempts from this address; retry later",
                )
            },
            AuthError::Busy => {
                Problem::unavailable("busy", "too many password hashes are pending on this node; retry later")
            }
            AuthError::Unavailable => {
                Problem::unavailable("accounts_unavailable", "authentication is temporarily unavailable; retry later")
            }
        }
    }
}

impl From<RouteDenial> for Problem {
    fn from(denial: RouteDenial) -> Self {
        let RouteDenial::MissingScope(scope) = denial else {
            let detail = "this call is not available to a credential that is limited to fleets";
            return Problem::new(StatusCode::FORBIDDEN, "limited_to_fleets", detail);
        };

        let detail = match scope {
            Some(Scope::Status) => "this call needs scope status, which the token lacks",
            Some(Scope::Call) => "this call needs scope call, which the token lacks",
            Some(Scope::Publish) => "this call needs scope publish, which the token lacks",
            Some(Scope::Read) => "this call needs scope read, which the token lacks",
            Some(Scope::Plan) => "this call needs scope plan, which the token lacks",
            None => "no scope allows this call; use a credential without scopes",
        };

        Problem::new(StatusCode::FORBIDDEN, "missing_scope", detail)
    }
}

impl From<QuotaRefusal> for Problem {
    fn from(refusal: QuotaRefusal) -> Self {
        match refusal {
            QuotaRefusal::OverQuota { retry_after_ms } => Problem {
                // `Retry-After` takes whole seconds (RFC 9110, 10.2.3).
                retry_after_s: Some(u32::try_from(retry_after_ms.div_ceil(1_000)).unwrap_or(u32::MAX)),
                ..Problem::new(
                    StatusCode::TOO_MANY_REQUESTS,
                    "over_quota",
                    "the instance's quota is exceeded; retry later",
                )
            },
            QuotaRefusal::NoGrant => {
                Problem::unavailable("no_quota_grant", "this node currently has no share of the instance's quota")
            }
        }
    }
}

impl From<StatusError> for Problem {
    fn from(error: StatusError) -> Self {
        match error {
            StatusError::NoQuorum => {
                Problem::unavailable("no_quorum", "timed out waiting for a quorum to confirm the read")
            }
            StatusError::Busy => Problem::unavailable("busy", "too many queries are pending on this node; retry later"),
            StatusError::NotReady => Problem::unavailable(
                "not_ready",
                "this node is starting, stopping, waiting for a restore or has no lease; /readyz has the reason",
            ),
        }
    }
}

impl From<PublishError> for Problem {
    fn from(error: PublishError) -> Self {
        match error {
            PublishError::NotAuthorized => Problem::FORBIDDEN_TOPIC,
            PublishError::Quota(refusal) => Problem::from(refusal),
            PublishError::RetainedLimit => Problem::new(
                StatusCode::TOO_MANY_REQUESTS,
                "retained_limit",
                "the limit on the number or size of retained messages is reached",
            ),
            PublishError::SpoolFull => Problem::new(
                StatusCode::TOO_MANY_REQUESTS,
                "spool_full",
                "the spool of a sink for this message is full; retry later, and see `rollcall sinks list`",
            ),
            PublishError::QueueFull => Problem::new(
                StatusCode::TOO_MANY_REQUESTS,
                "queue_full",
                "a subscriber's queue is full; retry later, and see `rollcall alarms` for the session",
            ),
            PublishError::NotServing => Problem::from(StatusError::NotReady),
            PublishError::Unavailable { may_have_happened } => Problem::not_applied(may_have_happened),
        }
    }
}

impl From<RetainError> for Problem {
    fn from(error: RetainError) -> Self {
        match error {
            RetainError::LimitReached | RetainError::TooLarge => Problem::from(PublishError::RetainedLimit),
            RetainError::Busy | RetainError::Outdated => Problem::not_applied(false),
            RetainError::Unavailable => Problem::not_applied(true),
            RetainError::NotServing => Problem::from(StatusError::NotReady),
        }
    }
}

impl From<RetainedReadError> for Problem {
    fn from(error: RetainedReadError) -> Self {
        match error {
            RetainedReadError::NoQuorum => Problem::from(StatusError::NoQuorum),
        }
    }
}

impl From<KeepAliveError> for Problem {
    fn from(error: KeepAliveError) -> Self {
        match error {
            KeepAliveError::NotConnected => Problem::NOT_CONNECTED,
            KeepAliveError::Disabled => Problem::new(
                StatusCode::CONFLICT,
                "no_keep_alive",
                "cannot change the keep-alive of a client that connected with keep-alive 0",
            ),
            KeepAliveError::LookupFailed(error) => Problem::from(error),
            KeepAliveError::Unavailable { may_have_happened } => Problem::not_applied(may_have_happened),
        }
    }
}
