//! The actions for CA and device certificates, which TDMQ identifies by their serial numbers.

use super::{
    ActionResult,
    context::Context,
    error::{ALREADY_EXISTS, ApiError},
    parameters::Parameters,
};
use actix_http::Method;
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

    pub(super) async fn set_state(self, context: &Context<'_>, parameters: &Parameters, state: &str) -> ActionResult {
        context.put(&self.path(context, parameters)?, &json!({ "state": state })).await.map(|_| json!({}))
    }

    pub(super) async fn delete(self, context: &Context<'_>, parameters: &Parameters) -> ActionResult {
        context.delete(&self.path(context, parameters)?).await.map(|_| json!({}))
    }
}

fn initial_state(parameters: &Parameters) -> Result<String, ApiError> {
    if parameters.optional_text("Format")?.is_some_and(|format| format != "PEM") {
        return Err(ApiError::invalid("Format must be PEM"));
    }
    Ok(parameters.optional_text("Status")?.unwrap_or_else(|| "ACTIVE".to_owned()))
}

fn serial_of(pem: &Value) -> Option<String> {
    Some(parse_uploaded_certificate(pem.as_str()?)?.certificate.serial)
}

pub(super) async fn registration_code(context: &Context<'_>, _: &Parameters) -> ActionResult {
    Ok(json!({"InstanceId": context.instance_id, "RegistrationCode": context.instance_id}))
}

pub(super) async fn register_authority(context: &Context<'_>, parameters: &Parameters) -> ActionResult {
    let body = json!({
        "certificate": parameters.text("CaCertificate")?,
        "verification_certificate": parameters.optional_text("VerificationCertificate")?,
        "state": initial_state(parameters)?,
    });
    let authority = context.create(Method::POST, "certificate-authorities", &body, ALREADY_EXISTS).await?;
    Ok(json!({"InstanceId": context.instance_id, "CaSn": serial_of(&authority["certificate"])}))
}

fn show_authority(authority: &Value) -> Value {
    let in_ms = |field: &str| authority[field].as_u64().map(|seconds| seconds.saturating_mul(1000));
    json!({
        "CaSn": serial_of(&authority["certificate"]),
        "CaCn": authority["common_name"],
        "CaCertificate": authority["certificate"],
        "Format": "PEM",
        "Status": authority["state"],
        "CreatedTime": authority["registered_at"],
        "UpdateTime": authority["changed_at"],
        "NotBeforeTime": in_ms("not_before"),
        "NotAfterTime": in_ms("not_after"),
    })
}

pub(super) async fn describe_authority(context: &Context<'_>, parameters: &Parameters) -> ActionResult {
    Ok(show_authority(&context.get(&Kind::Authority.path(context, parameters)?).await?))
}

pub(super) async fn list_authorities(context: &Context<'_>, _: &Parameters) -> ActionResult {
    let all = context.get("certificate-authorities").await?;
    Ok(
        json!({"Data": super::context::items(&all["certificate_authorities"]).iter().map(show_authority).collect::<Vec<_>>()}),
    )
}

pub(super) async fn register_device(context: &Context<'_>, parameters: &Parameters) -> ActionResult {
    let (pem, authority) = (parameters.text("DeviceCertificate")?, Kind::Authority.find(context, parameters)?);
    let signer = context.read(|state| state.access().authorities().get(&authority).map(|one| one.der.clone()))?;
    if !parse_uploaded_certificate(&pem).zip(signer).is_some_and(|(device, signer)| is_signed_by(&device.der, &signer))
    {
        let message = "DeviceCertificate must be one PEM certificate that the CA in CaSn has signed";
        return Err(ApiError::new("FailedOperation.CertificateVerificationFailed", message));
    }
    let body = json!({"certificate": pem, "client_id": parameters.optional_text("ClientId")?, "state": initial_state(parameters)?});
    let device = context.create(Method::POST, "certificates", &body, ALREADY_EXISTS).await?;
    Ok(
        json!({"InstanceId": context.instance_id, "CaSn": parameters.text("CaSn")?, "DeviceCertificateSn": device["serial"]}),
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
        "CreatedTime": device.registered_at.0,
        "UpdateTime": device.changed_at.0,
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
    let (filters, paging) =
        (parameters.filters(&["ClientId", "CaSn", "DeviceCertificateSn", "Status"])?, parameters.paging()?);
    let order: fn(&DeviceCertificate) -> u64 = match parameters.optional_text("OrderBy")?.as_deref() {
        None | Some("CREATE_TIME_DESC") => |one| !one.registered_at.0,
        Some("CREATE_TIME_ASC") => |one| one.registered_at.0,
        Some("UPDATE_TIME_DESC") => |one| !one.changed_at.0,
        Some("UPDATE_TIME_ASC") => |one| one.changed_at.0,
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
