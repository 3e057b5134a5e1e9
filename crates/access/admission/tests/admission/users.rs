//! Users and policies that a test changes at will.

use rollcall_admission::{Admission, AdmissionConfig, UserSource, VerifierSecrets, hash_password};
use rollcall_cluster::{
    ApiToken, BlockRule, ClusterState, CompiledBlockRules, CompiledPolicies, Effect, PasswordVerifier, Policy, Role,
    ScramKeys, User, UserPasswords, VerifierChange, VerifierKeyId,
};
use rollcall_contracts::{Account, Admission as _, AuthError, PresentedCredentials};
use rollcall_types::ClusterTime;
use std::{
    collections::BTreeMap,
    net::IpAddr,
    sync::{
        Arc, LazyLock, Mutex,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
};

/// Where requests come from.
pub(crate) const HERE: IpAddr = IpAddr::V4(std::net::Ipv4Addr::LOCALHOST);

/// Hashing takes long in a test build: the usual passwords are hashed once.
static HASHES: LazyLock<BTreeMap<&str, String>> = LazyLock::new(|| {
    let passwords = ["secret0", "se:cr:et", "pässwörd €", ""];
    passwords.into_iter().map(|password| (password, hash_password(password.as_bytes()).unwrap())).collect()
});

pub(crate) struct Users {
    users: Mutex<BTreeMap<String, User>>,
    deletions: Mutex<BTreeMap<String, ClusterTime>>,
    policies: Mutex<Arc<CompiledPolicies>>,
    blocks: Mutex<Arc<CompiledBlockRules>>,
    tokens: Mutex<BTreeMap<String, ApiToken>>,
    scram_keys: Mutex<BTreeMap<String, ScramKeys>>,
    verifiers: Mutex<BTreeMap<(VerifierKeyId, String), PasswordVerifier>>,
    /// Fingerprints of certificates that count.
    pub(crate) certificates: Mutex<Vec<Vec<u8>>>,
    cluster_id: Mutex<String>,
    now: AtomicU64,
    version: AtomicU64,
    available: AtomicBool,
}

impl Users {
    /// `user0:secret0`, `colon:se:cr:et`, `größe:pässwörd €`, `empty:` and the default policy.
    pub(crate) fn usual() -> Arc<Users> {
        let users = Users {
            users: Mutex::default(),
            deletions: Mutex::default(),
            policies: Mutex::new(Arc::new(CompiledPolicies::new(&[], Effect::Deny))),
            blocks: Mutex::default(),
            tokens: Mutex::default(),
            scram_keys: Mutex::default(),
            verifiers: Mutex::default(),
            certificates: Mutex::default(),
            cluster_id: Mutex::new("0123456789abcdef0123456789abcdef".to_owned()),
            now: AtomicU64::new(0),
            version: AtomicU64::new(1),
            available: AtomicBool::new(true),
        };

        for (name, password) in [("user0", "secret0"), ("colon", "se:cr:et"), ("größe", "pässwörd €"), ("empty", "")]
        {
            users.put(name, password, Role::Client);
        }

        Arc::new(users)
    }

    pub(crate) fn put(&self, username: &str, password: &str, role: Role) {
        let password_hash = HASHES.get(password).cloned();
        let password_hash = password_hash.unwrap_or_else(|| hash_password(password.as_bytes()).unwrap());
        self.replace(User { username: username.into(), password_hash, role });
    }

    pub(crate) fn replace(&self, user: User) {
        self.users.lock().unwrap().insert(user.username.clone(), user);
        self.version.fetch_add(1, Ordering::SeqCst);
    }

    /// Unlike the cluster, this never deletes a verifier.
    pub(crate) fn store(&self, change: VerifierChange) {
        let VerifierChange::Put { key, upgrades, verifiers } = change else { panic!("{change}") };
        for new in upgrades.into_iter().map(|upgrade| upgrade.upgraded) {
            self.set_scram_keys(&new.username, new.scram_keys);
            self.replace(User { username: new.username, password_hash: new.password_hash.0, role: Role::Client });
        }
        self.verifiers.lock().unwrap().extend(verifiers.into_iter().map(|new| ((key, new.username), new.verifier)));
    }

    pub(crate) fn set_policies(&self, policies: &[Policy]) {
        *self.policies.lock().unwrap() = Arc::new(CompiledPolicies::new(policies, Effect::Deny));
        self.version.fetch_add(1, Ordering::SeqCst);
    }

    pub(crate) fn set_blocks(&self, rules: &[BlockRule]) {
        *self.blocks.lock().unwrap() =
            Arc::new(CompiledBlockRules::with_deadlines(rules, |rule| ClusterState::default().deadline(rule.end())));
        self.version.fetch_add(1, Ordering::SeqCst);
    }

    pub(crate) fn set_scram_keys(&self, username: &str, keys: Option<ScramKeys>) {
        let mut all = self.scram_keys.lock().unwrap();
        match keys {
            Some(keys) => drop(all.insert(username.into(), keys)),
            None => drop(all.remove(username)),
        }
    }

    pub(crate) fn set_cluster_id(&self, cluster_id: &str) {
        *self.cluster_id.lock().unwrap() = cluster_id.to_owned();
    }

    pub(crate) fn put_token(&self, token: ApiToken) {
        self.tokens.lock().unwrap().insert(token.id.clone(), token);
        self.version.fetch_add(1, Ordering::SeqCst);
    }

    pub(crate) fn set_now(&self, now: u64) {
        self.now.store(now, Ordering::SeqCst);
    }

    pub(crate) fn set_available(&self, available: bool) {
        self.available.store(available, Ordering::SeqCst);
    }

    pub(crate) fn remove(&self, username: &str) {
        self.users.lock().unwrap().remove(username).unwrap();
        self.deletions.lock().unwrap().insert(username.to_owned(), ClusterTime(self.version()));
        self.version.fetch_add(1, Ordering::SeqCst);
    }
}

impl UserSource for Users {
    fn has_access_key(&self, secret_id: &str) -> bool {
        secret_id == "tool"
    }

    fn has_identity_provider(&self) -> bool {
        true
    }

    fn last_deletion(&self, username: &str) -> Option<ClusterTime> {
        self.deletions.lock().unwrap().get(username).copied()
    }

    fn cluster_id(&self) -> String {
        self.cluster_id.lock().unwrap().clone()
    }

    fn is_certificate_valid(&self, fingerprint: &[u8]) -> bool {
        self.certificates.lock().unwrap().iter().any(|one| one == fingerprint)
    }

    fn is_certificate_blocked(&self, _: &rollcall_contracts::ClientCertificate) -> bool {
        false
    }

    fn scram_keys(&self, username: &str) -> Option<ScramKeys> {
        self.scram_keys.lock().unwrap().get(username).cloned()
    }

    fn user(&self, username: &str) -> Option<User> {
        self.users.lock().unwrap().get(username).cloned()
    }

    fn passwords(&self, username: &str) -> Option<UserPasswords> {
        Some(UserPasswords { user: self.user(username)?, number: 0, previous: None })
    }

    fn verifier(&self, key: &VerifierKeyId, user: &User) -> Option<PasswordVerifier> {
        self.verifiers.lock().unwrap().get(&(*key, user.username.clone())).copied()
    }

    fn version(&self) -> u64 {
        self.version.load(Ordering::SeqCst)
    }

    fn policies(&self) -> Arc<CompiledPolicies> {
        Arc::clone(&self.policies.lock().unwrap())
    }

    fn blocks(&self) -> Arc<CompiledBlockRules> {
        Arc::clone(&self.blocks.lock().unwrap())
    }

    fn token(&self, id: &str) -> Option<(ApiToken, Option<ClusterTime>)> {
        self.tokens.lock().unwrap().get(id).map(|token| (token.clone(), ClusterState::default().deadline(token.end())))
    }

    fn now(&self) -> ClusterTime {
        ClusterTime(self.now.load(Ordering::SeqCst))
    }

    fn is_available(&self) -> bool {
        self.available.load(Ordering::SeqCst)
    }
}

pub(crate) fn admission(config: AdmissionConfig) -> (Arc<Users>, Admission) {
    let users = Users::usual();
    let admission = Admission::new(config, users.clone());
    (users, admission)
}

/// Returns nodes that share their users and a verifier key.
pub(crate) fn nodes<const N: usize>(config: AdmissionConfig) -> (Arc<Users>, [Admission; N]) {
    let users = Users::usual();
    let config = AdmissionConfig { password_verifiers: true, ..config };
    let secrets = VerifierSecrets { primary: "the secret of this test".into(), accepted: Vec::new() };
    let key = secrets.plan(secrets.plan(None).unwrap().desired.as_ref()).unwrap().unwrapped;
    let nodes = [(); N].map(|()| Admission::new(config.clone(), users.clone()));
    nodes.iter().for_each(|node| node.verifiers().set_key(key));
    (users, nodes)
}

/// The credentials of a CONNECT.
pub(crate) async fn mqtt(
    admission: &Admission,
    username: Option<&str>,
    password: Option<&[u8]>,
    source: IpAddr,
) -> Result<Arc<Account>, AuthError> {
    let presented = PresentedCredentials {
        client_id: "c",
        username,
        password,
        source,
        certificate: None,
        user_properties: &[],
        rejection: None,
    };

    admission.authenticate_mqtt(&presented).await
}
