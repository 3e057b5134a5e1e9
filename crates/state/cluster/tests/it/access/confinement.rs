//! Whom an allow policy or an ACL confines, what a viewer may do, and what an upgrade keeps.

use super::{Cluster, topics::request};
use proptest::prelude::*;
use rollcall_cluster::{
    AccessRequest, Action, ClusterChange, CompiledPolicies, CredentialRules, DecidedBy, Effect, KeptAccess,
    ManagedChange, Policy, Role, lifted_confinements,
};
use rollcall_test_stored_bytes::hold_in;
use rollcall_types::{NodeId, formats};

/// Parses `NAME [deny] [connect|pub|sub…] [user=…] [id=…] [ip=…] [TOPIC…]; …`. Without actions, a policy has all.
fn list(text: &str) -> Vec<Policy> {
    let parse = |text: &str| {
        let mut words = text.split_whitespace();
        let mut policy = Policy { name: words.next()?.to_owned(), ..Policy::default_policy() };
        let mut actions = Vec::new();
        for word in words {
            match word.split_once('=').unwrap_or((word, "")) {
                ("deny", _) => policy.effect = Effect::Deny,
                ("connect", _) => actions.push(Action::Connect),
                ("pub", _) => actions.push(Action::Pub),
                ("sub", _) => actions.push(Action::Sub),
                ("user", name) => policy.username = Some(name.into()),
                ("id", id) => policy.client_id = Some(id.into()),
                ("ip", block) => policy.ip = Some(block.into()),
                _ => policy.resources.push(word.into()),
            }
        }

        Some(if actions.is_empty() { policy } else { Policy { actions, ..policy } })
    };

    text.split(';').filter_map(parse).collect()
}

fn compile(text: &str) -> CompiledPolicies {
    CompiledPolicies::new(&list(text), Effect::Deny)
}

/// Returns whether `u1` on `c1` may connect, publish to `other` and subscribe to it.
fn beyond_its_topics(policies: &CompiledPolicies) -> [bool; 3] {
    [(Action::Connect, ""), (Action::Pub, "other"), (Action::Sub, "other")]
        .map(|(action, topic)| policies.decide(&request(action, topic)).allowed)
}

#[test]
fn a_client_that_an_allow_policy_names_loses_the_default_policy() {
    let open = [true; 3];
    let confined = [true, false, false];
    let locked_out = [false; 3];

    for (policy, expected) in [
        ("p user=u* own/#", confined),
        ("p user=other own/#", open),
        ("p id=c* own/#", confined),
        ("p id=other own/#", open),
        ("p ip=127.0.0.0/8 own/#", confined),
        ("p ip=10.0.0.0/8 own/#", open),
        ("p ${ClientId}/#", confined),
        ("p pub user=u1 own/#", confined),
        ("p user=* id=other own/#", open),
        // Failing a condition is no way back to the default policy.
        ("p user=u1 id=${Username} own/#", locked_out),
        ("p user=u1 ip=10.0.0.0/8 own/#", locked_out),
        ("p id=${Username} own/#", locked_out),
        ("p user=${ClientId} own/#", locked_out),
        ("p pub user=u1 id=other own/#", confined),
        ("p user=${Anonymous} own/#", open),
        ("p user=u1 $events/# $SYS/#", open),
        ("p user=u1 $events/# own/#", confined),
        ("p deny user=u1 pub own/#", open),
    ] {
        for text in [format!("{policy}; default_policy"), format!("default_policy; {policy}")] {
            assert_eq!(beyond_its_topics(&compile(&text)), expected, "{text}");
        }
    }
}

#[test]
fn a_confined_client_keeps_what_any_policy_allows_and_the_denial_names_the_policy() {
    let policies = compile("own user=u1 own/#; default_policy; late user=u* late/#");
    let decide = |topic| policies.decide(&request(Action::Pub, topic));

    assert!(decide("own/1").allowed && decide("late/1").allowed);
    assert_eq!((decide("other").by, decide("other").rule), (DecidedBy::Confinement, Some("own")));
}

#[test]
fn a_viewer_never_publishes_and_reads_only_events_and_what_a_policy_allows() {
    for (text, reads_home) in [("default_policy", false), ("p user=u1 home/#; default_policy", true)] {
        let policies = CompiledPolicies::new(&list(text), Effect::Allow);
        let allows =
            |action, topic| policies.decide(&AccessRequest { role: Role::Viewer, ..request(action, topic) }).allowed;

        assert!(allows(Action::Connect, "") && allows(Action::Sub, "$events/#"), "{text}");
        assert!(!allows(Action::Pub, "home/1") && !allows(Action::Sub, "#"), "{text}");
        assert_eq!(allows(Action::Sub, "home/1"), reads_home, "{text}");
    }
}

