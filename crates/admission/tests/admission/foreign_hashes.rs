//! Logins with a foreign password hash, and the queue of upgrades.

use crate::users::{HERE, Users, admission, mqtt};
use rollcall_admission::{Admission, AdmissionConfig, QUEUED_UPGRADES_MAX};
use rollcall_cluster::{Role, User, foreign_hash, mark_foreign_hash};
use rollcall_passwords::{Digest, ForeignHash, SaltPosition};

const PASSWORD: &[u8] = b"password";
const PASSWORD_MD5: &str = "5f4dcc3b5aa765d61d8327deb882cf99";

fn import(users: &Users, username: &str) {
    let hash = ForeignHash::salted_digest(Digest::Md5, SaltPosition::None, b"", PASSWORD_MD5).unwrap();
    users.replace(User {
        username: username.into(),
        password_hash: mark_foreign_hash(&hash.encode()),
        role: Role::Client,
    });
}

async fn logs_in(admission: &Admission, username: &str, password: &[u8]) -> bool {
    mqtt(admission, Some(username), Some(password), HERE).await.is_ok()
}

#[tokio::test]
async fn only_a_successful_login_with_a_foreign_hash_yields_a_native_hash() {
    let (users, admission) = admission(AdmissionConfig::default());
    let queue = admission.hash_upgrades();
    import(&users, "dev");
    assert!(!logs_in(&admission, "dev", PASSWORD_MD5.as_bytes()).await);
    assert!(logs_in(&admission, "user0", b"secret0").await);
    assert!(queue.try_next().is_none());

    assert!(logs_in(&admission, "dev", PASSWORD).await && logs_in(&admission, "dev", PASSWORD).await);
    let upgraded = queue.next().await.compute(true).unwrap().upgraded;
    assert!(queue.try_next().is_none(), "a user is queued once");
    assert!(foreign_hash(&upgraded.password_hash.0).is_none() && upgraded.scram_keys.is_some());
    users.replace(User { username: upgraded.username, password_hash: upgraded.password_hash.0, role: Role::Client });
    assert!(logs_in(&admission, "dev", PASSWORD).await);
    assert!(queue.try_next().is_none());
}

#[tokio::test]
async fn a_queued_upgrade_is_dropped_when_the_password_changes() {
    let (users, admission) = admission(AdmissionConfig::default());
    import(&users, "dev");
    assert!(logs_in(&admission, "dev", PASSWORD).await);
    users.put("dev", "secret0", Role::Client);
    assert!(admission.hash_upgrades().try_next().is_none());
}

#[tokio::test]
async fn a_user_that_did_not_fit_into_the_queue_is_queued_at_its_next_login() {
    let (users, admission) = admission(AdmissionConfig::default());
    let queued = || std::iter::from_fn(|| admission.hash_upgrades().try_next()).count();
    for number in 0..=QUEUED_UPGRADES_MAX {
        import(&users, &number.to_string());
        assert!(logs_in(&admission, &number.to_string(), PASSWORD).await);
    }
    assert_eq!(queued(), QUEUED_UPGRADES_MAX);
    assert!(logs_in(&admission, &QUEUED_UPGRADES_MAX.to_string(), PASSWORD).await);
    assert_eq!(queued(), 1);
}
