//! Endpoints for device certificates, each of which identifies one device.

use crate::{call::Call, condition, json_body::body};
use actix_http::{Request, Response, StatusCode};
use bytes::Bytes;
use rollcall_api_model as api;
use rollcall_cluster::{CertificateState, DeviceCertificate, ManagedChange};
use rollcall_contracts::certificate_id;
use rollcall_http_gateway::{error_response::Problem, request::parameters::Parameters, response::json};
use rollcall_tls::{ListedCertificates, is_signed_by, parse_uploaded_certificate};
use std::ops::Bound::{Excluded, Unbounded};

/// The default and the maximum page size.
const PAGE_SIZES: (u64, u64) = (100, 1_000);
const PARAMETERS: &[&str] = &["after", "limit", "authority", "state"];
const UNKNOWN_PARAMETER_ERROR: &str = "unknown query parameter; valid parameters are after, limit, authority and state";
const LIMIT_ERROR: &str = "limit must be an integer from 1 to 1000";
const BODY_ERROR: &str = "the body must be {\"certificate\":\"-----BEGIN CERTIFICATE-----…\",\"client_id\":\"…\",\"state\":\"ACTIVE|INACTIVE|PENDING_ACTIVATION\"}; only certificate is required; state defaults to ACTIVE";
const STATE_BODY_ERROR: &str = "the body must be {\"state\":\"ACTIVE|INACTIVE|REVOKED\"}";

fn view(id: &str, certificate: &DeviceCertificate, listed: &ListedCertificates<'_>) -> api::Certificate {
    api::Certificate {
        id: id.to_owned(),
        serial: certificate.serial.clone(),
        common_name: certificate.common_name.clone(),
        authority: certificate.authority.clone(),
        client_id: certificate.client_id.clone(),
        state: certificate.state.into(),
        revoked_by_list: listed.contains(certificate),
        source: if certificate.just_in_time { "JITP" } else { "API" }.to_owned(),
        not_before: certificate.not_before_s,
        not_after: certificate.not_after_s,
        registered_at: certificate.registered_at.unix_ms(),
        changed_at: certificate.changed_at.unix_ms(),
    }
}

/// Lists the device certificates.
#[utoipa::path(
    get,
    path = "/api/v1/certificates",
    params(("after" = Option<String>, Query, description = "the `next` value from the previous page"), ("limit" = Option<u32>, Query, minimum = 1, maximum = 1000), ("authority" = Option<String>, Query), ("state" = Option<api::CertificateState>, Query)),
    responses((status = 200, description = "success", body = api::Certificates)),
)]
pub(crate) fn list(call: &Call<'_>) -> Result<Response<Bytes>, Problem> {
    let parameters = Parameters::parse_known(call.query.as_deref(), PARAMETERS, UNKNOWN_PARAMETER_ERROR)?;
    let limit = parameters.number("limit", 1..=PAGE_SIZES.1, LIMIT_ERROR)?.unwrap_or(PAGE_SIZES.0);
    let limit = usize::try_from(limit).unwrap_or(usize::MAX);

    let after = parameters.get("after").unwrap_or_default();
    let authority = parameters.get("authority");
    let wanted = parameters.get("state");
    let page = call.read_state(|state| {
        let all = state.access().certificates().range::<str, _>((Excluded(after), Unbounded));
        let mut following = all.filter(|(_, certificate)| {
            authority.is_none_or(|id| certificate.authority == id)
                && wanted.is_none_or(|state| certificate.state.name() == state)
        });

        let listed = ListedCertificates::new(state);
        let certificates: Vec<api::Certificate> =
            following.by_ref().take(limit).map(|(id, one)| view(id, one, &listed)).collect();
        let next = following.next().and_then(|_| certificates.last()).map(|last| last.id.clone());
        api::Certificates { certificates, next }
    })?;

    Ok(json(StatusCode::OK, &page))
}

/// Returns one device certificate.
#[utoipa::path(
    get,
    path = "/api/v1/certificates/{id}",
    params(("id" = String, Path, description = "the id of the device certificate", min_length = 1)),
    responses((status = 200, description = "success", body = api::Certificate)),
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
        let certificate = state.access().certificates().get(id)?;
        Some((certificate.tag(), view(id, certificate, &ListedCertificates::new(state))))
    })?;

    let (tag, certificate) = found.ok_or(Problem::NO_SUCH_CERTIFICATE)?;
    Ok(condition::json_with_etag(request, status, tag, &certificate))
}

