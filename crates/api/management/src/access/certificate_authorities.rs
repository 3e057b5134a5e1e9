//! Endpoints for the certificate authorities that sign device certificates.

use crate::{
    call::Call,
    condition,
    json_body::{body, with_cause},
};
use actix_http::{Request, Response, StatusCode};
use bytes::Bytes;
use rollcall_api_model as api;
use rollcall_cluster::{Authority, ClusterState, ManagedChange};
use rollcall_contracts::certificate_id;
use rollcall_http_gateway::{error_response::Problem, response::json};
use rollcall_text_files::encode_pem;
use rollcall_tls::{
    ListReach, ListedCertificates, check_authority, is_authority_listed, is_signed_by, issuer_id,
    parse_uploaded_certificate,
};

const BODY_ERROR: &str = "the body must be {\"certificate\":\"-----BEGIN CERTIFICATE-----…\",\"verification_certificate\":\"…\",\"state\":\"ACTIVE|INACTIVE\"}; only certificate is required; state defaults to ACTIVE";
const VERIFICATION_ERROR: &str = "the verification certificate must be signed by this authority, and its common name must be the cluster id \
 from GET /api/v1/cluster";
const STATE_BODY_ERROR: &str = "the body must be {\"state\":\"ACTIVE|INACTIVE\"}";
const LISTED: Problem = Problem::new(
    StatusCode::CONFLICT,
    "certificate_revoked",
    "a stored revocation list revokes this CA, so none of its devices could log in; use its replacement",
);
const SIGNS_LIST: Problem = Problem::new(
    StatusCode::CONFLICT,
    "authority_in_use",
    "without this CA, its revocation list would miss devices; deactivate the CA instead, or remove the list first",
);

fn view(id: &str, authority: &Authority, listed: &ListedCertificates<'_>) -> api::CertificateAuthority {
    api::CertificateAuthority {
        id: id.to_owned(),
        common_name: authority.common_name.clone(),
        state: if authority.active { api::AuthorityState::Active.into() } else { api::AuthorityState::Inactive.into() },
        revoked_by_list: listed.contains_authority(id),
        not_before: authority.not_before_s,
        not_after: authority.not_after_s,
        registered_at: authority.registered_at.unix_ms(),
        changed_at: authority.changed_at.unix_ms(),
        certificate: encode_pem("CERTIFICATE", &authority.der),
    }
}

/// Lists the certificate authorities.
#[utoipa::path(
    get,
    path = "/api/v1/certificate-authorities",
    responses((status = 200, description = "success", body = api::Authorities)),
)]
pub(crate) fn list(call: &Call<'_>) -> Result<Response<Bytes>, Problem> {
    let certificate_authorities = call.read_state(|state| {
        let listed = ListedCertificates::new(state);
        state.access().authorities().iter().map(|(id, authority)| view(id, authority, &listed)).collect()
    })?;

    Ok(json(StatusCode::OK, &api::Authorities { certificate_authorities }))
}

/// Returns one certificate authority.
#[utoipa::path(
    get,
    path = "/api/v1/certificate-authorities/{id}",
    params(("id" = String, Path, description = "the id of the certificate authority", min_length = 1)),
    responses((status = 200, description = "success", body = api::CertificateAuthority)),
)]
pub(crate) fn get(call: &Call<'_>, request: &Request, id: &str) -> Result<Response<Bytes>, Problem> {
    object_response(call, request, StatusCode::OK, id)
}

fn object_response(
    call: &Call<'_>,
    request: &Request,
    status: StatusCode,
    id: &str,
) -> Result<Response<Bytes>, Problem> {
    let found = call.read_state(|state| {
        let authority = state.access().authorities().get(id)?;
        Some((authority.tag(), view(id, authority, &ListedCertificates::new(state))))
    })?;

    let (tag, authority) = found.ok_or(Problem::NO_SUCH_AUTHORITY)?;
    Ok(condition::json_with_etag(request, status, tag, &authority))
}

