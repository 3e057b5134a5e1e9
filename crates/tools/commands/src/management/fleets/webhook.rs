//! The options and requests that connect an alert rule to a webhook.

use super::definition::{NameArguments, RULES, Stored};
use crate::management::{Api, CONNECTION_TEST_TIMEOUT, Method, resources::print_warnings};
use clap::{Args, ValueEnum};
use rollcall_api_model::{
    AlertSetup, AlertWebhooks, Consent, GivenAlertSetup, GivenWebhook, RECORDS_DISCARDED, WebhookFormat,
};
use rollcall_terminal::{
    failure::Failure,
    output::{self, printable},
};
use serde_json::{Value, json};
use std::{collections::BTreeMap, path::Path};

#[derive(Args, Debug)]
pub(super) struct WebhookArguments {
    /// Post the alerts to this URL. A new or changed webhook must accept a test notification, or nothing is stored.
    #[arg(long, value_name = "URL")]
    webhook: Option<String>,
    /// A header for the webhook, as `Name: value`; can be repeated. For secrets, prefer `@FILE` with one header per line.
    #[arg(long, value_name = "HEADER", requires = "webhook")]
    header: Vec<String>,
    /// The body that the webhook's receiver expects. A new webhook gets `json`, and an existing one keeps its format.
    #[arg(long, value_name = "FORMAT", requires = "webhook")]
    webhook_format: Option<Format>,
    /// The integration key for the format `pagerduty`. To keep it out of the shell's history, write `@FILE`.
    #[arg(long, value_name = "KEY", requires = "webhook")]
    routing_key: Option<String>,
    /// Store the webhook without a test notification.
    #[arg(long, requires = "webhook")]
    no_test: bool,
    /// Remove the rule's webhook, which is otherwise kept.
    #[arg(long, conflicts_with_all = ["webhook", "header", "no_test"])]
    no_webhook: bool,
    /// With `--no-webhook`, also delete the notifications that the webhook has not delivered.
    #[arg(long, requires = "no_webhook")]
    discard_records: bool,
}

#[derive(Clone, Copy, Debug, ValueEnum)]
enum Format {
    Json,
    Slack,
    Teams,
    Pagerduty,
}

impl From<Format> for WebhookFormat {
    fn from(format: Format) -> Self {
        match format {
            Format::Json => WebhookFormat::Json,
            Format::Slack => WebhookFormat::Slack,
            Format::Teams => WebhookFormat::Teams,
            Format::Pagerduty => WebhookFormat::Pagerduty,
        }
    }
}

impl WebhookArguments {
    /// A manifest can store a webhook without an alert rule, and a new rule must not post to its URL unnoticed.
    pub(super) fn reject_leftover(&self, node: &Api, name: &str, stored: &Stored) -> Result<(), Failure> {
        if self.webhook.is_some() || self.no_webhook || !stored.value.is_null() {
            return Ok(());
        }

        // A token that is limited to fleets cannot read this list.
        let Ok(AlertWebhooks { webhooks }) = node.read("alert-webhooks") else { return Ok(()) };
        if webhooks.iter().any(|one| one.rule == name) {
            let advice = "add --webhook URL, or --no-webhook to remove it";
            return Err(Failure::new(format!("the webhook of a removed alert rule {name:?} still exists; {advice}")));
        }

        Ok(())
    }

    pub(super) fn consent(&self) -> Consent {
        Consent::default().accepting(RECORDS_DISCARDED, self.discard_records)
    }

    /// Returns the request without its rule, or `None` if only the rule changes.
    pub(super) fn setup(&self, fleet: Option<Value>) -> Result<Option<GivenAlertSetup>, Failure> {
        let headers = Some(read_headers(&self.header).map_err(Failure::new)?).filter(|all| !all.is_empty());
        let routing_key = self.routing_key.as_deref().map(read_routing_key).transpose().map_err(Failure::new)?;
        let format = self.webhook_format.map(WebhookFormat::from);
        let skip_test = self.no_test;
        let webhook = self.webhook.clone().map(|url| GivenWebhook { url, headers, skip_test, format, routing_key });

        let is_needed = fleet.is_some() || webhook.is_some() || self.no_webhook;
        Ok(is_needed.then_some(GivenAlertSetup { rule: Value::Null, fleet, webhook, remove_webhook: self.no_webhook }))
    }
}

fn read_routing_key(option: &str) -> Result<String, String> {
    let Some(file) = option.strip_prefix('@') else { return Ok(option.to_owned()) };
    let text = rollcall_text_files::read_secret_file(Path::new(file))
        .map_err(|error| format!("cannot read the routing key from {}: {error}", printable(file)))?;
    Ok(text.trim().to_owned())
}

