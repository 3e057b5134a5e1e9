//! Reads, plans, applies and exports manifests against a snapshot.

use crate::{Input, Plan, SecretSource, Snapshot, UserSteps, add_password_changes, export, target, to_toml};
use rollcall_api_model::{ChangeFinding, GivenManifest, GivenUserChange};
use rollcall_cluster::{Policy, ResourceKey, Role};
use rollcall_resources::RESOURCE_KINDS;
use rollcall_types::ClusterTime;
use serde_json::json;

const SINK: &str = "[sinks.out]\ntype = 'http'\nurl = 'http://127.0.0.1:9/'\n";
const RULE: &str = "[rules.all]\nsql = 'SELECT * FROM \"a/#\"'\nsinks = ['out']\n";
const HOOK: &str = "[sinks.out]\ntype = 'http'\nurl = 'http://127.0.0.1:9/hidden-path?key=hidden'\n\
                    token = { from_env = 'A' }\nheaders = { 'X.Key' = 'hidden-header', Other = 'file:other' }\n";

/// Only variables with one letter exist, and those of access keys.
fn store(source: SecretSource<'_>) -> Result<Option<String>, String> {
    Ok(match source {
        SecretSource::Variable("EMPTY") => Some(String::new()),
        SecretSource::Variable(name) if name.len() == 1 || name.starts_with("ACCESS") => Some(format!("hidden-{name}")),
        _ => None,
    })
}

fn read(text: &str) -> Result<Input, Vec<String>> {
    let mut input = Input::default();
    input.add_file("f", text, &store).map(|()| input)
}

fn cluster(id: u64) -> Snapshot {
    let users = [("root".to_owned(), (Role::Admin, 1))].into();
    let policies = vec![Policy::default_policy()];
    Snapshot { users, policies, cluster_id: format!("{id:032x}"), format: 10, now_ms: id, ..Snapshot::default() }
}

fn plan(cluster: &Snapshot, text: &str, prune: bool) -> Result<Plan, Vec<String>> {
    let input = read(text)?;
    let prune_sections = Some(input.manifest.sections.clone());
    let given = GivenManifest { manifest: input.manifest.clone(), prune, prune_sections, ..GivenManifest::default() };
    let plan = Plan::new(cluster, &given, Some("root".to_owned()));
    let errors: Vec<_> = plan.report.errors.iter().map(|error| input.describe(error)).collect();
    assert!(!format!("{errors:?} {:?}", plan.report.changes).contains("hidden"), "{errors:?} {:?}", plan.report);
    if errors.is_empty() { Ok(plan) } else { Err(errors) }
}

/// Applies policies and resources, and checks the references after each batch and that a second plan is empty.
fn apply(cluster: &mut Snapshot, text: &str, prune: bool) -> Plan {
    let planned = plan(cluster, text, prune).unwrap();
    if let Some((_, policies)) = &planned.policies {
        cluster.policies.clone_from(policies);
    }

    for batch in planned.batches.iter().chain([&planned.sink_removal]) {
        batch.0.iter().for_each(|(_, change)| cluster.resources.apply(change.clone(), ClusterTime(0)));
        let mut used = cluster.resources.iter().flat_map(|(_, stored)| &stored.content.uses);
        assert!(used.all(|key| cluster.resources.get(key).is_some()));
    }

    cluster.now_ms += 1;
    assert_eq!(plan(cluster, text, prune).unwrap().report.changes, []);

    planned
}

fn error(cluster: &Snapshot, text: &str) -> String {
    plan(cluster, text, true).err().unwrap_or_default().join("\n")
}

fn changed(plan: &Plan) -> String {
    plan.report.changes.iter().map(|change| change.target.name.as_str()).collect::<Vec<_>>().join(" ")
}

fn policies(names: &str) -> String {
    let policy = |name| format!("[[policies]]\nname = '{name}'\neffect = 'deny'\nactions = ['pub']\n");
    names.split(' ').map(policy).collect()
}

