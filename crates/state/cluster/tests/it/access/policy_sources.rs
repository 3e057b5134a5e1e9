//! Where a decision comes from: what nobody may do, superusers, rules that came with credentials, policies, the default;
//! and what a request fills into a pattern.

use crate::access::topics::{request, rule};
use rollcall_cluster::{
    AccessRequest, AclClaim, Action, CertificateFields, CompiledPolicies, CredentialRules, DecidedBy, Effect, Policy,
    PolicyError,
};

fn claims(json: &str) -> Result<CredentialRules, String> {
    let claims: Vec<AclClaim> = serde_json::from_str(json).map_err(|error| error.to_string())?;
    CredentialRules::from_claims(&claims).map_err(|error| error.to_string())
}

#[test]
fn policy_sources_are_evaluated_in_order() {
    let policies = [
        rule("no-own", Effect::Deny, &[Action::Pub], &["own/denied"]),
        rule("home", Effect::Allow, &[Action::Connect, Action::Pub, Action::Sub], &["home/#", "own/+"]),
    ];

    let stored = CompiledPolicies::new(&policies, Effect::Deny);
    let none = CompiledPolicies::new(&[], Effect::Deny);
    let own = claims(
        r#"[{"permission":"deny","action":"all","topic":"home/secret"},
            {"permission":"allow","action":"publish","topics":["up/${clientid}/#","own/denied"],"qos":[1],"retain":false},
            {"permission":"deny","action":"connect"}]"#,
    )
    .unwrap();

    type Ask = (Action, &'static str);

    type Case<'a> =
        (&'static str, &'a CompiledPolicies, bool, Option<&'a CredentialRules>, Ask, bool, DecidedBy, Option<&'a str>);

    let publish = Action::Pub;
    let subscribe = Action::Sub;
    let connect = Action::Connect;
    let cases: [Case<'_>; 17] = [
        ("a policy", &stored, false, None, (publish, "home/1"), true, DecidedBy::Policy, Some("home")),
        ("its denial", &stored, false, None, (publish, "own/denied"), false, DecidedBy::Policy, Some("no-own")),
        ("nothing matches", &stored, false, None, (publish, "x"), false, DecidedBy::Default, None),
        ("a superuser", &stored, true, None, (publish, "x"), true, DecidedBy::Superuser, None),
        (
            "not even a superuser",
            &stored,
            true,
            None,
            (publish, "$SYS/x"),
            false,
            DecidedBy::ReservedTopics,
            Some("reserved_topics"),
        ),
        ("a superuser reads events", &stored, true, None, (subscribe, "$events/#"), true, DecidedBy::Superuser, None),
        (
            "own rules first",
            &stored,
            false,
            Some(&own),
            (publish, "home/secret"),
            false,
            DecidedBy::CredentialRules,
            Some("acl[0]"),
        ),
        (
            "own rules touch",
            &stored,
            false,
            Some(&own),
            (subscribe, "home/#"),
            false,
            DecidedBy::CredentialRules,
            Some("acl[0]"),
        ),
        ("then policies", &stored, false, Some(&own), (publish, "home/1"), true, DecidedBy::Policy, Some("home")),
        ("own connect", &stored, false, Some(&own), (connect, ""), false, DecidedBy::CredentialRules, Some("acl[2]")),
        ("at another qos", &stored, false, Some(&own), (publish, "up/c1/a"), false, DecidedBy::Default, None),
        ("no policy at all", &none, false, None, (publish, "x"), true, DecidedBy::BuiltIn, Some("default_policy")),
        (
            "the built-in one and events",
            &none,
            false,
            None,
            (subscribe, "$events/#"),
            false,
            DecidedBy::BuiltIn,
            Some("default_policy"),
        ),
        ("own rules bound it", &none, false, Some(&own), (publish, "x"), false, DecidedBy::Confinement, None),
        ("in reading, too", &none, false, Some(&own), (subscribe, "x"), false, DecidedBy::Confinement, None),
        (
            "own denial",
            &none,
            false,
            Some(&own),
            (publish, "home/secret"),
            false,
            DecidedBy::CredentialRules,
            Some("acl[0]"),
        ),
        (
            "own connect again",
            &none,
            false,
            Some(&own),
            (connect, ""),
            false,
            DecidedBy::CredentialRules,
            Some("acl[2]"),
        ),
    ];

    for (what, policies, superuser, own_rules, (action, resource), allowed, by, name) in cases {
        let decision =
            policies.decide(&AccessRequest { superuser, credential_rules: own_rules, ..request(action, resource) });
        assert_eq!((decision.allowed, decision.by, decision.rule), (allowed, by, name), "{what}");
    }

    let at_qos_1 = AccessRequest {
        credential_rules: Some(&own),
        qos: rollcall_types::QoS::AtLeastOnce,
        ..request(Action::Pub, "up/c1/a")
    };
    assert_eq!(stored.decide(&at_qos_1).rule, Some("acl[1]"));
    assert!(!stored.decide(&AccessRequest { client_id: Some("c2"), ..at_qos_1 }).allowed, "another client's");
    assert!(!stored.decide(&AccessRequest { retain: true, ..at_qos_1 }).allowed, "retained");

    let as_anyone = AccessRequest { client_id: None, credential_rules: Some(&own), ..request(Action::Connect, "") };
    assert_eq!(none.decide(&as_anyone).by, DecidedBy::CredentialRules);
}

