//! Implements `rollcall context`, which saves the addresses of a cluster and the credentials for them.

pub(crate) mod sign_ins;
mod store;
mod target;

pub(crate) use target::{HttpLoginArguments, LoginArguments, Target};

use crate::{mqtt_address::Address, port::Port};
use clap::{Args, Subcommand};
use rollcall_outbound_tls::ClientTls;
use rollcall_terminal::{failure::Failure, output};
use rollcall_text_files::SecretFile;
use serde_json::{Value, json};
use std::path::{Path, PathBuf};
use store::{Context, Store};

const HEADER: [&str; 7] = ["context", "current", "admin", "data", "mqtt", "user", "secrets"];

#[derive(Subcommand, Debug)]
pub enum ContextCommand {
    /// Create or change a context. The first one becomes the current context.
    ///
    /// Omitted options keep their values, and an empty value removes one. A new context without any address gets the
    /// default addresses on loopback.
    Set(Box<SetArguments>),
    /// Select the current context.
    Use(NameArguments),
    /// List the contexts; secrets are never shown.
    List(FormatArguments),
    /// Show one context; secrets are never shown.
    Show(ShowArguments),
    /// Remove a context with its credentials.
    Remove(NameArguments),
}

#[derive(Args, Debug)]
pub struct FormatArguments {
    /// Print JSON, one object per line.
    #[arg(long)]
    json: bool,
}

#[derive(Args, Debug)]
pub struct NameArguments {
    /// The context's name.
    #[arg(value_name = "NAME", value_parser = clap::builder::NonEmptyStringValueParser::new())]
    name: String,
    #[command(flatten)]
    format: FormatArguments,
}

#[derive(Args, Debug)]
pub struct ShowArguments {
    /// The context's name; by default the current context.
    #[arg(value_name = "NAME", env = "ROLLCALL_CONTEXT")]
    name: Option<String>,
    #[command(flatten)]
    format: FormatArguments,
}

#[derive(Args, Debug)]
pub struct SetArguments {
    #[command(flatten)]
    context: NameArguments,
    /// A node's admin address, for management commands.
    #[arg(long, value_name = "URL")]
    admin_url: Option<String>,
    /// A node's HTTP address, for `status` and `watch`.
    #[arg(long, value_name = "URL")]
    data_url: Option<String>,
    /// A node's MQTT address, for `pub` and `sub`.
    #[arg(long, value_name = "URL")]
    mqtt_url: Option<String>,
    /// PEM file with the certificate authorities to trust for these addresses, instead of the public ones. Its path is
    /// saved.
    #[arg(long, value_name = "FILE")]
    ca_file: Option<String>,
    /// User name. Changing it removes the saved password.
    #[arg(long, value_name = "NAME")]
    user: Option<String>,
    /// Password. Prefer `--password-file`: other users can read a command line.
    #[arg(long, value_name = "PASSWORD")]
    password: Option<String>,
    /// File from which the password is copied.
    #[arg(long, value_name = "FILE", conflicts_with = "password")]
    password_file: Option<PathBuf>,
    /// API token, used instead of the user except by `pub` and `sub`. Prefer `--token-file`.
    #[arg(long, value_name = "TOKEN")]
    token: Option<String>,
    /// File from which the API token is copied.
    #[arg(long, value_name = "FILE", conflicts_with = "token")]
    token_file: Option<PathBuf>,
}

pub fn run(command: &ContextCommand) -> Result<(), Failure> {
    let mut store = Store::load()?;
    let (NameArguments { name, format }, result) = match command {
        ContextCommand::List(format) => return print(&store, store.contexts.iter(), format),
        ContextCommand::Show(ShowArguments { name, format }) => {
            let name = name.as_ref().or(store.current.as_ref());
            let name =
                name.ok_or_else(|| Failure::new("there is no current context; see `rollcall context --help`"))?;
            return print(&store, [(name, store.get(name)?)].into_iter(), format);
        }
        ContextCommand::Set(arguments) => {
            let name = &arguments.context.name;
            let context = changed(store.contexts.get(name), arguments)?;
            if store.contexts.is_empty() {
                store.current = Some(name.clone());
            }

            store.contexts.insert(name.clone(), context);
            (&arguments.context, "saved")
        }
        ContextCommand::Use(arguments) => {
            store.get(&arguments.name)?;
            store.current = Some(arguments.name.clone());
            (arguments, "selected")
        }
        ContextCommand::Remove(arguments) => {
            store.get(&arguments.name)?;
            store.contexts.remove(&arguments.name);
            store.current.take_if(|current| *current == arguments.name);
            (arguments, "removed")
        }
    };

    store.save()?;
    let current = store.current.as_deref().map_or("none".into(), output::printable);
    let sentence = format!("context {} is {result}; current context: {current}", output::printable(name));
    output::print_result(format.json, &json!({ "name": name, result: true, "current": store.current }), sentence)
}