#[test]
fn a_change_lifts_a_confinement_only_if_the_default_policy_then_allows_more() {
    for (before, after, expected) in [
        ("m user=m* a/#; default_policy", "default_policy", "m"),
        ("m user=m* a/#; default_policy", "m user=m1* a/#; default_policy", "m"),
        ("m user=m* a/#; default_policy", "m user=m* $events/#; default_policy", "m"),
        ("m user=m* a/#; default_policy", "m deny user=m* a/#; default_policy", "m"),
        ("m user=m* a/#; default_policy", "m deny user=m*; default_policy", ""),
        ("m user=m* a/#; default_policy", "renamed user=m* b/#; default_policy", ""),
        ("m user=m1 a/#; n user=m* b/#; default_policy", "n user=m* b/#; default_policy", ""),
        ("m user=m*; default_policy", "default_policy", ""),
        ("m user=m* a/#; default_policy", "", ""),
        ("m user=m* a/#", "", ""),
        ("m user=m* a/#; unconfined-0.6; default_policy", "unconfined-0.6; default_policy", ""),
    ] {
        let old = list(before);
        let lifted: Vec<_> = lifted_confinements(&old, &list(after)).iter().map(|one| one.name.as_str()).collect();
        assert_eq!(lifted.join(" "), expected, "{before} -> {after}");
    }
}

#[test]
fn a_client_id_fills_several_topic_levels_only_if_the_rule_names_its_slashes() {
    for (client, username, client_id, expected) in [
        ("", "u1", "c2/cmd", false),
        ("id=c*", "u1", "c2/cmd", false),
        ("id=site/*", "u1", "site/c2/cmd", false),
        ("id=${Username}*", "c", "c2/cmd", false),
        ("id=site/*", "u1", "site/c1", true),
        ("id=${Username}-*", "site/u1", "site/u1-c1", true),
        ("", "site/c1", "site/c1", true),
    ] {
        let policy = list(&format!("p {client} a/${{ClientId}}/#"));
        let policies = CompiledPolicies::new(&policy, Effect::Deny);
        let acl = CredentialRules::compile(&policy).unwrap();
        let topic = format!("a/{client_id}/x");

        for action in [Action::Pub, Action::Sub] {
            let request = AccessRequest { username, client_id: Some(client_id), ..request(action, &topic) };
            assert_eq!(policies.decide(&request).allowed, expected, "{client} {client_id}");

            let request = AccessRequest { credential_rules: Some(&acl), ..request };
            assert_eq!(compile("default_policy").decide(&request).allowed, expected, "ACL: {client} {client_id}");
        }
    }
}

#[test]
fn an_upgrade_keeps_the_topics_of_client_ids_with_slashes_in_a_policy_that_serves_no_other_id() {
    let mut cluster = before_confinement(list("a a/${ClientId}/#; b id=${Username} b/${ClientId}; c c/#"));
    let access = |cluster: &Cluster| {
        let policies = cluster.state.compile_policies(Effect::Deny);
        [("c1", "a/c1"), ("s/c1", "a/s/c1")].map(|(id, topic)| {
            policies.decide(&AccessRequest { client_id: Some(id), ..request(Action::Pub, topic) }).allowed
        })
    };
    assert_eq!(access(&cluster), [true, true]);

    cluster.apply(adoption(KeptAccess::NamedClients));
    assert_eq!(names(&cluster), "a unconfined-0.6-slashes-a b c");
    assert_eq!(access(&cluster), [true, true]);

    for (request, name, expected) in [(1, "a", [false, true]), (2, "unconfined-0.6-slashes-a", [true, false])] {
        let mut copy = Cluster { state: cluster.state.clone(), ..cluster };
        copy.always(request, ManagedChange::DeletePolicy { name: name.to_owned() });
        assert_eq!(access(&copy), expected, "without {name}");
    }
}

fn before_confinement(policies: Vec<Policy>) -> Cluster {
    let mut cluster = Cluster::founded(1, Policy::initial_list(policies));
    cluster.apply(ClusterChange::FoundInboxes { asked: [NodeId(1)].into() });
    cluster.apply(ClusterChange::AdoptFormat { version: formats::CONFINING_POLICIES - 1, asked: [NodeId(1)].into() });
    cluster
}

fn adoption(kept: KeptAccess) -> ClusterChange {
    ClusterChange::AdoptConfinement { kept, asked: [NodeId(1)].into() }
}

fn names(cluster: &Cluster) -> String {
    cluster.state.policies().iter().map(|policy| policy.name.as_str()).collect::<Vec<_>>().join(" ")
}

#[test]
fn an_upgrade_adds_policies_that_stay_last_and_whose_deletion_confines() {
    let mut cluster = before_confinement(list("a user=u1 a/#; b user=u1 b/#; events sub $events/#; default_policy"));
    let access = |cluster: &Cluster| beyond_its_topics(&cluster.state.compile_policies(Effect::Deny));
    assert_eq!(access(&cluster), [true; 3]);

    cluster.apply(adoption(KeptAccess::NamedClients));
    cluster.always(1, ManagedChange::PutPolicy(Box::new(list("new deny pub x").remove(0))));
    assert_eq!(names(&cluster), "a b events new unconfined-0.6-a default_policy");
    assert_eq!(access(&cluster), [true; 3]);

    for (request, name) in [(2, "unconfined-0.6-a"), (3, "default_policy")] {
        let mut copy = Cluster { state: cluster.state.clone(), ..cluster };
        copy.always(request, ManagedChange::DeletePolicy { name: name.to_owned() });
        assert_eq!(access(&copy), [true, false, false], "without {name}");
    }
}

