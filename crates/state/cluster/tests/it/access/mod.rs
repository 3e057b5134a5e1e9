//! Changes from the management API: conditions, repeats, the record of changes, what expires, and the last administrator.

pub(crate) mod certificates;
mod confinement;
mod deadlines;
mod dependent_tokens;
mod imports;
mod manifests;
mod passwords;
pub(crate) mod policies;
pub(crate) mod policy_cost;
pub(crate) mod policy_sources;
mod restricted_tokens;
mod revocation_lists;
pub(crate) mod topics;
mod user_deletion;
mod verifiers;

use crate::{
    access::topics::request,
    stored_v2::{authority, certificate},
};
use rollcall_cluster::{
    AUDIT_RECORDS_MAX, Action, Actor, ApiToken, AuditAction, BlockKind, BlockRule, BootstrapMember, CertificateState,
    ClusterBootstrap, ClusterChange, ClusterCommand, ClusterOutcome, ClusterRefusal, ClusterState, CompiledPolicies,
    Condition, Effect, ManagedChange, ManagedRequest, NOTE_BYTES_MAX, NodeAddresses, PasswordHash, Policy, Role,
    ScramKeys, User,
};
use rollcall_types::{ClusterTime, Incarnation, LogIndex, NodeId, NodeName, PartitionId, WallTime};

pub(crate) fn user(username: &str, role: Role) -> User {
    User { username: username.to_owned(), password_hash: "$argon2id$v=19$stored".to_owned(), role }
}

pub(crate) fn block(name: &str, expires_at: Option<u64>) -> BlockRule {
    BlockRule {
        name: name.to_owned(),
        kind: BlockKind::ClientId,
        include: "bad*".to_owned(),
        excludes: vec!["badger".to_owned()],
        expires_at: expires_at.map(WallTime::from_unix_ms),
        remark: "noisy".to_owned(),
    }
}

pub(crate) fn token(id: &str, expires_at: Option<u64>) -> ApiToken {
    ApiToken {
        id: id.to_owned(),
        secret_hash: [7; 32],
        role: Role::Viewer,
        remark: "dashboard".to_owned(),
        created_by: "root".to_owned(),
        created_at: WallTime::from_unix_ms(1_000),
        expires_at: expires_at.map(WallTime::from_unix_ms),
        restriction: rollcall_cluster::Restriction::default(),
        sign_in: None,
    }
}

pub(crate) fn by(name: &str) -> Actor {
    Actor { name: name.to_owned(), source: "192.0.2.1".to_owned(), node: "n1".to_owned() }
}

/// A cluster with one administrator, and what was asked of it so far.
pub(crate) struct Cluster {
    pub(crate) state: ClusterState,
    index: u64,
    pub(crate) at: u64,
}

impl Cluster {
    /// As one that was founded before the default policy was stored.
    pub(crate) fn new() -> Self {
        Cluster::with_policies(Vec::new())
    }

    fn with_policies(policies: Vec<Policy>) -> Self {
        Cluster::founded(1, policies)
    }

    pub(crate) fn founded(partitions: u16, policies: Vec<Policy>) -> Self {
        Cluster::wanting_replicas(1, partitions, policies)
    }

    pub(crate) fn wanting_replicas(replicas: u8, partitions: u16, policies: Vec<Policy>) -> Self {
        let member = BootstrapMember {
            id: NodeId(1),
            name: NodeName("n1".to_owned()),
            directory: crate::notation::directory(1),
            addresses: NodeAddresses::default(),
        };

        let founding = ClusterBootstrap {
            cluster_id: "0123456789abcdef0123456789abcdef".to_owned(),
            name: "main".to_owned(),
            partitions,
            replicas,
            lease_ms: 4000,
            members: vec![member],
            placement: (0..partitions).map(|partition| (PartitionId(partition), vec![NodeId(1)])).collect(),
            users: vec![user("root", Role::Admin)],
            policies,
            offline_record_keep_s: 60,
        };

        let mut cluster = Cluster { state: ClusterState::default(), index: 0, at: 1_000 };
        cluster.apply(ClusterChange::Form(Box::new(founding)));
        cluster
    }

