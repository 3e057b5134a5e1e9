//! Finds the policies and patterns that do not match what they appear to name.

use rollcall_api_model::ChangeFinding;
use rollcall_cluster::{Action, Effect, MOSQUITTO_VARIABLE_HINT, Policy, unreachable_policies};
use rollcall_manifest::POLICIES;

pub(super) const BLOCK_RULES: &str = "block-rules";
const BROKER_PREFIXES: [&str; 3] = ["$events/", "$rollcall-alerts/", "$SYS/"];

pub(super) fn of_policies(list: &[Policy]) -> Vec<ChangeFinding> {
    let unreachable = unreachable_policies(list).into_iter().map(|policy| {
        let message = format!("unreachable, because it comes after {}", policy.shadowed_by.join(", "));
        ChangeFinding::warning("unreachable", POLICIES, &policy.name, message)
    });
    list.iter().flat_map(of_policy).chain(unreachable).collect()
}

pub(crate) fn has_share_prefix(policy: &Policy) -> bool {
    policy.resources.iter().any(|topic| topic.starts_with("$share/"))
}

fn of_policy(policy: &Policy) -> Vec<ChangeFinding> {
    let Policy { name, effect, actions, resources, username, client_id, .. } = policy;
    let is_reserved = |topic: &String| BROKER_PREFIXES.iter().any(|prefix| topic.starts_with(prefix));

    let only_publishes = *effect == Effect::Allow && actions.contains(&Action::Pub) && !actions.contains(&Action::Sub);
    let names_topics = resources.iter().any(|topic| topic != "#" && topic != "*");
    let ignores_topics = actions.contains(&Action::Connect) && (*effect == Effect::Deny || actions.len() == 1);
    let problems = [
        (has_share_prefix(policy), "share_prefix", "a resource never matches; remove its prefix $share/GROUP/"),
        (
            only_publishes && resources.iter().any(is_reserved),
            "reserved_topic",
            "a resource never matches, because only the broker publishes there",
        ),
        (
            ignores_topics && names_topics,
            "resources_ignored",
            "connect ignores resources, so the policy decides the connects of all its clients",
        ),
        (policy.pattern_with_mosquitto_variable().is_some(), "literal_placeholder", MOSQUITTO_VARIABLE_HINT),
    ];

    let found = problems.into_iter().filter(|(applies, ..)| *applies);
    let mut findings: Vec<_> =
        found.map(|(_, code, text)| ChangeFinding::warning(code, POLICIES, name, text)).collect();
    for (field, texts) in
        [("resources", &resources[..]), ("username", username.as_slice()), ("client_id", client_id.as_slice())]
    {
        findings.extend(texts.iter().find_map(|text| of_text(POLICIES, name, field, text)));
    }

    findings
}

/// Warns about a single pattern that was probably meant as a list, has the syntax of another tool, or was copied
/// with padding.
pub(super) fn of_text(section: &str, name: &str, field: &str, text: &str) -> Option<ChangeFinding> {
    if has_foreign_placeholder(text) || (section == BLOCK_RULES && text.contains("${")) {
        let message =
            format!("{text:?} is matched literally; policies have the variables ${{ClientId}} and ${{Username}}");
        return Some(ChangeFinding::warning("literal_placeholder", section, name, message).in_field(field));
    }

    // Commas belong to a certificate's subject, and to `substring(0,4)`.
    let problem = if text.contains(['\n', '\r']) || (text.contains([',', ';']) && !text.contains(['=', '('])) {
        "is matched as one value, not as a list"
    } else if text.trim() != text || text.contains(['\u{feff}', '\u{200b}']) {
        "is matched with its spaces and invisible characters"
    } else if text.starts_with('^')
        || [".+", "\\d", "\\w", "[0-9]", "[a-z]", "|"].into_iter().any(|part| text.contains(part))
        // `site.*` is an ordinary pattern for dotted names.
        || [".*$", "-.*", "_.*", "/.*"].into_iter().any(|part| text.contains(part))
        || text.starts_with(".*")
    {
        "is matched as a pattern with wildcards, not as a regular expression"
    } else {
        return None;
    };

    Some(ChangeFinding::warning("literal_text", section, name, format!("{text:?} {problem}")).in_field(field))
}

fn has_foreign_placeholder(text: &str) -> bool {
    let text = text.replace("${", "").replace(['_', '-', ' '], "").to_ascii_lowercase();
    text.split(['{', '$', '<']).skip(1).any(|rest| rest.starts_with("clientid") || rest.starts_with("username"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_resource_that_cannot_match_as_intended_is_reported() {
        for (action, topic, expected) in [
            (Action::Sub, "$share/g/a", "share_prefix"),
            (Action::Pub, "$SYS/#", "reserved_topic"),
            (Action::Connect, "a", "resources_ignored"),
            (Action::Sub, "a/%u", "literal_placeholder"),
            (Action::Sub, "a/{{ client_id }}", "literal_placeholder"),
            (Action::Sub, "a/$username", "literal_placeholder"),
            (Action::Sub, "^t.*$", "literal_text"),
            (Action::Sub, "truck-.*", "literal_text"),
            (Action::Sub, "a|b", "literal_text"),
            (Action::Sub, "site.*", ""),
            (Action::Sub, "a,b", "literal_text"),
            (Action::Sub, " a", "literal_text"),
            (Action::Sub, "$SYS/#", ""),
            (Action::Sub, "a b/${ClientId.substring(0,4)}", ""),
        ] {
            let policy = Policy { actions: vec![action], resources: vec![topic.into()], ..Policy::default_policy() };
            assert_eq!(of_policy(&policy).into_iter().map(|one| one.code).collect::<String>(), expected, "{topic}");
        }
    }
}
