//! What clients without credentials may do.

use crate::users::{HERE, admission, mqtt};
use rollcall_admission::AdmissionConfig;
use rollcall_cluster::{ANONYMOUS_CLIENTS, Action, Effect, Policy};
use rollcall_contracts::{Account, Admission, AuthError, PermissionRequest, Role};

fn config(restrict_anonymous: bool) -> AdmissionConfig {
    AdmissionConfig { anonymous: true, restrict_anonymous, ..AdmissionConfig::default() }
}

fn policy(effect: Effect, username: Option<&str>, resource: &str) -> Policy {
    Policy {
        name: resource.to_owned(),
        effect,
        actions: vec![Action::Sub],
        resources: vec![resource.to_owned()],
        username: username.map(str::to_owned),
        ..Policy::default_policy()
    }
}

#[tokio::test]
async fn a_restricted_anonymous_client_gets_nothing_from_the_default_policy_and_no_http_access() {
    for is_restricted in [false, true] {
        let (users, gate) = admission(config(is_restricted));
        for policies in [&[][..], &[Policy::default_policy()]] {
            users.set_policies(policies);
            let connect = PermissionRequest::connect(Some("c"), HERE);
            assert_eq!(gate.is_action_allowed(&Account::anonymous(), &connect), !is_restricted);
        }
        assert_eq!(gate.authenticate_basic(None, HERE).await.err(), is_restricted.then_some(AuthError::Rejected));
    }
}

#[test]
fn policies_for_anonymous_clients_apply_only_to_them_and_general_deny_policies_still_apply() {
    let policies = [
        policy(Effect::Deny, None, "public/secret"),
        policy(Effect::Allow, Some(ANONYMOUS_CLIENTS), "public/#"),
        policy(Effect::Allow, None, "general"),
        policy(Effect::Allow, Some("*"), "any-name"),
    ];

    for (is_restricted, account, expected) in [
        (true, Account::anonymous(), [false, true, false, false]),
        (false, Account::anonymous(), [false, true, true, true]),
        (true, Account::new("", Role::Client), [false, false, true, true]),
        (true, Account::new(ANONYMOUS_CLIENTS, Role::Client), [false, false, true, true]),
    ] {
        let (users, gate) = admission(config(is_restricted));
        users.set_policies(&policies);
        let allowed = ["public/secret", "public/a", "general", "any-name"]
            .map(|topic| gate.is_action_allowed(&account, &PermissionRequest::subscribe("c", topic, HERE)));
        assert_eq!(allowed, expected, "{is_restricted} {account:?}");
    }
}

#[tokio::test]
async fn an_unknown_name_is_anonymous_only_on_request_and_a_stored_user_still_needs_its_password() {
    for anonymous_unknown_users in [false, true] {
        let (_, gate) = admission(AdmissionConfig { anonymous_unknown_users, ..config(true) });
        for name in ["", "factory"] {
            let account = mqtt(&gate, Some(name), Some(name.as_bytes()), HERE).await.ok();
            assert_eq!(account.as_deref(), anonymous_unknown_users.then(Account::anonymous).as_ref());
        }
        assert_eq!(mqtt(&gate, Some("user0"), Some(&b"wrong"[..]), HERE).await, Err(AuthError::Rejected));
        assert_eq!(mqtt(&gate, Some("user0"), Some(&b"secret0"[..]), HERE).await.unwrap().username, "user0");
    }
}
