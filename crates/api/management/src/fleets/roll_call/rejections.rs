//! The last rejected connect of each client id and user, from the nodes' lists of rejections.

use crate::{call::Call, node_names::NodeNames};
use rollcall_api_model::LastRejection;
use rollcall_contracts::{RefusalQuery, RefusalRecord, RefusedAction};
use rollcall_http_gateway::error_response::Problem;
use rollcall_types::ClientId;
use std::{collections::BTreeMap, sync::Arc};

/// A roll call uses only this many of the newest records.
const RECORDS_MAX: usize = 50_000;
/// It follows from other rejections, which say more.
const THROTTLED: &str = "too_many_failures";
const WRONG_LOGIN: &str = "wrong user name or password";

/// Returns the reason for a rejected password login of this user.
type LoginReason<'a> = &'a dyn Fn(&str) -> &'static str;

#[derive(Default)]
pub(super) struct Rejections {
    pub(super) by_client: BTreeMap<ClientId, LastRejection>,
    pub(super) by_user: BTreeMap<String, LastRejection>,
    pub(super) unanswered: Vec<String>,
}

impl Rejections {
    pub(super) async fn read(call: &Call<'_>) -> Result<Self, Problem> {
        let lists = Arc::clone(&call.deps.refusals);
        let access = Arc::clone(&call.deps.access);
        let has_other_authenticators = call.deps.authenticators.iter().any(|entry| entry.authenticator.is_some());
        let is_limited = call.restriction().fleets.is_some();

        let search = async move {
            let found = lists.refusals(&RefusalQuery { limit: RECORDS_MAX, ..RefusalQuery::default() }).await;
            let of_login = |username: &str| {
                // A credential that is limited to fleets must not learn which users exist.
                let mut is_stored = None;
                if !is_limited {
                    access.inspect_state(&mut |state| is_stored = Some(state.user(username).is_some()));
                }

                login_reason(is_stored, has_other_authenticators)
            };

            (Rejections::of(found.refusals.iter().map(|(_, record)| record), &of_login), found.unresponsive_nodes)
        };

        let (rejections, unresponsive) = call.worker.scan_fleets(search).await?;
        Ok(Rejections { unanswered: NodeNames::new(call).missing(&unresponsive), ..rejections })
    }

    /// The records must be sorted newest first.
    fn of<'a>(records: impl Iterator<Item = &'a RefusalRecord>, of_login: LoginReason<'_>) -> Self {
        let mut found = Rejections::default();
        for record in records.filter(|record| is_rejected_connect(record)) {
            let refusal = &record.refusal;
            if let Some(client_id) = refusal.client_id.as_deref().and_then(|text| ClientId::new(text).ok()) {
                note(&mut found.by_client, client_id, record, of_login);
            }
            if let Some(user) = &refusal.username {
                note(&mut found.by_user, user.clone(), record, of_login);
            }
        }

        found
    }

    pub(super) fn times(&self) -> BTreeMap<ClientId, u64> {
        self.by_client.iter().map(|(client_id, rejection)| (client_id.clone(), rejection.at)).collect()
    }
}

fn is_rejected_connect(RefusalRecord { refusal, detail }: &RefusalRecord) -> bool {
    // A denied will rejects the CONNECT that carries it.
    refusal.cause == "refused" || (detail.action == RefusedAction::Connect && refusal.cause != "sign_in")
}

/// Keeps the newest rejection, but with the cause of an earlier one if it only says that the client was throttled.
fn note<K: Ord>(
    rejections: &mut BTreeMap<K, LastRejection>,
    key: K,
    record: &RefusalRecord,
    of_login: LoginReason<'_>,
) {
    let code = &record.detail.code;
    let describe = |at| LastRejection { at, code: code.clone(), reason: reason(record, of_login) };

    let known = rejections.entry(key).or_insert_with(|| describe(record.refusal.at_ms));
    if known.code == THROTTLED {
        *known = describe(known.at);
    }
}

/// Never quotes `why`, which can name policies and other devices.
fn reason(record: &RefusalRecord, of_login: LoginReason<'_>) -> String {
    let code = record.detail.code.as_str();
    let why = &record.refusal.why;

    let reason = match code {
        "bad_credentials" if why.contains("expired") => "expired credentials",
        "bad_credentials" if why.contains("password") && !why.contains("token") => {
            record.refusal.username.as_deref().map_or(WRONG_LOGIN, of_login)
        }
        "bad_credentials" => "invalid credentials",
        "other_account" => "client id of another user",
        THROTTLED => "too many failed logins",
        "flapping" => "connects too often",
        "session_storage_full" => "session storage full",
        "busy" | "memory" | "open_files" => "node overloaded",
        _ => return code.replace('_', " "),
    };

    reason.to_owned()
}

/// The rejection itself does not say whether the user exists. `is_stored` is `None` if that is not known.
fn login_reason(is_stored: Option<bool>, has_other_authenticators: bool) -> &'static str {
    match is_stored {
        Some(true) => "wrong password",
        Some(false) if !has_other_authenticators => "unknown user",
        _ => WRONG_LOGIN,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use rollcall_contracts::{Refusal, RefusalDetail};

    fn record(client_id: &str, at_ms: u64, code: &str, why: &str) -> RefusalRecord {
        let refusal = Refusal {
            at_ms,
            times: 1,
            address: String::new(),
            client_id: Some(client_id.to_owned()),
            username: Some(format!("user-{client_id}")),
            cause: "refused".to_owned(),
            why: why.to_owned(),
        };

        RefusalRecord { refusal, detail: RefusalDetail { code: code.to_owned(), ..RefusalDetail::default() } }
    }

    #[test]
    fn the_newest_rejection_counts_unless_it_is_only_throttling() {
        let records = [
            record("a", 9, THROTTLED, "too many failed authentications"),
            record("b", 8, "not_authorized", "not authorized: policy \"secret\" denies connecting"),
            record("a", 7, "bad_credentials", "user name or password wrong"),
            record("b", 6, "bad_credentials", "user name or password wrong"),
            record("c", 5, "bad_credentials", "token expired 4 s ago"),
            record("d", 4, "bad_credentials", "the token is for another client id, \"secret\""),
        ];

        let found = Rejections::of(records.iter(), &|_| "wrong password");
        let reasons: Vec<_> = found.by_client.values().map(|last| (last.at, last.reason.as_str())).collect();
        assert_eq!(
            reasons,
            [(9, "wrong password"), (8, "not authorized"), (5, "expired credentials"), (4, "invalid credentials")]
        );
        assert_eq!(found.by_user["user-a"], found.by_client["a"]);
    }

    #[test]
    fn a_user_is_unknown_only_if_no_other_authenticator_can_know_it() {
        assert_eq!(login_reason(Some(true), true), "wrong password");
        assert_eq!(login_reason(Some(false), false), "unknown user");
        assert_eq!(login_reason(Some(false), true), WRONG_LOGIN);
        assert_eq!(login_reason(None, false), WRONG_LOGIN);
    }

    #[test]
    fn a_denied_publish_is_no_rejected_connect() {
        let mut denied = record("a", 1, "publish_denied", "denied");
        denied.refusal.cause = "publish_denied".to_owned();
        denied.detail.action = RefusedAction::Publish;
        assert!(Rejections::of([denied].iter(), &|_| WRONG_LOGIN).by_client.is_empty());
    }
}
