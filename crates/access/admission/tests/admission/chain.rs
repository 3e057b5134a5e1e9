//! Authenticators in their order.

use crate::users::{HERE, Users, admission, mqtt};
use async_trait::async_trait;
use rollcall_admission::{Admission, AdmissionConfig, ChainEntry};
use rollcall_contracts::{
    Account, Admission as _, AuthError, AuthenticationResult, Authenticator, AuthenticatorUnavailable,
    ClientCertificate, PresentedCredentials, Role,
};
use std::sync::{
    Arc,
    atomic::{AtomicU64, Ordering},
};

/// Says always the same.
struct Says {
    verdict: Result<AuthenticationResult, AuthenticatorUnavailable>,
    asked: AtomicU64,
}

#[async_trait]
impl Authenticator for Says {
    fn name(&self) -> &'static str {
        "says"
    }

    async fn authenticate(
        &self,
        _: &PresentedCredentials<'_>,
    ) -> Result<AuthenticationResult, AuthenticatorUnavailable> {
        self.asked.fetch_add(1, Ordering::SeqCst);
        self.verdict.clone()
    }
}

fn says(verdict: Result<AuthenticationResult, AuthenticatorUnavailable>) -> Arc<Says> {
    Arc::new(Says { verdict, asked: AtomicU64::new(0) })
}

fn accepts() -> Arc<Says> {
    says(Ok(AuthenticationResult::Accepted(Arc::new(Account::new("external", Role::Client)))))
}

fn chained(links: Vec<ChainEntry>) -> Admission {
    chained_with(AdmissionConfig::default(), links).1
}

fn chained_with(config: AdmissionConfig, links: Vec<ChainEntry>) -> (Arc<Users>, Admission) {
    let (users, admission) = admission(config);
    (users, admission.with_chain(links))
}

async fn of(admission: &Admission, username: &str, password: &str) -> Result<String, AuthError> {
    mqtt(admission, Some(username), Some(password.as_bytes()), HERE).await.map(|account| account.username.clone())
}

#[tokio::test]
async fn the_first_authenticator_that_recognizes_the_client_decides() {
    let ignoring = says(Ok(AuthenticationResult::NotApplicable));
    let last = accepts();
    let admission =
        chained(vec![ChainEntry::external(ignoring.clone()), ChainEntry::users(), ChainEntry::external(last.clone())]);
    assert_eq!(of(&admission, "user0", "secret0").await.as_deref(), Ok("user0"));

    assert_eq!(
        of(&admission, "user0", "wrong").await,
        Err(AuthError::Rejected),
        "a known user's password is no other's"
    );
    assert_eq!((ignoring.asked.load(Ordering::SeqCst), last.asked.load(Ordering::SeqCst)), (2, 0));
    assert_eq!(of(&admission, "stranger", "secret0").await.as_deref(), Ok("external"));
}

#[tokio::test]
async fn a_rejection_or_unavailable_authenticator_stops_the_chain() {
    for (verdict, error) in [
        (Ok(AuthenticationResult::Refused), AuthError::Rejected),
        (Ok(AuthenticationResult::Expired), AuthError::Expired),
        (Err(AuthenticatorUnavailable), AuthError::Unavailable),
    ] {
        let last = accepts();
        let admission =
            chained(vec![ChainEntry::external(says(verdict)), ChainEntry::users(), ChainEntry::external(last.clone())]);
        assert_eq!(of(&admission, "user0", "secret0").await, Err(error));
        assert_eq!(last.asked.load(Ordering::SeqCst), 0);
    }
}

