//! Decides whether a user may act under a client id, on any transport and with any authenticator.

use crate::Account;
use rollcall_identities::Identity;

/// What a partition has on record about a client id.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct ClientIdUsage {
    pub identity: Option<Identity>,
    /// The user that has a connection or a stored session with the id.
    pub holder: Option<String>,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ClientIdDenial {
    Disabled,
    Reserved,
    /// The identity names another user.
    Assigned,
    OtherUser,
}

impl ClientIdDenial {
    #[must_use]
    pub fn description(self) -> &'static str {
        match self {
            ClientIdDenial::Disabled => "the device identity of this client id is disabled",
            ClientIdDenial::Reserved => "the client id has a device identity, and is reserved for its token",
            ClientIdDenial::Assigned => "the device identity of this client id names another user",
            ClientIdDenial::OtherUser => {
                "another user has a connection or a session with this client id (auth.bind_account)"
            }
        }
    }
}

/// The settings `auth.bind_account` and `auth.device_secret.reserve_client_ids`, as far as they are in effect.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct ClientIdRules {
    pub bind_account: bool,
    pub identities_reserve: bool,
}

impl ClientIdRules {
    /// A CONNECT passes no holder, because its claim compares the users atomically.
    pub fn check(self, account: &Account, usage: &ClientIdUsage) -> Result<(), ClientIdDenial> {
        let has_token = account.device_properties.is_some();
        let owner = usage.identity.as_ref().and_then(|identity| identity.username.as_ref());
        let is_assigned_to_other =
            self.bind_account && !has_token && owner.is_some_and(|name| *name != account.username);
        let binds = self.binds(account, usage.identity.as_ref());

        match (&usage.identity, &usage.holder) {
            (Some(identity), _) if !identity.enabled => Err(ClientIdDenial::Disabled),
            (Some(identity), _) if self.identities_reserve && identity.has_keys() && !has_token => {
                Err(ClientIdDenial::Reserved)
            }
            _ if is_assigned_to_other => Err(ClientIdDenial::Assigned),
            (_, Some(holder)) if binds && *holder != account.username => Err(ClientIdDenial::OtherUser),
            _ => Ok(()),
        }
    }

    /// Returns true if another user's connection or session keeps this user from the client id. A device takes its
    /// id from a user who had it before the identity reserved or assigned it.
    #[must_use]
    pub fn binds(self, account: &Account, identity: Option<&Identity>) -> bool {
        let has_reservation = self.identities_reserve && account.device_properties.is_some();
        let is_owner = identity.is_some_and(|identity| identity.username.as_ref() == Some(&account.username));

        self.bind_account && !has_reservation && !is_owner
    }
}

#[cfg(test)]
mod tests {
    use super::{ClientIdDenial::*, *};
    use crate::Role;
    use rollcall_identities::DeviceKey;

    #[test]
    fn only_a_disabled_identity_denies_a_client_id_under_all_settings() {
        let identity = |enabled, key: DeviceKey| {
            Some(Identity {
                enabled,
                username: None,
                primary_key: key.clone(),
                secondary_key: key,
                properties: [].into(),
                created_at_ms: 0,
            })
        };

        let user = Account::new("ada", Role::Client);
        let device = Account { device_properties: Some([].into()), ..user.clone() };
        for (account, identity, holder, expected) in [
            (&user, None, "ada", [None, None]),
            (&user, None, "", [Some(OtherUser), None]),
            (&user, identity(true, [1; 32].into()), "ada", [Some(Reserved), None]),
            (&device, identity(true, [1; 32].into()), "bob", [None, None]),
            (&user, identity(true, DeviceKey::absent([1; 15])), "ada", [None, None]),
            (&user, identity(false, DeviceKey::absent([1; 15])), "ada", [Some(Disabled); 2]),
        ] {
            let usage = ClientIdUsage { identity, holder: Some(holder.to_owned()) };
            let denial = |on| ClientIdRules { bind_account: on, identities_reserve: on }.check(account, &usage).err();
            assert_eq!([true, false].map(denial), expected, "{usage:?}");
        }
    }

    #[test]
    fn an_identity_that_names_a_user_keeps_all_others_out_and_that_user_takes_its_id_back() {
        let identity = Identity {
            enabled: true,
            username: Some("ada".to_owned()),
            primary_key: DeviceKey::absent([1; 15]),
            secondary_key: DeviceKey::absent([1; 15]),
            properties: [].into(),
            created_at_ms: 0,
        };

        let rules = ClientIdRules { bind_account: true, identities_reserve: false };
        for holder in [None, Some("ada"), Some("bob")] {
            let usage = ClientIdUsage { identity: Some(identity.clone()), holder: holder.map(str::to_owned) };
            let check = |account: Account| rules.check(&account, &usage);

            assert_eq!(check(Account::new("ada", Role::Client)), Ok(()), "{holder:?}");
            assert_eq!(check(Account::new("bob", Role::Admin)), Err(Assigned), "{holder:?}");
            assert_eq!(check(Account::anonymous()), Err(Assigned), "{holder:?}");
        }
    }
}
