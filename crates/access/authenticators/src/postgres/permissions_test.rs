//! The decisions that the rows of each layout lead to.

use super::{
    TableLayout,
    permissions::Permissions,
    row::{LoginError, rows},
    topics::Topics,
};
use rollcall_cluster::{AccessRequest, Action, CompiledPolicies, CredentialRules, Effect, Role};
use rollcall_postgres::Rows;
use rollcall_types::QoS;

/// The first line has the column names. An empty value is NULL.
fn table(text: &str) -> Rows {
    let mut lines = text.lines().map(|line| line.trim().split('|').map(str::to_owned).collect::<Vec<_>>());
    let columns = lines.next().unwrap();
    let values = |line: Vec<String>| line.into_iter().map(|value| (!value.is_empty()).then_some(value)).collect();
    Rows { columns, types: Vec::new(), rows: lines.map(values).collect(), affected: 0 }
}

fn read(layout: TableLayout, client_id: &str, tables: &[&str]) -> Result<CredentialRules, LoginError> {
    let tables: Vec<Rows> = tables.iter().copied().map(table).collect();
    let topics = Topics { layout, username: "ada", client_id, is_username_checked: true, is_client_id_checked: false };
    let mut permissions = Permissions::new(topics);
    match layout {
        TableLayout::Emqx5 => permissions.read_emqx5(&tables[0]),
        TableLayout::Emqx4 => permissions.read_emqx4(&tables[0]),
        TableLayout::Vernemq => permissions.read_vernemq(rows(&tables[0]).next().unwrap(), ""),
        TableLayout::GoAuth => permissions.read_go_auth([&tables[0], &tables[1], &tables[2]]),
    }?;

    permissions.compile(true)
}

/// Each request is `pub`, `retain` or `sub`, and a topic, at QoS 1.
#[track_caller]
fn assert_decides(rules: &CredentialRules, client_id: &str, allowed: &[&str], denied: &[&str]) {
    for text in allowed.iter().chain(denied) {
        let (kind, resource) = text.split_once(' ').unwrap();
        let request = AccessRequest {
            action: if kind == "sub" { Action::Sub } else { Action::Pub },
            resource,
            client_id: Some(client_id),
            username: "ada",
            role: Role::Client,
            ip: [192, 0, 2, 1].into(),
            qos: QoS::AtLeastOnce,
            retain: kind == "retain",
            superuser: false,
            credential_rules: Some(rules),
            certificate: None,
        };
        assert_eq!(CompiledPolicies::new(&[], Effect::Deny).decide(&request).allowed, allowed.contains(text), "{text}");
    }
}

