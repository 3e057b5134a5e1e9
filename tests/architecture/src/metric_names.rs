//! What the program counts: each metric's name, kind, labels and meaning, read from the sources.
//!
//! `docs/reference/metrics.md` holds the table. It is written from here, so that no metric is without a meaning and none on
//! the page is gone. A meaning is what the code tells the recorder, or the comment of the constant that holds the name.

use crate::Breaches;
use crate::sources::SourceFile;
use std::collections::{BTreeMap, BTreeSet};

/// Where the table stands, from the root.
pub const PAGE: &str = "docs/reference/metrics.md";

/// The metrics that most users need. The page lists them first.
pub const ESSENTIAL: [&str; 12] = [
    "rollcall_alarms",
    "rollcall_backup_age_seconds",
    "rollcall_connects_total",
    "rollcall_disconnects_total",
    "rollcall_members",
    "rollcall_messages_lost_total",
    "rollcall_messages_received_total",
    "rollcall_messages_sent_total",
    "rollcall_sessions_online",
    "rollcall_sink_lag_seconds",
    "rollcall_status_queries_total",
    "rollcall_storage_sync_seconds",
];

const HEADER: &str = "| name | kind | labels | description |\n|---|---|---|---|\n";
const PREFIX: &str = "rollcall_";
/// Stands for values that the code makes.
const OTHERS: &str = "…";
const KINDS: [&str; 3] = ["counter", "gauge", "histogram"];

/// One metric.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Metric {
    /// Counter, gauge or histogram.
    pub kind: String,
    /// Its labels, each with the values that stand beside it in the code, and `…` where it has others.
    pub labels: BTreeMap<String, BTreeSet<String>>,
    /// What it says; empty where nobody has written it down.
    pub meaning: String,
}

/// All metrics of the crates, by name.
#[must_use]
pub fn metrics(files: &[SourceFile]) -> BTreeMap<String, Metric> {
    let mut by_crate: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
    for file in files {
        let name = file.path.strip_prefix("crates/").and_then(|rest| rest.split_once("/src/"));
        let code = file.text.split("#[cfg(test)]\nmod tests {").next().unwrap_or_default();
        by_crate.entry(name.map_or("", |(name, _)| name)).or_default().push(code);
    }

    let mut found: BTreeMap<String, Metric> = BTreeMap::new();
    for texts in by_crate.values() {
        let constants: BTreeMap<&str, (&str, String)> = texts.iter().flat_map(|text| constants(text)).collect();
        let name_of = |argument: &str| {
            let constant = argument.rsplit("::").next().unwrap_or(argument);
            let name = constants.get(constant).map_or_else(|| argument.trim_matches('"'), |(name, _)| name);
            name.starts_with(PREFIX).then(|| name.to_owned())
        };

        for (kind, text) in KINDS.iter().flat_map(|kind| texts.iter().map(move |text| (kind, text))) {
            for arguments in calls(text, kind) {
                let Some(name) = arguments.first().and_then(|first| name_of(first)) else { continue };
                let metric = found.entry(name).or_default();
                metric.kind = (*kind).to_owned();

                for (label, value) in arguments.iter().filter_map(|argument| argument.split_once("=>")) {
                    let values = metric.labels.entry(label.trim().trim_matches('"').to_owned()).or_default();
                    values.extend(values_of(value.trim()));
                }
            }

            for arguments in calls(text, &format!("describe_{kind}")) {
                let Some(name) = arguments.first().and_then(|first| name_of(first)) else { continue };
                if let Some(meaning) = arguments.last().and_then(|last| literal(last)) {
                    // A metric that is recorded through a variable is known only by its description.
                    let metric = found.entry(name).or_default();
                    metric.kind = (*kind).to_owned();
                    metric.meaning = meaning;
                }
            }
        }

        for (name, comment) in constants.into_values() {
            if let Some(metric) = found.get_mut(name).filter(|metric| metric.meaning.is_empty()) {
                metric.meaning = comment;
            }
        }
    }

    found
}

/// Constants that hold a metric's name: identifier, name, comment.
fn constants(text: &str) -> Vec<(&str, (&str, String))> {
    let mut found = Vec::new();
    let mut comment = Vec::new();
    for line in text.lines().map(str::trim) {
        if let Some(words) = line.strip_prefix("///") {
            comment.push(words.trim());
            continue;
        }

        let constant = line.split_once("const ").and_then(|(_, rest)| rest.split_once(": &str = \""));
        if let Some((identifier, name)) = constant
            && name.starts_with(PREFIX)
        {
            found.push((identifier, (name.trim_end_matches("\";"), comment.join(" "))));
        }

        comment.clear();
    }

    found
}

/// The arguments of each call of a macro, as they stand.
fn calls(text: &str, name: &str) -> Vec<Vec<String>> {
    let opening = format!("{name}!(");
    let starts = text.match_indices(&opening).filter(|(at, _)| {
        let before = text[..*at].chars().next_back();
        !before.is_some_and(|c| c.is_alphanumeric() || c == '_')
    });
    starts.map(|(at, _)| arguments(&text[at + opening.len()..])).collect()
}

/// What stands between commas, up to the parenthesis that closes the call.
fn arguments(rest: &str) -> Vec<String> {
    let mut found = vec![String::new()];
    let mut depth = 0_usize;
    let mut quoted = false;
    let mut escaped = false;
    for c in rest.chars() {
        match c {
            _ if escaped => escaped = false,
            '\\' if quoted => escaped = true,
            '"' => quoted = !quoted,
            _ if quoted => {}
            '(' | '[' | '{' => depth += 1,
            ')' | ']' | '}' if depth == 0 => break,
            ')' | ']' | '}' => depth -= 1,
            ',' if depth == 0 => {
                found.push(String::new());
                continue;
            }
            _ => {}
        }

        found.last_mut().into_iter().for_each(|last| last.push(c));
    }

    found.iter().map(|argument| argument.trim().to_owned()).filter(|argument| !argument.is_empty()).collect()
}

