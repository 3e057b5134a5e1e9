//! Decides which address a command connects to, and with which credentials. Flags and environment variables take
//! precedence over the context, and saved credentials go only to the context's own address.

use super::{
    sign_ins,
    store::{Context, Store},
};
use crate::port::Port;
use clap::Args;
use rollcall_client::http::basic;
use rollcall_terminal::{account::AccountArguments, failure::Failure, output};
use std::{
    env,
    ffi::OsString,
    path::{Path, PathBuf},
};

const CA_FILE_VARIABLE: &str = "ROLLCALL_CA_FILE";
const TOKEN_VARIABLE: &str = "ROLLCALL_TOKEN";

#[derive(Args, Debug)]
pub(crate) struct LoginArguments {
    #[command(flatten)]
    account: AccountArguments,
    /// Use this saved context instead of the current one.
    #[arg(long, value_name = "NAME", env = "ROLLCALL_CONTEXT")]
    context: Option<String>,
}

#[derive(Args, Debug)]
pub(crate) struct HttpLoginArguments {
    #[command(flatten)]
    login: LoginArguments,
    /// API token, used instead of a user. Prefer the environment variable: other users can read a command line.
    #[arg(long, value_name = "TOKEN", env = TOKEN_VARIABLE, hide_env_values = true)]
    token: Option<String>,
    /// PEM file with the certificate authorities to trust for HTTPS, instead of the public ones. By default the
    /// context's.
    #[arg(long, value_name = "FILE", env = CA_FILE_VARIABLE)]
    ca_file: Option<OsString>,
}

/// An address with the credentials that may be sent to it. It has no `Debug`, because it holds secrets.
pub(crate) struct Target {
    pub(crate) url: String,
    pub(crate) ca_file: Option<PathBuf>,
    pub(crate) user: Option<String>,
    pub(crate) password: Option<String>,
    token: Option<String>,
}

/// The values of flags and environment variables.
#[derive(Default)]
struct Given {
    ca_file: Option<PathBuf>,
    url: Option<String>,
    user: Option<String>,
    password: Option<String>,
    token: Option<String>,
}

/// Returns true if the value is not from the environment variable.
fn is_flag(value: Option<&str>, variable: &str) -> bool {
    value.is_some() && value != env::var(variable).ok().as_deref()
}

impl LoginArguments {
    fn has_user_flag(&self) -> bool {
        is_flag(self.account.user.as_deref(), "ROLLCALL_USER")
    }

    pub(crate) fn target(&self, port: Port, url: Option<&str>, ca_file: Option<&Path>) -> Result<Target, Failure> {
        // Other commands prefer the token, so a user would take this command's rights for those of the token.
        if !self.has_user_flag() && env::var(TOKEN_VARIABLE).is_ok_and(|token| !token.trim().is_empty()) {
            output::print_stderr(format_args!(
                "warning: {TOKEN_VARIABLE} is ignored, because a token cannot log in over MQTT"
            ));
        }

        // The flag of `pub` and `sub` has a variable of its own, which takes precedence.
        let general = env::var_os(CA_FILE_VARIABLE).filter(|file| !file.is_empty()).map(PathBuf::from);
        self.resolve(port, url, None, ca_file.map(Path::to_path_buf).or(general))
    }

    fn resolve(
        &self,
        port: Port,
        url: Option<&str>,
        token: Option<&str>,
        ca_file: Option<PathBuf>,
    ) -> Result<Target, Failure> {
        let mut given =
            Given { ca_file, url: url.map(str::to_owned), token: token.map(str::to_owned), ..Given::default() };

        if token.is_none() && self.account.user.is_some() {
            given.password = self.account.read_password()?;
            given.user.clone_from(&self.account.user);
        }

        // A command that names everything does not depend on the file, so a damaged file cannot stop it.
        if let Some(url) = url
            && self.context.is_none()
            && (given.token.is_some() || given.password.is_some())
        {
            given.ca_file = given.ca_file.or_else(|| saved_ca_file(port, url));
            return combine(port, given, None);
        }

        let store = Store::load()?;
        let name = self.context.as_deref().filter(|name| !name.is_empty()).or(store.current.as_deref());
        let context = name.map(|name| store.get(name)).transpose()?;
        if context.is_some() && given.token.is_none() && given.user.is_none() {
            given.password = self.account.read_password()?;
        }

        let has_credentials = given.token.is_some() || given.user.is_some() || given.password.is_some();
        let mut target = combine(port, given, name.zip(context))?;
        if !has_credentials
            && let Some(admin_url) = admin_url(port, &target.url, context)
            && let Some(token) = sign_ins::token(admin_url)?
        {
            target.token = Some(token);
        }

        let is_paired = context.is_some() && admin_url(port, &target.url, context).is_some();
        if port == Port::Data && !has_credentials && !is_paired && target.authorization().is_none() {
            target.token = sign_ins::token_for_host(&target.url)?;
        }

        Ok(target)
    }
}

impl HttpLoginArguments {
    /// An empty value counts as none, as it does for the token.
    pub(crate) fn ca_file(&self) -> Option<PathBuf> {
        self.ca_file.as_ref().filter(|file| !file.is_empty()).map(PathBuf::from)
    }

