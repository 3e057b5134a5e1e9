//! Implements `rollcall login`, `rollcall logout` and `rollcall sso`. Only the node contacts the provider, because it
//! has the client secret.

use super::{Api, Method, arguments::ManagementArguments, tokens::limits};
use crate::{context::sign_ins, utc::utc};
use clap::{Args, Subcommand};
use rollcall_api_model::{
    DeviceFlow, DeviceFlowStatus, GivenDeviceCode, GivenDeviceFlow, GivenProviderTest, ProviderTest, SignInOptions,
    SignInSession, Whoami,
};
use rollcall_client::http::encode_segment;
use rollcall_terminal::{
    failure::Failure,
    output::{self, printable},
};
use serde::{Serialize, de::DeserializeOwned};
use serde_json::json;
use std::time::{Duration, Instant};

/// Longer than all requests that a node sends to the provider for one call.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(45);
/// RFC 8628, 3.5.
const SLOW_DOWN_STEP: Duration = Duration::from_secs(5);
const APPROVAL_WAIT_S_MAX: u64 = 1800;

#[derive(Args, Debug)]
pub struct SignInArguments {
    /// The provider's name. It is needed only if there are several.
    #[arg(long, value_name = "NAME")]
    provider: Option<String>,
    #[command(flatten)]
    api: ManagementArguments,
}

#[derive(Args, Debug)]
pub struct SignOutArguments {
    #[command(flatten)]
    api: ManagementArguments,
}

#[derive(Subcommand, Debug)]
pub enum SsoCommand {
    /// Test a provider's settings from a node, and report what is wrong. Exits with 1 if a check fails.
    Test(TestArguments),
}

#[derive(Args, Debug)]
pub struct TestArguments {
    /// The provider's name.
    #[arg(value_name = "NAME", value_parser = clap::builder::NonEmptyStringValueParser::new())]
    name: String,
    /// Also check this JWT, and show its role. Prefer the environment variable: other users can read a command line.
    #[arg(long, value_name = "JWT", env = "ROLLCALL_JWT", hide_env_values = true)]
    jwt: Option<String>,
    #[command(flatten)]
    api: ManagementArguments,
}

fn connect(arguments: &ManagementArguments) -> Result<Api, Failure> {
    Api::with_timeout(arguments, REQUEST_TIMEOUT)
}

fn post<T: DeserializeOwned>(api: &Api, path: &str, body: &impl Serialize) -> Result<T, Failure> {
    let response = api.send(Method::Post, path, &[], &json!(body).to_string())?;
    serde_json::from_slice(&response).map_err(|error| Failure::new(format!("{}: {error}", api.base)))
}

fn starts_with(failure: &Failure, prefixes: &[&str]) -> bool {
    failure.messages().iter().any(|message| prefixes.iter().any(|prefix| message.starts_with(prefix)))
}

pub fn login(arguments: &SignInArguments) -> Result<(), Failure> {
    let api = Api { authorization: None, ..connect(&arguments.api)? };
    let provider = match &arguments.provider {
        Some(name) => name.clone(),
        None => only_provider(&api.read::<SignInOptions>("sign-in")?.providers)?,
    };

    let flow: DeviceFlow = post(&api, "sign-in/device-flow", &GivenDeviceFlow { provider: provider.clone() })?;
    output::print_stderr(format_args!(
        "open {} and confirm the code {}",
        printable(&flow.url),
        printable(&flow.user_code)
    ));

    let SignInSession { token, user, expires_at } = await_approval(&api, provider, flow)?;
    let signed_in = Api { authorization: Some(format!("Bearer {token}")), ..api.clone() };
    let replaced = sign_ins::token(&api.url)?;
    sign_ins::save(&api.url, Some(token))?;

    if replaced.is_some_and(|token| end_session(&api, &token).is_err()) {
        output::print_stderr("warning: the previous sign-in could not be revoked, and is valid until it expires");
    }

    let mut sentence = format!("signed in as {} with role {}", printable(&user.name), user.role);
    let mut result = json!({ "name": user.name, "role": user.role, "expires_at": expires_at });

    // The sign-in is saved, so it has succeeded even if this request fails.
    if let Ok(Whoami { scopes, fleets, .. }) = signed_in.read::<Whoami>("whoami") {
        sentence.push_str(&limits(scopes.as_deref(), fleets.as_deref()));
        result["scopes"] = json!(scopes);
        result["fleets"] = json!(fleets);
    }

    let sentence = format!("{sentence} until {}", utc(expires_at));
    output::print_result(arguments.api.json, &result, sentence)
}

