//! Checks imported Mosquitto files against the policy engine. The expected decisions are those of Mosquitto 2.0.

use super::*;
use crate::policies::PUB_SUB;
use crate::testing::{MemoryFiles, assert_decisions, findings, names};
use rollcall_cluster::Action::{Connect, Pub, Sub};

/// The hash of the password `p`, written by `mosquitto_passwd`.
const HASH: &str =
    "$7$101$qIToddGcHHGatuTU$yVn3zslMs7zlEYGaG9ExT709txn6n9xiZLzkAu7nsEyspVKbU2+O3f5XaWz3XbsUeA+mRtKqRaCTwpKWTnMERQ==";

fn import(files: &[(&str, &str)]) -> Result<Plan, String> {
    let path = |name: &'static str| files.iter().any(|(given, _)| *given == name).then_some(Path::new(name));
    plan(
        &MemoryFiles(files),
        &Input { config: path("m.conf"), passwords: path("pw"), acl: path("acl"), ..Input::default() },
    )
}

#[test]
fn own_lines_come_before_patterns_and_deny_wins_in_its_group() {
    let acl = "pattern u/%u/#\npattern deny p/no\npattern read p/#\npattern write c/x%cy\n\
               user a\ntopic p/#\ntopic deny u/a/no\nuser d e\ntopic write with space\ntopic #\ntopic deny x\n\
               user a\ntopic read $SYS/#\n";
    for text in [acl.to_owned(), format!("\u{feff}{}", acl.replace('\n', " \r\n"))] {
        #[rustfmt::skip]
        assert_decisions(&import(&[("acl", &text)]).unwrap(), &[
            ("a", Connect, "", true), ("a", Pub, "p/no", true), ("b", Sub, "p/no", false), ("b", Sub, "p/1", true),
            ("b", Pub, "p/1", false), ("a", Pub, "u/a/1", true), ("a", Pub, "u/a/no", false), ("a", Sub, "u/b", false),
            ("b@7", Pub, "c/x7y", true), ("d e", Pub, "with space", true), ("d e", Pub, "x", false),
            ("d e", Sub, "$SYS/x", false), ("a", Sub, "$SYS/x", true), ("b", Pub, "other", false),
            ("+", Sub, "p/1", false), ("b@#", Sub, "p/1", false),
        ]);
    }
}

#[test]
fn text_that_is_a_wildcard_only_in_policies_grants_nothing() {
    let acl = "user a*\ntopic #\nuser +\ntopic plus\nuser b\ntopic s/*\ntopic ${Username}\ntopic t/%u\n\
               topic $events/#\ntopic d/#\ntopic deny d/e/${x}/+\n";
    let plan = import(&[("acl", acl)]).unwrap();
    #[rustfmt::skip]
    assert_decisions(&plan, &[
        ("ab", Pub, "x", false), ("+", Pub, "plus", true), ("c", Pub, "plus", false), ("b", Pub, "s/1", false),
        ("b", Pub, "b", false), ("b", Pub, "t/b", false), ("b", Sub, "$events/#", false), ("b", Pub, "d/1", true),
        ("b", Pub, "d/e/${x}/1", false),
    ]);

    let lines: Vec<_> = plan.report.findings().iter().filter_map(|finding| finding.at.line).collect();
    assert_eq!(lines, [1, 6, 7, 8, 9, 11]);
}

#[test]
fn deny_lines_of_a_name_with_a_star_are_never_lost() {
    let acl = "pattern #\nuser a*\ntopic deny x\n";
    assert_decisions(&import(&[("acl", acl)]).unwrap(), &[("a*", Pub, "x", false), ("b", Pub, "x", true)]);
    let plan = import(&[("acl", acl), ("pw", &format!("a*:{HASH}\nab:{HASH}\n"))]).unwrap();
    assert_eq!(names(&plan), ["ab"]);
    assert_decisions(&plan, &[("ab", Pub, "x", true)]);
}

#[test]
fn a_malformed_acl_line_stops_the_import() {
    for (line, cause) in [
        ("topic denny a", "access type"),
        ("topic deny a/#/b", "valid filter"),
        ("topic deny\u{a0}a", "no-break space"),
        ("usr b", "must start with"),
        ("a:hunter2", "must start with"),
    ] {
        let error = import(&[("acl", &format!("user a\n{line}\n"))]).err().unwrap();
        assert!(error.starts_with("acl:2: ") && error.contains(cause) && !error.contains("hunter2"), "{error}");
    }
}

#[test]
fn unusable_password_lines_are_reported_without_their_content() {
    let plan = import(&[("pw", &format!("# users\n0:{HASH}\r\nb:hunter2\nhunter3\nc:$7$hunter4\n"))]).unwrap();
    assert_eq!(names(&plan), ["0"]);
    let report = findings(&plan);
    assert!(
        ["pw:3: ", "pw:4: ", "pw:5: "].iter().all(|at| report.contains(at)) && !report.contains("hunter"),
        "{report}"
    );
}

#[test]
fn anonymous_clients_get_only_their_lines_and_patterns_without_a_user_name() {
    let acl = "topic read open\npattern write u/%u\npattern write c/%c\nuser a\ntopic a\n";
    let granted = |config| {
        let policies = import(&[("m.conf", config), ("acl", acl)]).unwrap().policies.unwrap().policies;
        let own = policies.into_iter().filter(|policy| policy.username.as_deref() == Some(ANONYMOUS));
        own.map(|policy| policy.resources.join(" ")).collect::<Vec<_>>()
    };
    assert_eq!(granted("listener 1883\nallow_anonymous true\n"), ["", "open", "c/${ClientId}"]);
    assert!(granted("listener 1883\n").is_empty());
}

