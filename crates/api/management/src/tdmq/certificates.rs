//! The actions for CA and device certificates, which TDMQ identifies by their serial numbers.

use super::{
    ActionResult,
    context::{Context, decode},
    draft::{Draft, set_field},
    error::{ALREADY_EXISTS, ApiError},
    parameters::Parameters,
};
use actix_http::Method;
use rollcall_api_model as api;
use rollcall_cluster::{ClusterState, DeviceCertificate};
use rollcall_tls::{is_signed_by, parse_der_certificate, parse_uploaded_certificate};
use serde_json::{Value, json};
use std::collections::BTreeMap;

/// Serial numbers by the id of their CA.
type Serials = BTreeMap<String, String>;

#[derive(Clone, Copy)]
pub(super) enum Kind {
    Authority,
    Device,
}

/// Compares hexadecimal numbers, which tools print in either case, with colons or with leading zeros.
fn is_same_serial(stored: &str, given: &str) -> bool {
    let given = given.bytes().filter(|digit| *digit != b':').skip_while(|digit| *digit == b'0');
    stored.trim_start_matches('0').bytes().eq(given.map(|digit| digit.to_ascii_lowercase()))
}

fn authority_serials(state: &ClusterState) -> Serials {
    let all = state.access().authorities().iter();
    all.filter_map(|(id, authority)| Some((id.clone(), parse_der_certificate(&authority.der)?.serial))).collect()
}

impl Kind {
    /// Returns the id of the certificate that the parameters name by its serial number or its id.
    fn find(self, context: &Context<'_>, parameters: &Parameters) -> Result<String, ApiError> {
        let (parameter, not_found) = match self {
            Kind::Authority => ("CaSn", "ResourceNotFound.Ca"),
            Kind::Device => ("DeviceCertificateSn", "ResourceNotFound.Certificate"),
        };

        let given = parameters.text(parameter)?;
        let matching = |id: &String, serial: &str| (*id == given || is_same_serial(serial, &given)).then(|| id.clone());
        let ids: Vec<String> = context.read(|state| match self {
            Kind::Authority => {
                authority_serials(state).iter().filter_map(|(id, serial)| matching(id, serial)).collect()
            }
            Kind::Device => {
                state.access().certificates().iter().filter_map(|(id, one)| matching(id, &one.serial)).collect()
            }
        })?;

        match &ids[..] {
            [id] => Ok(id.clone()),
            [] => Err(ApiError::new(not_found, format!("no certificate has the serial number {given:?}"))),
            _ => Err(ApiError::invalid(format!(
                "several certificates have this {parameter}; pass one of their ids: {}",
                ids.join(", ")
            ))),
        }
    }

    fn path(self, context: &Context<'_>, parameters: &Parameters) -> Result<String, ApiError> {
        let id = self.find(context, parameters)?;
        Ok(match self {
            Kind::Authority => format!("certificate-authorities/{id}"),
            Kind::Device => format!("certificates/{id}"),
        })
    }

    pub(super) async fn delete(self, context: &Context<'_>, parameters: &Parameters) -> ActionResult {
        context.delete(&self.path(context, parameters)?).await.map(|_| json!({}))
    }
}

pub(super) async fn set_authority_state(
    context: &Context<'_>,
    parameters: &Parameters,
    state: api::AuthorityState,
) -> ActionResult {
    context
        .put(&Kind::Authority.path(context, parameters)?, &api::GivenAuthorityState { state })
        .await
        .map(|_| json!({}))
}

pub(super) async fn set_device_state(
    context: &Context<'_>,
    parameters: &Parameters,
    state: api::CertificateState,
) -> ActionResult {
    context
        .put(&Kind::Device.path(context, parameters)?, &api::GivenCertificateState { state })
        .await
        .map(|_| json!({}))
}

/// Without a state, a certificate is registered as active.
fn initial_state(parameters: &Parameters) -> Result<Option<Value>, ApiError> {
    if parameters.optional_text("Format")?.is_some_and(|format| format != "PEM") {
        return Err(ApiError::invalid("Format must be PEM"));
    }
    Ok(parameters.optional_text("Status")?.map(Value::String))
}

fn serial_of(pem: &str) -> Option<String> {
    Some(parse_uploaded_certificate(pem)?.certificate.serial)
}

pub(super) async fn registration_code(context: &Context<'_>, _: &Parameters) -> ActionResult {
    Ok(json!({"InstanceId": context.instance_id, "RegistrationCode": context.instance_id}))
}

pub(super) async fn register_authority(context: &Context<'_>, parameters: &Parameters) -> ActionResult {
    let mut body = Draft::new(api::GivenAuthority {
        certificate: parameters.text("CaCertificate")?,
        verification_certificate: parameters.optional_text("VerificationCertificate")?,
        ..Default::default()
    });
    set_field!(body.state, initial_state(parameters)?);

    let authority: api::CertificateAuthority =
        decode(&context.create(Method::POST, "certificate-authorities", &body, ALREADY_EXISTS).await?)?;
    Ok(json!({"InstanceId": context.instance_id, "CaSn": serial_of(&authority.certificate)}))
}