/// Registers a certificate authority.
#[utoipa::path(
    post,
    path = "/api/v1/certificate-authorities",
    params(("If-Match" = Option<String>, Header, description = "apply only if the object has this ETag; * matches any existing object"), ("If-None-Match" = Option<String>, Header, description = "* to apply only if the object does not exist yet")),
    request_body = api::GivenAuthority,
    responses((status = 200, description = "already registered", body = api::CertificateAuthority), (status = 201, description = "created", body = api::CertificateAuthority)),
)]
pub(crate) async fn register(call: &Call<'_>, request: &mut Request) -> Result<Response<Bytes>, Problem> {
    let only_if = condition::from_request(request)?;
    let given: api::GivenAuthority = body(request, BODY_ERROR).await?;

    let wrong = |detail| Problem::invalid("invalid_certificate", detail);
    let read = parse_uploaded_certificate(&given.certificate)
        .ok_or(wrong("certificate must be exactly one X.509 certificate in PEM format"))?;
    if !read.is_authority {
        return Err(wrong(
            "the certificate is not a CA certificate: its basic constraints do not allow signing certificates",
        ));
    }

    check_authority(&read.der).map_err(|cause| with_cause(request, wrong("the CA was not registered"), &cause))?;
    if matches!(given.state, api::AuthorityState::Active) {
        reject_if_listed(call, &read.der)?;
    }

    if let Some(proof) = &given.verification_certificate {
        let cluster = call.read_state(|state| state.settings().map(|facts| facts.cluster_id.clone()))?;
        let proof = parse_uploaded_certificate(proof).filter(|proof| is_signed_by(&proof.der, &read.der));
        let named = proof.and_then(|proof| proof.certificate.fields.common_name.as_deref().map(str::to_owned));
        if named.is_none() || named != cluster {
            return Err(wrong(VERIFICATION_ERROR));
        }
    }

    let id = certificate_id(&read.certificate.fingerprint);
    let authority = Authority {
        der: read.der,
        common_name: read.certificate.fields.common_name.as_deref().unwrap_or_default().to_owned(),
        active: matches!(given.state, api::AuthorityState::Active),
        not_before_s: read.certificate.not_before_s,
        not_after_s: read.certificate.not_after_s,
        registered_at: Default::default(),
        changed_at: Default::default(),
    };

    let exists = call.read_state(|state| state.access().authorities().contains_key(&id))?;
    call.submit_change(only_if, ManagedChange::RegisterAuthority { id: id.clone(), authority: Box::new(authority) })
        .await?;
    object_response(call, request, if exists { StatusCode::OK } else { StatusCode::CREATED }, &id)
}

fn reject_if_listed(call: &Call<'_>, der: &[u8]) -> Result<(), Problem> {
    if call.read_state(|state| is_authority_listed(state, der))? { Err(LISTED) } else { Ok(()) }
}

/// Sets the state of a certificate authority. Deactivating it closes the connections that depend on it.
#[utoipa::path(
    put,
    path = "/api/v1/certificate-authorities/{id}",
    params(("id" = String, Path, description = "the id of the certificate authority", min_length = 1), ("If-Match" = Option<String>, Header, description = "apply only if the object has this ETag; * matches any existing object"), ("If-None-Match" = Option<String>, Header, description = "* to apply only if the object does not exist yet")),
    request_body = api::GivenAuthorityState,
    responses((status = 200, description = "success", body = api::CertificateAuthority)),
)]
pub(crate) async fn set_state(call: &Call<'_>, request: &mut Request, id: String) -> Result<Response<Bytes>, Problem> {
    let only_if = condition::from_request(request)?;
    let given: api::GivenAuthorityState = body(request, STATE_BODY_ERROR).await?;
    let active = matches!(given.state, api::AuthorityState::Active);
    if active && let Some(stored) = call.read_state(|state| state.access().authorities().get(&id).cloned())? {
        reject_if_listed(call, &stored.der)?;
    }

    call.submit_change(only_if, ManagedChange::SetAuthorityActive { id: id.clone(), active }).await?;
    object_response(call, request, StatusCode::OK, &id)
}

/// Deletes a certificate authority.
#[utoipa::path(
    delete,
    path = "/api/v1/certificate-authorities/{id}",
    params(("id" = String, Path, description = "the id of the certificate authority", min_length = 1), ("If-Match" = Option<String>, Header, description = "apply only if the object has this ETag; * matches any existing object"), ("If-None-Match" = Option<String>, Header, description = "* to apply only if the object does not exist yet")),
    responses((status = 204, description = "success")),
)]
pub(crate) async fn delete(call: &Call<'_>, request: &mut Request, id: String) -> Result<Response<Bytes>, Problem> {
    let only_if = condition::from_request(request)?;

    let in_files = call.deps.access.listener_trust().authorities;
    if call.read_state(|state| is_needed_by_list(state, &id, &in_files))? {
        return Err(SIGNS_LIST);
    }

    call.submit_change(only_if, ManagedChange::DeleteAuthority { id }).await?;
    Ok(condition::no_content())
}

/// Returns true if a list of this CA would miss devices without it.
fn is_needed_by_list(state: &ClusterState, id: &str, in_files: &[Vec<u8>]) -> bool {
    let authorities = state.access().authorities();
    let issuer = authorities.get(id).and_then(|authority| issuer_id(&authority.der));

    let others = authorities.iter().filter(|(other, _)| *other != id).map(|(_, other)| other.der.clone());
    let remaining: Vec<Vec<u8>> = others.chain(in_files.iter().cloned()).collect();

    let mut lists = state.revocation_lists().iter().filter(|list| Some(list.issuer) == issuer);
    lists.any(|list| list.serials.count() > 0 && ListReach::new(list, &remaining).needs_signer())
}