    pub(crate) fn target(&self, port: Port, url: Option<&str>) -> Result<Target, Failure> {
        // `--user` takes precedence over a token in the environment, as any flag does over a variable.
        let prefers_user = self.login.has_user_flag() && !is_flag(self.token.as_deref(), TOKEN_VARIABLE);
        let token = self.token.as_deref().map(str::trim).filter(|token| !token.is_empty() && !prefers_user);
        self.login.resolve(port, url, token, self.ca_file())
    }
}

impl Target {
    /// Returns the value of the `Authorization` header, or `None` without credentials.
    pub(crate) fn authorization(&self) -> Option<String> {
        match &self.token {
            Some(token) => Some(format!("Bearer {token}")),
            None => Some(basic(self.user.as_deref()?, self.password.as_deref().unwrap_or_default())),
        }
    }
}

/// Returns the admin address whose sign-in may be sent to `url`.
fn admin_url<'a>(port: Port, url: &'a str, context: Option<&'a Context>) -> Option<&'a str> {
    match (port, context) {
        (Port::Admin, _) => Some(url),
        (Port::Data, Some(context)) if context.has_url(port, url) => context.url(Port::Admin),
        (Port::Data, None) if url == port.default_url() => Some(Port::Admin.default_url()),
        _ => None,
    }
}

/// Returns the CA file of the current context, if that is readable and has this TLS address.
fn saved_ca_file(port: Port, url: &str) -> Option<PathBuf> {
    if !url.starts_with("https://") && !url.starts_with("mqtts://") {
        return None;
    }
    let store = Store::load().ok()?;
    let context = store.contexts.get(store.current.as_ref()?).filter(|context| context.has_url(port, url))?;
    context.ca_file.as_ref().map(PathBuf::from)
}

fn combine(port: Port, given: Given, context: Option<(&str, &Context)>) -> Result<Target, Failure> {
    let Given { ca_file, url, user, password, token } = given;
    let url = match (url, context) {
        (Some(url), _) => url,
        (None, None) => port.default_url().to_owned(),
        // The default address may belong to a different cluster than the one that the user selected.
        (None, Some((name, context))) => context.url(port).map(str::to_owned).ok_or_else(|| {
            let option = port.context_option();
            format!("context {name:?} has no address for this command; use --url, or `rollcall context set {name} {option} URL`")
        })?,
    };

    let mut target = Target { url, ca_file, user, password, token };
    let Some((_, saved)) = context.filter(|(_, context)| context.has_url(port, &target.url)) else {
        return Ok(target);
    };

    target.ca_file = target.ca_file.or_else(|| saved.ca_file.as_ref().map(PathBuf::from));
    if target.token.is_none() && target.user.is_none() && target.password.is_none() && port != Port::Mqtt {
        target.token.clone_from(&saved.token);
    }

    if target.user.is_none() || target.user == saved.user {
        target.user.clone_from(&saved.user);
        target.password = target.password.or_else(|| saved.password.clone());
    }

    Ok(target)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn some(text: &str) -> Option<String> {
        Some(text.to_owned())
    }

    fn saved() -> Context {
        let admin_url = some("https://a:1");
        let mqtt_url = some("mqtt://a:2");
        Context { admin_url, mqtt_url, user: some("u"), password: some("p"), ..Context::default() }
    }

    fn authorization(given: Given, context: &Context) -> Option<String> {
        combine(Port::Admin, given, Some(("c", context))).unwrap().authorization()
    }

    #[test]
    fn saved_credentials_go_only_to_the_saved_address() {
        for context in [saved(), Context { token: some("t"), ..saved() }] {
            assert!(authorization(Given::default(), &context).is_some());
            assert!(authorization(Given { url: some("https://a:1/"), ..Given::default() }, &context).is_some());
            for other in ["http://a:1", "https://a:11", "https://b:1", "https://a:1@b", "https://a:1/x"] {
                assert_eq!(authorization(Given { url: some(other), ..Given::default() }, &context), None, "{other}");
            }
        }
    }

    #[test]
    fn a_sign_in_goes_only_to_the_data_port_of_its_cluster() {
        let context = Context { data_url: some("https://a:3"), ..saved() };
        assert_eq!(admin_url(Port::Data, "https://a:3", Some(&context)), Some("https://a:1"));
        assert_eq!(admin_url(Port::Data, "https://b:3", Some(&context)), None);
        assert_eq!(admin_url(Port::Data, "https://b:3", None), None);
    }

    #[test]
    fn given_credentials_take_precedence() {
        let context = Context { token: some("t"), ..saved() };
        let with = |given| authorization(given, &context).unwrap();
        assert_eq!(with(Given::default()), "Bearer t");
        assert_eq!(with(Given { token: some("x"), ..Given::default() }), "Bearer x");
        assert_eq!(with(Given { user: some("u"), ..Given::default() }), basic("u", "p"));
        assert_eq!(with(Given { user: some("other"), ..Given::default() }), basic("other", ""));
        assert_eq!(with(Given { password: some("x"), ..Given::default() }), basic("u", "x"));
    }

    #[test]
    fn the_default_address_applies_only_without_a_context() {
        let target = combine(Port::Data, Given::default(), None).unwrap();
        assert_eq!((target.url.as_str(), target.authorization()), ("http://127.0.0.1:8080", None));
        let failure = combine(Port::Data, Given::default(), Some(("c", &saved()))).err().unwrap();
        assert!(failure.messages()[0].contains("--data-url"));
    }
}
