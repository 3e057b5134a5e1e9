//! Implements `rollcall devices`, which manages device identities.

mod decommission;
mod file;
mod sheet;
mod show;
pub(super) mod transfer;

use super::{
    Api, Method, arguments::ManagementArguments, consent, findings::print_warnings, listing::Listing,
    received::Received,
};
use crate::utc::utc;
use clap::{Args, Subcommand, ValueEnum};
use decommission::DecommissionArguments;
use rollcall_api_model::{
    CONFIRM_ALL, DRY_RUN_PREFIX, DeviceIdentities, DeviceIdentity, GivenIdentity, KeyName, UserProperty,
};
use rollcall_client::http::encode_segment;
use rollcall_terminal::{
    failure::Failure,
    output::{self, printable},
};
use serde_json::json;
use transfer::{ExportArguments, ImportArguments};

const HEADER: [&str; 4] = ["client", "state", "created", "properties"];

#[derive(Subcommand, Debug)]
pub enum DevicesCommand {
    /// List device identities, without their keys.
    List(ListArguments),
    /// Show a device's identity, status, credential, fleets, alerts, rejections and diagnosis.
    ///
    /// It also shows a device that has no identity. Exits with 1 if nothing is known about the client id.
    Show(DeviceArguments),
    /// Create an identity with two random keys, or set some of its properties. Prints the keys.
    ///
    /// An existing identity keeps its other properties, and its keys unless `--keyless` is given.
    Set(SetArguments),
    /// Print the keys of an identity. The audit log records this.
    Keys(DeviceArguments),
    /// Replace one key with a random one, and print both. It needs confirmation if the device may use the old key.
    Rotate(RotateArguments),
    /// Remove both keys and keep the properties. The device can then log in with other credentials.
    RemoveKeys(ChangeArguments),
    /// Let a disabled device connect again.
    Enable(DeviceArguments),
    /// Disconnect a device and reject its client id, with any credentials.
    Disable(DeviceArguments),
    /// Remove an identity, and disconnect its device. To remove the whole device, use `rollcall devices decommission`.
    Remove(DeviceArguments),
    /// Remove a device with its own credential, identity, session, fleet memberships and alerts, after a preview.
    ///
    /// It raises no alert. A user stays if another device uses it, or if its role is not client. After an interruption,
    /// repeat the command.
    Decommission(DecommissionArguments),
    /// Create or update devices and their users from a CSV, .xlsx or .ods sheet, or identities from JSON Lines.
    ///
    /// A sheet needs the column client_id, and may have username, password, primary_key, secondary_key, enabled and
    /// property.NAME, in any case and with or without spaces. Other columns are kept with `--label` or ignored with `--skip`.
    /// What the sheet does not mention stays.
    ///
    /// A password creates a user with the role client, or replaces its password. The user name defaults to the client id.
    /// The whole file is checked first, and an interrupted import can be repeated.
    Import(ImportArguments),
    /// Write all identities with their keys as JSON Lines. The audit log records this.
    Export(ExportArguments),
}

#[derive(Args, Debug)]
pub struct ListArguments {
    /// Only identities whose client id has this prefix.
    #[arg(long, value_name = "PREFIX")]
    prefix: Option<String>,
    /// Maximum number of identities to list.
    #[arg(long, value_name = "N")]
    limit: Option<usize>,
    #[command(flatten)]
    api: ManagementArguments,
}

#[derive(Args, Debug)]
pub struct DeviceArguments {
    /// The client id.
    #[arg(value_name = "ID", value_parser = clap::builder::NonEmptyStringValueParser::new())]
    id: String,
    #[command(flatten)]
    api: ManagementArguments,
}

#[derive(Args, Debug)]
pub struct ChangeArguments {
    #[command(flatten)]
    device: DeviceArguments,
    /// Confirm the change even if it locks the device out or removes it from a fleet.
    #[arg(long, short)]
    yes: bool,
}

