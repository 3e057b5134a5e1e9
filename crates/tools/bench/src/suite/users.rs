//! The users of the suite. Every broker gets the same password hashes: Mosquitto's salted SHA-512.

use crate::{api::Api, devices::device_password, target::TlsArguments};
use base64::{Engine as _, engine::general_purpose::STANDARD};
use rollcall_api_model::{GivenImportedUser, GivenUserImport};
use rollcall_client::http::basic;
use rollcall_terminal::failure::Failure;
use serde_json::json;
use sha2::{Digest as _, Sha512};
use std::net::SocketAddr;

pub(super) const LOGIN: (&str, &str) = ("bench", "bench-password");
/// A node that accepts this user knows all devices, and has cached none of their passwords.
pub(super) const LAST_IMPORTED: (&str, &str) = ("last", "last-password");
pub(super) const DEVICES: u32 = 6000;
const IMPORT_BATCH: usize = 1000;
/// The only length that Mosquitto accepts.
const SALT_BYTES: usize = 12;

pub(super) fn password_file() -> String {
    devices_and(LOGIN).map(|(name, hash)| format!("{name}:{hash}\n")).collect()
}

/// Creates the devices' users in a Rollcall cluster.
pub(super) async fn import(admin: SocketAddr) -> Result<(), Failure> {
    let urls = [format!("http://{admin}")];
    let login = basic(LOGIN.0, LOGIN.1);
    let mut api = Api::new("the admin port", &urls, &TlsArguments::default(), Some(login)).await?;

    let mut users = devices_and(LAST_IMPORTED)
        .map(|(username, hash)| GivenImportedUser { username, password: None, password_hash: Some(hash) })
        .peekable();
    while users.peek().is_some() {
        let users = users.by_ref().take(IMPORT_BATCH).collect();
        let body = json!(GivenUserImport { users, replace: false, dry_run: false });
        api.call("POST", "/api/v1/users", &body.to_string()).await?;
    }

    Ok(())
}

/// Returns the names and hashes for the default client ids of `bench connect`, followed by one other user.
fn devices_and((name, password): (&str, &str)) -> impl Iterator<Item = (String, String)> {
    let ids = (1..=DEVICES).map(|number| format!("VIN{number:07}"));
    let devices = ids.map(|id| (id.clone(), hash(&device_password(LOGIN.1, &id))));
    devices.chain([(name.to_owned(), hash(password))])
}

fn hash(password: &str) -> String {
    let salt: [u8; SALT_BYTES] = rand::random();
    let digest = Sha512::new().chain_update(password).chain_update(salt).finalize();
    format!("$6${}${}", STANDARD.encode(salt), STANDARD.encode(digest))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        arguments::{BenchCommand, parse},
        ids::IdSpace,
    };

    #[test]
    fn the_users_are_named_after_the_default_client_ids() {
        let BenchCommand::Connect(arguments) = parse("bench connect") else { panic!("another command") };
        let first = IdSpace::new(&arguments.ids, DEVICES.into()).id(0);
        assert_eq!(devices_and(LOGIN).next().map(|(name, _)| name), Some(first));
    }
}
