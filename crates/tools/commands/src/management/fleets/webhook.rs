//! The options and requests that connect an alert rule to a webhook.

use super::definition::{NameArguments, RULES};
use crate::management::{Api, CONNECTION_TEST_TIMEOUT, Method, findings::dry_run_put, resources::print_warnings};
use clap::Args;
use rollcall_api_model::{AlertSetup, GivenAlertSetup, GivenWebhook};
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
    /// Store the webhook without a test notification.
    #[arg(long, requires = "webhook")]
    no_test: bool,
    /// Remove the rule's webhook, which is otherwise kept.
    #[arg(long, conflicts_with_all = ["webhook", "header", "no_test"])]
    no_webhook: bool,
}

impl WebhookArguments {
    /// Returns `None` if only the rule changes, which nodes of earlier releases can do too.
    pub(super) fn setup(&self, rule: Value, fleet: Option<Value>) -> Result<Option<GivenAlertSetup>, Failure> {
        let headers = Some(read_headers(&self.header).map_err(Failure::new)?).filter(|all| !all.is_empty());
        let webhook = self.webhook.clone().map(|url| GivenWebhook { url, headers, skip_test: self.no_test });
        let is_needed = fleet.is_some() || webhook.is_some() || self.no_webhook;
        Ok(is_needed.then_some(GivenAlertSetup { rule, fleet, webhook, remove_webhook: self.no_webhook }))
    }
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
            let (name, value) = header.ok_or("--header: write each header as `Name: value`")?;
            if headers.insert(name.trim().to_ascii_lowercase(), value.trim().to_owned()).is_some() {
                return Err("--header: two headers have the same name".to_owned());
            }
        }
    }
    Ok(headers)
}

pub(super) fn set_up(rule: &NameArguments, mut setup: GivenAlertSetup, dry_run: bool) -> Result<(), Failure> {
    if let Some(fields) = setup.rule.as_object_mut() {
        fields.retain(|_, value| !value.is_null());
    }
    let (path, body) = (format!("{}/setup", RULES.path_of(&rule.name)), json!(setup).to_string());
    if dry_run {
        return dry_run_put(&rule.api, &path, &[], &body);
    }
    let response = Api::streaming(&rule.api, CONNECTION_TEST_TIMEOUT)?.send(Method::Put, &path, &[], &body)?;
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
}
