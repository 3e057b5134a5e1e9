//! API tokens end with the credential that created them.

use crate::access::{Cluster, by, token, user, verifiers::with_format};
use rollcall_cluster::{
    ApiToken, ClusterChange, Condition, ManagedChange, ManagedRequest, PasswordHash, PasswordRotation, Role, SignIn,
    UserBatch, UserChange,
};
use rollcall_types::WallTime;

/// `ada` has created `child`, which expires and has created `grandchild`. A person has signed in and created `job`.
fn with_tokens(format: u8) -> Cluster {
    let mut cluster = with_format(format);
    cluster.always(1, ManagedChange::PutUser(user("ada", Role::Admin)));

    let person = SignIn { name: "bob".into(), provider: "corp".into(), subject: "7".into() };
    let tokens = [
        ApiToken { created_by: "ada".into(), ..token("child", Some(9_000)) },
        ApiToken { created_by: "token:child".into(), ..token("grandchild", None) },
        ApiToken { created_by: "sso:bob".into(), sign_in: Some(person), ..token("session", None) },
        ApiToken { created_by: "sso:bob".into(), ..token("job", None) },
    ];
    for (request, token) in (2..).zip(tokens) {
        cluster.always(request, ManagedChange::AddToken(Box::new(token)));
    }

    cluster
}

fn remaining_after(cluster: &mut Cluster, caller: &str, change: ManagedChange) -> String {
    let revision = cluster.state.permissions_revision();
    let request = ManagedRequest { by: by(caller), request: revision, only_if: Condition::Always, change };
    cluster.apply(ClusterChange::Manage(Box::new(request)));
    assert!(cluster.state.permissions_revision() > revision);

    cluster.state.access().tokens().keys().cloned().collect::<Vec<_>>().join(" ")
}

fn delete_ada() -> ManagedChange {
    ManagedChange::DeleteUser { username: "ada".into() }
}

fn delete(id: &str) -> ManagedChange {
    ManagedChange::DeleteToken { id: id.into() }
}

#[test]
fn a_removed_replaced_or_demoted_credential_revokes_its_tokens() {
    let username = || "ada".to_owned();
    let password_hash = || PasswordHash("$new".into());
    let batch = UserBatch(vec![(Condition::Always, UserChange::Put(user("ada", Role::Viewer), None))]);
    let rotation = PasswordRotation {
        username: username(),
        role: None,
        password_hash: password_hash(),
        scram_keys: None,
        overlap_ends_at: WallTime::from_unix_ms(5_000),
    };

    for (caller, change, expected) in [
        ("root", delete_ada(), "job session"),
        ("root", ManagedChange::DeleteUsers([username()].into()), "job session"),
        ("root", ManagedChange::SetUserRole { username: username(), role: Role::Operator }, "job session"),
        ("root", ManagedChange::ChangeUsers(batch), "job session"),
        ("ada", ManagedChange::SetUserPassword { username: username(), password_hash: password_hash() }, "job session"),
        ("token:child", delete_ada(), "job session"),
        ("root", ManagedChange::RotatePassword(Box::new(rotation)), "child grandchild job session"),
        ("root", delete("child"), "job session"),
        ("token:child", delete("child"), "grandchild job session"),
        ("token:grandchild", delete("child"), "grandchild job session"),
        ("root", delete("session"), "child grandchild"),
        ("sso:bob", delete("session"), "child grandchild job"),
    ] {
        let what = format!("{caller}: {change:?}");
        assert_eq!(remaining_after(&mut with_tokens(11), caller, change), expected, "{what}");
    }
}

#[test]
fn a_token_that_expires_or_deletes_itself_does_not_hide_its_children() {
    let mut expired = with_tokens(11);
    expired.at = 9_000;

    let mut rotated = with_tokens(11);
    remaining_after(&mut rotated, "token:child", delete("child"));

    for mut cluster in [expired, rotated] {
        assert_eq!(remaining_after(&mut cluster, "root", delete_ada()), "job session");
        assert_eq!(cluster.state.access().audit().back().unwrap().detail, "revoked tokens grandchild");
    }
}

#[test]
fn the_log_of_an_earlier_format_revokes_no_token() {
    assert_eq!(remaining_after(&mut with_tokens(10), "root", delete_ada()), "child grandchild job session");
}