#[tokio::test]
async fn unknown_credentials_are_rejected_and_absent_ones_may_be_accepted() {
    let ignoring = || vec![ChainEntry::external(says(Ok(AuthenticationResult::NotApplicable)))];
    let admission = chained(ignoring());
    assert_eq!(of(&admission, "user0", "secret0").await, Err(AuthError::Rejected), "users are not in this chain");
    assert_eq!(mqtt(&admission, None, None, HERE).await, Err(AuthError::Rejected));

    let config = || AdmissionConfig { anonymous: true, ..AdmissionConfig::default() };
    let (_, admission) = chained_with(config(), ignoring());
    assert_eq!(of(&admission, "user0", "secret0").await, Err(AuthError::Rejected));
    assert_eq!(*mqtt(&admission, None, None, HERE).await.unwrap(), Account::anonymous());

    // Others are asked before: who shows a certificate presents no name either.
    let (_, admission) = chained_with(config(), vec![ChainEntry::users(), ChainEntry::external(accepts())]);
    assert_eq!(mqtt(&admission, None, None, HERE).await.unwrap().username, "external");
}

#[tokio::test]
async fn failures_at_any_authenticator_count_and_blocked_clients_skip_the_chain() {
    let refusing = says(Ok(AuthenticationResult::Refused));
    let config = AdmissionConfig { auth_failures_per_minute: 2, ..AdmissionConfig::default() };
    let (_, admission) = chained_with(config, vec![ChainEntry::external(refusing.clone())]);
    for _ in 0..2 {
        assert_eq!(of(&admission, "a", "b").await, Err(AuthError::Rejected));
    }

    assert!(matches!(of(&admission, "a", "b").await, Err(AuthError::TooManyFailures { .. })));
    assert_eq!(refusing.asked.load(Ordering::SeqCst), 2);
}

#[tokio::test]
async fn the_presented_certificate_is_attached_to_the_user() {
    let admission = chained(vec![ChainEntry::users()]);
    let fields = rollcall_cluster::CertificateFields { common_name: Some("c".into()), ..Default::default() };
    let certificate = Arc::new(ClientCertificate {
        fingerprint: [0; 32],
        serial: "01".into(),
        chain: Vec::new(),
        fields: Arc::new(fields),
        distinguished_name: "CN=c".into(),
        alternative_names: Vec::new(),
        authority: None,
        not_before_s: 0,
        not_after_s: u64::MAX,
    });

    let presented = PresentedCredentials {
        client_id: "c",
        username: Some("user0"),
        password: Some(b"secret0"),
        source: HERE,
        certificate: Some(&certificate),
        user_properties: &[],
        rejection: None,
    };

    for _verified_and_remembered in 0..2 {
        let account = admission.authenticate_mqtt(&presented).await.unwrap();
        assert_eq!(account.certificate.as_deref().unwrap().common_name.as_deref(), Some("c"));
        assert_eq!(account.revocable_certificate.as_ref(), Some(&certificate));
    }
    assert_eq!(mqtt(&admission, Some("user0"), Some(b"secret0"), HERE).await.unwrap().certificate, None);
}

#[tokio::test]
async fn a_certificate_user_is_recognized_while_the_registration_is_valid() {
    let (users, admission) = admission(AdmissionConfig::default());
    let account = Account { registered_certificate: Some([7; 32]), ..Account::new("device-1", Role::Client) };
    assert!(!admission.account_exists(&account));

    users.certificates.lock().unwrap().push(vec![7; 32]);
    assert!(admission.account_exists(&account));

    users.set_available(false);
    users.certificates.lock().unwrap().clear();
    assert!(admission.account_exists(&account), "whoever cannot know ends nobody's connection");
}

/// Has the user `car` with the password `secret`.
struct Database;

#[async_trait]
impl Authenticator for Database {
    fn name(&self) -> &'static str {
        rollcall_contracts::DATABASE_AUTHENTICATOR
    }

    async fn authenticate(
        &self,
        presented: &PresentedCredentials<'_>,
    ) -> Result<AuthenticationResult, AuthenticatorUnavailable> {
        match (presented.username, presented.password) {
            (Some("car"), Some(b"secret")) => accepts().verdict.clone(),
            (Some("car"), _) => Ok(AuthenticationResult::Refused),
            (Some("slow"), _) => std::future::pending().await,
            (Some("user0"), _) => Err(AuthenticatorUnavailable),
            _ => Ok(AuthenticationResult::NotApplicable),
        }
    }
}