#[test]
fn an_export_of_every_kind_gives_the_same_export_in_another_cluster() {
    let mut text = policies("b a");
    for kind in RESOURCE_KINDS {
        let mut example = (kind.example)();
        if let Some(secret) = example.get_mut("secret_key") {
            *secret = json!({"from_env": "ACCESS_KEYS_OUT_SECRET_KEY"});
        }
        let name = if kind.path == "fleets" { "trucks" } else { "out" };
        text += &format!("[{}]\n{name} = {}\n", kind.path, crate::toml_text::inline(&example));
    }

    let mut first = cluster(1);
    let mut second = cluster(200);
    assert_eq!(apply(&mut first, &text, true).batches.len(), 1);

    let exported = to_toml(&export(&first));
    assert!(!exported.contains(&first.cluster_id) && !exported.contains("hidden"), "{exported}");

    apply(&mut second, &exported, true);
    assert_eq!(to_toml(&export(&second)), exported);
    assert_eq!(second.resources.iter().count(), RESOURCE_KINDS.len());
    assert_eq!(changed(&apply(&mut first, &exported, true)), "");
}

#[test]
fn any_text_survives_the_file_with_any_line_ending() {
    for text in ["", "a.b", "'\"\\", "\"\\", "\na\n'", "a\n''", "\n'''", "a\r\nb", "\0\t\u{7f}\u{9b}\u{202e}", "规则😀"]
    {
        let mut manifest = read("[fleets.a]").unwrap().manifest;
        let fields = json!({"a": text, "properties": {"from_env": text}, "user_properties": {"from_env": text},
                "b": [{text: text}], "c": [u64::MAX, -1, 1e30]});
        manifest.entries[0].name = text.to_owned();
        manifest.entries[0].fields = crate::fields::object(fields);

        for ending in ["\n", "\r\n", "\r"] {
            assert!(read(&to_toml(&manifest).replace('\n', ending)).unwrap().manifest == manifest, "{text:?}");
        }
    }
}

#[test]
fn a_wrong_file_names_its_line_and_quotes_no_secret() {
    let many_sinks: String = (0..51).map(|number| SINK.replace("out", &number.to_string())).collect();
    for (text, expected) in [
        ("# nothing\n".to_owned(), "f:1: the file has no section"),
        ("[users.a]\npassword = hidden".to_owned(), "f:2: invalid TOML"),
        (format!("a = {}", "[".repeat(10_000)), "f:1: invalid TOML"),
        (format!("[rules.r]\n{}a = 1", "a.".repeat(70)), "f:2: a.a."),
        ("\n[sink.a]".to_owned(), "f:2: sink: unknown section"),
        ("[users.a]\npassword = 'hidden'".to_owned(), "f:2: users.a: password: a secret must not"),
        ("[users.root]\nrole = 'boss'".to_owned(), "f:2: users.root: role: expected one of"),
        ("[users]\nroot.role = 'admin'\na = {}\nb = {}".to_owned(), "f:3: users.a: no password for 2 new users"),
        ("\n[users]".to_owned(), "f:2: users.root: the last administrator"),
        ("[users]\nroot.role = 'viewer'".to_owned(), "f:2: users.root: the last administrator"),
        ("[policies.a]".to_owned(), "f:1: policies are ordered"),
        (policies("a a"), "f:5: policies.a is also defined at f:1"),
        (policies("a") + "resources = [\n'a',\n'a/#/b']", "f:7: policies.a: resources[1]: "),
        (policies("a") + "ip = { from_env = 'A' }", "f:5: policies.a: ip: "),
        (RULE.to_owned(), "f:3: rules.all: sinks[0]: uses sinks.out, which is neither"),
        (format!("{SINK}timeout = 1\n{RULE}"), "f:4: sinks.out: timeout: unknown field"),
        (format!("{SINK}token = 'hidden'"), "f:4: sinks.out: token: a secret must not"),
        (format!("{SINK}token.env = 'A'"), "f:4: sinks.out: token.env: a secret must not"),
        (format!("{SINK}token.from_env = 'UNSET'"), "f:4: token: the environment variable UNSET does not exist"),
        (format!("{SINK}token.from_env = 'EMPTY'"), "f:4: token: the environment variable EMPTY is empty"),
        (format!("{SINK}token = {{ from_file = 'x', or_stored = true }}"), "f:4: sinks.out: token: the cluster has no"),
        (many_sinks, "f:1: sinks: the cluster would have 51, but the limit is 50"),
    ] {
        let error = error(&cluster(1), &text);
        assert!(
            error.starts_with(expected) && !error.contains('\n') && !error.contains("hidden"),
            "{error}\n{expected}"
        );
    }
}