#[test]
fn the_first_row_of_emqx_5_decides() {
    let acl = "permission|action|topic|qos|retain
        deny|all|ada/secret||
        allow|publish|${username}/#|0,1|0
        allow|subscribe|eq t/#||
        allow|all|star/*||
        allow|all|low|0|";

    let denied = ["pub ada/secret", "retain ada/x", "sub t/a", "pub star/x", "pub low"];
    assert_decides(
        &read(TableLayout::Emqx5, "c", &[acl]).unwrap(),
        "c",
        &["pub ada/x", "sub t/#", "pub star/*"],
        &denied,
    );
}

#[test]
fn the_last_row_of_emqx_4_decides_if_all_its_conditions_hold() {
    let acl = "allow|ipaddr|username|clientid|access|topic
        1||$all||2|#
        0||ada||2|no/%c
        0||ada|other|2|a
        1|192.0.2.0/24|||1|near
        1|198.51.100.1|ada||1|far";

    assert_decides(
        &read(TableLayout::Emqx4, "c", &[acl]).unwrap(),
        "c",
        &["pub a", "sub near"],
        &["pub no/c", "sub far"],
    );
}

#[test]
fn the_limits_of_vernemq_apply() {
    let acl = r#"publish_acl|subscribe_acl
        [{"pattern":"%u/%c","allowed_retain":false,"max_payload_size":9},{"pattern":"low","max_qos":0},{"pattern":"x%c"}]|"#;
    let rules = read(TableLayout::Vernemq, "c", &[acl]).unwrap();
    assert_decides(rules.for_payload(9), "c", &["pub ada/c"], &["retain ada/c", "pub low", "pub xc", "sub ada/c"]);
    assert_decides(rules.for_payload(10), "c", &["pub x%c"], &["pub ada/c"]);
}

#[test]
fn go_auth_needs_both_read_and_subscribe_access() {
    let rules = read(TableLayout::GoAuth, "c", &["t\na/+/x\nread\nada/#", "t\nup-%c", "t\na/b/#\nsub\n$share/g/%u/1"]);
    let denied = ["sub a/b/y", "sub a/c/x", "sub read", "sub sub", "sub up-c", "pub a/b/x"];
    assert_decides(&rules.unwrap(), "c", &["sub a/b/x", "sub ada/1", "pub up-c"], &denied);
}

#[test]
fn a_client_id_cannot_widen_a_pattern() {
    for client_id in ["+", "#", "*", "ada/x", "%u", "${username}"] {
        let rules = read(TableLayout::GoAuth, client_id, &["t\nd/%c/#"; 3]).unwrap();
        assert_decides(&rules, client_id, &[], &["pub d/ada/x", "sub d/+/#", "sub d/#"]);
    }
}

#[test]
fn an_invalid_row_rejects_the_login_and_a_missing_column_is_an_outage() {
    for row in ["denied|all|a", "deny||a", "deny|all|", "deny|all|a#", "deny|all|${zone}"] {
        let result = read(TableLayout::Emqx5, "c", &[&format!("permission|action|topic\n{row}")]);
        assert!(matches!(result, Err(LoginError::Invalid(_))), "{row}");
    }
    assert!(matches!(read(TableLayout::Emqx5, "c", &["topic\na"]), Err(LoginError::Unavailable(_))));
}

#[test]
fn an_invalid_modifier_rejects_the_login() {
    for row in [
        r#"[{"pattern":"a","modifiers":{"topic":"$events/x"}}]|"#,
        r#"[{"pattern":"a","modifiers":{"topic":"b/+"}}]|"#,
        r#"[{"pattern":"a","modifiers":{"mountpoint":"other"}}]|"#,
        r#"|[{"pattern":"a","modifiers":[["b",3]]}]"#,
        r#"|[{"pattern":"a","modifiers":[["b+",1]]}]"#,
    ] {
        let result = read(TableLayout::Vernemq, "c", &[&format!("publish_acl|subscribe_acl\n{row}")]);
        assert!(matches!(result, Err(LoginError::Invalid(why)) if why.starts_with("modifiers")), "{row}");
    }
}

#[test]
fn a_malformed_allowed_topic_does_not_lock_the_client_out() {
    let rules = read(TableLayout::GoAuth, "c", &["t\na#\nb/#/c\ngood"; 3]).unwrap();
    assert_decides(&rules, "c", &["pub good"], &["pub a", "pub ab", "pub b/x/c"]);
}

#[test]
fn an_invalid_allow_row_does_not_lock_the_client_out() {
    let emqx5 = "permission|action|topic|qos
        allow|write|a|
        allow|all|a|1,7
        allow|all|${zone}|
        allow|all|*/#|
        allow|all|good|";

    let emqx4 = "allow|ipaddr|username|clientid|access|topic
        1||$all||4|a
        1|nowhere|ada||3|a
        1||ada||3|good";
    for (layout, acl) in [(TableLayout::Emqx5, emqx5), (TableLayout::Emqx4, emqx4)] {
        assert_decides(&read(layout, "c", &[acl]).unwrap(), "c", &["pub good"], &["pub a", "pub a/b"]);
    }
}
