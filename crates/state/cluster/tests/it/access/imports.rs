//! Imports of users and policies, and upgrades of foreign password hashes.

use crate::access::{Cluster, refused};
use rollcall_cluster::{
    ClusterChange, ClusterOutcome, ClusterRefusal, HashUpgrade, ManagedChange, POLICIES_MAX_FORMAT_7, PasswordHash,
    Policy, PolicyImport, PolicySet, ScramKeys, USERS_MAX_FORMAT_7, UserCredentials, UserImport, mark_foreign_hash,
};
use rollcall_test_stored_bytes::hold_in;
use rollcall_types::NodeId;

fn with_format_7() -> Cluster {
    let mut cluster = Cluster::new();
    cluster.apply(ClusterChange::FoundInboxes { asked: [NodeId(1)].into() });
    cluster.apply(ClusterChange::AdoptFormat { version: 7, asked: [NodeId(1)].into() });
    cluster
}

fn foreign() -> String {
    mark_foreign_hash("$7$old")
}

fn users<S: ToString>(names: impl IntoIterator<Item = S>, replace: bool) -> ManagedChange {
    let user = |name: S| UserCredentials {
        username: name.to_string(),
        password_hash: PasswordHash(foreign()),
        scram_keys: None,
    };
    ManagedChange::ImportUsers(UserImport { users: names.into_iter().map(user).collect(), replace })
}

fn upgrade(names: &[&str]) -> ClusterChange {
    let keys = ScramKeys { salt: vec![1], iterations: 1, stored_key: [2; 32], server_key: [3; 32] };
    let upgrade = |name: &&str| HashUpgrade {
        verified: PasswordHash(foreign()),
        upgraded: UserCredentials {
            username: (*name).to_owned(),
            password_hash: PasswordHash("$native".to_owned()),
            scram_keys: Some(keys.clone()),
        },
    };

    ClusterChange::UpgradeHashes(names.iter().map(upgrade).collect())
}

fn hashes<const N: usize>(cluster: &Cluster, names: [&str; N]) -> [Option<String>; N] {
    names.map(|name| cluster.state.user(name).map(|user| user.password_hash.clone()))
}

fn policy(name: &str) -> Policy {
    Policy { name: name.to_owned(), ..Policy::default_policy() }
}

fn policies(names: &[&str], position: Option<u32>, replace: bool) -> ManagedChange {
    let policies = names.iter().copied().map(policy).collect();
    ManagedChange::ImportPolicies(PolicyImport { prefix: "m-".to_owned(), policies, position, replace })
}

fn order(cluster: &Cluster) -> Vec<&str> {
    cluster.state.policies().iter().map(|policy| policy.name.as_str()).collect()
}

#[test]
fn neither_an_upgrade_nor_a_second_import_undoes_a_later_change() {
    let mut cluster = with_format_7();
    let names = ["upgraded", "changed", "deleted", "root"];
    let root = cluster.state.user("root").unwrap().password_hash.clone();
    assert_eq!(cluster.always(1, users(names, false)), ClusterOutcome::Done);
    let password_hash = PasswordHash("$changed".to_owned());
    cluster.always(2, ManagedChange::SetUserPassword { username: "changed".to_owned(), password_hash });
    cluster.always(3, ManagedChange::DeleteUser { username: "deleted".to_owned() });

    let revision = cluster.state.permissions_revision();
    assert_eq!(cluster.apply(upgrade(&names)), ClusterOutcome::Done);
    assert_eq!(cluster.apply(upgrade(&names)), ClusterOutcome::Unchanged);
    assert_eq!(cluster.always(4, users(names, false)), ClusterOutcome::Unchanged);
    let expected = [Some("$native".to_owned()), Some("$changed".to_owned()), None, Some(root.clone())];
    assert_eq!(hashes(&cluster, names), expected);
    assert_eq!(names.map(|name| cluster.state.access().scram_keys(name).is_some()), [true, false, false, false]);
    assert_eq!((cluster.state.permissions_revision(), cluster.state.access().audit().len()), (revision, 3));

    assert_eq!(cluster.always(5, users(names, true)), ClusterOutcome::Done);
    assert_eq!(hashes(&cluster, names), [Some(foreign()), Some(foreign()), Some(foreign()), Some(root)]);
    assert!(cluster.state.permissions_revision() > revision, "cached passwords are invalidated");
}