#[test]
fn secrets_are_compared_and_kept_but_never_shown_or_redirected() {
    let mut cluster = cluster(1);
    apply(&mut cluster, HOOK, false);
    let exported = to_toml(&export(&cluster));
    assert!(!exported.contains("hidden") && exported.contains("file:other"), "{exported}");
    assert_eq!(changed(&apply(&mut cluster, &exported, true)), "");

    let moved = exported.replace("{ from_env = \"SINKS_OUT_URL\", or_stored = true }", "'http://127.0.0.2:9/'");
    assert_eq!(error(&cluster, &moved).matches("a stored secret is not kept").count(), 2);

    let rotated = apply(&mut cluster, &HOOK.replace("'A'", "'B'"), false);
    assert_eq!(rotated.compared_secrets, [(ResourceKey::new("sinks", "out"), true)]);
    assert_eq!(
        json!(rotated.report.changes[0].fields),
        json!([{"field": "token", "before": "(secret)", "after": "(secret)"}])
    );
    apply(&mut cluster, SINK, false);
    assert!(!to_toml(&export(&cluster)).contains("from_env"));
}

#[test]
fn policies_get_the_order_of_the_file_and_a_move_is_one_change() {
    let mut cluster = cluster(1);
    for (given, prune, changes, order) in [
        ("a b c d", false, "a b c d", "a b c d default_policy"),
        ("b c d a", false, "a", "b c d a default_policy"),
        ("new d", false, "new", "b c new d a default_policy"),
        ("a b c", true, "a new d default_policy", "a b c"),
    ] {
        assert_eq!(changed(&apply(&mut cluster, &policies(given), prune)), changes);
        assert!(cluster.policies.iter().map(|policy| &policy.name).eq(order.split(' ')), "{given}");
    }

    apply(&mut cluster, "policies = []", true);
    assert!(to_toml(&export(&cluster)).contains("\npolicies = []\n"));
}

#[test]
fn pruning_covers_only_the_chosen_sections_and_deletes_sinks_last() {
    let mut cluster = cluster(1);
    let fleet = "[fleets.f]\nclient_ids = ['*']\n[alert-mutes.m]\nfleet = 'f'\nexpires_at = 1000\n";
    apply(&mut cluster, &format!("{RULE}{SINK}{fleet}"), false);
    assert_eq!(error(&cluster, "[sinks]"), "f:1: sinks.out: cannot be pruned, because rules.all uses it");

    let pruned = apply(&mut cluster, "[sinks]\n[rules]\n[alert-mutes]", true);
    assert_eq!((changed(&pruned).as_str(), pruned.batches[0].0.len(), pruned.sink_removal.0.len()), ("all out", 1, 1));
    assert_eq!(pruned.report.warnings, []);
    assert_eq!(changed(&apply(&mut cluster, "[fleets]", true)), "f m");
}

