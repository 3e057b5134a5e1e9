//! Tokens with scopes, fleets or a sign-in: their bytes, their limits, and deleted fleets.

use crate::access::{Cluster, refused, token};
use rollcall_cluster::{
    ApiToken, ClusterChange, ClusterOutcome, ClusterRefusal, FLEET_KIND, ManagedChange, ResourceBody, ResourceContent,
    ResourceKey, ResourcePut, Restriction, Role, SIGN_INS_PER_PERSON_MAX, Scope, SignIn, TOKENS_MAX,
};
use rollcall_types::{NodeId, WallTime};
use std::{collections::BTreeSet, sync::Arc};

fn with_format(version: u8) -> Cluster {
    let mut cluster = Cluster::new();
    cluster.apply(ClusterChange::FoundInboxes { asked: [NodeId(1)].into() });
    cluster.apply(ClusterChange::AdoptFormat { version, asked: [NodeId(1)].into() });
    cluster
}

fn add(token: ApiToken) -> ManagedChange {
    ManagedChange::AddToken(Box::new(token))
}

fn restricted() -> ApiToken {
    let scopes = Some([Scope::Status, Scope::Read].into_iter().collect());
    let fleets = Some(Arc::new(BTreeSet::from(["f".to_owned()])));
    ApiToken { restriction: Restriction { scopes, fleets }, ..token("t", None) }
}

fn session(number: u64) -> ApiToken {
    let sign_in = Some(SignIn { name: "n".to_owned(), provider: "p".to_owned(), subject: "s".to_owned() });
    ApiToken { sign_in, created_at: WallTime::from_unix_ms(number), ..token(&format!("s{number}"), None) }
}

#[test]
fn a_restricted_token_is_not_decoded_as_an_unrestricted_one() {
    let decode_old =
        |bytes: &[u8]| postcard::take_from_bytes::<(String, [u8; 32], Role)>(bytes).ok().map(|(head, _)| head.2);
    for role in [Role::Client, Role::Viewer, Role::Operator, Role::Admin] {
        assert_eq!(decode_old(&postcard::to_vec(&ApiToken { role, ..token("t", None) }).unwrap()), Some(role));
    }

    let grants: [&[u8]; 2] = [&[4, 1, 1, 9, 1, 1, 1, b'f', 0], &[4, 1, 0, 0, 1, 1, b'n', 1, b'p', 1, b's']];
    for (token, grant) in [restricted(), session(0)].into_iter().zip(grants) {
        let bytes = postcard::to_vec(&token).unwrap();
        assert!(bytes[1 + token.id.len() + token.secret_hash.len()..].starts_with(grant), "{bytes:?}");
        assert_eq!(postcard::from_bytes::<ApiToken>(&bytes).unwrap(), token);
        assert_eq!(decode_old(&bytes), None);
    }
}

#[test]
fn a_token_does_not_inherit_a_recreated_fleet() {
    let mut cluster = with_format(9);
    let key = ResourceKey::new(FLEET_KIND, "f");
    let content = ResourceContent { body: ResourceBody("{}".into()), uses: BTreeSet::new(), format: 8 };
    let put = ManagedChange::PutResource(Box::new(ResourcePut { key: key.clone(), content, count_max: 1 }));
    assert_eq!(cluster.always(1, add(restricted())), refused(ClusterRefusal::UsedResourceMissing { key: key.clone() }));

    cluster.always(2, put.clone());
    assert_eq!(cluster.always(3, add(restricted())), ClusterOutcome::Done);

    let revision = cluster.state.permissions_revision();
    cluster.always(4, ManagedChange::DeleteResource(key));
    assert_eq!(cluster.always(5, put), ClusterOutcome::Done);
    assert!(!cluster.state.access().tokens()["t"].restriction.allows_fleet("f"));
    assert!(cluster.state.permissions_revision() > revision);
}

#[test]
fn sessions_have_limits_of_their_own() {
    let mut cluster = with_format(9);
    let tokens = (0..TOKENS_MAX).map(|number| token(&format!("t{number}"), None));
    let all = [session(0)].into_iter().chain(tokens).chain((1..=SIGN_INS_PER_PERSON_MAX as u64).map(session));
    for (request, token) in (1..).zip(all) {
        assert_eq!(cluster.always(request, add(token)), ClusterOutcome::Done);
    }

    let stored = cluster.state.access().tokens();
    assert_eq!((stored.len(), stored.contains_key("s0")), (TOKENS_MAX + SIGN_INS_PER_PERSON_MAX, false));
}