#[test]
fn new_users_cause_no_recheck_and_a_batch_beyond_the_limit_changes_nothing() {
    let mut cluster = with_format_7();
    let revision = cluster.state.permissions_revision();
    assert_eq!(cluster.always(1, users(2..USERS_MAX_FORMAT_7, false)), ClusterOutcome::Done);
    assert_eq!(cluster.always(2, users(["a", "b"], false)), refused(ClusterRefusal::TooMany { limit: 250_000 }));
    assert_eq!(hashes(&cluster, ["a"]), [None]);
    assert_eq!(cluster.always(3, users(["a", "a", "2"], false)), ClusterOutcome::Done);
    assert_eq!(cluster.state.permissions_revision(), revision);
}

#[test]
fn a_policy_set_is_stored_as_a_whole_in_a_defined_position() {
    let mut cluster = with_format_7();
    assert_eq!(cluster.always(1, policies(&["m-2", "m-1"], None, false)), ClusterOutcome::Done);
    cluster.always(2, ManagedChange::PutPolicy(Box::new(policy("own"))));
    assert_eq!(order(&cluster), ["m-2", "m-1", "own", "default_policy"], "the implied default policy is kept");
    assert_eq!(cluster.always(3, policies(&["m-2", "m-1"], None, true)), ClusterOutcome::Unchanged);

    let many: Vec<String> = (1..POLICIES_MAX_FORMAT_7).map(|number| format!("m-{number}")).collect();
    let many: Vec<&str> = many.iter().map(String::as_str).collect();
    for (change, refusal) in [
        (policies(&["m-3"], None, false), ClusterRefusal::ConditionFailed),
        (policies(&["m-3", "m-3"], None, true), ClusterRefusal::ConditionFailed),
        (policies(&["own"], None, true), ClusterRefusal::ConditionFailed),
        (policies(&many, None, true), ClusterRefusal::TooMany { limit: 10_000 }),
    ] {
        assert_eq!(cluster.always(4, change), refused(refusal));
        assert_eq!(order(&cluster), ["m-2", "m-1", "own", "default_policy"]);
    }
    assert_eq!(cluster.always(5, policies(&many[1..], None, true)), ClusterOutcome::Done);

    cluster.always(6, policies(&["m-3"], None, true));
    assert_eq!(order(&cluster), ["m-3", "own", "default_policy"]);

    cluster.always(7, policies(&["m-3"], Some(1), true));
    assert_eq!(order(&cluster), ["own", "m-3", "default_policy"]);

    cluster.always(8, policies(&[], None, true));
    cluster.always(9, policies(&["m-4"], None, false));
    assert_eq!(order(&cluster), ["own", "m-4", "default_policy"]);
}

#[test]
fn the_stored_bytes_of_imports_do_not_change() {
    hold_in(7, "import-changes", &[("users", users(["a"], true)), ("policies", policies(&["m-1"], Some(2), true))]);
    hold_in(7, "hash-upgrades", &[("one user", upgrade(&["a"]))]);
}

#[test]
fn a_policy_set_is_stored_from_format_8_on_and_keeps_its_bytes() {
    let policies = ["b", "a"].map(|name| Policy { name: name.into(), ..Policy::default_policy() }).to_vec();
    let change = ManagedChange::SetPolicies(PolicySet { policies, position: Some(0) });
    let mut cluster = with_format_7();

    cluster.apply(ClusterChange::AdoptFormat { version: 8, asked: [NodeId(1)].into() });
    assert_eq!(cluster.always(2, change.clone()), ClusterOutcome::Done);
    assert_eq!(cluster.always(3, change.clone()), ClusterOutcome::Unchanged);

    hold_in(8, "policy-set", &[("two policies", change)]);
}
