//! Certificates of devices and their authorities: which count, what may follow what, and how many there are at most.

use crate::{
    access::{Cluster, refused, user, verifiers::with_format},
    stored_v2::{authority, certificate},
};
use rollcall_cluster::{
    AUTHORITIES_MAX, CertificateState, ClusterChange, ClusterOutcome, ClusterRefusal, Condition, ManagedChange, Role,
};

#[test]
fn registering_an_inactive_certificate_changes_the_permissions() {
    for (format, state, added) in
        [(9, CertificateState::Inactive, 1), (9, CertificateState::Active, 0), (8, CertificateState::Inactive, 0)]
    {
        let mut cluster = with_format(format);
        cluster.always(1, ManagedChange::RegisterAuthority { id: "a1".to_owned(), authority: Box::new(authority()) });

        let revision = cluster.state.permissions_revision();
        let certificate = Box::new(certificate(state));
        let register = ManagedChange::RegisterCertificate { id: "c1".to_owned(), certificate };
        assert_eq!(cluster.always(2, register), ClusterOutcome::Done);
        assert_eq!(cluster.state.permissions_revision(), revision + added);
    }
}

#[test]
fn a_revoked_certificate_is_deleted_only_once_it_has_expired() {
    let mut cluster = Cluster::new();
    let delete = || ManagedChange::DeleteCertificate { id: "c1".to_owned() };
    let condition = |cluster: &Cluster, only_if| cluster.state.precondition_for(only_if, &delete());
    assert_eq!(condition(&cluster, Condition::Always), Ok(Condition::Always), "there is none");

    let authority = ManagedChange::RegisterAuthority { id: "a1".to_owned(), authority: Box::new(authority()) };
    cluster.always(1, authority);

    let active = certificate(CertificateState::Active);
    let register = ManagedChange::RegisterCertificate { id: "c1".to_owned(), certificate: Box::new(active.clone()) };
    cluster.always(2, register);

    // Revoked between the question and the deletion, it stays.
    let asked = condition(&cluster, Condition::Always).unwrap();
    cluster.always(3, ManagedChange::SetCertificateState { id: "c1".to_owned(), state: CertificateState::Revoked });
    assert_eq!(cluster.ask(4, asked, delete()), refused(ClusterRefusal::ConditionFailed));

    let tag = cluster.state.access().certificates()["c1"].tag();
    for only_if in [Condition::Always, Condition::Present, Condition::Tagged(vec![tag])] {
        assert_eq!(condition(&cluster, only_if), Err(ClusterRefusal::CertificateRevoked));
    }

    cluster.at = active.not_after_s * 1_000;
    cluster.always(5, ManagedChange::PutUser(user("dev", Role::Client)));
    assert_eq!(condition(&cluster, Condition::Always), Ok(Condition::Tagged(vec![tag])));
}

#[test]
fn a_certificate_is_valid_while_it_and_its_authority_are_active() {
    let mut cluster = Cluster::new();
    let a1 = || "a1".to_owned();
    let c1 = || "c1".to_owned();
    let register = |state| ManagedChange::RegisterCertificate { id: c1(), certificate: Box::new(certificate(state)) };
    let set = |state| ManagedChange::SetCertificateState { id: c1(), state };

    let active = |active| ManagedChange::SetAuthorityActive { id: a1(), active };
    let counts = |cluster: &Cluster| cluster.state.access().is_certificate_trusted("c1");
    assert_eq!(
        cluster.always(1, register(CertificateState::Active)),
        refused(ClusterRefusal::UnknownAuthority),
        "its authority comes first"
    );

    let authority = ManagedChange::RegisterAuthority { id: a1(), authority: Box::new(authority()) };
    assert_eq!(cluster.always(2, authority.clone()), ClusterOutcome::Done);
    assert_eq!(cluster.always(3, authority), ClusterOutcome::Unchanged);
    assert_eq!(cluster.always(4, register(CertificateState::Active)), ClusterOutcome::Done);
    assert!(counts(&cluster));
    assert_eq!(cluster.state.access().certificates()["c1"].registered_at.unix_ms(), cluster.state.time().0);

    // At a first connect on another node meanwhile it is left as it is.
    let again = ClusterChange::RegisterCertificate {
        id: c1(),
        certificate: Box::new(certificate(CertificateState::PendingActivation)),
    };
    assert_eq!(cluster.apply(again), ClusterOutcome::Unchanged);

    for (request, change, counting) in [
        (5, active(false), false),
        (6, active(true), true),
        (7, set(CertificateState::Inactive), false),
        (8, set(CertificateState::Active), true),
        (9, set(CertificateState::Revoked), false),
    ] {
        let revision = cluster.state.access_revision();
        assert_eq!(cluster.always(request, change), ClusterOutcome::Done);
        assert_eq!(counts(&cluster), counting, "{request}");
        assert!(cluster.state.access_revision() > revision, "whoever is connected is looked at");
    }

    assert_eq!(
        cluster.always(10, set(CertificateState::Active)),
        refused(ClusterRefusal::CertificateRevoked),
        "revoked is for ever"
    );
    assert_eq!(cluster.always(11, set(CertificateState::Revoked)), ClusterOutcome::Unchanged);

    let delete_authority = || ManagedChange::DeleteAuthority { id: a1() };
    assert_eq!(cluster.always(12, delete_authority()), refused(ClusterRefusal::AuthorityInUse));
    assert_eq!(cluster.always(13, ManagedChange::DeleteCertificate { id: c1() }), ClusterOutcome::Done);
    assert_eq!(cluster.always(14, delete_authority()), ClusterOutcome::Done);

    for (request, change, refusal) in [
        (15, delete_authority(), ClusterRefusal::UnknownAuthority),
        (16, active(true), ClusterRefusal::UnknownAuthority),
        (17, ManagedChange::DeleteCertificate { id: c1() }, ClusterRefusal::UnknownCertificate),
        (18, set(CertificateState::Active), ClusterRefusal::UnknownCertificate),
    ] {
        assert_eq!(cluster.always(request, change), refused(refusal));
    }
}

#[test]
fn the_number_of_authorities_is_limited() {
    let mut cluster = Cluster::new();
    for request in 0..AUTHORITIES_MAX as u64 {
        let change = ManagedChange::RegisterAuthority { id: request.to_string(), authority: Box::new(authority()) };
        assert_eq!(cluster.always(request, change), ClusterOutcome::Done);
    }
    let one_more = ManagedChange::RegisterAuthority { id: "more".to_owned(), authority: Box::new(authority()) };
    assert_eq!(cluster.always(100, one_more), refused(ClusterRefusal::TooMany { limit: 32 }));
}
