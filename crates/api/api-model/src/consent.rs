//! The plan of a change, and how much of it the caller has accepted with the parameter `confirm`.
//!
//! The parameter lists the counts that a dry run has shown, so no node stores a plan.

use crate::findings::ChangeFinding;
use serde::{Deserialize, Serialize};
use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
    str::FromStr,
};
use utoipa::ToSchema;

/// The value of the parameter `confirm` that allows every finding.
pub const CONFIRM_ALL: &str = "all";
/// The value of the parameter `confirm` for a plan that affects nothing.
pub const CONFIRM_NOTHING: &str = "none";

/// The code of the finding that a change of policies takes access from clients.
pub const CLIENTS_AFFECTED: &str = "clients_affected";
/// The code of the finding that confined clients get the default policy.
pub const CONFINEMENT_LIFTED: &str = "confinement_lifted";
/// The code of the finding that undelivered messages are deleted.
pub const RECORDS_DISCARDED: &str = "records_discarded";

/// An error quotes this many findings.
const QUOTED_MAX: usize = 5;

/// The plan of a change. It is the response to a change whose path starts with `/api/v1/dry-run/`.
#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize, ToSchema)]
pub struct DryRun {
    pub findings: Vec<ChangeFinding>,
    /// The value of the parameter `confirm` that allows these findings and no more. Join several with commas.
    #[serde(default)]
    #[schema(required = true)]
    pub confirm: String,
}

impl DryRun {
    #[must_use]
    pub fn of(findings: Vec<ChangeFinding>) -> Self {
        DryRun { confirm: Consent::to_plan(&findings).to_string(), findings }
    }

    /// Adds the plan of a later step.
    pub fn extend(&mut self, step: DryRun) {
        self.findings.extend(step.findings);
        *self = DryRun::of(std::mem::take(&mut self.findings));
    }
}

/// By default, only a change without harm may proceed.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Consent {
    is_unlimited: bool,
    /// The codes of the harm that is accepted at any count.
    accepted: BTreeSet<String>,
    /// How many more items each kind of finding may affect, harmful or not.
    plan: Option<BTreeMap<String, u64>>,
}

/// Why a change may not proceed.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct MissingConsent {
    pub exceeds_plan: bool,
    pub message: String,
}

impl Consent {
    #[must_use]
    pub fn unlimited() -> Self {
        Consent { is_unlimited: true, ..Consent::default() }
    }

    /// Returns the consent to these findings, and to no more.
    #[must_use]
    pub fn to_plan(findings: &[ChangeFinding]) -> Self {
        let mut plan = BTreeMap::<String, u64>::new();
        for (code, count) in findings.iter().filter_map(|finding| Some((&finding.code, finding.count?))) {
            *plan.entry(code.clone()).or_default() += count;
        }

        Consent { plan: Some(plan), ..Consent::default() }
    }

    /// Also accepts the findings with this code, if the flag is set.
    #[must_use]
    pub fn accepting(mut self, code: &str, is_set: bool) -> Self {
        self.accepted.extend(is_set.then(|| code.to_owned()));
        self
    }

    #[must_use]
    pub fn accepts(&self, code: &str) -> bool {
        self.is_unlimited || self.accepted.contains(code)
    }

    #[must_use]
    pub fn is_absent(&self) -> bool {
        *self == Consent::default()
    }

    /// Returns the path of a change with this consent. Its text needs no encoding.
    #[must_use]
    pub fn add_to(&self, path: &str) -> String {
        if self.is_absent() { path.to_owned() } else { format!("{path}?confirm={self}") }
    }

    /// Deducts the findings of a step that is about to be committed.
    pub fn spend(&mut self, findings: &[ChangeFinding]) -> Result<(), MissingConsent> {
        let exceeding: Vec<&ChangeFinding> = findings.iter().filter(|finding| !self.deduct(finding)).collect();
        if exceeding.is_empty() {
            return Ok(());
        }

        let mut shown: Vec<String> = exceeding.iter().take(QUOTED_MAX).map(|finding| describe(finding)).collect();
        shown.extend((exceeding.len() > QUOTED_MAX).then(|| format!("and {} more", exceeding.len() - QUOTED_MAX)));
        let shown = shown.join("; ");

        let exceeds_plan = self.plan.is_some();
        let message = if exceeds_plan {
            format!("this now affects more than the preview showed: {shown}; preview it again")
        } else {
            let flags = Vec::from_iter(BTreeSet::from_iter(exceeding.iter().map(|finding| flag(&finding.code))));
            let confirm = Consent::to_plan(findings);
            format!("{shown}; to confirm, add {} (in the API, ?confirm={confirm})", flags.join(" "))
        };

        Err(MissingConsent { exceeds_plan, message })
    }

