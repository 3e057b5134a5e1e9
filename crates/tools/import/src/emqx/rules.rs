//! Translates EMQX's rules with their republish actions.

use crate::{Location, Plan, Resource, TextFile};
use rollcall_rule_sql::{Dialect, Options, Statement};
use serde_json::{Value, json};

const EXPECTED: &str = "expected the JSON response of EMQX 5's GET /api/v5/rules";
/// Leaves space for the prefix and the number of an action.
const ID_CHARS_MAX: usize = 55;
const REMARK_CHARS_MAX: usize = 128;
const PROPERTIES: [(&str, &str); 5] = [
    ("Content-Type", "content_type"),
    ("Correlation-Data", "correlation_data"),
    ("Message-Expiry-Interval", "message_expiry_s"),
    ("Payload-Format-Indicator", "utf8_payload"),
    ("Response-Topic", "response_topic"),
];

pub(super) fn translate(file: &TextFile, plan: &mut Plan) -> Result<(), String> {
    let whole = file.whole();
    let document: Value = serde_json::from_str(&file.text).map_err(|error| format!("{whole}: {error}; {EXPECTED}"))?;
    let rules = match document.get("data").unwrap_or(&document) {
        Value::Array(rules) => rules.as_slice(),
        rule if rule["sql"].is_string() => std::slice::from_ref(rule),
        _ => return Err(format!("{whole}: {EXPECTED}")),
    };

    if document["meta"]["hasnext"] == true {
        plan.report.skipped(&whole, "EMQX has more pages of rules; request them with ?limit=1000");
    }

    for rule in rules {
        let id = rule["id"].to_string();
        let line = file.text.lines().position(|line| line.contains("\"id\"") && line.contains(&id));
        let at = line.map_or_else(|| file.whole(), |index| file.at(index + 1));
        if let Err(reason) = translate_rule(rule, &at, plan) {
            plan.report.skipped(&at, format!("rule {id}: {reason}"));
        }
    }

    Ok(())
}

fn translate_rule(rule: &Value, at: &Location, plan: &mut Plan) -> Result<(), String> {
    let (id, sql) = rule["id"].as_str().zip(rule["sql"].as_str()).ok_or("it needs an id and sql")?;
    let safe = id.chars().take(ID_CHARS_MAX).map(|c| if c.is_alphanumeric() || c == '_' { c } else { '-' });
    let name: String = "emqx-".chars().chain(safe).collect();
    if plan.resources.iter().any(|resource| resource.name == name) {
        return Err(format!("an earlier rule has the name {name}; change the id"));
    }

    let statement = Statement::parse(sql, Options { dialect: Some(Dialect::Emqx), ..Options::default() })
        .map_err(|error| format!("its statement cannot be used: {error}"))?;
    let mut sinks = Vec::new();
    for (index, action) in rule["actions"].as_array().into_iter().flatten().enumerate() {
        let number = index + 1;
        match sink_of(action) {
            Ok(body) => {
                let sink = format!("{name}.{number}");
                plan.resources.push(Resource { at: at.clone(), kind: "sinks", name: sink.clone(), body });
                sinks.push(sink);
            }
            Err(reason) => plan.report.skipped(at, format!("rule {id:?}, action {number}: {reason}")),
        }
    }

    if sinks.is_empty() {
        return Err("it has no republish action that can be imported".to_owned());
    }

    for warning in statement.warnings() {
        plan.report.differs(at, format!("rule {id:?}: {}", warning.message));
    }

    let remark: String = rule["description"].as_str().unwrap_or_default().chars().take(REMARK_CHARS_MAX).collect();
    let enabled = rule["enable"].as_bool().unwrap_or(true);
    let body = json!({"sql": sql, "dialect": "emqx", "sinks": sinks, "enabled": enabled, "remark": remark});
    plan.resources.push(Resource { at: at.clone(), kind: "rules", name, body });
    Ok(())
}

