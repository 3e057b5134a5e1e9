//! Block rules, bound client ids, tokens, conditions of messages, and what decides.

use crate::users::{HERE, admission};
use rollcall_admission::{Admission as Gate, AdmissionConfig, ClientIdBinding, issue_token};
use rollcall_cluster::{
    AclClaim, Action, ApiToken, BlockKind, BlockRule, CertificateFields, CredentialRules, Effect, Policy,
    RetainCondition,
};
use rollcall_contracts::{
    Account, AccountOrigin, Admission, AuthError, ConnectPermission, Explanation, PermissionRequest, Role,
};
use rollcall_types::{QoS, WallTime};
use std::sync::Arc;

fn block(name: &str, kind: BlockKind, include: &str, expires_at: Option<u64>) -> BlockRule {
    BlockRule {
        name: name.to_owned(),
        kind,
        include: include.to_owned(),
        excludes: Vec::new(),
        expires_at: expires_at.map(WallTime::from_unix_ms),
        remark: String::new(),
    }
}

fn explained(gate: &Gate, account: &Account, asked: &PermissionRequest<'_>) -> (bool, &'static str, Option<String>) {
    let Explanation { allowed, decided_by, rule } = gate.explain(account, asked);
    assert_eq!(allowed, gate.is_action_allowed(account, asked), "what is explained is what holds");
    (allowed, decided_by, rule)
}

#[test]
fn a_block_rule_overrides_policies() {
    let (users, gate) = admission(AdmissionConfig::default());
    let account = Account { superuser: true, ..Account::new("u", Role::Admin) };
    let connect = |client_id| explained(&gate, &account, &PermissionRequest::connect(client_id, HERE));
    assert!(connect(Some("bad-1")).0);

    users.set_blocks(&[block("bad", BlockKind::ClientId, "bad*", Some(1_000))]);
    assert_eq!(connect(Some("bad-1")), (false, "block_rule", Some("bad".to_owned())));
    assert!(connect(Some("good")).0 && connect(None).0);

    users.set_now(1_000);
    assert!(connect(Some("bad-1")).0, "it has expired");

    users.set_blocks(&[block("here", BlockKind::Address, "127.0.0.0/8", None)]);
    assert_eq!(connect(None), (false, "block_rule", Some("here".to_owned())));

    users.set_blocks(&[block("u", BlockKind::Username, "?", None)]);
    assert_eq!(connect(Some("x")).2, Some("u".to_owned()));
}

#[test]
fn a_client_id_can_be_bound_to_the_user_or_certificate() {
    let certificate = CertificateFields { common_name: Some("VIN7".into()), ..CertificateFields::default() };
    let plain = Account::new("u", Role::Client);
    let with = Account { certificate: Some(Arc::new(certificate)), ..plain.clone() };
    for (bind_client_id, account, client_id, expected) in [
        (ClientIdBinding::Unrestricted, &plain, "anything", true),
        (ClientIdBinding::Username, &plain, "u", true),
        (ClientIdBinding::Username, &plain, "u2", false),
        (ClientIdBinding::Username, &Account::anonymous(), "x", false),
        (ClientIdBinding::CommonName, &with, "VIN7", true),
        (ClientIdBinding::CommonName, &with, "u", false),
        (ClientIdBinding::CommonName, &plain, "VIN7", false),
    ] {
        let (_, gate) = admission(AdmissionConfig { bind_client_id, ..AdmissionConfig::default() });
        let (allowed, by, _) = explained(&gate, account, &PermissionRequest::connect(Some(client_id), HERE));
        assert_eq!((allowed, by == "client_id_binding"), (expected, !expected), "{bind_client_id:?} {client_id}");
        let permission = gate.may_connect(account, None, HERE);
        assert_eq!(permission, ConnectPermission::Allowed, "of no client id there is nothing to be bound");
    }
}

#[test]
fn policy_conditions_use_the_attributes_of_the_message() {
    let (users, gate) = admission(AdmissionConfig::default());
    users.set_policies(&[Policy {
        name: "careful".to_owned(),
        effect: Effect::Allow,
        actions: vec![Action::Pub, Action::Sub],
        resources: Vec::new(),
        client_id: None,
        username: None,
        ip: None,
        qos: vec![1],
        retain: RetainCondition::NotRetained,
    }]);

    let account = Account::new("u", Role::Client);
    let publish = |qos, retain| {
        gate.is_action_allowed(
            &account,
            &PermissionRequest { qos, retain, ..PermissionRequest::publish("c", "t", HERE) },
        )
    };
    assert!(publish(QoS::AtLeastOnce, false));
    assert!(!publish(QoS::AtMostOnce, false) && !publish(QoS::AtLeastOnce, true));

    let subscribe = |qos| {
        gate.is_action_allowed(&account, &PermissionRequest { qos, ..PermissionRequest::subscribe("c", "t", HERE) })
    };
    assert!(subscribe(QoS::AtLeastOnce) && !subscribe(QoS::ExactlyOnce));
}