#[test]
fn an_upgrade_adds_nothing_that_no_client_needs_and_never_a_long_list() {
    let many: String = (0..50).map(|number| format!("p{number} user=u{number} a/#;")).collect();
    for (text, kept, added) in [
        ("default_policy", KeptAccess::NamedClients, 0),
        ("a user=u1 a/#", KeptAccess::AllClients, 0),
        ("default_policy", KeptAccess::AllClients, 1),
        (&format!("{many} default_policy"), KeptAccess::NamedClients, 1),
    ] {
        let mut cluster = before_confinement(list(text));
        cluster.apply(adoption(kept));
        assert_eq!(cluster.state.policies().len(), list(text).len() + added, "{text}");
    }
}

#[test]
fn the_encoding_of_the_adoption_is_stable() {
    let changes = [("named clients", KeptAccess::NamedClients), ("all clients", KeptAccess::AllClients)];
    hold_in(11, "confinement", &changes.map(|(name, kept)| (name, adoption(kept))));
}

fn random_policy() -> impl Strategy<Value = String> {
    let one = |words: &'static [&'static str]| prop::sample::select(words);
    (
        one(&["", "", "deny"]),
        one(&["", "connect", "pub", "pub sub"]),
        one(&["", "user=u1", "user=u*", "user=*", "user=${ClientId}"]),
        one(&["", "id=c1", "id=${Username}"]),
        one(&["", "ip=127.0.0.0/8", "ip=10.0.0.0/8"]),
        one(&["", "a/#", "a/${ClientId}", "$events/#"]),
    )
        .prop_map(|(effect, actions, user, id, ip, topic)| [effect, actions, user, id, ip, topic].join(" "))
}

proptest! {
    #[test]
    fn policies_that_ignore_topics_decide_all_publishes_alike(
        policies in prop::collection::vec(random_policy(), 0..4),
        last in prop::sample::select(&["default_policy", "last deny sub #"][..]),
        default_effect in prop::sample::select(&[Effect::Allow, Effect::Deny][..]),
    ) {
        let text: String = policies.iter().enumerate().map(|(number, words)| format!("p{number} {words};")).collect();
        let compiled = rollcall_cluster::CompiledPolicies::new(&list(&format!("{text} {last}")), default_effect);

        for (username, client_id) in [("u1", Some("c1")), ("u2", Some("u2")), ("x", Some("c/1"))] {
            let decide = |topic| compiled.decide(&AccessRequest { username, client_id, ..request(Action::Pub, topic) });
            let allowed = ["a/c1", "a/c/1", "b", "b/p2p/c2", "/"].map(|topic| decide(topic).allowed);
            prop_assert!(!compiled.ignores_publish_topics() || allowed == [allowed[0]; 5], "{:?}", allowed);
        }
    }

    #[test]
    fn an_upgrade_changes_no_decision(policies in prop::collection::vec(random_policy(), 0..4), has_backend: bool) {
        let text: String = policies.iter().enumerate().map(|(number, words)| format!("p{number} {words};")).collect();
        let mut cluster = before_confinement(list(&format!("{text} default_policy")));
        let before = cluster.state.compile_policies(Effect::Deny);

        let kept = if has_backend { KeptAccess::AllClients } else { KeptAccess::NamedClients };
        let restored = cluster.state.clone().with_kept_access(kept);
        cluster.apply(adoption(kept));
        prop_assert_eq!(restored.policies(), cluster.state.policies());

        let after = cluster.state.compile_policies(Effect::Deny);
        let token = CredentialRules::compile(&list("acl pub sub own/#")).unwrap();
        let backend = token.clone().of_backend();
        for credential_rules in [None, Some(&token), has_backend.then_some(&backend)] {
            for (username, client_id) in [("u1", Some("c1")), ("u2", Some("u2")), ("x", Some("c1")), ("u1", Some("c/1")), ("u1", None)] {
                for (action, topic) in [
                    (Action::Connect, ""),
                    (Action::Pub, "a/c1"),
                    (Action::Pub, "a/c/1"),
                    (Action::Pub, "b"),
                    (Action::Pub, "b/p2p/c2"),
                    (Action::Pub, "$delayed/5/b"),
                    (Action::Sub, "#"),
                    (Action::Sub, "$events/#"),
                ] {
                    let asked = AccessRequest { username, client_id, credential_rules, ..request(action, topic) };
                    prop_assert_eq!(before.decide(&asked).allowed, after.decide(&asked).allowed, "{:?}", asked);
                }
            }
        }
    }
}
