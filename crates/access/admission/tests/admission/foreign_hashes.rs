//! Logins with a foreign password hash, and the queue of upgrades.

use crate::users::{HERE, Users, admission, mqtt, nodes};
use rollcall_admission::{Admission, AdmissionConfig, QUEUED_UPGRADES_MAX, UserSource as _};
use rollcall_cluster::{ClusterChange, Role, User, foreign_hash, mark_foreign_hash};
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
    let (users, [admission]) = nodes(AdmissionConfig { scram: true, ..AdmissionConfig::default() });
    let queue = admission.hash_upgrades();
    import(&users, "dev");
    assert!(!logs_in(&admission, "dev", PASSWORD_MD5.as_bytes()).await);
    assert!(logs_in(&admission, "user0", b"secret0").await);
    assert!(queue.try_next().is_none());

    assert!(logs_in(&admission, "dev", PASSWORD).await && logs_in(&admission, "dev", PASSWORD).await);
    let ClusterChange::Verifiers(change) = admission.next_hash_upgrades().await else { panic!("no verifier") };
    assert!(queue.try_next().is_none(), "a user is queued once");
    users.store(change);
    assert!(foreign_hash(&users.user("dev").unwrap().password_hash).is_none() && users.scram_keys("dev").is_some());
    let hashes = admission.password_hashes();
    assert!(logs_in(&admission, "dev", PASSWORD).await);
    assert_eq!(admission.password_hashes(), hashes, "the new hash comes with its verifier");
    assert!(queue.try_next().is_none());
    let without_verifiers = Admission::new(AdmissionConfig::default(), users);
    assert!(logs_in(&without_verifiers, "dev", PASSWORD).await);
}

#[tokio::test]
async fn a_queued_upgrade_is_dropped_when_the_password_changes() {
    let (users, [admission]) = nodes(AdmissionConfig::default());
    import(&users, "dev");
    assert!(logs_in(&admission, "dev", PASSWORD).await);
    users.put("dev", "secret0", Role::Client);
    assert!(admission.hash_upgrades().try_next().is_none());
}

#[tokio::test]
async fn a_user_that_did_not_fit_into_the_queue_is_queued_at_its_next_login() {
    let (users, [admission]) = nodes(AdmissionConfig::default());
    let queued = || std::iter::from_fn(|| admission.hash_upgrades().try_next()).count();

    for number in 0..=QUEUED_UPGRADES_MAX {
        import(&users, &number.to_string());
        assert!(logs_in(&admission, &number.to_string(), PASSWORD).await);
    }

    assert_eq!(queued(), QUEUED_UPGRADES_MAX);
    assert!(logs_in(&admission, &QUEUED_UPGRADES_MAX.to_string(), PASSWORD).await);
    assert_eq!(queued(), 1);
}

#[tokio::test(start_paused = true)]
async fn without_a_verifier_key_a_cheap_hash_is_kept_and_only_gets_scram_keys() {
    let (users, admission) =
        admission(AdmissionConfig { scram: true, password_verifiers: true, ..AdmissionConfig::default() });
    import(&users, "dev");
    assert!(logs_in(&admission, "dev", PASSWORD).await);

    let ClusterChange::UpgradeHashes(upgrades) = admission.next_hash_upgrades().await else { panic!("a verifier") };
    assert_eq!(upgrades[0].upgraded.password_hash, upgrades[0].verified);

    users.set_scram_keys("dev", upgrades[0].upgraded.scram_keys.clone());
    assert!(logs_in(&admission, "dev", PASSWORD).await);
    assert!(admission.hash_upgrades().try_next().is_none());
    assert_eq!(admission.password_hashes(), 0);
}

#[tokio::test]
async fn an_imported_hash_with_the_native_parameters_is_not_computed_again() {
    let (users, [admission]) = nodes(AdmissionConfig::default());
    let user = users.user("user0").unwrap();
    let imported = ForeignHash::parse(&user.password_hash).unwrap().encode();
    users.replace(User { password_hash: mark_foreign_hash(&imported), ..user });
    assert!(logs_in(&admission, "user0", b"secret0").await);
    assert!(admission.hash_upgrades().try_next().is_none() && admission.verifiers().try_next_batch().is_some());
}
