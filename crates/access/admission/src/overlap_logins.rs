//! Remembers the latest logins with a previous password. They show the users of it that hold no MQTT connection.

use parking_lot::Mutex;
use rollcall_contracts::{OverlapLogin, SourceAddress, wall_clock};
use std::collections::BTreeMap;

/// Beyond this number of users, the logins of another user are dropped.
const USERS_MAX: usize = 16_384;
/// Bounds the memory of an entry.
const CLIENT_ID_BYTES_MAX: usize = 256;

/// By user name: the number of the previous password, and the logins with it.
#[derive(Default)]
pub(crate) struct OverlapLogins(Mutex<BTreeMap<String, (u32, Vec<OverlapLogin>)>>);

impl OverlapLogins {
    pub(crate) fn record(&self, username: &str, number: u32, client_id: Option<&str>, source: SourceAddress) {
        let client_id = client_id.map(|id| id[..id.floor_char_boundary(CLIENT_ID_BYTES_MAX)].to_owned());
        let login = OverlapLogin { client_id, address: source.to_canonical(), at_ms: wall_clock().unix_ms() };

        let mut users = self.0.lock();
        if users.len() >= USERS_MAX && !users.contains_key(username) {
            users.pop_first();
        }

        let entry = users.entry(username.to_owned()).or_default();
        if entry.0 != number {
            *entry = (number, Vec::new());
        }
        login.add_to(&mut entry.1);
    }

    pub(crate) fn of(&self, username: &str, number: u32) -> Vec<OverlapLogin> {
        let users = self.0.lock();

        users.get(username).filter(|entry| entry.0 == number).map(|entry| entry.1.clone()).unwrap_or_default()
    }
}
