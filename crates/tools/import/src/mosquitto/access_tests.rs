//! Checks that an import grants no more than Mosquitto, and reports what stops working.

use super::{Input, plan};
use crate::testing::{MemoryFiles, assert_decisions, findings, names};
use crate::{Plan, users::Credential};
use rollcall_cluster::Action::{Pub, Sub};
use std::path::Path;

/// The password `p` in the form of mosquitto-go-auth.
const PLUGIN_HASH: &str = "PBKDF2$sha256$10$MDEyMzQ1Njc4OWFiY2RlZg==$MZelmeI5KUs/42SNcM5OV6fCY8wP8/1sgwQYIK0//o0=";

fn import(files: &[(&str, &str)]) -> Result<Plan, String> {
    let path = |name: &'static str| files.iter().any(|(given, _)| *given == name).then_some(Path::new(name));
    let input = Input { config: path("m.conf"), passwords: path("pw"), acl: path("acl"), clear_passwords: true };
    plan(&MemoryFiles(files), &input)
}

#[test]
fn a_hash_never_becomes_a_password() {
    let digest = "x".repeat(32);
    let text = format!("a:{PLUGIN_HASH}\nb:{{SSHA}}{digest}\nc:d:{PLUGIN_HASH}\ne:PBKDF2$sha256$901$salt${digest}\n");
    let plan = import(&[("pw", &text)]).unwrap();
    assert_eq!(names(&plan), ["a"]);
    assert!(matches!(&plan.users[0].credential, Credential::Hash(hash) if hash.verify(b"p")));
}

#[test]
fn a_placeholder_matches_within_one_level() {
    let plan = import(&[("acl", "pattern c/%c/#\npattern u/%u/#\npattern read c/#\n")]).unwrap();
    #[rustfmt::skip]
    assert_decisions(&plan, &[
        ("a@lock", Pub, "c/lock/open", true), ("a@lock/open", Pub, "c/lock/open", false), ("a/b", Pub, "u/a/b", false),
        ("a@lock/open", Sub, "c/lock/open", true), ("a@lock/open", Pub, "u/a", true), ("a/b@x", Pub, "c/x", true),
    ]);
    assert!(findings(&plan).contains("acl:1: differs: as in Mosquitto 2.1"));
}

#[test]
fn dollar_topics_stay_allowed_except_for_events() {
    #[rustfmt::skip]
    assert_decisions(&import(&[("m.conf", "listener 1883\n")]).unwrap(), &[
        ("a", Pub, "$aws/things/a", true), ("a", Sub, "$aws/+/a/#", true), ("a", Sub, "$SYS/#", true),
        ("a", Sub, "#", true), ("a", Sub, "$events/#", false), ("a", Sub, "$share/g/$events/+", false),
    ]);
    let plan = import(&[("acl", "user a\ntopic deny #\ntopic $aws/#\ntopic deny $aws/no\ntopic x\n")]).unwrap();
    assert_decisions(&plan, &[("a", Pub, "$aws/a", true), ("a", Pub, "$aws/no", false), ("a", Pub, "x", false)]);
}

#[test]
fn a_loopback_listener_does_not_displace_the_listener_of_the_devices() {
    let config = "per_listener_settings true\nlistener 1884 localhost\nallow_anonymous true\n\
                  listener 1883\npassword_file users\n";
    let plan = import(&[("m.conf", config), ("users", "pump:p\n")]).unwrap();
    assert_eq!(names(&plan), ["pump"]);
    assert!(findings(&plan).contains("m.conf:2: skipped"));
    assert!(!plan.configuration.unwrap().contains("anonymous"));
}

#[test]
fn unknown_names_are_accepted_only_if_nothing_depends_on_names() {
    let config = ("m.conf", "listener 1883\nallow_anonymous true\n");
    for (file, expected) in [(("other", ""), true), (("pw", "a:p"), false), (("acl", "topic a"), false)] {
        let configuration = import(&[config, file]).unwrap().configuration.unwrap();
        assert_eq!(configuration.contains("anonymous_unknown_users = true"), expected);
    }
}

#[test]
fn an_acl_without_rules_stops_the_import() {
    for acl in ["", "# comment\n", "user a\n"] {
        assert!(import(&[("acl", acl)]).err().unwrap().contains("no rule"));
    }
}

#[test]
fn an_acl_user_without_a_password_is_reported() {
    let report = findings(&import(&[("pw", "a:p\n"), ("acl", "user a\ntopic a\nuser b\ntopic #\n")]).unwrap());
    assert!(report.contains("acl:3: differs: the user \"b\"") && !report.contains("acl:1:"), "{report}");
}

#[test]
fn an_empty_configuration_stops_the_import() {
    assert!(import(&[("m.conf", "\n")]).err().unwrap().contains("is empty"));
}

#[test]
fn the_report_names_forbidden_wills() {
    assert!(findings(&import(&[("acl", "user a\ntopic a\n")]).unwrap()).contains("Mosquitto only drops the will"));
}