    /// Returns false if the finding exceeds what is allowed.
    fn deduct(&mut self, finding: &ChangeFinding) -> bool {
        let Some(count) = finding.count.filter(|_| !self.accepts(&finding.code)) else { return true };
        let Some(plan) = &mut self.plan else { return !finding.needs_consent };

        let left = plan.entry(finding.code.clone()).or_default();
        left.checked_sub(count).map(|rest| *left = rest).is_some()
    }
}

fn describe(ChangeFinding { section, name, message, .. }: &ChangeFinding) -> String {
    if name.is_empty() { message.clone() } else { format!("{section}.{name}: {message}") }
}

/// A habitual `--yes` must neither open topics nor delete messages.
fn flag(code: &str) -> &'static str {
    match code {
        CONFINEMENT_LIFTED => "--widen",
        RECORDS_DISCARDED => "--discard-records",
        _ => "--yes",
    }
}

impl FromStr for Consent {
    type Err = ();

    fn from_str(text: &str) -> Result<Self, ()> {
        let mut consent = Consent::default();
        for item in text.split(',') {
            match item {
                CONFIRM_ALL => consent.is_unlimited = true,
                CONFIRM_NOTHING => _ = consent.plan.get_or_insert_default(),
                CLIENTS_AFFECTED | CONFINEMENT_LIFTED | RECORDS_DISCARDED => consent = consent.accepting(item, true),
                _ => {
                    let (code, count) = item.split_once(':').ok_or(())?;
                    let total = consent.plan.get_or_insert_default().entry(code.to_owned()).or_default();
                    *total = total.saturating_add(count.parse().map_err(drop)?);
                }
            }
        }

        Ok(consent)
    }
}

/// Writes the value of the parameter `confirm`, which is empty for an absent consent.
impl fmt::Display for Consent {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut items: Vec<String> = self.accepted.iter().cloned().collect();
        items.extend(self.is_unlimited.then(|| CONFIRM_ALL.to_owned()));

        if let Some(plan) = &self.plan {
            items.extend(plan.iter().map(|(code, count)| format!("{code}:{count}")));
            items.extend(plan.is_empty().then(|| CONFIRM_NOTHING.to_owned()));
        }

        f.write_str(&items.join(","))
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    fn plan(created: u64, locked_out: u64) -> Vec<ChangeFinding> {
        let harm = ChangeFinding::warning(CLIENTS_AFFECTED, "", "", "harm").harming(locked_out);
        let stated = ChangeFinding::note("created", "", "", "stated").with_count(created);

        [stated, harm].into_iter().filter(|finding| finding.count != Some(0)).collect()
    }

    fn parse(text: &str) -> Consent {
        text.parse().unwrap()
    }

    #[test]
    fn without_consent_only_harm_is_rejected() {
        assert!(Consent::default().spend(&plan(5, 0)).is_ok());
        assert!(Consent::default().spend(&plan(5, 1)).is_err());
        assert!(parse("all").spend(&plan(5, 1)).is_ok());
    }

    #[test]
    fn a_code_accepts_its_own_harm_and_no_other() {
        assert!(parse(CLIENTS_AFFECTED).spend(&plan(5, 100)).is_ok());

        let discarded = ChangeFinding::warning(RECORDS_DISCARDED, "sinks", "s", "gone").harming(1);
        let error = parse(CLIENTS_AFFECTED).spend(&[plan(0, 1), vec![discarded]].concat()).unwrap_err();
        assert!(error.message.starts_with("sinks.s: gone; to confirm, add --discard-records ("), "{error:?}");
    }

    #[test]
    fn the_steps_of_a_change_together_affect_no_more_than_its_plan() {
        let mut first = parse(&format!("{},{}", Consent::to_plan(&plan(3, 0)), Consent::to_plan(&plan(2, 1))));
        assert!(first.spend(&plan(4, 1)).is_ok());

        let next = || parse(&first.to_string());
        assert_eq!([plan(1, 0), plan(2, 0), plan(0, 1)].map(|step| next().spend(&step).is_ok()), [true, false, false]);
    }

    #[test]
    fn an_empty_plan_allows_nothing_and_other_text_is_no_plan() {
        assert!(parse(&Consent::to_plan(&[]).to_string()).spend(&plan(1, 0)).unwrap_err().exceeds_plan);
        assert_eq!(["", "true", "created:-1"].map(str::parse::<Consent>), [Err(()), Err(()), Err(())]);
    }
}
