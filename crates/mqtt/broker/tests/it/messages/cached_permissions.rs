//! A cached permission to publish counts only for requests that the policies would decide in the same way.

use crate::world::{World, message, message_at, peer};
use rollcall_broker::{HeldClaim, PublishProgress};
use rollcall_cluster::CredentialRules;
use rollcall_contracts::{Account, PermissionRequest, PresentedCredentials, Role, SavedLogin};
use rollcall_session::PublishOutcome;
use rollcall_types::{Message, QoS};
use std::sync::{Arc, atomic::Ordering::SeqCst};

const PAYLOAD_BYTES_MAX: usize = 10;

fn with_policy(allows: fn(&Account, &PermissionRequest<'_>) -> bool) -> World {
    let world = World::default();
    world.admission.policy.set(allows).unwrap();
    world
}

fn is_allowed(world: &World, client: &HeldClaim, message: &Arc<Message>) -> bool {
    let progress = world.broker.publisher.publish(client.connection(), message, None);
    !matches!(progress, PublishProgress::Complete(PublishOutcome::NotAuthorized))
}

fn of_size(bytes: usize) -> Arc<Message> {
    Arc::new(Message { payload: vec![0; bytes], ..Message::clone(&message("t")) })
}

fn account_with_size_rule() -> Account {
    let rules = CredentialRules::compile(&[]).unwrap();
    let own_rules = Some(Arc::new(rules.clone().with_rules_above(PAYLOAD_BYTES_MAX, rules)));
    Account { own_rules, ..Account::new("user0", Role::Client) }
}

#[tokio::test]
async fn the_policies_are_evaluated_once_until_they_change() {
    let world = World::default();
    let client = world.connect("a").await;
    assert!((0..10).all(|bytes| is_allowed(&world, &client, &of_size(bytes))));
    assert_eq!(world.admission.permission_checks.load(SeqCst), 1);

    for forbidden in [Some("t"), None, Some("t")] {
        world.admission.forbid(forbidden);
        assert_eq!(is_allowed(&world, &client, &message("t")), forbidden.is_none());
    }
}

#[tokio::test]
async fn a_permission_covers_only_its_qos_and_retain_flag() {
    let world = with_policy(|_, request| request.qos == QoS::AtLeastOnce && !request.retain);
    let client = world.connect("a").await;
    let allowed = message_at("t", QoS::AtLeastOnce);
    for qos in [QoS::AtMostOnce, QoS::AtLeastOnce, QoS::ExactlyOnce] {
        for retain in [false, true] {
            let other = Arc::new(Message { qos, retain, ..Message::clone(&allowed) });
            assert!(is_allowed(&world, &client, &allowed));
            assert_eq!(is_allowed(&world, &client, &other), other == allowed, "{other:?}");
        }
    }
}

#[tokio::test]
async fn a_permission_covers_only_its_side_of_a_size_rule() {
    for (world, allowed, denied) in [
        (with_policy(|_, request| request.payload_bytes <= PAYLOAD_BYTES_MAX), 0, 1),
        (with_policy(|_, request| request.payload_bytes > PAYLOAD_BYTES_MAX), 1, 0),
    ] {
        world.admission.account.set(Arc::new(account_with_size_rule())).unwrap();
        let client = world.connect("a").await;
        assert!(is_allowed(&world, &client, &of_size(PAYLOAD_BYTES_MAX + allowed)));
        assert!(!is_allowed(&world, &client, &of_size(PAYLOAD_BYTES_MAX + denied)));
    }
}

#[tokio::test]
async fn a_refreshed_login_applies_to_the_next_message() {
    let world = with_policy(|account, request| {
        account.refreshed().is_none_or(|new| new.own_rules.is_some() && request.payload_bytes <= PAYLOAD_BYTES_MAX)
    });
    let (username, password, certificate, rejection) = Default::default();
    let client_id = "a";

    let source = peer().ip();
    let user_properties = &[];
    let presented =
        PresentedCredentials { client_id, username, password, source, certificate, user_properties, rejection };
    let login = Arc::new(SavedLogin::new("http", &presented, None));
    let plain = Account::new("user0", Role::Client);
    world.admission.account.set(Arc::new(Account { login: Some(login.clone()), ..plain.clone() })).unwrap();

    let client = world.connect(client_id).await;
    let small_and_large = || [0, PAYLOAD_BYTES_MAX + 1].map(|bytes| is_allowed(&world, &client, &of_size(bytes)));
    assert_eq!(small_and_large(), [true, true]);

    login.replace(Arc::new(account_with_size_rule()));
    assert_eq!(small_and_large(), [true, false]);

    login.replace(Arc::new(plain));
    assert_eq!(small_and_large(), [false, false]);
}

#[tokio::test]
async fn a_permission_passes_to_no_other_connection_broker_or_address() {
    let world = with_policy(|_, request| request.client_id == Some("a") && request.source == peer().ip());
    let client = world.connect("a").await;
    let neighbour = with_policy(|_, _| false);
    assert!(is_allowed(&world, &client, &message("t")));
    assert!(!is_allowed(&world, &world.connect("b").await, &message("t")));
    assert!(!is_allowed(&neighbour, &neighbour.connect("a").await, &message("t")));

    world.broker.access.recheck_after_migration(client.connection(), [10, 0, 0, 2].into());
    assert!(!is_allowed(&world, &client, &message("t")));
}

#[tokio::test]
async fn one_decision_covers_all_ordinary_topics_until_a_policy_names_one() {
    let world = with_policy(|_, request| !request.resource.starts_with('$'));
    world.admission.ignores_topics.store(true, SeqCst);
    let client = world.connect("a").await;

    assert!(["t", "u", "v/w"].iter().all(|topic| is_allowed(&world, &client, &message(topic))));
    assert_eq!(world.admission.permission_checks.load(SeqCst), 1);
    assert!(!is_allowed(&world, &client, &message("$delayed/t")));

    world.admission.forbid(Some("u"));
    assert_eq!(["t", "u"].map(|topic| is_allowed(&world, &client, &message(topic))), [true, false]);
}

#[tokio::test]
async fn each_topic_of_an_account_with_an_acl_gets_its_own_decision() {
    let world = with_policy(|_, request| request.resource == "t");
    world.admission.ignores_topics.store(true, SeqCst);
    world.admission.account.set(Arc::new(account_with_size_rule())).unwrap();
    let client = world.connect("a").await;

    assert_eq!(["t", "u"].map(|topic| is_allowed(&world, &client, &message(topic))), [true, false]);
}