#[test]
fn a_decision_reports_its_source() {
    let (users, gate) = admission(AdmissionConfig::default());
    let claims: Vec<AclClaim> =
        serde_json::from_str(r#"[{"permission":"deny","action":"publish","topic":"no/${clientid}"}]"#).unwrap();
    let own = Account {
        own_rules: Some(Arc::new(CredentialRules::from_claims(&claims).unwrap())),
        ..Account::new("u", Role::Client)
    };

    let publish = |account: &Account, topic| explained(&gate, account, &PermissionRequest::publish("c", topic, HERE));
    assert_eq!(publish(&own, "no/c"), (false, "own_rules", Some("acl[0]".to_owned())));
    assert_eq!(publish(&own, "t"), (false, "confinement", None), "no more than the token says");

    let plain = Account::new("u", Role::Client);
    assert_eq!(publish(&plain, "t"), (true, "default_policy", Some("default_policy".to_owned())));
    assert_eq!(publish(&plain, "$SYS/x").1, "reserved_topics");

    let superuser = Account { superuser: true, ..plain };
    assert_eq!(publish(&superuser, "t"), (true, "superuser", None));

    // The role is that which a stored user has now, not when it connected.
    let stored = Account::stored_user("user0", Role::Client);
    let events = PermissionRequest::subscribe("c", "$events/#", HERE);
    assert!(!gate.is_action_allowed(&stored, &events));

    users.put("user0", "secret0", rollcall_cluster::Role::Viewer);
    assert!(gate.is_action_allowed(&stored, &events));
}

#[test]
fn a_deleted_user_is_no_longer_recognized() {
    let (users, gate) = admission(AdmissionConfig::default());
    let stored = Account::stored_user("user0", Role::Client);
    let external = Account::new("user0", Role::Client);
    let version = gate.access_version();
    assert!(gate.account_exists(&stored) && gate.account_exists(&external));

    users.remove("user0");
    assert!(!gate.account_exists(&stored) && gate.account_exists(&external) && gate.access_version() > version);

    users.set_available(false);
    assert!(gate.account_exists(&stored), "nobody is closed because this node has not caught up");
}

#[tokio::test]
async fn a_new_user_of_a_deleted_name_is_another_user_but_a_changed_one_is_not() {
    let (users, gate) = admission(AdmissionConfig::default());
    let old = Account::stored_user("user0", Role::Client);
    users.remove("user0");
    users.put("user0", "secret0", rollcall_cluster::Role::Client);

    // user0:secret0
    let log_in = || gate.authenticate_basic(Some(b"Basic dXNlcjA6c2VjcmV0MA=="), HERE);
    let new = log_in().await.unwrap();
    assert_eq!((gate.account_exists(&old), gate.account_exists(&new)), (false, true));

    users.put("user0", "secret0", rollcall_cluster::Role::Viewer);
    let from_cache = log_in().await.unwrap();
    users.put("user0", "se:cr:et", rollcall_cluster::Role::Viewer);
    assert!(gate.account_exists(&new) && gate.account_exists(&from_cache));
}

#[test]
fn a_token_is_valid_with_its_secret_until_it_expires() {
    let (users, gate) = admission(AdmissionConfig { auth_failures_per_minute: 0, ..AdmissionConfig::default() });
    let issued = issue_token();
    users.put_token(ApiToken {
        id: issued.id.clone(),
        secret_hash: issued.secret_hash,
        role: rollcall_cluster::Role::Operator,
        remark: String::new(),
        created_by: "root".to_owned(),
        created_at: WallTime::from_unix_ms(0),
        expires_at: Some(WallTime::from_unix_ms(1_000)),
        restriction: rollcall_cluster::Restriction::default(),
        sign_in: None,
    });

    let presented = |header: &str| gate.authenticate_bearer(header.as_bytes(), HERE);
    let right = format!("Bearer {}", issued.plaintext);
    let account = presented(&right).unwrap();
    let expected = (format!("token:{}", issued.id), Role::Operator, AccountOrigin::ApiToken);
    assert_eq!((account.username.clone(), account.role, account.origin), expected);
    assert!(presented(&right.replace("Bearer", "bearer")).is_ok());

    let wrong_secret = format!("{}x", &right[..right.len() - 1]);
    let wrong = if wrong_secret == right { format!("{}y", &right[..right.len() - 1]) } else { wrong_secret };
    let other_id = right.replace(&issued.id, "0000000000000000");
    let long = format!("{right}{}", "x".repeat(300));
    for header in [&wrong, &other_id, &long, "Bearer ", "Bearer rct_", "Basic dXNlcjA6c2VjcmV0MA=="] {
        assert_eq!(presented(header), Err(AuthError::Rejected), "{header}");
    }
    assert!(!format!("{issued:?}").contains(&issued.plaintext[22..]), "the secret is not shown");

    users.set_now(1_000);
    assert_eq!(presented(&right), Err(AuthError::Rejected));

    users.set_available(false);
    assert_eq!(presented(&right), Err(AuthError::Unavailable));
}

#[tokio::test]
async fn a_cached_token_follows_the_stored_one_and_is_no_mqtt_password() {
    let (users, gate) = admission(AdmissionConfig::default());
    let issued = issue_token();
    let of_fleets = |fleets: &[&str]| ApiToken {
        id: issued.id.clone(),
        secret_hash: issued.secret_hash,
        role: rollcall_cluster::Role::Viewer,
        remark: String::new(),
        created_by: String::new(),
        created_at: WallTime::from_unix_ms(0),
        expires_at: None,
        restriction: rollcall_cluster::Restriction {
            scopes: None,
            fleets: Some(Arc::new(fleets.iter().map(|name| (*name).to_owned()).collect())),
        },
        sign_in: Some(rollcall_cluster::SignIn { name: "Ann".into(), provider: "p".into(), subject: "1".into() }),
    };

    let account = || gate.authenticate_bearer(format!("Bearer {}", issued.plaintext).as_bytes(), HERE).unwrap();
    users.put_token(of_fleets(&["trucks"]));

    let first = account();
    assert_eq!(first.username, "sso:Ann");
    assert!(first.restriction.allows_fleet("trucks") && Arc::ptr_eq(&first, &account()));

    users.put_token(of_fleets(&[]));
    assert!(!account().restriction.allows_fleet("trucks"));

    let login = crate::users::mqtt(&gate, Some("sso:Ann"), Some(issued.plaintext.as_bytes()), HERE).await;
    assert_eq!(login, Err(AuthError::Rejected));
}
