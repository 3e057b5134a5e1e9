//! Compares the plan of a change with the one that its caller has confirmed.
//!
//! The parameter `confirm` lists the counts that a dry run has shown, so no node stores a plan.

use crate::{call::Call, detailed_problem::DetailedProblem};
use actix_http::StatusCode;
use rollcall_api_model::{CONFIRM_ALL, CONFIRM_NOTHING, ChangeFinding, DryRun, confirmation};
use rollcall_http_gateway::{error_response::Problem, request::parameters::Parameters};
use std::collections::BTreeMap;
use utoipa::IntoParams;

const CONSENT_REQUIRED: Problem =
    Problem::new(StatusCode::CONFLICT, "consent_required", "the change would do harm that it does not state");
const PLAN_CHANGED: Problem =
    Problem::new(StatusCode::CONFLICT, "plan_changed", "the change would affect more than its confirmed plan");
const BAD_CONFIRMATION: Problem =
    Problem::new(StatusCode::BAD_REQUEST, "bad_parameter", "confirm must be all, or the value from a dry run");

/// Describes the parameter in the OpenAPI document.
#[derive(IntoParams)]
#[into_params(parameter_in = Query)]
#[allow(dead_code, reason = "only its description is used")]
pub(crate) struct ConsentParameter {
    /// the `confirm` value of a dry run, which allows what it has shown and no more; or `all`
    confirm: Option<String>,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum Consent {
    /// Only a change without harm may proceed.
    Absent,
    All,
    /// How many more items each kind of finding may affect.
    Plan(BTreeMap<String, u64>),
}

impl Consent {
    pub(crate) fn of_request(call: &Call<'_>) -> Result<Self, Problem> {
        if call.review.is_dry_run() {
            return Ok(Consent::All);
        }

        let parameters = Parameters::parse(call.query.as_deref(), &["confirm"], false)?;
        parameters.get("confirm").map_or(Some(Consent::Absent), Consent::parse).ok_or(BAD_CONFIRMATION)
    }

    fn parse(text: &str) -> Option<Self> {
        if text == CONFIRM_ALL {
            return Some(Consent::All);
        }

        let mut allowed = BTreeMap::<String, u64>::new();
        for item in text.split(',').filter(|item| *item != CONFIRM_NOTHING) {
            let (code, count) = item.split_once(':')?;
            let total = allowed.entry(code.to_owned()).or_default();
            *total = total.saturating_add(count.parse().ok()?);
        }

        Some(Consent::Plan(allowed))
    }

    /// Returns the parameter for the next step of the same change.
    pub(crate) fn remaining(&self) -> Option<String> {
        match self {
            Consent::Absent => None,
            Consent::All => Some(CONFIRM_ALL.to_owned()),
            Consent::Plan(allowed) => Some(confirmation(allowed.iter().map(|(code, count)| (code.as_str(), *count)))),
        }
    }

    /// Deducts the findings of a step that is about to be committed. The error shows them.
    pub(crate) fn spend(&mut self, findings: &[ChangeFinding]) -> Result<(), DetailedProblem> {
        let (problem, shown, opening): (_, Vec<_>, _) = match self {
            Consent::All => return Ok(()),
            Consent::Absent => (CONSENT_REQUIRED, findings.iter().filter(|one| one.needs_consent).collect(), ""),
            Consent::Plan(allowed) => {
                let exceeding = findings.iter().filter(|one| !deduct(allowed, one)).collect();
                (PLAN_CHANGED, exceeding, "this now affects more than the preview showed: ")
            }
        };

        if shown.is_empty() {
            return Ok(());
        }

        let messages: Vec<&str> = shown.iter().map(|finding| finding.message.as_str()).collect();
        let advice = match problem == PLAN_CHANGED {
            true => "preview it again".to_owned(),
            false => format!("to confirm, add --yes (in the API, ?confirm={})", DryRun::of(findings.to_vec()).confirm),
        };
        Err(DetailedProblem::new(problem, format!("{opening}{}; {advice}", messages.join("; "))))
    }
}

/// Returns false if the finding exceeds what is allowed.
fn deduct(allowed: &mut BTreeMap<String, u64>, finding: &ChangeFinding) -> bool {
    let Some(count) = finding.count else { return true };
    let left = allowed.entry(finding.code.clone()).or_default();

    left.checked_sub(count).map(|rest| *left = rest).is_some()
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    fn plan(created: u64, locked_out: u64) -> Vec<ChangeFinding> {
        let harm = ChangeFinding::warning("locked_out", "", "", "harm").harming(locked_out);
        let stated = ChangeFinding::note("created", "", "", "stated").with_count(created);

        [stated, harm].into_iter().filter(|finding| finding.count != Some(0)).collect()
    }

    #[test]
    fn without_consent_only_harm_is_rejected() {
        assert!(Consent::Absent.spend(&plan(5, 0)).is_ok());
        assert!(Consent::Absent.spend(&plan(5, 1)).is_err());
        assert!(Consent::parse("all").unwrap().spend(&plan(5, 1)).is_ok());
    }

    #[test]
    fn the_steps_of_a_change_together_affect_no_more_than_its_plan() {
        let mut shown = DryRun::of(plan(3, 0));
        shown.extend(DryRun::of(plan(2, 1)));

        let mut first = Consent::parse(&shown.confirm).unwrap();
        assert!(first.spend(&plan(4, 1)).is_ok());

        let next = || Consent::parse(&first.remaining().unwrap()).unwrap();
        assert_eq!([plan(1, 0), plan(2, 0), plan(0, 1)].map(|step| next().spend(&step).is_ok()), [true, false, false]);
    }

    #[test]
    fn an_empty_plan_allows_nothing_and_other_text_is_no_plan() {
        assert!(Consent::parse(&DryRun::of(Vec::new()).confirm).unwrap().spend(&plan(1, 0)).is_err());
        assert_eq!(["", "true", "created:-1"].map(Consent::parse), [None, None, None]);
    }
}
