//! Dry-run authorization: reports which rule would allow or deny a request.

use crate::{
    access::policies::{policy_error_detail, with_invalid_value},
    call::Call,
    json_body::body,
    schemas::{AclEntry, ActionName, RoleName},
};
use actix_http::{Request, Response, StatusCode};
use bytes::Bytes;
use rollcall_cluster::{AclClaim, Action, CertificateFields, CredentialRules, Role};
use rollcall_contracts::{Account, AccountOrigin, PermissionRequest, Role as AccountRole};
use rollcall_http_gateway::{error_response::Problem, response::json};
use rollcall_types::{QoS, check_topic_filter, check_topic_name};
use serde::{Deserialize, Serialize};
use std::{
    net::{IpAddr, Ipv4Addr},
    sync::Arc,
};
use utoipa::ToSchema;

const BODY_ERROR: &str = "the body must be {\"action\":\"connect|pub|sub\",\"topic\":…,\"client_id\":…,\"username\":…,\"role\":…,\"ip\":…,\"qos\":0,\"retain\":false,\"superuser\":false,\"certificate\":{\"common_name\":…},\"acl\":[…]}; pub and sub require topic and client_id";

#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct GivenQuestion {
    #[schema(value_type = ActionName)]
    action: Action,
    #[serde(default)]
    topic: Option<String>,
    #[serde(default)]
    client_id: Option<String>,
    #[serde(default)]
    username: String,
    #[serde(default)]
    #[schema(value_type = Option<RoleName>)]
    role: Option<Role>,
    #[serde(default)]
    #[schema(value_type = Option<String>)]
    ip: Option<IpAddr>,
    #[serde(default)]
    qos: u8,
    #[serde(default)]
    retain: bool,
    #[serde(default)]
    superuser: bool,
    #[serde(default)]
    certificate: Option<GivenCertificate>,
    #[serde(default)]
    #[schema(value_type = Option<Vec<AclEntry>>)]
    acl: Option<Vec<AclClaim>>,
}

#[derive(Deserialize, Default, ToSchema)]
#[serde(deny_unknown_fields, default)]
struct GivenCertificate {
    common_name: Option<Box<str>>,
    country: Option<Box<str>>,
    organization: Option<Box<str>>,
    organizational_unit: Option<Box<str>>,
    state: Option<Box<str>>,
    serial_number: Option<Box<str>>,
}

#[derive(Serialize, ToSchema)]
struct Explained {
    allowed: bool,
    decided_by: &'static str,
    rule: Option<String>,
    /// Whether a stored user has this name. If not, the user can connect only through another authenticator.
    stored_user: bool,
}

/// Evaluates a hypothetical request and returns the authorization decision and the rule that made it.
#[utoipa::path(
    post,
    path = "/api/v1/policies/explain",
    request_body = GivenQuestion,
    responses((status = 200, description = "success", body = Explained)),
)]
pub(crate) async fn explain(call: &Call<'_>, request: &mut Request) -> Result<Response<Bytes>, Problem> {
    let given: GivenQuestion = body(request, BODY_ERROR).await?;
    let topic = given.topic.as_deref().unwrap_or_default();
    if given.action != Action::Connect && (topic.is_empty() || given.client_id.is_none()) {
        return Err(Problem::bad_json(BODY_ERROR));
    }
    let topic_is_right = match given.action {
        Action::Connect => true,
        Action::Pub => check_topic_name(topic).is_ok(),
        Action::Sub => check_topic_filter(topic).is_ok(),
    };
    if !topic_is_right {
        return Err(Problem::bad_topic(
            "invalid topic: pub requires a topic name without wildcards, and sub requires a valid topic filter",
        ));
    }
    let qos = match given.qos {
        0 => QoS::AtMostOnce,
        1 => QoS::AtLeastOnce,
        2 => QoS::ExactlyOnce,
        _ => return Err(Problem::bad_json(BODY_ERROR)),
    };
    let own_rules = given.acl.as_deref().map(CredentialRules::from_claims).transpose();
    let own_rules = own_rules.map_err(|error| {
        with_invalid_value(request, &error, Problem::invalid("invalid_acl", policy_error_detail(&error)))
    })?;
    // The role defaults to that of the stored user with this name.
    let stored = call.read_state(|state| state.user(&given.username).map(|user| user.role))?;
    // An empty user name stands for a client without credentials, as elsewhere in the API.
    let origin = if given.username.is_empty() { AccountOrigin::Anonymous } else { AccountOrigin::External };
    let account = Account {
        origin,
        superuser: given.superuser,
        own_rules: own_rules.map(Arc::new),
        certificate: given.certificate.map(|fields| Arc::new(fields.into())),
        ..Account::new(given.username, account_role(given.role.or(stored).unwrap_or_default()))
    };
    let asked = PermissionRequest {
        action: given.action,
        client_id: given.client_id.as_deref(),
        resource: topic,
        qos,
        retain: given.retain,
        source: given.ip.unwrap_or(Ipv4Addr::LOCALHOST.into()),
    };
    let explanation = call.deps.admission.explain(&account, &asked);
    let explained = Explained {
        allowed: explanation.allowed,
        decided_by: explanation.decided_by,
        rule: explanation.rule,
        stored_user: stored.is_some(),
    };
    Ok(json(StatusCode::OK, &explained))
}

fn account_role(role: Role) -> AccountRole {
    match role {
        Role::Client => AccountRole::Client,
        Role::Viewer => AccountRole::Viewer,
        Role::Operator => AccountRole::Operator,
        Role::Admin => AccountRole::Admin,
    }
}

impl From<GivenCertificate> for CertificateFields {
    fn from(given: GivenCertificate) -> Self {
        CertificateFields {
            common_name: given.common_name,
            country: given.country,
            organization: given.organization,
            organizational_unit: given.organizational_unit,
            state: given.state,
            serial_number: given.serial_number,
        }
    }
}
