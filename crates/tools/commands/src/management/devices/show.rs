//! Implements `rollcall devices show`: the identity, and then the rest of the device.

use super::{DeviceArguments, print};
use crate::{
    management::{
        Api, client_details,
        received::Received,
        table::{cells, table, time},
    },
    utc::utc,
};
use rollcall_api_model::{DeviceCredential, DeviceIdentity, DeviceReport};
use rollcall_client::http::encode_segment;
use rollcall_terminal::{
    failure::Failure,
    output::{self, printable},
};
use serde_json::json;

pub(super) fn run(device: &DeviceArguments) -> Result<(), Failure> {
    let api = Api::new(&device.api)?;
    let identity = match api.read::<Received<DeviceIdentity>>(&device.path()) {
        Ok(identity) => identity,
        Err(failure) if has_status(&failure, "403: ") || has_status(&failure, "404: ") => {
            return show_without_identity(&api, device);
        }
        Err(failure) => return Err(failure),
    };

    let report = match read_report(&api, device) {
        Ok(report) if is_known(&report.body) => report,
        Ok(_) => return print(device, &identity),
        Err(failure) => {
            print(device, &identity)?;
            output::print_stderr(format_args!("only the identity is shown: {}", failure.messages().join("; ")));
            return Ok(());
        }
    };

    if device.api.json {
        let mut object = identity.json;
        object["device"] = report.json;
        return output::json(object);
    }

    print(device, &identity)?;
    output::print(describe(&report.body))
}

/// For a device that has no identity, and for a limited credential, which may read only the report.
fn show_without_identity(api: &Api, device: &DeviceArguments) -> Result<(), Failure> {
    let report = read_report(api, device)?;
    if !is_known(&report.body) {
        return Err(Failure::new(format!("404: there is no device with the client id {:?}", device.id)));
    }

    if device.api.json {
        return output::json(json!({"client_id": device.id, "device": report.json}));
    }

    let labels: Vec<String> =
        report.body.labels.iter().map(|label| format!("{}={}", label.name, label.value)).collect();
    output::print(field("client", &device.id))?;
    output::print(field("properties", &labels.join(", ")))?;
    output::print(describe(&report.body))
}

fn read_report(api: &Api, device: &DeviceArguments) -> Result<Received<DeviceReport>, Failure> {
    api.read(&format!("devices/{}", encode_segment(&device.id)))
}

fn has_status(failure: &Failure, prefix: &str) -> bool {
    matches!(failure.messages(), [why] if why.starts_with(prefix))
}

fn is_known(report: &DeviceReport) -> bool {
    let has_certificate = report.credential.as_ref().is_some_and(|it| !it.certificates.is_empty());
    let has_traces = report.details.as_ref().is_some_and(|it| !it.refusals.is_empty() || it.session.is_some());
    report.state != "no_record" || has_certificate || has_traces
}

fn field(name: &str, value: &str) -> String {
    if value.is_empty() { String::new() } else { format!("{name:<15}{}\n", printable(value)) }
}

fn describe(report: &DeviceReport) -> String {
    let fleets = if report.retired { "none: retired until it connects".to_owned() } else { report.fleets.join(", ") };
    let credential = report.credential.as_ref().map(describe_credential).unwrap_or_default();
    let fields = [("status", status(report)), ("credential", credential), ("fleets", fleets)];
    let mut sections = vec![fields.map(|(name, value)| field(name, &value)).concat()];

    if !report.alerts.is_empty() {
        let text = table(&["raised", "kind", "rule", "fleet", "muted"], &report.alerts, |alert| {
            let muted = if alert.muted { "yes" } else { "no" };
            cells(&[&utc(alert.raised_at), &alert.kind, &alert.rule, &alert.fleet, &muted])
        });
        sections.push(format!("Open alerts\n{text}"));
    }

    if let Some(details) = &report.details {
        sections.extend(client_details::findings_section(details));
        sections.extend(client_details::history_sections(details));
    }

    if !report.unavailable.is_empty() {
        sections.push(client_details::incomplete_notice(&report.unavailable));
    }

    sections.join("\n")
}

fn status(report: &DeviceReport) -> String {
    let since = time(report.since);
    match (report.state.as_str(), &report.reason) {
        ("offline", Some(reason)) => format!("offline since {since} ({reason})"),
        (state @ ("online" | "offline"), _) => format!("{state} since {since}"),
        ("no_record", _) => "no connection is recorded".to_owned(),
        (state, _) => state.replace('_', " "),
    }
}

fn describe_credential(credential: &DeviceCredential) -> String {
    let mut parts = Vec::new();
    if credential.keys {
        parts.push("tokens signed with its keys".to_owned());
    }

    match (&credential.username, &credential.role) {
        (Some(name), Some(role)) => parts.push(format!("user {name} (role {role})")),
        (Some(name), None) if !credential.keys => parts.push(format!("user {name} (not a stored user)")),
        _ => {}
    }

    for certificate in &credential.certificates {
        let state = certificate.state.to_string().to_lowercase();
        parts.push(format!("certificate {} ({state})", certificate.id));
    }

    if parts.is_empty() { "none is known".to_owned() } else { parts.join(", ") }
}

#[cfg(test)]
mod tests {
    use super::*;
    use rollcall_api_model::{Alert, ClientDetails, Refusal, Role};

    #[test]
    fn the_report_leads_with_the_status_and_escapes_names() {
        let credential = DeviceCredential {
            username: Some("a\nb".to_owned()),
            role: Some(Role::Client.into()),
            ..DeviceCredential::default()
        };
        let text = describe(&DeviceReport {
            state: "offline".to_owned(),
            since: Some(0),
            reason: Some("connection_lost".to_owned()),
            credential: Some(credential),
            alerts: vec![Alert { rule: "down".to_owned(), ..Alert::default() }],
            ..DeviceReport::default()
        });

        assert!(text.starts_with("status         offline since 1970"), "{text}");
        assert!(
            text.contains("(connection_lost)\ncredential     user a\\u{a}b (role client)\n\nOpen alerts\n"),
            "{text}"
        );
    }

    #[test]
    fn a_rejected_client_is_shown_without_a_record() {
        let mut report = DeviceReport { state: "no_record".to_owned(), ..DeviceReport::default() };
        assert!(!is_known(&report));

        report.details = Some(ClientDetails { refusals: vec![Refusal::default()], ..ClientDetails::default() });
        assert!(is_known(&report));
    }
}
