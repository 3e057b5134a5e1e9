//! Decides what one changed identity does to its device, and sums that up as findings.

use crate::check::{QUOTED_MAX, quoted};
use rollcall_api_model::ChangeFinding;
use rollcall_contracts::ClientIdRules;
use rollcall_identities::Identity;
use rollcall_types::ClientId;
use std::collections::BTreeMap;

const SECTION: &str = "devices";

/// In the order of the findings.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) enum Effect {
    /// A disabled identity is the purpose of a change of one identity, but not that of an import.
    Disabled,
    NamesOtherUser,
    Reserved,
    KeyReplaced,
    SessionLost,
    FleetLeft(String),
    ZerosLost,
    LabelsRemoved,
    Created,
    Updated,
}

/// The device's last login.
#[derive(Clone, Copy)]
pub(super) struct Login<'a> {
    pub(super) username: &'a str,
    /// The position of its key, if it is connected with one.
    pub(super) key: Option<usize>,
}

/// Returns true if the device may have used a key that the identity loses.
pub(super) fn may_lose_key(client_id: &ClientId, before: &Identity, after: &Identity, login: Login<'_>) -> bool {
    let mut in_use = before.keys().enumerate().filter(|(position, _)| login.key.is_none_or(|used| used == *position));

    // A device that logs in with a key has its client id as its user name.
    login.username == client_id.as_str() && in_use.any(|(_, key)| after.keys().all(|kept| kept != key))
}

/// Returns why the device cannot repeat its last login, if it could before.
pub(super) fn lockout(
    rules: ClientIdRules,
    client_id: &ClientId,
    (before, after): (Option<&Identity>, &Identity),
    login: Login<'_>,
) -> Option<Effect> {
    if before.is_some_and(|before| may_lose_key(client_id, before, after, login)) {
        return Some(Effect::KeyReplaced);
    }

    let denial = |identity: &Identity| {
        if rules.identities_reserve && identity.has_keys() {
            return Some(Effect::Reserved);
        }

        let names_other = identity.username.as_deref().is_some_and(|name| name != login.username);
        (rules.bind_account && names_other).then_some(Effect::NamesOtherUser)
    };

    denial(after).filter(|_| login.key.is_none() && before.and_then(denial).is_none())
}

/// The number of devices with each effect, and the first of them.
#[derive(Default)]
pub(super) struct Tally(BTreeMap<Effect, (u64, Vec<ClientId>)>);

impl Tally {
    pub(super) fn add(&mut self, client_id: &ClientId, effects: &[Effect]) {
        for effect in effects {
            let (count, examples) = self.0.entry(effect.clone()).or_default();
            *count += 1;

            // One more than is quoted shows that the list continues.
            if examples.len() <= QUOTED_MAX {
                examples.push(client_id.clone());
            }
        }
    }

    pub(super) fn findings(&self) -> Vec<ChangeFinding> {
        self.0.iter().map(|(effect, (count, examples))| finding(effect, *count, examples)).collect()
    }
}