#[test]
fn a_section_that_has_gone_with_its_last_entry_is_an_error_or_is_pruned_by_name() {
    let mut cluster = cluster(1);
    apply(&mut cluster, &format!("{RULE}{SINK}{}", policies("a")), true);

    let prune = |sections: Option<&str>| {
        let manifest = read(SINK).unwrap().manifest;
        let prune_sections = sections.map(|one| vec![one.to_owned()]);
        Plan::new(&cluster, &GivenManifest { manifest, prune: true, prune_sections, ..GivenManifest::default() }, None)
    };

    let errors = prune(None).report.errors;
    assert!(errors.iter().map(|error| &error.section).eq(["policies", "rules"]));
    assert!(errors[1].message.ends_with("add an empty [rules]; to keep them, use --prune=sinks"));
    assert_eq!(["rules", "policies", "sinks"].map(|section| changed(&prune(Some(section)))), ["all", "a", ""]);
    assert!(prune(Some("rule")).report.errors[0].message.starts_with("unknown section"));
}

#[test]
fn changes_beyond_one_log_entry_keep_their_references_valid() {
    let fillers: String = (0..1100).map(|number| format!("[tdmq-attributes.{number}]\n")).collect();
    assert_eq!(apply(&mut cluster(1), &format!("{RULE}{fillers}{SINK}"), false).batches.len(), 2);
}

#[test]
fn overlapping_limits_keep_their_precedence_or_cause_a_warning() {
    let limits = |first| {
        format!("[user-limits]\nz = {{ username = 'u', inflight = {first} }}\na = {{ username = 'u', inflight = 9 }}")
    };
    let mut cluster = cluster(1);
    assert_eq!(apply(&mut cluster, &limits(1), false).report.warnings, []);
    assert!(export(&cluster).entries.iter().map(|entry| &entry.name).eq(["default_policy", "z", "a", "root"]));

    let warnings = apply(&mut cluster, &limits(2), false).report.warnings;
    assert!(matches!(&warnings[..], [ChangeFinding { message, .. }] if message.starts_with("z has the same username")));
}

#[test]
fn administrators_change_after_other_users_and_the_caller_last() {
    let mut cluster = cluster(1);
    cluster.users.extend([("old".to_owned(), (Role::Admin, 2)), ("gone".to_owned(), (Role::Client, 3))]);
    let others = "[users]\nnew = { role = 'admin', password.from_env = 'A' }\n";
    assert_eq!(changed(&plan(&cluster, others, true).unwrap()), "new gone old");

    let text = format!("{others}root = {{ role = 'viewer', password.from_env = 'B' }}");
    let mut report = plan(&cluster, &text, true).unwrap().report;
    add_password_changes(&mut report, vec![target("users", "root", Some(1))]);
    let steps = UserSteps::new(&read(&text).unwrap(), &report);
    let names =
        |batches: &[Vec<GivenUserChange>]| batches.iter().map(|one| one[0].username.clone()).collect::<Vec<_>>();
    assert_eq!([names(&steps.before), names(&steps.after)], [vec!["gone"], vec!["new", "old", "root"]]);
    assert_eq!(steps.after[2][0].password.as_deref(), Some("hidden-B"));
}

#[test]
fn a_higher_role_needs_its_password_even_if_that_is_unchanged() {
    let mut cluster = cluster(1);
    cluster.users.insert("ada".to_owned(), (Role::Viewer, 2));
    let errors = plan(&cluster, "[users]\nada.role = 'admin'", false).err().unwrap();
    assert!(errors[0].contains("a higher role needs the current or a new password"), "{errors:?}");

    for (role, password) in [("operator", Some("hidden-A")), ("client", None)] {
        let text = format!("[users]\nada = {{ role = '{role}', password.from_env = 'A' }}");
        let steps = UserSteps::new(&read(&text).unwrap(), &plan(&cluster, &text, false).unwrap().report);
        assert_eq!(steps.after[0][0].password.as_deref(), password, "{role}");
    }
}