/// The text of a literal, over the ends of lines.
fn literal(argument: &str) -> Option<String> {
    let inner = argument.strip_prefix('"')?.strip_suffix('"')?;
    let lines: Vec<&str> = inner.split("\\\n").map(str::trim_start).collect();
    Some(lines.concat().replace("\\\"", "\""))
}

/// The values that a label can have by this expression, as far as they stand there.
fn values_of(expression: &str) -> Vec<String> {
    match literal(expression) {
        Some(value) => vec![value],
        None if expression.starts_with("if ") => expression.split('"').skip(1).step_by(2).map(str::to_owned).collect(),
        None => vec![OTHERS.to_owned()],
    }
}

/// A meaning as a cell of the table.
fn cell(meaning: &str) -> String {
    let text = meaning.trim_end_matches('.').replace('|', "\\|");
    let mut letters = text.chars();
    letters.next().map_or_else(String::new, |first| first.to_uppercase().chain(letters).collect())
}

/// Returns the page with its introduction unchanged, followed by the essential metrics and then the others.
#[must_use]
pub fn rendered(page: &str, metrics: &BTreeMap<String, Metric>) -> String {
    let introduction = page.split_once("| name |").map_or(page, |(introduction, _)| introduction);
    let mut essential = String::new();
    let mut others = String::new();
    for (name, metric) in metrics {
        let label = |(label, values): (&String, &BTreeSet<String>)| {
            let known: Vec<String> =
                values.iter().filter(|value| *value != OTHERS).map(|value| format!("`{value}`")).collect();
            let rest = if values.contains(OTHERS) && !known.is_empty() { ", …" } else { "" };
            if known.is_empty() { format!("`{label}`") } else { format!("`{label}`: {}{rest}", known.join(", ")) }
        };

        let labels: Vec<String> = metric.labels.iter().map(label).collect();
        let kind = &metric.kind;
        let labels = labels.join("; ");
        let meaning = cell(&metric.meaning);
        let rows = if ESSENTIAL.contains(&name.as_str()) { &mut essential } else { &mut others };
        rows.push_str(&format!("| `{name}` | {kind} | {labels} | {meaning} |\n"));
    }

    format!("{}\n\n{HEADER}{essential}\n## Other metrics\n\n{HEADER}{others}", introduction.trim_end())
}

/// Metrics without a meaning, and a page that says something else than the code.
#[must_use]
pub fn breaches(page: &str, metrics: &BTreeMap<String, Metric>) -> Breaches {
    let silent = metrics.iter().filter(|(_, metric)| metric.meaning.is_empty());
    let mut breaches: Breaches =
        silent.map(|(name, _)| format!("{name}: describe it, or comment the constant that holds its name")).collect();
    if rendered(page, metrics) != page {
        breaches.push(format!("{PAGE} is out of date: `cargo xtask fix --only generated`"));
    }
    breaches
}

#[cfg(test)]
mod tests {
    use super::*;

    const CODE: &str = r##"
/// Things that were
/// refused.
pub const REFUSED: &str = "rollcall_refused_total";
const OPEN: &str = "rollcall_open";
fn describe() {
    describe_gauge!(OPEN, Unit::Count, "things (\"doors\") \
        that are open, now");
}
fn count(reason: &str) {
    counter!(names::REFUSED, "reason" => "too, (large").increment(1);
    metrics::counter!(REFUSED, "reason" => reason, "node" => name(1, 2)).increment(1);
    gauge!(OPEN).set(1.0);
    histogram!("rollcall_silent_seconds").record(1.0);
    counter!("another_crate_s").increment(1);
}
"##;

    fn found() -> BTreeMap<String, Metric> {
        metrics(&[SourceFile { path: "crates/x/src/a.rs".to_owned(), text: CODE.to_owned() }])
    }

    #[test]
    fn a_described_metric_is_found_when_a_variable_holds_its_name() {
        let text = r#"describe_gauge!("rollcall_lag", "the lag"); gauge!(name).set(1.0);"#.to_owned();
        let found = metrics(&[SourceFile { path: "crates/x/src/a.rs".to_owned(), text }]);
        assert_eq!(found["rollcall_lag"].kind, "gauge");
    }

    #[test]
    fn metrics_are_read_with_labels_and_meaning() {
        let found = found();
        assert_eq!(
            found.keys().collect::<Vec<_>>(),
            ["rollcall_open", "rollcall_refused_total", "rollcall_silent_seconds"]
        );

        let refused = &found["rollcall_refused_total"];
        assert_eq!((refused.kind.as_str(), refused.meaning.as_str()), ("counter", "Things that were refused."));
        assert_eq!(refused.labels.keys().collect::<Vec<_>>(), ["node", "reason"]);
        assert_eq!(refused.labels["reason"].iter().collect::<Vec<_>>(), ["too, (large", "…"]);
        assert_eq!(values_of("if succeeded { \"taken\" } else { \"refused\" }"), ["taken", "refused"]);
        assert_eq!(found["rollcall_open"].meaning, "things (\"doors\") that are open, now");
    }

    #[test]
    fn an_undescribed_metric_and_an_outdated_page_are_reported() {
        let mut found = found();
        assert_eq!(breaches("# Metrics\n", &found).len(), 2);

        found.remove("rollcall_silent_seconds");

        let page = rendered("# Metrics\n", &found);
        assert!(page.contains(
            "| `rollcall_refused_total` | counter | `node`; `reason`: `too, (large`, … | Things that were refused |"
        ));
        assert_eq!(breaches(&page, &found), Breaches::new());
    }
}