#[derive(Args, Debug)]
pub struct SetArguments {
    #[command(flatten)]
    change: ChangeArguments,
    /// A label for fleets. It is also added to the messages of a device with a token. Can be repeated.
    #[arg(long, value_name = "NAME=VALUE", value_parser = parse_property)]
    property: Vec<UserProperty>,
    /// Store no keys, to label a device that logs in with a password or a certificate.
    #[arg(long)]
    keyless: bool,
    /// A property to remove. Can be repeated.
    #[arg(long, value_name = "NAME")]
    remove_property: Vec<String>,
}

#[derive(Args, Debug)]
pub struct RotateArguments {
    #[command(flatten)]
    change: ChangeArguments,
    /// The key to replace.
    #[arg(value_name = "KEY")]
    key: Key,
}

#[derive(Clone, Copy, Debug, ValueEnum)]
enum Key {
    Primary,
    Secondary,
}

fn parse_property(text: &str) -> Result<UserProperty, &'static str> {
    let (name, value) = text.split_once('=').ok_or("expected NAME=VALUE")?;
    Ok(UserProperty { name: name.to_owned(), value: value.to_owned() })
}

pub fn run(command: &DevicesCommand) -> Result<(), Failure> {
    match command {
        DevicesCommand::List(arguments) => list(arguments),
        DevicesCommand::Show(device) => show::run(device),
        DevicesCommand::Decommission(arguments) => decommission::run(arguments),
        DevicesCommand::Keys(device) => {
            print(device, &Api::new(&device.api)?.read(&format!("device-keys/{}", encode_segment(&device.id)))?)
        }
        DevicesCommand::Set(arguments) => set(arguments),
        DevicesCommand::Rotate(RotateArguments { change: ChangeArguments { device, yes }, key }) => {
            let field = match key {
                Key::Primary => KeyName::PrimaryKey,
                Key::Secondary => KeyName::SecondaryKey,
            };
            let body = GivenIdentity { regenerate: vec![field], ..GivenIdentity::default() };
            print(device, &update(device, &body, *yes)?)
        }
        DevicesCommand::RemoveKeys(ChangeArguments { device, yes }) => {
            print(device, &update(device, &GivenIdentity { keyless: Some(true), ..GivenIdentity::default() }, *yes)?)
        }
        DevicesCommand::Enable(device) => set_enabled(device, true),
        DevicesCommand::Disable(device) => set_enabled(device, false),
        DevicesCommand::Remove(device) => {
            Api::new(&device.api)?.delete(&device.path())?;
            let removed = json!({"client_id": device.id, "removed": true});
            output::print_result(device.api.json, &removed, format_args!("{} is removed", printable(&device.id)))
        }
        DevicesCommand::Import(arguments) => transfer::import(arguments),
        DevicesCommand::Export(arguments) => transfer::export(arguments),
    }
}

impl DeviceArguments {
    fn path(&self) -> String {
        format!("device-identities/{}", encode_segment(&self.id))
    }
}

fn set(SetArguments { change, property, keyless, remove_property }: &SetArguments) -> Result<(), Failure> {
    let ChangeArguments { device, yes } = change;
    let mut body = GivenIdentity { keyless: keyless.then_some(true), ..GivenIdentity::default() };
    if remove_property.is_empty() {
        body.properties = (!property.is_empty()).then(|| property.clone());
        body.merge_properties = Some(true);
        return print(device, &send(device, &[], &body, *yes)?);
    }

    let (stored, etag): (DeviceIdentity, _) = Api::new(&device.api)?.read_with_etag(&device.path())?;
    if let Some(name) = remove_property.iter().find(|name| stored.properties.iter().all(|one| one.name != **name)) {
        return Err(Failure::new(format!("{} has no property {name:?}", printable(&device.id))));
    }

    let is_named = |name: &String| remove_property.contains(name) || property.iter().any(|one| one.name == *name);
    let kept = stored.properties.into_iter().filter(|one| !is_named(&one.name));
    body.properties = Some(kept.chain(property.iter().cloned()).collect());
    print(device, &send(device, &[("If-Match", &etag)], &body, *yes)?)
}