    pub(crate) fn apply(&mut self, change: ClusterChange) -> ClusterOutcome {
        self.index += 1;
        let outcome = self.state.apply(LogIndex(self.index), ClusterCommand { at: ClusterTime(self.at), change });
        assert_eq!(rollcall_cluster::invariants::check_state(&self.state), []);
        outcome
    }

    pub(crate) fn ask(&mut self, request: u64, only_if: Condition, change: ManagedChange) -> ClusterOutcome {
        self.apply(ClusterChange::Manage(Box::new(ManagedRequest { by: by("root"), request, only_if, change })))
    }

    pub(crate) fn always(&mut self, request: u64, change: ManagedChange) -> ClusterOutcome {
        self.ask(request, Condition::Always, change)
    }
}

pub(crate) fn refused(refusal: ClusterRefusal) -> ClusterOutcome {
    ClusterOutcome::Refused(refusal)
}

#[test]
fn a_change_applies_only_if_its_precondition_holds() {
    let mut cluster = Cluster::new();
    let put = |role| ManagedChange::PutUser(user("dev", role));
    let first = user("dev", Role::Client).tag();
    for (what, condition, change, expected) in [
        ("present", Condition::Present, put(Role::Client), refused(ClusterRefusal::ConditionFailed)),
        ("tagged", Condition::Tagged(vec![first]), put(Role::Client), refused(ClusterRefusal::ConditionFailed)),
        ("absent", Condition::Absent, put(Role::Client), ClusterOutcome::Done),
        ("absent again", Condition::Absent, put(Role::Client), refused(ClusterRefusal::ConditionFailed)),
        ("present now", Condition::Present, put(Role::Viewer), ClusterOutcome::Done),
        ("an old tag", Condition::Tagged(vec![first]), put(Role::Client), refused(ClusterRefusal::ConditionFailed)),
        (
            "the tag among others",
            Condition::Tagged(vec![first, user("dev", Role::Viewer).tag()]),
            put(Role::Operator),
            ClusterOutcome::Done,
        ),
        ("the same once more", Condition::Always, put(Role::Operator), ClusterOutcome::Unchanged),
    ] {
        let request = cluster.at;
        assert_eq!(cluster.ask(request, condition, change), expected, "{what}");
        cluster.at += 1;
    }

    assert_eq!(cluster.state.user("dev").unwrap().role, Role::Operator);
    assert_eq!(cluster.state.access().audit().len(), 3, "what was refused or changed nothing is not recorded");
}

fn policy(name: &str, effect: Effect) -> Policy {
    Policy { name: name.to_owned(), effect, actions: vec![Action::Pub], ..Policy::default_policy() }
}

fn may_publish(cluster: &Cluster) -> bool {
    let request = request(Action::Pub, "home/1");
    CompiledPolicies::new(cluster.state.stored_policies(), Effect::Deny).decide(&request).allowed
}

fn names(cluster: &Cluster) -> Vec<&str> {
    cluster.state.policies().iter().map(|policy| policy.name.as_str()).collect()
}

#[test]
fn deleting_the_last_policy_denies_everything() {
    let mut cluster = Cluster::with_policies(Policy::initial_list(Vec::new()));
    assert!(may_publish(&cluster));
    assert_eq!(names(&cluster), ["default_policy"]);
    let delete = |name: &str| ManagedChange::DeletePolicy { name: name.to_owned() };
    assert_eq!(cluster.always(1, delete("default_policy")), ClusterOutcome::Done);
    assert!(names(&cluster).is_empty() && !may_publish(&cluster));
    assert_eq!(cluster.always(2, delete("")), refused(ClusterRefusal::UnknownPolicy));

    let mut configured = Cluster::with_policies(Policy::initial_list(vec![policy("open", Effect::Allow)]));
    assert!(may_publish(&configured));
    assert_eq!(names(&configured), ["open"], "the default policy is for those who configured none");
    configured.always(1, delete("open"));
    assert!(!may_publish(&configured));
}