/// Unlike those of clap, these errors do not quote a header, which may be a secret.
fn read_headers(options: &[String]) -> Result<BTreeMap<String, String>, String> {
    let mut headers = BTreeMap::new();
    for option in options {
        let text = match option.strip_prefix('@') {
            Some(file) => rollcall_text_files::read_secret_file(Path::new(file))
                .map_err(|error| format!("cannot read headers from {}: {error}", printable(file)))?,
            None => option.clone(),
        };

        for line in text.lines().filter(|line| !line.trim().is_empty()) {
            let header = line.split_once(':').filter(|(_, value)| !value.trim().is_empty());
            let (name, value) =
                header.ok_or("--header: write each header as `Name: value`, or name a file as `@FILE`")?;
            if headers.insert(name.trim().to_ascii_lowercase(), value.trim().to_owned()).is_some() {
                return Err("--header: two headers have the same name".to_owned());
            }
        }
    }

    // The sink sets this header itself.
    if let Some(value) = headers.remove("content-type")
        && !value.split(';').next().unwrap_or_default().trim().eq_ignore_ascii_case("application/json")
    {
        return Err("--header: notifications are JSON, so Content-Type can only be application/json".to_owned());
    }

    Ok(headers)
}

/// The node's errors name the fields of a sink, but this command has options instead.
fn with_options(failure: &Failure) -> Failure {
    let reword = |message: &String| {
        if message.contains("the test notification failed") {
            return format!("{message}; add --no-test to store the webhook without a test");
        }

        message
            .replace("use the fields username and password", "use --header 'Authorization: Basic BASE64'")
            .replace("422: url:", "422: --webhook:")
            .replace("422: routing_key:", "422: --routing-key:")
            .replace("422: headers:", "422: --header:")
    };

    Failure::from_messages(failure.messages().iter().map(reword).collect::<Vec<String>>())
}

pub(super) fn set_up(
    node: &Api,
    rule: &NameArguments,
    (stored, mut setup): (&Stored, GivenAlertSetup),
    consent: &Consent,
    dry_run: bool,
) -> Result<(), Failure> {
    if let Some(fields) = setup.rule.as_object_mut() {
        fields.retain(|_, value| !value.is_null());
    }

    let path = format!("{}/setup", RULES.path_of(&rule.name));
    let body = json!(setup).to_string();
    if dry_run {
        node.dry_run_put(&rule.api, &path, &stored.condition(), &body).map_err(|failure| with_options(&failure))?;
        if !rule.api.json && (setup.webhook.is_some() || setup.remove_webhook) {
            // The URL is not repeated, because it may contain a secret.
            let effect = if setup.remove_webhook {
                "have no webhook"
            } else {
                "post to the URL of --webhook, which was not tested"
            };
            output::print_stderr(format_args!("note: alert rule {} would {effect}", printable(&rule.name)));
        }

        return Ok(());
    }

    let response = node.send(Method::Put, &consent.add_to(&path), &stored.condition(), &body);
    let response = response.map_err(|failure| with_options(&failure))?;
    let AlertSetup { tested, warnings } =
        serde_json::from_slice(&response).map_err(|error| Failure::new(format!("unexpected response: {error}")))?;
    print_warnings(None, &warnings);

    let test = if tested { ", and its webhook accepted a test notification" } else { "" };
    let sentence = format!("alert rule {} is stored{test}", printable(&rule.name));
    output::print_result(rule.api.json, &json!({"name": rule.name, "tested": tested, "warnings": warnings}), sentence)
}

pub(super) fn send_test(NameArguments { name, api }: &NameArguments) -> Result<(), Failure> {
    let path = format!("{}/test", RULES.path_of(name));
    Api::streaming(api, CONNECTION_TEST_TIMEOUT)?.send(Method::Post, &path, &[], "")?;
    output::print_result(api.json, &json!({"name": name, "tested": true}), "the webhook accepted a test notification")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn headers_come_from_options_and_files_and_no_error_quotes_them() {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(file.path(), "\u{feff}A: Bearer x\r\n\r\nB:2\r\n").unwrap();
        let headers = read_headers(&[format!("@{}", file.path().display()), "C: file:key".to_owned()]).unwrap();
        assert_eq!(json!(headers), json!({"a": "Bearer x", "b": "2", "c": "file:key"}));
        for option in ["Bearer secret", "secret:", "A: secret\na: secret"] {
            assert!(!read_headers(&[option.to_owned()]).unwrap_err().contains("secret"), "{option}");
        }
    }

    #[test]
    fn a_file_needs_an_at_sign_and_the_content_type_must_be_json() {
        assert!(read_headers(&["headers.txt".to_owned()]).unwrap_err().contains("@FILE"));
        assert!(read_headers(&["Content-Type: application/json; charset=utf-8".to_owned()]).unwrap().is_empty());
        assert!(read_headers(&["Content-Type: text/xml".to_owned()]).is_err());
    }
}