/// Registers a device certificate.
#[utoipa::path(
    post,
    path = "/api/v1/certificates",
    params(("If-Match" = Option<String>, Header, description = "apply only if the object has this ETag; * matches any existing object"), ("If-None-Match" = Option<String>, Header, description = "* to apply only if the object does not exist yet")),
    request_body = api::GivenCertificate,
    responses((status = 200, description = "already registered", body = api::Certificate), (status = 201, description = "created", body = api::Certificate), (status = 204, description = "valid, in a dry run")),
)]
pub(crate) async fn register(call: &Call<'_>, request: &mut Request) -> Result<Response<Bytes>, Problem> {
    let only_if = condition::from_request(request)?;
    let given: api::GivenCertificate = body(request, BODY_ERROR).await?;
    let wrong = |detail| Problem::invalid("invalid_certificate", detail);
    let read = parse_uploaded_certificate(&given.certificate)
        .ok_or(wrong("certificate must be exactly one X.509 certificate in PEM format"))?;

    let state = given.state.map_or(CertificateState::Active, CertificateState::from);
    if state == CertificateState::Revoked {
        return Err(wrong("cannot register a certificate as REVOKED; register it first, then revoke it"));
    }

    if given.client_id.as_ref().is_some_and(|id| rollcall_types::ClientId::new(id).is_err()) {
        return Err(wrong("client_id is not a valid client id"));
    }

    let known: Vec<(String, Vec<u8>)> = call.read_state(|state| {
        let all = state.access().authorities().iter();
        all.map(|(id, authority)| (id.clone(), authority.der.clone())).collect()
    })?;

    let signer = known.into_iter().find(|(_, authority)| is_signed_by(&read.der, authority));
    let (authority, _) = signer.ok_or(wrong(
        "the certificate is not signed by a registered certificate authority; register the authority first",
    ))?;
    if given.dry_run {
        return Ok(condition::no_content());
    }

    let id = certificate_id(&read.certificate.fingerprint);
    let mut certificate = DeviceCertificate {
        serial: read.certificate.serial.clone(),
        common_name: read.certificate.fields.common_name.as_deref().unwrap_or_default().to_owned(),
        authority,
        client_id: given.client_id,
        state,
        just_in_time: false,
        not_before_s: read.certificate.not_before_s,
        not_after_s: read.certificate.not_after_s,
        registered_at: Default::default(),
        changed_at: Default::default(),
    };

    // This also closes its connections behind a proxy, where only the name is known.
    if call.read_state(|state| ListedCertificates::new(state).contains(&certificate))? {
        certificate.state = CertificateState::Inactive;
    }

    let exists = call.read_state(|state| state.access().certificates().contains_key(&id))?;
    let change = ManagedChange::RegisterCertificate { id: id.clone(), certificate: Box::new(certificate) };
    call.submit_change(only_if, change).await?;
    object_response(call, request, if exists { StatusCode::OK } else { StatusCode::CREATED }, &id)
}

/// Sets the state of a device certificate. Deactivating or revoking it closes the connections that depend on it.
#[utoipa::path(
    put,
    path = "/api/v1/certificates/{id}",
    params(("id" = String, Path, description = "the id of the device certificate", min_length = 1), ("If-Match" = Option<String>, Header, description = "apply only if the object has this ETag; * matches any existing object"), ("If-None-Match" = Option<String>, Header, description = "* to apply only if the object does not exist yet")),
    request_body = api::GivenCertificateState,
    responses((status = 200, description = "success", body = api::Certificate)),
)]
pub(crate) async fn set_state(call: &Call<'_>, request: &mut Request, id: String) -> Result<Response<Bytes>, Problem> {
    let only_if = condition::from_request(request)?;
    let api::GivenCertificateState { state } = body(request, STATE_BODY_ERROR).await?;
    let state = CertificateState::from(state);
    if state == CertificateState::PendingActivation {
        return Err(Problem::bad_json(STATE_BODY_ERROR));
    }

    call.submit_change(only_if, ManagedChange::SetCertificateState { id: id.clone(), state }).await?;
    object_response(call, request, StatusCode::OK, &id)
}

/// Deletes a device certificate.
#[utoipa::path(
    delete,
    path = "/api/v1/certificates/{id}",
    params(("id" = String, Path, description = "the id of the device certificate", min_length = 1), ("If-Match" = Option<String>, Header, description = "apply only if the object has this ETag; * matches any existing object"), ("If-None-Match" = Option<String>, Header, description = "* to apply only if the object does not exist yet")),
    responses((status = 204, description = "success")),
)]
pub(crate) async fn delete(call: &Call<'_>, request: &mut Request, id: String) -> Result<Response<Bytes>, Problem> {
    let only_if = condition::from_request(request)?;
    call.submit_change(only_if, ManagedChange::DeleteCertificate { id }).await?;
    Ok(condition::no_content())
}