#[test]
fn a_new_policy_is_inserted_before_the_default_policy() {
    let mut cluster = Cluster::with_policies(Policy::initial_list(Vec::new()));
    let put = |name, effect| ManagedChange::PutPolicy(Box::new(policy(name, effect)));
    cluster.always(1, put("closed", Effect::Deny));
    cluster.always(2, put("open", Effect::Allow));
    assert_eq!(names(&cluster), ["closed", "open", "default_policy"]);
    assert!(!may_publish(&cluster));

    // Beyond the end means the end.
    cluster.always(3, ManagedChange::MovePolicy { name: "closed".to_owned(), to: 9 });
    assert_eq!(names(&cluster), ["open", "default_policy", "closed"]);

    cluster.always(4, put("last", Effect::Deny));
    assert_eq!(names(&cluster), ["open", "default_policy", "closed", "last"], "somebody wants it so");
}

#[test]
fn a_cluster_that_predates_the_stored_default_policy_keeps_its_permissions() {
    let mut cluster = Cluster::new();
    assert!(may_publish(&cluster));

    // What is proposed before the first deletion.
    cluster.always(1, ManagedChange::PutPolicy(Box::new(policy("open", Effect::Allow))));
    assert_eq!(cluster.apply(ClusterChange::PutPolicy(Box::new(Policy::end_of_list()))), ClusterOutcome::Done);
    assert_eq!(names(&cluster), ["open"]);

    cluster.always(2, ManagedChange::DeletePolicy { name: "open".to_owned() });
    assert!(!may_publish(&cluster));
}

#[test]
fn adding_a_user_triggers_no_recheck() {
    let mut cluster = Cluster::new();
    let rights = |cluster: &Cluster| cluster.state.permissions_revision();
    let before = rights(&cluster);
    let authority = ManagedChange::RegisterAuthority { id: "a1".to_owned(), authority: Box::new(authority()) };
    assert_eq!(cluster.always(1, authority), ClusterOutcome::Done);

    let with_authority = rights(&cluster);
    assert!(with_authority > before, "listeners take its clients from now on");

    for (state, id) in [(CertificateState::Active, "c1"), (CertificateState::PendingActivation, "c2")] {
        let change =
            ClusterChange::RegisterCertificate { id: id.to_owned(), certificate: Box::new(certificate(state)) };
        assert_eq!(cluster.apply(change), ClusterOutcome::Done);
    }

    cluster.always(2, ManagedChange::PutUser(user("dev", Role::Client)));
    cluster.always(3, ManagedChange::AddToken(Box::new(token("t1", None))));
    assert_eq!(rights(&cluster), with_authority);

    let mut last = with_authority;
    for (request, change) in [
        (4, ManagedChange::SetCertificateState { id: "c1".to_owned(), state: CertificateState::Inactive }),
        (5, ManagedChange::DeleteCertificate { id: "c2".to_owned() }),
        (6, ManagedChange::SetUserRole { username: "dev".to_owned(), role: Role::Viewer }),
        (7, ManagedChange::DeleteUser { username: "dev".to_owned() }),
        (8, ManagedChange::DeleteToken { id: "t1".to_owned() }),
        (9, ManagedChange::PutPolicy(Box::new(policy("closed", Effect::Deny)))),
        (10, ManagedChange::PutBlockRule(Box::new(block("bad", None)))),
    ] {
        assert_eq!(cluster.always(request, change), ClusterOutcome::Done);
        assert!(rights(&cluster) > last, "{request}");
        last = rights(&cluster);
    }
}

#[test]
fn a_repeated_change_is_deduplicated_by_its_id() {
    let mut cluster = Cluster::new();
    let delete = || ManagedChange::DeleteUser { username: "dev".to_owned() };
    assert_eq!(cluster.always(1, ManagedChange::PutUser(user("dev", Role::Client))), ClusterOutcome::Done);
    assert_eq!(cluster.always(2, delete()), ClusterOutcome::Done);
    assert_eq!(cluster.always(2, delete()), ClusterOutcome::Done, "the same proposal");
    assert_eq!(cluster.always(3, delete()), refused(ClusterRefusal::UnknownUser), "another one");

    let tagged = Condition::Tagged(vec![user("root", Role::Admin).tag()]);
    let password = || ManagedChange::SetUserPassword {
        username: "root".to_owned(),
        password_hash: PasswordHash("$argon2id$new".to_owned()),
    };

    assert_eq!(cluster.ask(4, tagged.clone(), password()), ClusterOutcome::Done);
    assert_eq!(cluster.ask(4, tagged.clone(), password()), ClusterOutcome::Done);
    assert_eq!(cluster.ask(5, tagged, password()), refused(ClusterRefusal::ConditionFailed));
    assert_eq!(cluster.state.access().audit().len(), 3);
}

