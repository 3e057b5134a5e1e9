//! Implements `rollcall policies`, which lists and edits access policies and explains their decisions.

use super::{
    Api, Method,
    arguments::{
        ExplainAction, ListArguments, NamedArguments, PoliciesCommand, PolicyExplainArguments, PolicyPlaceArguments,
        PolicyRemoveArguments, PolicySetArguments,
    },
    findings, json_file,
    policy_report::{self, CHANGES_PATH},
    received::Received,
};
use rollcall_api_model::{
    Action, Explained, GivenPlace, GivenPolicyChange, GivenQuestion, Policies, Policy, PolicyChangeResult,
};
use rollcall_client::http::encode_segment;
use rollcall_terminal::{
    failure::Failure,
    output::{self, printable},
};
use serde_json::{Value, json};
use std::{collections::BTreeMap, path::Path};

const HEADER: [&str; 7] = ["policy", "effect", "actions", "resources", "client", "account", "address"];
const EFFECTS: &[&str] = &["allow", "deny"];
const ACTIONS: &[&str] = &["connect", "pub", "sub"];

pub fn run(command: &PoliciesCommand) -> Result<(), Failure> {
    match command {
        PoliciesCommand::List(arguments) => list(arguments),
        PoliciesCommand::Show(arguments) => show(arguments),
        PoliciesCommand::Set(arguments) => set(arguments),
        PoliciesCommand::Move(arguments) => set_position(arguments),
        PoliciesCommand::Remove(arguments) => remove(arguments),
        PoliciesCommand::Explain(arguments) => explain(arguments),
    }
}

fn path(name: &str) -> String {
    format!("policies/{}", encode_segment(name))
}

/// Prints the policy as JSON, the format that `set` accepts. The JSON is indented unless `--json` is given.
fn show(arguments: &NamedArguments) -> Result<(), Failure> {
    let Received::<Policy> { json: policy, .. } = Api::new(&arguments.api)?.read(&path(&arguments.name))?;
    match arguments.api.json {
        true => output::json(policy),
        false => output::json(format_args!("{policy:#}")),
    }
}

fn set_position(arguments: &PolicyPlaceArguments) -> Result<(), Failure> {
    let PolicyPlaceArguments { name, place, dry_run, confirmed, api } = arguments;
    if *dry_run {
        let change =
            GivenPolicyChange { moved: Some(name.clone()), place: Some(*place), dry_run: true, ..Default::default() };
        return policy_report::dry_run(api, &json!(change));
    }

    let body = json!(GivenPlace { place: *place }).to_string();
    let node = Api::new(api)?;
    node.send(Method::Put, &confirmed.consent().add_to(&format!("{}/place", path(name))), &[], &body)?;

    // A position past the end means last, so report where the policy is now.
    let Policies { policies, .. } = node.read("policies").unwrap_or_default();
    let sentence = match policies.iter().position(|policy| policy.name == *name) {
        Some(at) => format!("{} is now at position {at} (0 is first, {} is last)", printable(name), policies.len() - 1),
        None => format!("{} is moved", printable(name)),
    };

    output::print_result(api.json, &json!({ "name": name, "place": place }), sentence)
}

fn remove(arguments: &PolicyRemoveArguments) -> Result<(), Failure> {
    let name = &arguments.name;
    if arguments.dry_run {
        let change = GivenPolicyChange { delete: Some(name.clone()), dry_run: true, ..Default::default() };
        return policy_report::dry_run(&arguments.api, &json!(change));
    }

    Api::new(&arguments.api)?.delete(&arguments.confirmed.consent().add_to(&path(name)))?;
    let removed = json!({ "name": name, "removed": true });
    output::print_result(arguments.api.json, &removed, format_args!("{} is removed", printable(name)))?;

    if name == "default_policy" && !arguments.api.json {
        output::print_stderr(
            "note: connecting, publishing and subscribing now depend on the other policies and \
             auth.policy_default_effect, for administrators too; check a user's access with `rollcall \
             policies explain`",
        );
    }

    Ok(())
}

fn list(arguments: &ListArguments) -> Result<(), Failure> {
    let list: Received<Policies> = Api::new(&arguments.api)?.read("policies")?;
    if arguments.api.json {
        return list.print_json(arguments.api.json_lines);
    }
    policy_report::warn(&list.body.unreachable);
    let rows: Vec<Vec<String>> = list.body.policies.iter().map(row).collect();
    output::print(output::table(&HEADER, &rows, &mut Vec::new(), true))
}

fn row(policy: &Policy) -> Vec<String> {
    let list = |texts: &[String]| if texts.is_empty() { "any".to_owned() } else { texts.join(" ") };
    let actions: Vec<String> = policy.actions.iter().map(ToString::to_string).collect();
    let mut row = vec![policy.name.clone(), policy.effect.to_string(), list(&actions), list(&policy.resources)];
    row.extend([&policy.client_id, &policy.username, &policy.ip].map(|pattern| list(pattern.as_slice())));
    row
}