#[test]
fn listeners_and_limits_become_a_configuration() {
    let main = "per_listener_settings true\nmax_queued_messages 50\npersistent_client_expiration 2d\ninclude_dir d\n";
    let first = "listener 1883\npassword_file users\nclientid_prefixes car-\nmessage_size_limit 4096\n";
    let second = "listener 9001\nprotocol websockets\nallow_anonymous true\n\
                  listener 8883 ::1\npassword_file users\ncertfile C:\\c.pem\nkeyfile /k.pem\n";
    let users = format!("a:{HASH}\n");
    let files = [("m.conf", main), ("d/B.conf", second), ("d/a.conf", first), ("d/README", "?"), ("users", &users)];

    let plan = import(&files).unwrap();
    let configuration = plan.configuration.as_deref().unwrap();
    for line in [
        "mqtt = \"0.0.0.0:1883\"\nmqtts = \"[::1]:8883\"\n\n",
        "cert_file = \"C:\\\\c.pem\"\n",
        "client_queue_messages = 50\n",
        "queue_full = \"drop_newest\"\n",
        "session_expiry_max_s = 172800\n",
        "payload_bytes_max = 4096\n",
    ] {
        assert!(configuration.contains(line), "{line} in {configuration}");
    }

    assert!(!configuration.contains("anonymous"));
    assert!(findings(&plan).contains("d/B.conf:1: skipped: the listener is not imported: its password_file differs"));
    assert_decisions(&plan, &[("a@car-1", Connect, "", true), ("a@bus", Connect, "", false), ("a", Pub, "x", true)]);
}

#[test]
fn access_rules_that_cannot_be_read_stop_the_import() {
    for (line, cause) in
        [("acl_file missing", "--acl"), ("plugin x.so", "plugin"), ("allow_anonymous \"no\"", "quotes")]
    {
        let error = import(&[("m.conf", line)]).err().unwrap();
        assert!(error.starts_with("m.conf:1: ") && error.contains(cause), "{error}");
    }
}

#[test]
fn a_tab_after_the_access_type_grants_nothing() {
    let error = import(&[("acl", "user a\ntopic write\tb/x\n")]).err().unwrap();
    assert!(error.starts_with("acl:2: ") && error.contains("tab"), "{error}");
}

#[test]
fn included_files_are_read_in_mosquittos_order() {
    let files = [
        ("m.conf", "listener 1883\ninclude_dir d\n"),
        ("d/_security.conf", "allow_anonymous false\n"),
        ("d/default.conf", "allow_anonymous true\n"),
    ];
    assert!(!import(&files).unwrap().configuration.unwrap().contains("anonymous"));
}

#[test]
fn earlier_policies_that_could_grant_more_are_named() {
    let plan = import(&[("acl", "user a\ntopic a\n")]).unwrap();
    let allow =
        |name: &str, username| Policy { name: name.to_owned(), ..policy(Effect::Allow, PUB_SUB, username, &[]) };
    let stored = [allow("all", None), allow("own", Some("a")), allow("other", Some("b")), allow("later", None)];
    assert_eq!(plan.wider_policies(&stored, 3), ["all", "own"]);
}

#[test]
fn a_point_to_point_topic_cannot_bypass_the_read_rules() {
    let files = MemoryFiles(&[("acl", "user writer\ntopic write home/#\nuser reader\ntopic deny #\n")]);
    let plan = plan(&files, &Input { acl: Some("acl".as_ref()), ..Input::default() }).unwrap();
    let cases = [("writer", Action::Pub, "home/p2p/reader", false), ("writer", Action::Pub, "home/p2p", true)];
    assert_decisions(&plan, &cases);
    assert!(findings(&plan).contains("+/p2p/+/#"));
}

#[test]
fn a_line_that_names_p2p_allows_it_unless_another_denies_it() {
    let files =
        MemoryFiles(&[("acl", "user writer\ntopic write +/p2p/#\ntopic deny home/+/lock\ntopic deny shop/#\n")]);
    let plan = plan(&files, &Input { acl: Some("acl".as_ref()), ..Input::default() }).unwrap();
    let cases = [("home/p2p/lamp", true), ("home/p2p/lock", false), ("shop/p2p/lamp", false), ("shop/p2p", false)];
    assert_decisions(&plan, &cases.map(|(topic, allowed)| ("writer", Action::Pub, topic, allowed)));
}

#[test]
fn use_username_as_clientid_becomes_a_rule_for_all_users() {
    let plan = import(&[("m.conf", "listener 1883\nallow_anonymous true\nuse_username_as_clientid true\n")]).unwrap();
    let [rule] = &plan.resources[..] else { panic!("expected one resource") };
    assert_eq!((rule.kind, &rule.body), ("client-id-rules", &serde_json::json!({"usernames": ["*"]})));

    // A binding would reject the generated id of `rollcall pub`.
    let written = plan.configuration.unwrap();
    assert!(!written.contains("bind_client_id") && !written.contains("anonymous = true"), "{written}");

    assert!(import(&[("m.conf", "listener 1883\nuse_username_as_clientid false\n")]).unwrap().resources.is_empty());
}
