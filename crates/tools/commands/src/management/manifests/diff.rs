//! Formats the changes, errors and warnings of a plan.

use rollcall_api_model::{ChangeAction, FieldChange, ManifestChange, OpenEnum};
use rollcall_terminal::{failure::Failure, output::printable};

const FINDINGS_SHOWN_MAX: usize = 50;
const BUNDLE_BYTES_SHOWN_MAX: usize = 64 << 10;

pub(super) fn render(changes: &[ManifestChange]) -> String {
    let mut text = String::new();
    for ManifestChange { target, action, fields } in changes {
        let sign = match action {
            OpenEnum::Known(ChangeAction::Create) => '+',
            OpenEnum::Known(ChangeAction::Delete) => '-',
            _ => '~',
        };
        text += &format!("{sign} {}.{}\n", target.section, printable(&target.name));

        for FieldChange { field, before, after } in fields {
            text.extend(before.iter().map(|value| format!("    - {field} = {}\n", abbreviate(value))));
            text.extend(after.iter().map(|value| format!("    + {field} = {}\n", abbreviate(value))));
        }
    }

    text
}

fn abbreviate(value: &str) -> String {
    let certificates = value.matches("-----BEGIN CERTIFICATE-----").count();
    if certificates > 1 && value.len() > BUNDLE_BYTES_SHOWN_MAX {
        format!("({certificates} certificates; --json shows them)")
    } else {
        value.to_owned()
    }
}

pub(super) fn summary(changes: &[ManifestChange], dry_run: bool) -> String {
    let [created, updated, deleted] = [ChangeAction::Create, ChangeAction::Update, ChangeAction::Delete]
        .map(|action| changes.iter().filter(|change| change.action == action).count());
    match dry_run {
        _ if changes.is_empty() => "no changes".to_owned(),
        true => format!("dry run: {created} to create, {updated} to update, {deleted} to delete"),
        false => format!("{created} created, {updated} updated, {deleted} deleted"),
    }
}

pub(super) fn abridge(findings: &[String]) -> Vec<String> {
    let more = findings.len().saturating_sub(FINDINGS_SHOWN_MAX);
    let shown = findings.iter().take(FINDINGS_SHOWN_MAX).map(|finding| printable(finding).into_owned());
    shown.chain((more > 0).then(|| format!("and {more} more"))).collect()
}

pub(super) fn rejection(errors: &[String]) -> Failure {
    Failure::from_messages([abridge(errors), vec!["nothing was changed".to_owned()]].concat())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_large_bundle_is_abbreviated() {
        let certificate = format!("-----BEGIN CERTIFICATE-----{}", "A".repeat(1000));
        assert_eq!(abbreviate(&certificate.repeat(100)), "(100 certificates; --json shows them)");
        for value in [certificate.repeat(60), "A".repeat(100_000)] {
            assert_eq!(abbreviate(&value), value);
        }
    }
}
