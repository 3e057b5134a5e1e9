//! Logins with replicated password verifiers.

use crate::users::{HERE, mqtt, nodes};
use rollcall_admission::{Admission, AdmissionConfig, UserSource as _};
use rollcall_cluster::Role;
use rollcall_contracts::AuthError;

async fn login(node: &Admission, username: &str, password: &str) -> Result<(), AuthError> {
    mqtt(node, Some(username), Some(password.as_bytes()), HERE).await.map(drop)
}

#[tokio::test]
async fn a_verifier_saves_other_nodes_the_hash_until_the_user_changes() {
    let (users, [first, second, third]) = nodes(AdmissionConfig::default());
    assert_eq!(login(&first, "user0", "wrong").await, Err(AuthError::Rejected));
    assert!(first.verifiers().try_next_batch().is_none());
    login(&first, "user0", "secret0").await.unwrap();
    users.store(first.verifiers().next_batch().await);
    login(&second, "user0", "secret0").await.unwrap();
    assert_eq!((second.password_hashes(), second.verifiers().try_next_batch()), (0, None));
    assert_eq!(login(&second, "user0", "wrong").await, Err(AuthError::Rejected));

    users.put("user0", "secret0", Role::Admin);
    login(&third, "user0", "secret0").await.unwrap();
    assert_eq!((third.password_hashes(), third.verifiers().try_next_batch()), (1, None));
    users.put("user0", "se:cr:et", Role::Client);
    assert_eq!(login(&second, "user0", "secret0").await, Err(AuthError::Rejected));
    users.remove("user0");
    assert_eq!(login(&first, "user0", "secret0").await, Err(AuthError::Rejected));
}

#[tokio::test]
async fn a_known_device_passes_a_blocked_address_unless_its_own_password_is_being_guessed() {
    let (users, [node]) = nodes(AdmissionConfig { auth_failures_per_minute: 1, ..AdmissionConfig::default() });
    for (name, password) in [("user0", "secret0"), ("colon", "se:cr:et")] {
        node.verifiers().password_hashed(password.as_bytes(), &users.user(name).unwrap().password_hash);
        node.verifiers().password_stored(name);
    }

    users.store(node.verifiers().next_batch().await);
    assert_eq!(login(&node, "unknown", "guess").await, Err(AuthError::Rejected));

    for password in ["guess", "se:cr:et"] {
        assert!(matches!(login(&node, "colon", password).await, Err(AuthError::TooManyFailures { .. })));
    }
    assert_eq!(login(&node, "user0", "secret0").await, Ok(()));
}

#[tokio::test]
async fn a_cached_login_replaces_a_lost_verifier() {
    let (_, [node]) = nodes(AdmissionConfig::default());
    for _ in 0..2 {
        login(&node, "user0", "secret0").await.unwrap();
        assert!(node.verifiers().try_next_batch().is_some());
    }
    assert_eq!(node.password_hashes(), 1);
}