fn finding(effect: &Effect, count: u64, examples: &[ClientId]) -> ChangeFinding {
    let noun = if count == 1 { "device" } else { "devices" };
    let devices = format!("{count} {noun} ({})", quoted(examples.iter().map(ClientId::as_str)));
    let warning = |code, message: String| ChangeFinding::warning(code, SECTION, "", message);
    let note = |code, verb: &str| ChangeFinding::note(code, SECTION, "", format!("this {verb} {devices}"));

    let harm = match effect {
        Effect::Created => return note("devices_created", "creates").with_count(count),
        Effect::Updated => return note("devices_updated", "updates").with_count(count),
        Effect::LabelsRemoved => {
            return warning("labels_removed", format!("this removes stored labels of {devices}")).with_count(count);
        }
        Effect::Disabled => warning("devices_disabled", format!("this disables {devices}")),
        Effect::NamesOtherUser => warning(
            "user_replaced",
            format!("this locks out {devices}, whose last login was not that of the user that the identity names"),
        ),
        Effect::Reserved => warning(
            "client_id_reserved",
            format!(
                "this locks out {devices}, because keys reserve a client id for tokens that they sign; \
                 to only label a device, use a keyless identity (--keyless)"
            ),
        ),
        Effect::KeyReplaced => {
            warning("key_in_use", format!("this locks out {devices} if the replaced key is still in use"))
        }
        Effect::SessionLost => warning(
            "session_replaced",
            format!("this costs {devices} a persistent session with its queue, which belongs to the earlier user"),
        ),
        Effect::ZerosLost => warning(
            "leading_zeros_lost",
            format!(
                "this creates {devices} beside known ones whose ids only have more leading zeros; \
                 if a spreadsheet has removed them, format the column as text and enter the ids again"
            ),
        ),
        Effect::FleetLeft(fleet) => warning("fleet_left", format!("this removes {devices} from the fleet {fleet:?}")),
    };

    harm.harming(count)
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;
    use rollcall_contracts::{Account, ClientIdUsage, Credential, Role};
    use rollcall_identities::DeviceKey;

    const ID: &str = "meter";

    /// Key 0 is absent.
    fn identities() -> Vec<Identity> {
        let key = |byte: u8| if byte == 0 { DeviceKey::absent([0; 15]) } else { DeviceKey::from([byte; 32]) };

        let mut all = Vec::new();
        for username in [None, Some(ID), Some("shared")] {
            for (primary, secondary) in [(0, 0), (1, 0), (1, 2), (2, 1), (3, 2), (0, 2)] {
                all.push(Identity {
                    enabled: true,
                    username: username.map(str::to_owned),
                    primary_key: key(primary),
                    secondary_key: key(secondary),
                    properties: [].into(),
                    created_at_ms: 0,
                });
            }
        }

        all
    }

    fn accounts() -> Vec<Account> {
        let with_key = |byte: u8| Account {
            credential: Some(Credential::DeviceKey([byte; 32].into())),
            device_properties: Some(Default::default()),
            ..Account::new(ID, Role::Client)
        };

        vec![Account::new(ID, Role::Client), Account::new("shared", Role::Client), with_key(1), with_key(2)]
    }

    /// Decides as a CONNECT does.
    fn admits(rules: ClientIdRules, account: &Account, identity: Option<&Identity>) -> bool {
        let usage = ClientIdUsage { identity: identity.cloned(), holder: None };
        !account.has_lost_device_key(identity) && rules.check(account, &usage).is_ok()
    }

    fn assert_predicts(rules: ClientIdRules, account: &Account, before: Option<&Identity>, after: &Identity) {
        let key = match &account.credential {
            Some(Credential::DeviceKey(used)) => before.unwrap().keys().position(|key| *key == **used),
            _ => None,
        };
        let predicts = |key| {
            let login = Login { username: &account.username, key };
            lockout(rules, &ClientId::new(ID).unwrap(), (before, after), login).is_some()
        };

        let is_locked_out = !admits(rules, account, Some(after));
        let case = format!("{rules:?} {} {key:?} {before:?} {after:?}", account.username);
        assert!(predicts(None) || !is_locked_out, "an offline device is locked out unasked: {case}");

        // A user with the device's name may have used one of the keys.
        if key.is_some() || account.username != ID {
            assert_eq!(predicts(key), is_locked_out, "{case}");
        }
    }

    #[test]
    fn every_change_that_locks_out_a_login_is_found() {
        let identities = identities();
        for (bind_account, identities_reserve) in [(false, false), (false, true), (true, false), (true, true)] {
            let rules = ClientIdRules { bind_account, identities_reserve };

            for before in identities.iter().map(Some).chain([None]) {
                for account in accounts().iter().filter(|account| admits(rules, account, before)) {
                    identities.iter().for_each(|after| assert_predicts(rules, account, before, after));
                }
            }
        }
    }
}