/// Changes an identity that exists.
fn update(device: &DeviceArguments, body: &GivenIdentity, yes: bool) -> Result<Received<DeviceIdentity>, Failure> {
    send(device, &[("If-Match", "*")], body, yes).map_err(|failure| match failure.messages() {
        [why] if why.starts_with("412") => Failure::new(format!("412: {} has no identity", printable(&device.id))),
        _ => failure,
    })
}

fn send(
    device: &DeviceArguments,
    headers: &[(&str, &str)],
    body: &GivenIdentity,
    yes: bool,
) -> Result<Received<DeviceIdentity>, Failure> {
    let api = Api::new(&device.api)?;
    let put = |path: &str| api.send(Method::Put, path, headers, &json!(body).to_string());
    let path = device.path();

    let response = if yes { put(&format!("{path}?{}", consent::parameter(CONFIRM_ALL))) } else { put(&path) };

    let response = match response {
        Err(failure) if consent::can_ask() && failure.messages().iter().any(|why| why.starts_with("409")) => {
            let tried =
                api.quiet().send(Method::Put, &format!("{DRY_RUN_PREFIX}{path}"), headers, &json!(body).to_string());
            let plan = consent::parse_plan(&tried?)?;

            consent::approve(&plan, false)?;
            put(&format!("{path}?{}", consent::parameter(&plan.confirm)))?
        }
        response => response?,
    };

    serde_json::from_slice(&response).map_err(|_| Failure::new("the response is not a device identity"))
}

fn set_enabled(device: &DeviceArguments, enabled: bool) -> Result<(), Failure> {
    let identity = update(device, &GivenIdentity { enabled: Some(enabled), ..GivenIdentity::default() }, false)?.body;
    let changed = json!({"client_id": device.id, "enabled": enabled});
    output::print_result(device.api.json, &changed, format_args!("{} is {}", printable(&device.id), state(&identity)))
}

fn state(identity: &DeviceIdentity) -> &'static str {
    if identity.enabled { "enabled" } else { "disabled" }
}

fn row(identity: &DeviceIdentity) -> Vec<String> {
    let properties: Vec<_> = identity.properties.iter().map(|one| format!("{}={}", one.name, one.value)).collect();
    vec![identity.client_id.clone(), state(identity).to_owned(), utc(identity.created_at), properties.join(", ")]
}

fn print(device: &DeviceArguments, received: &Received<DeviceIdentity>) -> Result<(), Failure> {
    print_warnings(&received.body.warnings);
    if device.api.json {
        return output::json(&received.json);
    }

    let identity = &received.body;
    let keys = [("primary_key", &identity.primary_key), ("secondary_key", &identity.secondary_key)];
    let keys = keys.map(|(name, key)| (name, key.clone().unwrap_or_default()));
    let keys = keys.into_iter().chain((identity.keyless == Some(true)).then(|| ("keys", "none".to_owned())));
    let mut fields = HEADER.into_iter().zip(row(identity)).chain(keys).filter(|(_, value)| !value.is_empty());
    fields.try_for_each(|(name, value)| output::line(format_args!("{name:<15}{}", printable(&value))))
}

/// Prints each page as it arrives. In JSON, each identity is one line.
fn list(ListArguments { prefix, limit, api, .. }: &ListArguments) -> Result<(), Failure> {
    let listing = Listing::<DeviceIdentities> {
        path: "device-identities",
        next: |page| page.next,
        cursor_parameter: "after",
        unanswered: |_| &[],
        header: &HEADER,
        row,
    };

    listing.print(api, &[("prefix", prefix)], *limit)
}
