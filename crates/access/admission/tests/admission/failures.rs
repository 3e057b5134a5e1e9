//! The limit on failed authentications per source address.

use crate::users::{HERE, admission, mqtt};
use rollcall_admission::{Admission, AdmissionConfig};
use rollcall_cluster::Role;
use rollcall_contracts::{Admission as _, AuthError};
use std::net::IpAddr;

async fn attempt(admission: &Admission, password: &str, source: &str) -> Result<(), AuthError> {
    let source: IpAddr = source.parse().unwrap();
    mqtt(admission, Some("user0"), Some(password.as_bytes()), source).await.map(drop)
}

fn too_many(outcome: Result<(), AuthError>) -> bool {
    matches!(outcome, Err(AuthError::TooManyFailures { retry_after_s: 1..=30 }))
}

#[tokio::test]
async fn repeated_login_failures_are_throttled_without_hashing() {
    let (_, admission) = admission(AdmissionConfig { auth_failures_per_minute: 2, ..AdmissionConfig::default() });
    for password in ["wrong", "also wrong"] {
        assert_eq!(attempt(&admission, password, "192.0.2.1").await, Err(AuthError::Rejected));
    }
    for password in ["wrong", "secret0"] {
        assert!(too_many(attempt(&admission, password, "192.0.2.1").await));
    }
    let malformed = || admission.authenticate_basic(Some(b"Basic !"), "192.0.2.1".parse().unwrap());
    assert_eq!(malformed().await, Err(AuthError::Rejected), "the first failure without a name");
    assert!(matches!(malformed().await, Err(AuthError::TooManyFailures { .. })));
    assert_eq!(admission.password_hashes(), 2);

    // Others are not concerned, and their login does not help the guesser.
    assert_eq!(attempt(&admission, "secret0", "192.0.2.2").await, Ok(()));
    assert!(too_many(attempt(&admission, "secret0", "192.0.2.1").await));
    assert!(too_many(attempt(&admission, "wrong", "192.0.2.1").await));
}

#[tokio::test]
async fn http_mqtt_and_malformed_logins_share_one_failure_count() {
    let (_, admission) = admission(AdmissionConfig { auth_failures_per_minute: 2, ..AdmissionConfig::default() });
    assert_eq!(admission.authenticate_basic(Some(b"Basic !"), HERE).await, Err(AuthError::Rejected));
    assert_eq!(attempt(&admission, "wrong", "127.0.0.1").await, Err(AuthError::Rejected));
    assert!(too_many(attempt(&admission, "wrong", "::ffff:127.0.0.1").await), "the same address, written as IPv6");
}

#[tokio::test]
async fn absent_credentials_do_not_count_as_a_failure() {
    let (_, admission) = admission(AdmissionConfig { auth_failures_per_minute: 1, ..AdmissionConfig::default() });
    for _ in 0..5 {
        assert_eq!(admission.authenticate_basic(None, HERE).await, Err(AuthError::Rejected));
        assert_eq!(mqtt(&admission, None, None, HERE).await, Err(AuthError::Rejected));
    }
    assert_eq!(attempt(&admission, "secret0", "127.0.0.1").await, Ok(()));
}

#[tokio::test]
async fn the_addresses_of_one_ipv6_network_are_one_source() {
    let (_, admission) = admission(AdmissionConfig { auth_failures_per_minute: 1, ..AdmissionConfig::default() });
    assert_eq!(attempt(&admission, "wrong", "2001:db8:1:2::1").await, Err(AuthError::Rejected));
    assert!(matches!(
        attempt(&admission, "wrong", "2001:db8:1:2:ffff::9").await,
        Err(AuthError::TooManyFailures { .. })
    ));
    assert_eq!(attempt(&admission, "wrong", "2001:db8:1:3::1").await, Err(AuthError::Rejected));
}

#[tokio::test]
async fn failed_logins_are_not_throttled_without_a_limit() {
    let (_, admission) = admission(AdmissionConfig { auth_failures_per_minute: 0, ..AdmissionConfig::default() });
    for _ in 0..70 {
        assert_eq!(admission.authenticate_basic(Some(b"x"), HERE).await, Err(AuthError::Rejected));
    }
}

#[tokio::test]
async fn a_failing_client_rarely_blocks_others_at_its_address() {
    let (users, admission) = admission(AdmissionConfig { auth_failures_per_minute: 1, ..AdmissionConfig::default() });
    let names: Vec<String> = (0..32).map(|number| format!("device-{number}")).collect();
    names.iter().for_each(|name| users.put(name, "secret0", Role::Client));

    let comes_in = async |name: &str, password: &[u8]| mqtt(&admission, Some(name), Some(password), HERE).await.is_ok();
    let (guessed_at, [early @ .., late]) = ("user0", names.as_chunks::<16>().0) else { panic!("32 names") };
    for name in early.iter().flatten() {
        assert!(comes_in(name, b"secret0").await);
    }

    assert!(!comes_in(guessed_at, b"wrong").await);
    assert!(!comes_in(guessed_at, b"secret0").await, "whoever has guessed too often waits");

    let mut kept_out = 0;
    for name in late {
        kept_out += usize::from(!comes_in(name, b"secret0").await);
    }

    // Names have their parts by chance: more than half of them share one of 64 hardly ever.
    assert!(kept_out < 8, "{kept_out} of 16 wait since somebody else has guessed");
}

#[tokio::test]
async fn failures_without_a_username_are_counted_by_client_id() {
    let (users, admission) = admission(AdmissionConfig { auth_failures_per_minute: 1, ..AdmissionConfig::default() });
    for name in ["a", "b"] {
        users.put(name, "secret0", Role::Client);
        assert!(mqtt(&admission, Some(name), Some(b"secret0"), HERE).await.is_ok());
    }
    assert_eq!(mqtt(&admission, None, Some(b"guess"), HERE).await, Err(AuthError::Rejected));

    let again = mqtt(&admission, None, Some(b"guess"), HERE).await;
    assert!(matches!(again, Err(AuthError::TooManyFailures { .. })), "{again:?}");
}

#[tokio::test]
async fn a_device_that_retries_blocks_only_itself_but_guessing_across_names_is_limited() {
    let (_, admission) = admission(AdmissionConfig { auth_failures_per_minute: 2, ..AdmissionConfig::default() });
    let login =
        async |name, password: &str| mqtt(&admission, Some(name), Some(password.as_bytes()), HERE).await.map(drop);
    for attempt in 0..10 {
        assert_eq!(too_many(login("colon", "outdated").await), attempt >= 2);
    }

    assert_eq!(login("user0", "secret0").await, Ok(()));
    assert_eq!(login("second", "guess").await, Err(AuthError::Rejected));
    assert!(too_many(login("third", "guess").await));
}