#[test]
fn an_acl_claim_that_cannot_be_used_is_refused_as_a_whole() {
    for (json, expected) in [
        (r#"[{"permission":"allow","action":"publish"}]"#, "must list its topics"),
        (r#"[{"permission":"allow","action":"publish","topics":[]}]"#, "must list its topics"),
        (r#"[{"permission":"allow","action":"publish","topic":"a+"}]"#, "must be a whole level"),
        (r#"[{"permission":"allow","action":"publish","topic":"${who}"}]"#, "variable"),
        (r#"[{"permission":"allow","action":"publish","topic":"a","qos":3}]"#, "qos"),
        (r#"[{"permission":"maybe","action":"publish","topic":"a"}]"#, "unknown variant"),
        (r#"[{"permission":"allow","action":"publish","topik":"a"}]"#, "unknown field"),
        (r#"[{"action":"publish","topic":"a"}]"#, "missing field"),
    ] {
        let refused = claims(json).unwrap_err();
        assert!(refused.contains(expected), "{json}: {refused}");
    }

    assert!(
        claims(
            r#"[{"permission":"allow","action":"sub","topic":"a","qos":1},{"permission":"deny","action":"connect"}]"#
        )
        .is_ok()
    );
}

#[test]
fn a_field_that_a_proxy_hides_matches_anything_in_a_deny_and_nothing_in_an_allow() {
    let proxied = CertificateFields::name_only("VIN7");
    let direct = CertificateFields { common_name: Some("VIN7".into()), ..CertificateFields::default() };
    let matches = |policy: &Policy, filter: &str, certificate: &CertificateFields| {
        let compiled = CompiledPolicies::new(std::slice::from_ref(policy), Effect::Deny);
        let asked = AccessRequest { certificate: Some(certificate), ..request(Action::Sub, filter) };
        compiled.decide(&asked).by == DecidedBy::Policy
    };

    for effect in [Effect::Allow, Effect::Deny] {
        let on = |resource: &str| rule("r", effect, &[Action::Sub], &[resource]);
        for field in ["Organization", "SerialNumber.substring(1)"] {
            let variable = format!("${{Certificate.Subject.{field}}}");
            for policy in [
                on(&format!("up/{variable}/+/key")),
                Policy { client_id: Some(variable.clone()), ..on("up/#") },
                Policy { username: Some(variable.clone()), ..on("up/#") },
            ] {
                for filter in ["up/acme/1/key", "up/a/b/1/key", "up//1/key", "up/+/1/key", "up/#"] {
                    assert_eq!(matches(&policy, filter, &proxied), effect == Effect::Deny, "{policy:?} {filter}");
                    assert!(!matches(&policy, filter, &direct), "{policy:?} {filter}");
                }
                assert!(!matches(&policy, "down/acme/1/key", &proxied));
            }
        }

        let by_name = on("up/${Certificate.Subject.CommonName}");
        assert!(matches(&by_name, "up/VIN7", &proxied) && !matches(&by_name, "up/VIN8", &proxied));
    }
}

#[test]
fn variables_expand_to_request_attributes() {
    let certificate = CertificateFields {
        common_name: Some("VIN7".into()),
        organization: Some("acme".into()),
        ..CertificateFields::default()
    };

    let with = |resource: &str, topic: &str, certificate: Option<&CertificateFields>| {
        let policies = [rule("r", Effect::Allow, &[Action::Pub, Action::Sub], &[resource])];
        let compiled = CompiledPolicies::new(&policies, Effect::Deny);
        assert_eq!(compiled.compile_errors(), []);

        let asked = |action| AccessRequest {
            client_id: Some("dev-VIN7"),
            username: "u1",
            certificate,
            ..request(action, topic)
        };
        let publish = compiled.decide(&asked(Action::Pub));
        let subscribe = compiled.decide(&asked(Action::Sub));
        assert_eq!(publish.allowed, subscribe.allowed, "{resource} {topic}");

        publish.allowed
    };

    for (resource, topic, has_certificate, allowed) in [
        ("up/${ClientId}/+", "up/dev-VIN7/x", false, true),
        ("up/${clientId.substring(4)}/+", "up/VIN7/x", false, true),
        ("up/${ClientId.substring(0,3)}", "up/dev", false, true),
        ("up/${ClientId.substring(0,99)}", "up/dev-VIN7", false, false),
        ("${Username}/#", "u1/x", false, true),
        ("up/${Certificate.Subject.CommonName}", "up/VIN7", true, true),
        ("up/${Certificate.Subject.CommonName}", "up/VIN7", false, false),
        ("up/${Certificate.Subject.CommonName}", "up/", false, false),
        ("${Certificate.Subject.Organization}/${ClientId.substring(4,8)}/#", "acme/VIN7/a/b", true, true),
        ("up/${Certificate.Subject.Country}", "up/", true, false),
    ] {
        assert_eq!(with(resource, topic, has_certificate.then_some(&certificate)), allowed, "{resource} {topic}");
    }

    // A denial with a variable that has no value denies nothing, a filter with wildcards included.
    let deny = rule("d", Effect::Deny, &[Action::Sub], &["up/${Certificate.Subject.CommonName}"]);
    let all = rule("a", Effect::Allow, &[Action::Sub], &[]);
    let compiled = CompiledPolicies::new(&[deny, all], Effect::Deny);
    let subscribe = request(Action::Sub, "up/+");
    assert!(compiled.decide(&subscribe).allowed);
    assert!(!compiled.decide(&AccessRequest { certificate: Some(&certificate), ..subscribe }).allowed);

    let bound = Policy {
        client_id: Some("${Certificate.Subject.CommonName}".to_owned()),
        ..rule("bound", Effect::Allow, &[Action::Connect], &[])
    };

    let compiled = CompiledPolicies::new(&[bound], Effect::Deny);
    let connect =
        AccessRequest { client_id: Some("VIN7"), certificate: Some(&certificate), ..request(Action::Connect, "") };
    assert!(compiled.decide(&connect).allowed);
    assert!(!compiled.decide(&AccessRequest { client_id: Some("VIN8"), ..connect }).allowed);

    let unknown = rule("r", Effect::Allow, &[Action::Pub], &["${Certificate.Issuer}"]);
    assert!(matches!(unknown.validate(), Err(PolicyError::UnknownVariable(_))));
}

#[test]
fn eq_matches_only_the_same_text_and_an_allow_list_denies_the_rest() {
    let policies = CompiledPolicies::new(&[], Effect::Allow);
    let allow_list = CredentialRules::allow_only(&["up".into()], &["eq t/#".into()], &["both/+".into()]).unwrap();
    let deny_literal = claims(
        r#"[{"permission":"deny","action":"sub","topic":"eq t/+"},
            {"permission":"allow","action":"sub","topic":"t/+"}]"#,
    )
    .unwrap();

    for (rules, filter, allowed) in [
        (&allow_list, "t/#", true),
        (&allow_list, "both/a", true),
        (&allow_list, "t/a", false),
        (&allow_list, "up", false),
        (&allow_list, "$SYS/a", false),
        (&deny_literal, "t/+", false),
        (&deny_literal, "t/a", true),
    ] {
        let stored = CredentialRules::compile(rules.subscription_policies()).unwrap();
        let decision =
            policies.decide(&AccessRequest { credential_rules: Some(&stored), ..request(Action::Sub, filter) });
        assert_eq!((decision.allowed, decision.by), (allowed, DecidedBy::CredentialRules), "{filter}");
    }
}

#[test]
fn an_acl_confines_its_login_whichever_authenticator_supplied_it() {
    let token = claims(r#"[{"permission":"deny","action":"all","topic":"secret"}]"#).unwrap();
    let service = token.clone().of_backend();
    for list in [Vec::new(), Policy::initial_list(Vec::new()), vec![Policy::end_of_list()]] {
        let policies = CompiledPolicies::new(&list, Effect::Deny);
        for action in [Action::Pub, Action::Sub] {
            for (rules, topic) in [(&service, "other"), (&service, "secret"), (&token, "other")] {
                let decision =
                    policies.decide(&AccessRequest { credential_rules: Some(rules), ..request(action, topic) });
                assert!(!decision.allowed, "{action:?} {topic}");
            }
        }
    }
}

#[test]
fn an_acl_allows_point_to_point_messages_only_if_it_names_them() {
    let acl = CredentialRules::compile(&[rule("own", Effect::Allow, &[Action::Pub], &["a/#", "a/p2p/lamp", "+/+/+"])]);
    let acl = acl.unwrap().of_backend();
    let grant = rule("grant", Effect::Allow, &[Action::Pub], &["a/#"]);
    for (list, is_granted) in [(Vec::new(), false), (vec![Policy::end_of_list()], false), (vec![grant], true)] {
        let policies = CompiledPolicies::new(&list, Effect::Allow);
        let allows = |topic| {
            policies.decide(&AccessRequest { credential_rules: Some(&acl), ..request(Action::Pub, topic) }).allowed
        };
        assert_eq!(["a/p2p", "a/p2p/lamp", "a/p2p/lock", "b/p2p/lock"].map(allows), [true, true, is_granted, false]);
    }
}

#[test]
fn a_policy_for_own_topics_allows_point_to_point_messages_only_if_it_names_them() {
    for (pattern, allowed) in [("${ClientId}/#", false), ("${ClientId}/+/+", false), ("${ClientId}/p2p/#", true)] {
        let policies = CompiledPolicies::new(&[rule("own", Effect::Allow, &[Action::Pub], &[pattern])], Effect::Deny);
        let decision = policies.decide(&AccessRequest { client_id: Some("a"), ..request(Action::Pub, "a/p2p/b") });
        assert_eq!(decision.allowed, allowed, "{pattern}");
    }
}

#[test]
fn the_level_p2p_cannot_come_from_a_variable() {
    let own = rule("own", Effect::Allow, &[Action::Pub], &["trucks/${ClientId}/#"]);
    let policies = CompiledPolicies::new(&[own], Effect::Deny);
    for (id, topic, allowed) in
        [("p2p", "trucks/p2p/a", false), ("p2p/a", "trucks/p2p/a", false), ("b", "trucks/b/a", true)]
    {
        let decision = policies.decide(&AccessRequest { client_id: Some(id), ..request(Action::Pub, topic) });
        assert_eq!(decision.allowed, allowed, "{id}");
    }
}