fn show_authority(authority: &api::CertificateAuthority) -> Value {
    json!({
        "CaSn": serial_of(&authority.certificate),
        "CaCn": authority.common_name,
        "CaCertificate": authority.certificate,
        "Format": "PEM",
        "Status": authority.state,
        "CreatedTime": authority.registered_at,
        "UpdateTime": authority.changed_at,
        "NotBeforeTime": authority.not_before.saturating_mul(1000),
        "NotAfterTime": authority.not_after.saturating_mul(1000),
    })
}

pub(super) async fn describe_authority(context: &Context<'_>, parameters: &Parameters) -> ActionResult {
    Ok(show_authority(&context.get::<api::CertificateAuthority>(&Kind::Authority.path(context, parameters)?).await?))
}

pub(super) async fn list_authorities(context: &Context<'_>, _: &Parameters) -> ActionResult {
    let all: api::Authorities = context.get("certificate-authorities").await?;
    Ok(json!({"Data": all.certificate_authorities.iter().map(show_authority).collect::<Vec<_>>()}))
}

pub(super) async fn register_device(context: &Context<'_>, parameters: &Parameters) -> ActionResult {
    let pem = parameters.text("DeviceCertificate")?;
    let authority = Kind::Authority.find(context, parameters)?;
    let signer = context.read(|state| state.access().authorities().get(&authority).map(|one| one.der.clone()))?;
    if !parse_uploaded_certificate(&pem).zip(signer).is_some_and(|(device, signer)| is_signed_by(&device.der, &signer))
    {
        let message = "DeviceCertificate must be one PEM certificate that the CA in CaSn has signed";
        return Err(ApiError::new("FailedOperation.CertificateVerificationFailed", message));
    }

    let client_id = parameters.optional_text("ClientId")?;
    let mut body = Draft::new(api::GivenCertificate { certificate: pem, client_id, ..Default::default() });
    set_field!(body.state, initial_state(parameters)?);

    let device: api::Certificate = decode(&context.create(Method::POST, "certificates", &body, ALREADY_EXISTS).await?)?;
    Ok(
        json!({"InstanceId": context.instance_id, "CaSn": parameters.text("CaSn")?, "DeviceCertificateSn": device.serial}),
    )
}

fn show_device(device: &DeviceCertificate, serials: &Serials) -> Value {
    json!({
        "DeviceCertificateSn": device.serial,
        "DeviceCertificateCn": device.common_name,
        "CaSn": serials.get(&device.authority),
        "ClientId": device.client_id.as_deref().unwrap_or_default(),
        "Format": "PEM",
        "Status": device.state.name(),
        "CertificateSource": if device.just_in_time { "JITP" } else { "API" },
        "CreatedTime": device.registered_at.unix_ms(),
        "UpdateTime": device.changed_at.unix_ms(),
        "NotBeforeTime": device.not_before_s.saturating_mul(1000),
        "NotAfterTime": device.not_after_s.saturating_mul(1000),
    })
}

pub(super) async fn describe_device(context: &Context<'_>, parameters: &Parameters) -> ActionResult {
    let id = Kind::Device.find(context, parameters)?;
    let shown =
        context.read(|state| Some(show_device(state.access().certificates().get(&id)?, &authority_serials(state))))?;
    Ok(shown.ok_or(rollcall_http_gateway::error_response::Problem::NO_SUCH_CERTIFICATE)?)
}

pub(super) async fn list_devices(context: &Context<'_>, parameters: &Parameters) -> ActionResult {
    let filters = parameters.filters(&["ClientId", "CaSn", "DeviceCertificateSn", "Status"])?;
    let paging = parameters.paging()?;
    let order: fn(&DeviceCertificate) -> u64 = match parameters.optional_text("OrderBy")?.as_deref() {
        None | Some("CREATE_TIME_DESC") => |one| !one.registered_at.unix_ms(),
        Some("CREATE_TIME_ASC") => |one| one.registered_at.unix_ms(),
        Some("UPDATE_TIME_DESC") => |one| !one.changed_at.unix_ms(),
        Some("UPDATE_TIME_ASC") => |one| one.changed_at.unix_ms(),
        Some(_) => {
            return Err(ApiError::invalid("OrderBy must be CREATE_TIME or UPDATE_TIME, followed by _ASC or _DESC"));
        }
    };

    context.read(|state| {
        let serials = authority_serials(state);
        let passes = |one: &&DeviceCertificate| {
            filters.accept(|name, value| match name {
                "ClientId" => one.client_id.as_deref() == Some(value),
                "CaSn" => serials.get(&one.authority).is_some_and(|serial| is_same_serial(serial, value)),
                "DeviceCertificateSn" => is_same_serial(&one.serial, value),
                _ => one.state.name() == value,
            })
        };

        let mut devices: Vec<_> = state.access().certificates().values().filter(passes).collect();
        devices.sort_by_key(|one| order(one));
        paging.page(devices, |one| show_device(one, &serials))
    })
}