#[test]
fn a_plan_that_hides_secrets_is_the_same_for_right_and_wrong_guesses() {
    let mut cluster = cluster(1);
    apply(&mut cluster, HOOK, false);
    let hiding = cluster.clone().hiding_secrets(true);

    for (right, wrong) in [("'A'", "'B'"), ("hidden-path", "hidden-guess"), ("hidden-header", "hidden-guess")] {
        assert_eq!(changed(&plan(&cluster, &HOOK.replace(right, wrong), false).unwrap()), "out");

        for (other_field, changes) in [("", ""), ("enabled = false\n", "out")] {
            let text = format!("{HOOK}{other_field}");
            let [right, wrong] = [&text, &text.replace(right, wrong)].map(|text| plan(&hiding, text, false).unwrap());
            assert_eq!((&right.report, &right.batches), (&wrong.report, &wrong.batches));
            assert_eq!(changed(&wrong), changes);
        }
    }
}

#[test]
fn passwords_are_read_from_a_spreadsheet() {
    let mut input = read("[users]\na = {}\nb = {}").unwrap();
    assert_eq!(input.add_passwords("Password;User Name\r\n\r\n\" x;y\";a\r\nz;other\r\n"), Ok(vec![4]));
    assert_eq!(json!(input.passwords), json!({"a": " x;y"}));

    for (text, line) in
        [("a,x", 1), ("user,password\nb,", 2), ("user,password\nb,x\nb,y", 3), ("user,password\na,x", 2)]
    {
        assert!(input.add_passwords(text).unwrap_err().starts_with(&format!("line {line}: ")), "{text}");
    }
    assert_eq!(input.add_passwords("user,password\n\"b   \",y"), Ok(Vec::new()));

    let mut input = read("[users]\nb = {}\n' b' = {}").unwrap();
    assert!(input.add_passwords("user,password\n\" b\",y").unwrap_err().contains("space inside its quotes"));
}

#[test]
fn a_password_that_a_spreadsheet_has_replaced_is_rejected_without_quoting_it() {
    let add = |row: &str| read("[users]\na = {}").unwrap().add_passwords(&format!("user;password\n{row}"));

    for cell in ["7.39185E+11", "7,39185E+11", "#NAME?"] {
        let error = add(&format!("a;{cell}")).unwrap_err();
        assert!(error.starts_with("line 2: ") && error.contains("spreadsheet") && !error.contains(cell), "{error}");
    }
    for row in ["a;739184620573", "a;12E45", "a;total", "other;7.39185E+11"] {
        assert!(add(row).is_ok(), "{row}");
    }
}

#[test]
fn a_secret_loses_its_final_line_endings_and_keeps_its_spaces_with_a_warning() {
    for (text, password, warnings) in [("x\n", "x", 0), ("x\r", "x", 0), ("x\r\n \n\n", "x", 0), ("x \n", "x ", 1)] {
        let mut input = Input::default();
        input.add_file("f", "users.a.password.from_env = 'A'", &|_| Ok(Some(text.to_owned()))).unwrap();
        assert_eq!((input.passwords["a"].as_str(), input.warnings().len()), (password, warnings));
    }
}

#[test]
fn a_reference_in_a_list_gives_one_item_per_line_and_stays_hidden() {
    let mut input = Input::default();
    let text = "[fleets.a]\nclient_ids = [{ from_file = \"ids\" }, \"x\\ny\"]";
    input.add_file("m", text, &|_| Ok(Some("Client ID\r\nvan-1 \r\n\r\nvan-12\r\n".to_owned()))).unwrap();
    assert_eq!(input.manifest.entries[0].fields["client_ids"], serde_json::json!(["van-1", "van-12", "x\ny"]));
    let finding = crate::finding("fleets", "a", "client_ids", "no \"van-12\"");
    assert_eq!(input.describe(&finding), "m:2: fleets.a: client_ids: no (secret: client_ids[1])");
}