/// Returns the context with the given options applied.
fn changed(before: Option<&Context>, arguments: &SetArguments) -> Result<Context, Failure> {
    let mut context = before.cloned().unwrap_or_default();
    let set = |field: &mut Option<String>, value: Option<String>| {
        if let Some(value) = value {
            *field = Some(value).filter(|value| !value.is_empty());
        }
    };

    let urls = [
        (Port::Admin, &mut context.admin_url, &arguments.admin_url),
        (Port::Data, &mut context.data_url, &arguments.data_url),
        (Port::Mqtt, &mut context.mqtt_url, &arguments.mqtt_url),
    ];

    let needs_defaults = before.is_none() && urls.iter().all(|(.., url)| url.is_none());
    for (port, field, url) in urls {
        if let Some(url) = url.as_deref().filter(|url| !url.is_empty()) {
            check_url(port, url).map_err(|why| format!("{}: {why}", port.context_option()))?;
        }
        set(field, if needs_defaults { Some(port.default_url().to_owned()) } else { url.clone() });
    }

    set(&mut context.ca_file, arguments.ca_file.as_deref().map(checked_ca_file).transpose()?);
    if arguments.user.is_some() && arguments.user != context.user {
        context.password = None;
    }

    set(&mut context.user, arguments.user.clone());
    set(&mut context.password, secret(arguments.password.as_deref(), arguments.password_file.as_deref())?);
    set(&mut context.token, secret(arguments.token.as_deref(), arguments.token_file.as_deref())?);

    if context.password.is_some() && context.user.is_none() {
        return Err(Failure::new("a password needs a user; add --user"));
    }

    Ok(context)
}

/// Returns the absolute path of a valid CA file. Links are not resolved, because a rotation may replace them.
fn checked_ca_file(file: &str) -> Result<String, String> {
    if file.is_empty() {
        return Ok(String::new());
    }
    ClientTls::from_ca_file("--ca-file", Some(Path::new(file)))?;
    let path = std::path::absolute(file).map_err(|error| format!("cannot use --ca-file {file}: {error}"))?;
    path.into_os_string().into_string().map_err(|_| format!("cannot save --ca-file {file}: its path is not UTF-8"))
}

fn check_url(port: Port, url: &str) -> Result<(), String> {
    match port {
        Port::Mqtt => Address::parse(url).map(drop),
        // Addresses are printed, so they must not hold a secret.
        _ if url.contains('@') => Err("the address must not contain credentials; use --user".to_owned()),
        _ if url.contains(',') => Err("a context holds one address per port".to_owned()),
        _ if url.starts_with("http://") || url.starts_with("https://") => Ok(()),
        _ => Err(format!("the address must begin with http:// or https://, not {url:?}")),
    }
}

fn secret(value: Option<&str>, file: Option<&Path>) -> Result<Option<String>, Failure> {
    let Some(file) = file else { return Ok(value.map(str::to_owned)) };
    Ok(Some(
        SecretFile::open(file)
            .and_then(|file| file.without_last_line_ending())
            .map_err(|reason| format!("cannot read {}: {reason}", file.display()))?,
    ))
}

fn print<'a>(
    store: &Store,
    contexts: impl Iterator<Item = (&'a String, &'a Context)>,
    format: &FormatArguments,
) -> Result<(), Failure> {
    let described = contexts.map(|(name, context)| {
        let mut described = json!({
            "name": name,
            "current": store.current.as_ref() == Some(name),
            "admin_url": context.admin_url,
            "data_url": context.data_url,
            "mqtt_url": context.mqtt_url,
            "user": context.user,
            "has_password": context.password.is_some(),
            "has_token": context.token.is_some(),
        });

        if let Some(file) = &context.ca_file {
            described["ca_file"] = file.as_str().into();
        }

        described
    });

    let described: Vec<Value> = described.collect();
    if format.json {
        return described.iter().try_for_each(output::json);
    }

    let mut header = HEADER.to_vec();
    let mut rows = described.iter().map(row).collect::<Vec<_>>();
    if described.iter().any(|context| context["ca_file"].is_string()) {
        header.push("ca file");
        for (cells, context) in rows.iter_mut().zip(&described) {
            cells.push(context["ca_file"].as_str().unwrap_or("-").to_owned());
        }
    }

    output::print(output::table(&header, &rows, &mut Vec::new(), true))
}

fn row(context: &Value) -> Vec<String> {
    let text = |name: &str| context[name].as_str().unwrap_or("-");
    let secrets = match (context["has_password"] == true, context["has_token"] == true) {
        (true, true) => "password, token",
        (true, false) => "password",
        (false, true) => "token",
        (false, false) => "-",
    };

    let current = if context["current"] == true { "yes" } else { "no" };
    let cells = [text("name"), current, text("admin_url"), text("data_url"), text("mqtt_url"), text("user"), secrets];
    cells.map(str::to_owned).into()
}
