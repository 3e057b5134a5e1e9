//! The rules that a run can break, and how they are reported.

use std::collections::BTreeMap;
use std::fmt;

/// How many occurrences a report shows for one rule and subject.
const EXAMPLES_MAX: usize = 3;

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) enum Rule {
    Lost,
    Uncounted,
    Duplicated,
    NotSubscribed,
    Unwanted,
    Stalled,
    WillOrder,
    SessionLost,
    SessionInherited,
    NoProgress,
}

impl Rule {
    fn text(self) -> &'static str {
        match self {
            Rule::Lost => {
                "an acknowledged message is delivered, unless it expired, a queue was full or the session ended"
            }
            Rule::Uncounted => "a dropped message is counted",
            Rule::Duplicated => "QoS 2 between persistent sessions is never duplicated",
            Rule::NotSubscribed => "nothing arrives that was published after its subscription ended",
            Rule::Unwanted => "nothing arrives that fails every condition in effect since it was published",
            Rule::Stalled => "one unacknowledged message does not stop a session",
            Rule::WillOrder => "the will of a takeover precedes the new connection's messages",
            Rule::SessionLost => "a persistent session resumes",
            Rule::SessionInherited => "a clean start or a new user inherits no session",
            Rule::NoProgress => "every operation finishes, and every queue drains",
        }
    }
}

/// The number of occurrences and the first few, by rule and subject.
#[derive(Default)]
pub(super) struct Violations(BTreeMap<(Rule, String), (usize, Vec<String>)>);

impl Violations {
    pub(super) fn add(&mut self, rule: Rule, subject: String, detail: impl FnOnce() -> String) {
        let (count, examples) = self.0.entry((rule, subject)).or_default();
        *count += 1;
        if examples.len() < EXAMPLES_MAX {
            examples.push(detail());
        }
    }

    pub(super) fn merge(&mut self, other: Violations) {
        for (key, (count, examples)) in other.0 {
            let entry = self.0.entry(key).or_default();
            entry.0 += count;
            entry.1.extend(examples);
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Each rule and subject with its number of occurrences.
    pub(super) fn counts(&self) -> impl Iterator<Item = (Rule, &str, usize)> {
        self.0.iter().map(|((rule, subject), (count, _))| (*rule, subject.as_str(), *count))
    }
}

impl fmt::Display for Violations {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for ((rule, subject), (count, examples)) in &self.0 {
            writeln!(f, "{rule:?}, {count} times for {subject}. Rule: {}.", rule.text())?;
            examples.iter().try_for_each(|example| writeln!(f, "    {example}"))?;
        }
        Ok(())
    }
}
