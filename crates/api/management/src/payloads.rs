//! Decides which stored payloads a caller may read. Every response with a stored message is built here.
//!
//! Operators and administrators read all payloads, and scoped credentials none. A viewer reads those that it could
//! subscribe to, so the same policies decide on every port.

use actix_http::StatusCode;
use rollcall_api_model as api;
use rollcall_contracts::{Account, Admission, PermissionRequest, Role, SourceAddress};
use rollcall_http_gateway::{
    error_response::Problem, message_json::message_response, request::visibility::ASSIGNED_CLIENT_ID,
};
use rollcall_types::Message;
use std::sync::Arc;

const HIDDEN_ERROR: &str = "the text is hidden, because it may quote a payload; reading it needs role operator or a \
    policy that allows sub on #, and no scopes";
const HIDDEN_FROM_CONDITION: Problem = Problem::new(
    StatusCode::FORBIDDEN,
    "not_authorized",
    "where can test payloads, so it needs role operator or a policy that allows sub on the filter in topic",
);
/// The broker writes the messages under these roots, and role `viewer` reads the same data through other routes.
const EVENT_ROOTS: [&str; 2] = ["$events/", "$rollcall-alerts/"];

#[derive(Clone)]
pub(crate) struct PayloadAccess {
    admission: Arc<dyn Admission>,
    account: Arc<Account>,
    source: SourceAddress,
}

impl PayloadAccess {
    pub(crate) fn new(admission: Arc<dyn Admission>, account: Arc<Account>, source: SourceAddress) -> Self {
        PayloadAccess { admission, account, source }
    }

    /// Returns true if the caller may read the payloads of a topic, or of all topics that a filter matches.
    pub(crate) fn allows(&self, filter: &str) -> bool {
        if self.account.restriction.scopes.is_some() {
            return false;
        }

        let subscription = PermissionRequest::subscribe(ASSIGNED_CLIENT_ID, filter, self.source);
        self.account.role >= Role::Operator
            || EVENT_ROOTS.iter().any(|root| filter.starts_with(root))
            || self.admission.is_action_allowed(&self.account, &subscription)
    }

    pub(crate) fn allows_all(&self) -> bool {
        self.allows("#")
    }

    /// A search reveals a payload bit by bit, even if its results hide it.
    pub(crate) fn require_for_condition(&self, filter: &str) -> Result<(), Problem> {
        if self.allows(filter) { Ok(()) } else { Err(HIDDEN_FROM_CONDITION) }
    }

    pub(crate) fn show(&self, message: Message) -> api::Message {
        if self.allows(&message.topic) { message_response(message) } else { without_payload(message) }
    }

    /// Returns an error of a rule, sink or source, which may quote a message of any topic.
    pub(crate) fn show_error(&self, text: String) -> String {
        if self.allows_all() { text } else { HIDDEN_ERROR.to_owned() }
    }
}

/// Also omits the properties in which an application can put its own data.
pub(crate) fn without_payload(mut message: Message) -> api::Message {
    message.payload.clear();
    message.properties.correlation_data = None;
    message.properties.user.clear();

    api::Message { payload: None, payload_hidden: true, ..message_response(message) }
}