#[test]
fn audit_records_have_actor_and_time_but_no_secrets() {
    let mut cluster = Cluster::new();
    let policy = Policy {
        client_id: Some("x".to_owned()),
        ..serde_json::from_str(r#"{"name":"p","effect":"allow","actions":["pub"],"resources":["a"]}"#).unwrap()
    };

    let named = |name: &str| name.to_owned();
    let changes = [
        (ManagedChange::PutUser(user("dev", Role::Client)), "put_user", "dev", "role client"),
        (
            ManagedChange::SetUserRole { username: named("dev"), role: Role::Viewer },
            "set_user_role",
            "dev",
            "role viewer",
        ),
        (
            ManagedChange::SetUserPassword { username: named("dev"), password_hash: PasswordHash(named("$secret")) },
            "set_user_password",
            "dev",
            "",
        ),
        (ManagedChange::PutPolicy(Box::new(policy)), "put_policy", "p", "allow 1 actions on 1 resources"),
        (ManagedChange::DeletePolicy { name: named("p") }, "delete_policy", "p", ""),
        (ManagedChange::PutBlockRule(Box::new(block("b", None))), "put_block_rule", "b", "client_id \"bad*\""),
        (ManagedChange::DeleteBlockRule { name: named("b") }, "delete_block_rule", "b", ""),
        (ManagedChange::AddToken(Box::new(token("t", None))), "add_token", "t", "role viewer \"dashboard\""),
        (ManagedChange::DeleteToken { id: named("t") }, "delete_token", "t", ""),
        (ManagedChange::DeleteUser { username: named("dev") }, "delete_user", "dev", ""),
        (
            ManagedChange::Note { deed: AuditAction::Subscribe, object: named("c"), detail: named("a/#") },
            "subscribe",
            "c",
            "a/#",
        ),
        (ManagedChange::Leave { node: NodeId(1) }, "leave", "1", ""),
    ];

    let mut number = 0;
    for (change, action, object, detail) in changes {
        let shown = format!("{change:?}");
        assert!(!shown.contains("$argon2") && !shown.contains("$secret") && !shown.contains("7, 7"), "{shown}");

        cluster.at += 500;
        let outcome = cluster.always(100 + number, change);
        if action == "leave" {
            assert_eq!(outcome, refused(ClusterRefusal::LastMember));
            continue;
        }

        assert_eq!(outcome, ClusterOutcome::Done, "{action}");
        number += 1;

        let record = cluster.state.access().audit().back().unwrap();
        assert_eq!((record.number, record.at, &record.by), (number, WallTime::from_unix_ms(cluster.at), &by("root")));
        assert_eq!((record.action.as_str(), record.object.as_str(), record.detail.as_str()), (action, object, detail));
    }
}

#[test]
fn a_truncated_audit_text_is_marked_from_format_9() {
    let note = |text: &str| ManagedChange::note(AuditAction::KickClient, text, text);
    let fits = "ä".repeat(NOTE_BYTES_MAX / 2);
    assert_eq!(note(&fits).object(9), fits);

    let long = note(&fits.repeat(100));
    assert_eq!(long, note(&format!("{fits}ä")), "the proposal is bounded");
    assert_eq!([long.object(8), long.detail(8)], [fits.as_str(); 2]);
    let marked = format!("{}…", "ä".repeat(NOTE_BYTES_MAX / 2 - 2));
    assert_eq!([long.object(9), long.detail(9)], [marked.as_str(); 2]);

    let users = ManagedChange::DeleteUsers((100..200).map(|n| format!("sensor-{n}")).collect());
    assert!(users.object(9).ends_with("sensor-120, s…"));
}

#[test]
fn an_audit_note_changes_only_the_audit_log_and_is_truncated() {
    let mut cluster = Cluster::new();
    let before = cluster.state.clone();
    let long = format!("{}ä", "x".repeat(NOTE_BYTES_MAX - 1));
    let note = ManagedChange::Note { deed: AuditAction::KickClient, object: long.clone(), detail: long.clone() };
    assert_eq!(cluster.always(1, note.clone()), ClusterOutcome::Done);
    assert_eq!(cluster.always(1, note), ClusterOutcome::Done, "proposed once more");

    let record = cluster.state.access().audit().back().unwrap().clone();
    assert_eq!((record.object.len(), record.detail.as_str()), (NOTE_BYTES_MAX - 1, &long[..NOTE_BYTES_MAX - 1]));
    assert_eq!(cluster.state.access().audit().len(), 1);
    assert_eq!(cluster.state.access_revision(), before.access_revision(), "nobody compiles policies anew");
    assert_eq!(cluster.state.users(), before.users());
}

#[test]
fn a_drain_needs_another_serving_member_and_lasts_until_undone_or_removal() {
    let mut cluster = Cluster::new();
    let drain = |node, drain| ManagedChange::Drain { node: NodeId(node), drain };
    assert_eq!(cluster.always(1, drain(1, true)), refused(ClusterRefusal::LastMember), "nobody would serve");
    assert_eq!(cluster.always(2, drain(2, true)), refused(ClusterRefusal::UnknownMember { node: NodeId(2) }));

    let name = NodeName("n2".to_owned());
    let directory = crate::notation::directory(2);
    let addresses = NodeAddresses::default;
    cluster.apply(ClusterChange::AddMember { name, directory, addresses: addresses() });
    assert_eq!(cluster.always(3, drain(1, true)), refused(ClusterRefusal::LastMember), "it has no incarnation yet");

    let after = Incarnation(0);
    let register = ClusterChange::RegisterIncarnation { node: NodeId(2), directory, addresses: addresses(), after };
    assert_eq!(cluster.apply(register), ClusterOutcome::Registered { incarnation: Incarnation(1) });
    assert_eq!(cluster.always(4, drain(1, true)), ClusterOutcome::Done);
    assert_eq!(cluster.always(5, drain(1, true)), ClusterOutcome::Unchanged);

    assert!(cluster.state.is_draining(NodeId(1)) && !cluster.state.is_draining(NodeId(2)));
    assert_eq!(cluster.always(6, drain(2, true)), refused(ClusterRefusal::LastMember), "the other one is drained");
    assert_eq!(cluster.always(7, drain(1, false)), ClusterOutcome::Done);
    assert_eq!(cluster.always(8, drain(1, false)), ClusterOutcome::Unchanged);
    assert!(!cluster.state.is_draining(NodeId(1)));

    let actions: Vec<_> = cluster.state.access().audit().iter().map(|record| record.action.as_str()).collect();
    assert_eq!(actions, ["drain", "undrain"]);
}

#[test]
fn the_audit_log_is_bounded_and_its_sequence_keeps_increasing() {
    let mut cluster = Cluster::new();
    let most = AUDIT_RECORDS_MAX as u64;
    for request in 0..most + 10 {
        let role = if request % 2 == 0 { Role::Client } else { Role::Viewer };
        assert_eq!(cluster.always(request, ManagedChange::PutUser(user("dev", role))), ClusterOutcome::Done);
    }

    let audit = cluster.state.access().audit();
    let numbers = (audit.front().unwrap().number, audit.back().unwrap().number);
    assert_eq!((audit.len(), numbers), (AUDIT_RECORDS_MAX, (11, most + 10)));
}

#[test]
fn expired_entries_are_removed_by_any_later_change() {
    let mut cluster = Cluster::new();
    cluster.always(1, ManagedChange::PutBlockRule(Box::new(block("short", Some(5_000)))));
    cluster.always(2, ManagedChange::PutBlockRule(Box::new(block("long", None))));
    cluster.always(3, ManagedChange::AddToken(Box::new(token("short", Some(6_000)))));

    let revision = cluster.state.access_revision();
    cluster.at = 4_999;
    cluster.apply(ClusterChange::MovePolicy { name: "none".to_owned(), to: 0 });
    assert_eq!((cluster.state.access().block_rules().len(), cluster.state.access_revision()), (2, revision));

    cluster.at = 6_000;
    cluster.apply(ClusterChange::MovePolicy { name: "none".to_owned(), to: 0 });

    let access = cluster.state.access();
    assert!(access.block_rules().keys().eq(["long"]) && access.tokens().is_empty());
    assert!(cluster.state.access_revision() > revision);
}

#[test]
fn the_last_administrator_cannot_be_removed_or_demoted() {
    let mut cluster = Cluster::new();
    let last = || refused(ClusterRefusal::LastAdmin);

    let root = || "root".to_owned();
    assert_eq!(cluster.always(1, ManagedChange::DeleteUser { username: root() }), last());
    assert_eq!(cluster.always(2, ManagedChange::SetUserRole { username: root(), role: Role::Operator }), last());
    assert_eq!(cluster.always(3, ManagedChange::PutUser(user("root", Role::Client))), last());
    assert_eq!(cluster.always(4, ManagedChange::PutUser(user("second", Role::Admin))), ClusterOutcome::Done);
    assert_eq!(cluster.always(5, ManagedChange::DeleteUser { username: root() }), ClusterOutcome::Done);

    let unknown = ManagedChange::SetUserRole { username: root(), role: Role::Admin };
    assert_eq!(cluster.always(6, unknown), refused(ClusterRefusal::UnknownUser));
}

#[test]
fn tokens_are_added_once() {
    let mut cluster = Cluster::new();
    let add =
        |remark: &str| ManagedChange::AddToken(Box::new(ApiToken { remark: remark.to_owned(), ..token("t", None) }));
    assert_eq!(cluster.always(1, add("a")), ClusterOutcome::Done);
    assert_eq!(cluster.always(2, add("a")), ClusterOutcome::Unchanged);
    assert_eq!(cluster.always(3, add("b")), refused(ClusterRefusal::ConditionFailed), "somebody else's");

    let delete = || ManagedChange::DeleteToken { id: "t".to_owned() };
    assert_eq!(cluster.always(4, delete()), ClusterOutcome::Done);
    assert_eq!(cluster.always(5, delete()), refused(ClusterRefusal::UnknownToken));

    let block_rule = ManagedChange::DeleteBlockRule { name: "b".to_owned() };
    assert_eq!(cluster.always(6, block_rule), refused(ClusterRefusal::UnknownBlockRule));
}

#[test]
fn scram_keys_are_removed_when_their_password_changes() {
    let mut cluster = Cluster::new();
    let keys = ScramKeys { salt: vec![1], iterations: 2, stored_key: [3; 32], server_key: [4; 32] };
    let set = |password_hash: &str| ManagedChange::SetScramKeys {
        username: "root".to_owned(),
        password_hash: PasswordHash(password_hash.to_owned()),
        keys: keys.clone(),
    };

    let stored = user("root", Role::Admin).password_hash;
    assert_eq!(cluster.always(1, set("$another")), refused(ClusterRefusal::ConditionFailed));

    let revision = cluster.state.access_revision();
    assert_eq!(cluster.always(2, set(&stored)), ClusterOutcome::Done);
    assert_eq!(cluster.state.access().scram_keys("root"), Some(&keys));
    assert!(cluster.state.access_revision() > revision);
    assert_eq!(cluster.always(3, set(&stored)), ClusterOutcome::Unchanged);

    // Another role leaves them, another password does not.
    let role = ManagedChange::PutUser(User { role: Role::Admin, ..user("root", Role::Admin) });
    assert_eq!(cluster.always(4, role), ClusterOutcome::Unchanged);
    assert!(cluster.state.access().scram_keys("root").is_some());

    let password =
        ManagedChange::SetUserPassword { username: "root".to_owned(), password_hash: PasswordHash("$new".to_owned()) };
    assert_eq!(cluster.always(5, password), ClusterOutcome::Done);
    assert_eq!(cluster.state.access().scram_keys("root"), None);
    assert_eq!(cluster.always(6, ManagedChange::PutUser(user("dev", Role::Client))), ClusterOutcome::Done);

    let of_dev = ManagedChange::SetScramKeys { username: "dev".to_owned(), password_hash: PasswordHash(stored), keys };
    assert_eq!(cluster.always(7, of_dev.clone()), ClusterOutcome::Done);
    assert_eq!(cluster.always(8, ManagedChange::DeleteUser { username: "dev".to_owned() }), ClusterOutcome::Done);
    assert_eq!(cluster.state.access().scram_keys("dev"), None);
    assert_eq!(cluster.always(9, of_dev), refused(ClusterRefusal::UnknownUser));
    assert!(!format!("{:?}", cluster.state.access()).contains("[3, 3"), "no key is shown");
}