fn only_provider(providers: &[String]) -> Result<String, Failure> {
    match providers {
        [only] => Ok(only.clone()),
        [] => Err(Failure::new("single sign-on is not set up: no resource in sso-providers has a client_id")),
        _ => Err(Failure::new(format!("select a provider with --provider: {}", printable(&providers.join(", "))))),
    }
}

fn await_approval(api: &Api, provider: String, flow: DeviceFlow) -> Result<SignInSession, Failure> {
    let deadline = Instant::now() + Duration::from_secs(flow.expires_in_s.min(APPROVAL_WAIT_S_MAX));
    let mut interval = Duration::from_secs(flow.interval_s.clamp(1, APPROVAL_WAIT_S_MAX));
    let code = GivenDeviceCode { provider, device_code: flow.device_code, verifier: flow.verifier };
    while Instant::now() < deadline {
        #[allow(clippy::disallowed_methods, reason = "the device flow can only be polled")]
        std::thread::sleep(interval);

        match post::<DeviceFlowStatus>(api, "sign-in/device-code", &code) {
            Ok(DeviceFlowStatus { session: Some(session), .. }) => return Ok(session),
            Ok(DeviceFlowStatus { slow_down: true, .. }) => interval += SLOW_DOWN_STEP,
            Ok(_) => {}
            Err(failure) if starts_with(&failure, &["502", "503", "request to "]) => {
                output::print_stderr(format_args!("retrying: {}", printable(&failure.messages().join("; "))));
            }
            Err(failure) => return Err(failure),
        }
    }

    Err(Failure::new("the code expired before it was confirmed; run `rollcall login` again"))
}

fn end_session(api: &Api, token: &str) -> Result<(), Failure> {
    let api = Api { authorization: Some(format!("Bearer {token}")), ..api.clone() };
    match api.delete("sign-in") {
        Err(failure) if !starts_with(&failure, &["401"]) => Err(failure),
        _ => Ok(()),
    }
}

pub fn logout(SignOutArguments { api: arguments }: &SignOutArguments) -> Result<(), Failure> {
    let api = Api::new(arguments)?;
    let Some(token) = sign_ins::token(&api.url)? else {
        let sentence = format!("not signed in to {}", api.url);
        return output::print_result(arguments.json, &json!({ "signed_out": false }), sentence);
    };

    sign_ins::save(&api.url, None)?;
    end_session(&api, &token).inspect_err(|_| {
        output::print_stderr("the token is deleted from this machine, but is valid until it expires or is revoked");
    })?;
    output::print_result(arguments.json, &json!({ "signed_out": true }), format!("signed out of {}", api.url))
}

pub fn run(SsoCommand::Test(arguments): &SsoCommand) -> Result<(), Failure> {
    let api = connect(&arguments.api)?;
    let given = GivenProviderTest { redirect_uri: format!("{}/", api.url), jwt: arguments.jwt.clone() };
    let test: ProviderTest = post(&api, &format!("sso-providers/{}/test", encode_segment(&arguments.name)), &given)?;
    let lines = test.checks.iter().map(|check| {
        let result = if check.passed { "ok" } else { "FAILED" };
        format!("{result:<7}{}: {}", printable(&check.name), printable(&check.detail))
    });

    output::print_result(arguments.api.json, &json!(test), lines.collect::<Vec<_>>().join("\n"))?;
    match test.checks.iter().all(|check| check.passed) {
        true => Ok(()),
        false => Err(Failure::new(format!("provider {:?} failed the test", arguments.name))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_provider_is_selected_only_if_there_is_no_other() {
        let names = ["a".to_owned(), "b".to_owned()];
        assert_eq!(only_provider(&names[..1]).unwrap(), "a");
        assert!(starts_with(&only_provider(&names).unwrap_err(), &["select a provider with --provider: a, b"]));
        assert!(starts_with(&only_provider(&[]).unwrap_err(), &["single sign-on is not set up"]));
    }
}
