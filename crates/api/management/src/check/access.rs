//! Finds the access that changes of roles, block rules and certificates grant or withdraw.

use super::{
    ChangeSet,
    change_set::TrustChange,
    patterns::{self, BLOCK_RULES},
    quoted,
};
use crate::sso_names::PROVIDERS;
use rollcall_api_model::ChangeFinding;
use rollcall_cluster::{BlockRule, Role};
use rollcall_manifest::USERS;

/// Always names the proxy, because any node may have one, and a replacement certificate may be registered later.
const TRUST_WITHDRAWN: &str = "devices that depend on it lose their access; if you use \
    listeners.proxy_certificate_name, withdraw it in the proxy too, because nodes then see neither the CA nor which \
    certificate of a name is used";

pub(super) fn of(changes: &ChangeSet) -> Vec<ChangeFinding> {
    let mut findings: Vec<_> = changes.roles.iter().map(|(name, roles)| of_role(name, *roles)).collect();
    let before = changes.block_rule.before.as_ref();
    let after = changes.block_rule.after.as_ref();
    findings.extend(before.and_then(|before| of_lifted_block(before, after)));

    if let Some(rule) = after {
        let texts = [("include", &rule.include)].into_iter().chain(rule.excludes.iter().map(|one| ("excludes", one)));
        findings.extend(texts.filter_map(|(field, text)| patterns::of_text(BLOCK_RULES, &rule.name, field, text)));
    }

    findings.extend(changes.trust.as_ref().map(|TrustChange { section, id, is_active }| match is_active {
        true => ChangeFinding::note("trust_granted", section, id, "devices may log in with it"),
        false => ChangeFinding::warning("trust_withdrawn", section, id, TRUST_WITHDRAWN),
    }));

    if let Some((section, id)) = &changes.listed_certificate {
        let message = "a stored revocation list revokes it, so no device can log in with it, whatever its state";
        findings.push(ChangeFinding::warning("certificate_listed", section, id, message));
    }

    findings.extend(of_sso_names(changes));
    findings
}

fn of_sso_names(changes: &ChangeSet) -> Option<ChangeFinding> {
    let names_provider = changes.resource_keys.iter().any(|key| key.kind == PROVIDERS);
    let kept = changes.stored_sso_names.iter().filter(|name| names_provider && !changes.deleted_users.contains(*name));
    let names: Vec<&String> = kept.collect();
    if names.is_empty() || changes.resources.after.count(PROVIDERS) == 0 {
        return None;
    }

    let message = format!(
        "names that start with sso: match the policies for single sign-on, and new ones are rejected; rename {}",
        quoted(names)
    );

    Some(ChangeFinding::warning("name_reserved", USERS, "", message))
}

fn of_role(name: &str, (before, after): (Option<Role>, Role)) -> ChangeFinding {
    let Some(before) = before else {
        let message = format!("may use the management API with the role {}", after.name());
        return ChangeFinding::note("role_raised", USERS, name, message);
    };
    let (code, verb) = if after > before { ("role_raised", "raised") } else { ("role_lowered", "lowered") };
    ChangeFinding::warning(code, USERS, name, format!("its role is {verb} from {} to {}", before.name(), after.name()))
}

fn of_lifted_block(before: &BlockRule, after: Option<&BlockRule>) -> Option<ChangeFinding> {
    let lifted: Vec<_> = match after.filter(|after| (after.kind, &after.include) == (before.kind, &before.include)) {
        Some(after) => after.excludes.iter().filter(|one| !before.excludes.contains(one)).collect(),
        None => vec![&before.include],
    };

    let unless = if after.is_some_and(|after| after.include != before.include) {
        ", except where its new pattern matches"
    } else {
        ""
    };
    let message = format!("no longer blocks the {} {}{unless}", before.kind.name(), quoted(&lifted));
    (!lifted.is_empty()).then(|| ChangeFinding::warning("block_lifted", BLOCK_RULES, &before.name, message))
}