fn set(arguments: &PolicySetArguments) -> Result<(), Failure> {
    let api = Api::new(&arguments.api)?;
    let (names, policies): (Vec<_>, Vec<_>) = by_name(read_policies(&arguments.file)?)?.into_iter().unzip();
    let options = GivenPolicyChange { place: arguments.place, dry_run: arguments.dry_run, ..Default::default() };
    let mut change = json!(options);

    // The user's documents are sent as written, because the node validates them and words the errors.
    change["set"] = json!(policies);
    if arguments.dry_run {
        return policy_report::dry_run(&arguments.api, &change);
    }

    let consent = arguments.confirmed.consent();
    let is_stored = match api.quiet().send(Method::Post, &consent.add_to(CHANGES_PATH), &[], &change.to_string()) {
        Ok(body) => {
            findings::print(&serde_json::from_slice::<PolicyChangeResult>(&body).unwrap_or_default().findings);
            true
        }
        Err(failure) if arguments.place.is_none() && is_too_large(&failure) => false,
        Err(failure) => return Err(failure),
    };

    for (name, policy) in names.iter().zip(&policies) {
        if !is_stored {
            api.send(Method::Put, &consent.add_to(&path(name)), &[], &policy.to_string()).map_err(|failure| {
                Failure::from_messages(failure.messages().iter().map(|why| format!("{name}: {why}")).collect())
            })?;
        }

        output::print_result(
            arguments.api.json,
            &json!({ "name": name, "set": true }),
            format_args!("{} is set", printable(name)),
        )?;
    }

    let stored: Policies = api.read("policies").unwrap_or_default();
    if let Some((first, second)) = first_out_of_order(&names, &stored.policies) {
        output::print_stderr(format_args!(
            "warning: the order differs from the file: {} is evaluated after {}; change that with `rollcall policies move`",
            printable(first),
            printable(second)
        ));
    }

    Ok(())
}

fn is_too_large(failure: &Failure) -> bool {
    failure.messages().iter().any(|why| why.starts_with("413"))
}

/// Pairs each policy with its name. A repeated name replaces the earlier policy in its position.
fn by_name(policies: Vec<Value>) -> Result<Vec<(String, Value)>, Failure> {
    let mut named = Vec::<(String, Value)>::new();
    let mut positions = BTreeMap::new();
    for policy in policies {
        let name = policy["name"].as_str().ok_or_else(|| Failure::new("a policy in the file has no name"))?.to_owned();
        check_keywords(&name, &policy)?;

        let position = *positions.entry(name.clone()).or_insert(named.len());
        if let Some((_, earlier)) = named.get_mut(position) {
            output::print_stderr(format_args!("warning: the file repeats {}; the last one applies", printable(&name)));
            *earlier = policy;
        } else {
            named.push((name, policy));
        }
    }

    Ok(named)
}

/// Returns the first two neighbors in the file that are stored in the opposite order.
fn first_out_of_order<'a>(names: &'a [String], stored: &[Policy]) -> Option<(&'a String, &'a String)> {
    let positions: BTreeMap<_, _> = stored.iter().map(|policy| policy.name.as_str()).zip(0..).collect();
    names
        .iter()
        .zip(names.iter().skip(1))
        .find(|(one, next)| positions.get(one.as_str()) > positions.get(next.as_str()))
}

/// Names an unknown effect or action. The node rejects it too, but its errors about policies never repeat request data.
fn check_keywords(name: &str, policy: &Value) -> Result<(), Failure> {
    let effect = policy.get("effect").map(|effect| ("effect", effect, EFFECTS));
    let actions = policy["actions"].as_array().into_iter().flatten().map(|action| ("action", action, ACTIONS));
    match effect.into_iter().chain(actions).find(|(_, value, known)| !known.iter().any(|word| *value == word)) {
        Some((field, value, known)) => {
            Err(Failure::new(format!("{}: unknown {field} {value}; use one of: {}", printable(name), known.join(", "))))
        }
        None => Ok(()),
    }
}

fn read_policies(file: &Path) -> Result<Vec<Value>, Failure> {
    let name = file.display();
    match json_file::read(file)? {
        Value::Array(policies) => Ok(policies),
        Value::Object(mut fields) => match fields.remove("policies") {
            Some(Value::Array(policies)) => Ok(policies),
            Some(_) => Err(Failure::new(format!("{name}: `policies` is not an array"))),
            None => Ok(vec![Value::Object(fields)]),
        },
        _ => Err(Failure::new(format!("{name} must contain a policy object or an array of policies"))),
    }
}

fn explain(arguments: &PolicyExplainArguments) -> Result<(), Failure> {
    let action = match arguments.action {
        ExplainAction::Connect => Action::Connect,
        ExplainAction::Pub => Action::Pub,
        ExplainAction::Sub => Action::Sub,
    };

    let query = json!(GivenQuestion {
        action,
        topic: arguments.topic.clone(),
        client_id: arguments.client_id.clone(),
        username: arguments.username.clone().unwrap_or_default(),
        role: None,
        ip: arguments.ip,
        qos: arguments.qos,
        retain: arguments.retain,
        superuser: false,
        certificate: None,
        acl: None
    });

    let body = Api::new(&arguments.api)?.send(Method::Post, "policies/explain", &[], &query.to_string())?;
    if arguments.api.json {
        return output::json(String::from_utf8_lossy(&body));
    }

    let explained: Explained =
        serde_json::from_slice(&body).map_err(|_| Failure::new("the response is not a policy explanation"))?;
    let rule = explained.rule.map(|rule| format!(" {}", printable(&rule))).unwrap_or_default();
    let verdict = if explained.allowed { "allowed" } else { "denied" };

    if let (Some(username), false) = (&arguments.username, explained.stored_user) {
        output::print_stderr(format_args!(
            "no stored user is named {username}: it can connect only if another authenticator accepts it"
        ));
    }

    output::print(format!("{verdict} by {}{rule}\n", explained.decided_by.replace('_', " ")))
}