fn sink_of(action: &Value) -> Result<Value, String> {
    if action["function"] != "republish" {
        let kind = action.as_str().or(action["function"].as_str()).or(action["name"].as_str()).unwrap_or_default();
        return Err(format!("{kind:?} is not a republish action of EMQX 5; create its sink yourself"));
    }

    let args = &action["args"];
    let topic = template(args["topic"].as_str().ok_or("it has no topic")?)?;
    let mut sink = json!({"type": "republish", "topic": topic, "keep_properties": false});

    // Each defaults to the output with its name.
    for (from, to) in
        [("qos", "qos"), ("retain", "retain"), ("payload", "value"), ("user_properties", "user_properties_from")]
    {
        let given = args.get(from).cloned().unwrap_or_else(|| format!("${{{from}}}").into());
        set(&mut sink, to, &given)?;
    }

    if args["user_properties"] == "${pub_props.'User-Property'}" {
        sink["user_properties_from"] = "${user_properties}".into();
    }

    for (from, to) in PROPERTIES {
        set(&mut sink, to, &args["mqtt_properties"][from])?;
    }

    let direct = &args["direct_dispatch"];
    if direct.as_bool() == Some(true) || direct.as_str() == Some("true") {
        sink["skip_rules"] = true.into();
        sink["retain"] = false.into();
    } else if direct.as_str().is_some_and(|text| text.contains("${")) {
        return Err("direct_dispatch must be true or false".to_owned());
    }

    Ok(sink)
}

fn set(sink: &mut Value, field: &str, given: &Value) -> Result<(), String> {
    match given {
        Value::Null => {}
        Value::String(text) if text.is_empty() => {}
        Value::String(text) => sink[field] = template(text)?.into(),
        constant => sink[field] = constant.clone(),
    }
    Ok(())
}

/// EMQX's variables name the rule's outputs, which a sink finds under `payload`.
fn template(mut text: &str) -> Result<String, String> {
    let mut translated = String::new();
    while let Some((before, rest)) = text.split_once("${") {
        let (name, after) = rest.split_once('}').ok_or("a ${ is not closed")?;
        translated.extend([before, "${payload"]);

        for key in name.split('.').filter(|key| !key.is_empty()).map(|key| key.trim_matches(['\'', '"'])) {
            if !key.chars().all(|c| c.is_alphanumeric() || matches!(c, '_' | '-')) {
                return Err(format!("the variable {name:?} cannot be translated; select it under an alias"));
            }
            let quote = if key.starts_with(char::is_alphabetic) && !key.contains('-') { "" } else { "`" };
            translated.extend([".", quote, key, quote]);
        }

        translated.push('}');
        text = after;
    }

    Ok(translated + text)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::emqx::{Input, plan};
    use crate::testing::{MemoryFiles, findings};
    use std::path::Path;

    fn import(text: &str) -> Result<Plan, String> {
        plan(&MemoryFiles(&[("rules", text)]), &Input { rules: Some(Path::new("rules")), ..Input::default() })
    }

    #[test]
    fn republish_actions_become_sinks_and_other_actions_are_reported() {
        let args =
            json!({"topic": "a/${clientid}/${payload.x-y}", "qos": 1, "payload": "${.}", "direct_dispatch": true});
        let actions = json!(["kafka:out", {"function": "republish", "args": args}]);
        let rules = json!({"data": [{"id": "r:1", "sql": "SELECT * FROM \"t\"", "actions": actions}]});
        let plan = import(&format!("\u{FEFF}{rules:#}").replace('\n', "\r\n")).unwrap();
        let sink = &plan.resources[0].body;

        let rule = &plan.resources[1].body;
        assert_eq!(sink["topic"], "a/${payload.clientid}/${payload.payload.`x-y`}");
        assert_eq!(json!([sink["qos"], sink["value"], sink["skip_rules"]]), json!([1, "${payload}", true]));
        assert_eq!(json!([rule["dialect"], rule["sinks"]]), json!(["emqx", ["emqx-r-1.2"]]));
        assert!(findings(&plan).contains("action 1: \"kafka:out\" is not a republish action"));
    }

    #[test]
    fn an_unsupported_statement_leaves_no_sink_and_a_difference_is_reported() {
        let actions = json!([{"function": "republish", "args": {"topic": "a"}}]);
        let rule = |id, call| json!({"id": id, "sql": format!("SELECT {call} AS v FROM 't'"), "actions": actions});
        let plan = import(&json!([rule("a", "mongo_date()"), rule("b", "now_rfc3339()")]).to_string()).unwrap();
        assert_eq!(Vec::from_iter(plan.resources.iter().map(|one| one.name.as_str())), ["emqx-b.1", "emqx-b"]);
        let found = findings(&plan);
        assert!(found.contains("mongo_date() is not supported") && found.contains("uses UTC"), "{found}");
    }

    #[test]
    fn another_kind_of_file_names_the_expected_one() {
        for text in ["rule_engine { rules {} }", "{}", "7"] {
            assert!(import(text).is_err_and(|error| error.contains(EXPECTED)), "{text}");
        }
    }
}