#[tokio::test]
async fn stored_users_before_a_database_cost_its_clients_no_hash() {
    let admission = chained(vec![ChainEntry::users(), ChainEntry::external(Arc::new(Database))]);
    assert!(of(&admission, "car", "secret").await.is_ok());
    assert_eq!(admission.password_hashes(), 0);
    assert!(of(&admission, "user0", "secret0").await.is_ok(), "a stored user does not need the database");
}

#[tokio::test]
async fn a_database_user_is_blocked_by_its_own_failures_and_not_by_unknown_names() {
    let config = AdmissionConfig { auth_failures_per_minute: 1, ..AdmissionConfig::default() };
    let (_, admission) = chained_with(config, vec![ChainEntry::external(Arc::new(Database))]);
    assert_eq!(of(&admission, "deleted", "secret").await, Err(AuthError::Rejected));
    assert!(of(&admission, "car", "secret").await.is_ok());
    assert_eq!(of(&admission, "car", "first guess").await, Err(AuthError::Rejected), "a known client has one attempt");

    for (username, password) in [("unknown", "secret"), ("car", "guess"), ("car", "secret")] {
        assert!(matches!(of(&admission, username, password).await, Err(AuthError::TooManyFailures { .. })));
    }
}

#[tokio::test]
async fn a_blocked_address_cannot_fill_the_queue_of_the_database() {
    let config = AdmissionConfig { auth_failures_per_minute: 1, ..AdmissionConfig::default() };
    let (_, admission) = chained_with(config, vec![ChainEntry::external(Arc::new(Database))]);
    assert_eq!(of(&admission, "deleted", "secret").await, Err(AuthError::Rejected));
    let mut logins: Vec<_> = (0..100).map(|_| Box::pin(of(&admission, "slow", "secret"))).collect();
    let mut context = std::task::Context::from_waker(std::task::Waker::noop());
    assert_eq!(logins.iter_mut().position(|login| login.as_mut().poll(&mut context).is_ready()), Some(64));
}

#[tokio::test(start_paused = true)]
async fn with_a_database_all_rejections_take_the_same_time_and_logins_do_not_wait() {
    let admission = chained(vec![ChainEntry::external(Arc::new(Database))]);
    let mut times = Vec::new();
    for (username, password) in [("car", "secret"), ("car", "guess"), ("unknown", "guess")] {
        let began = tokio::time::Instant::now();
        assert_eq!(of(&admission, username, password).await.is_ok(), password == "secret");
        times.push(began.elapsed().as_millis());
    }
    assert!(times[0] == 0 && times[1] >= 250 && times[1].abs_diff(times[2]) <= 1, "{times:?}");
}

#[tokio::test]
async fn a_user_that_is_created_again_with_the_same_hash_gets_a_new_account() {
    let (users, admission) = admission(AdmissionConfig::default());
    let log_in = async || mqtt(&admission, Some("user0"), Some(b"secret0"), HERE).await.unwrap();
    let before = log_in().await;
    users.remove("user0");
    users.put("user0", "secret0", rollcall_cluster::Role::Client);
    let after = log_in().await;
    assert_eq!((admission.is_deleted(&before), admission.is_deleted(&after)), (true, false));
}

#[tokio::test]
async fn an_authenticator_cannot_give_a_device_a_staff_name() {
    for (name, is_accepted) in [
        ("sso:alice", false),
        ("ssot:1", true),
        ("token:unknown", true),
        ("key:tool", false),
        ("key:unknown", true),
        ("cluster-secret", false),
    ] {
        let naming = says(Ok(AuthenticationResult::Accepted(Arc::new(Account::new(name, Role::Client)))));
        assert_eq!(of(&chained(vec![ChainEntry::external(naming)]), "a", "b").await.is_ok(), is_accepted, "{name}");
    }
}
