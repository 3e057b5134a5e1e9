//! Guessing is slow even for a password that is in use, and a neighbour's wrong password locks nobody out.

use crate::users::{HERE, admission, nodes};
use base64::{Engine as _, engine::general_purpose::STANDARD};
use rollcall_admission::{Admission, AdmissionConfig};
use rollcall_contracts::{Admission as _, AuthError, PresentedCredentials};

const LIMIT: u32 = 3;

fn config() -> AdmissionConfig {
    AdmissionConfig { auth_failures_per_minute: LIMIT, ..AdmissionConfig::default() }
}

/// All clients share one user and one address.
async fn log_in(node: &Admission, client_id: &str, password: &str) -> Result<(), AuthError> {
    let presented = PresentedCredentials {
        client_id,
        username: Some("user0"),
        password: Some(password.as_bytes()),
        source: HERE,
        certificate: None,
        user_properties: &[],
        rejection: None,
    };

    node.authenticate_mqtt(&presented).await.map(drop)
}

async fn over_http(node: &Admission, password: &str) -> Result<(), AuthError> {
    let header = format!("Basic {}", STANDARD.encode(format!("user0:{password}")));

    node.authenticate_basic(Some(header.as_bytes()), HERE).await.map(drop)
}

#[track_caller]
fn assert_limited(result: Result<(), AuthError>) {
    assert!(matches!(result, Err(AuthError::TooManyFailures { .. })), "{result:?}");
}

#[tokio::test]
async fn over_the_limit_a_password_in_use_is_rejected_like_a_wrong_one() {
    let (users, [with_verifier]) = nodes(config());
    log_in(&with_verifier, "device", "secret0").await.unwrap();
    users.store(with_verifier.verifiers().next_batch().await);

    for node in [with_verifier, admission(config()).1] {
        log_in(&node, "device", "secret0").await.unwrap();
        over_http(&node, "secret0").await.unwrap();

        for guess in 0..LIMIT {
            assert_eq!(log_in(&node, "guesser", &guess.to_string()).await, Err(AuthError::Rejected));
        }

        let hashes = node.password_hashes();
        for password in ["0", "another guess", "secret0"] {
            assert_limited(log_in(&node, "guesser", password).await);
            assert_limited(over_http(&node, password).await);
        }

        assert!(node.is_guessed(HERE, "user0"));
        assert_eq!(node.password_hashes(), hashes);
    }
}

#[tokio::test]
async fn a_guess_counts_before_its_hash_is_computed() {
    let (_, node) = admission(config());
    log_in(&node, "device", "secret0").await.unwrap();

    // A guesser that gets no immediate answer knows that the cache does not have its password.
    for guess in 0..LIMIT {
        tokio::select! {
            biased;
            _ = async { log_in(&node, "guesser", &guess.to_string()).await } => {}
            () = async {} => {}
        }
    }

    assert_limited(log_in(&node, "guesser", "secret0").await);
}

#[tokio::test]
async fn a_known_device_passes_a_guesser_and_its_id_is_worth_one_guess() {
    let (_, node) = admission(config());
    log_in(&node, "device", "secret0").await.unwrap();
    for guess in 0..2 * LIMIT {
        log_in(&node, "guesser", &guess.to_string()).await.unwrap_err();
    }

    for _ in 0..2 {
        assert_eq!(log_in(&node, "device", "secret0").await, Ok(()));
    }

    assert_eq!(log_in(&node, "device", "a guess").await, Err(AuthError::Rejected));
    assert_limited(log_in(&node, "device", "secret0").await);
}

#[tokio::test]
async fn neighbours_that_repeat_a_wrong_password_do_not_lock_out_a_new_device() {
    let (_, node) = admission(config());
    for attempt in 0..100 {
        log_in(&node, &format!("neighbour-{attempt}"), "outdated").await.unwrap_err();
    }
    assert_eq!(node.password_hashes(), u64::from(LIMIT));

    assert_eq!(log_in(&node, "new device", "secret0").await, Ok(()));
    assert_eq!(over_http(&node, "secret0").await, Ok(()));
}

#[tokio::test]
async fn a_wrong_password_that_becomes_right_is_accepted_at_once() {
    let (users, node) = admission(config());
    for _ in 0..2 * LIMIT {
        log_in(&node, "early", "se:cr:et").await.unwrap_err();
    }

    users.put("user0", "se:cr:et", rollcall_cluster::Role::Client);
    assert_eq!(log_in(&node, "early", "se:cr:et").await, Ok(()));
}
