//! Collects the samples of all rounds, and formats their medians as a Markdown table.

use super::{
    cases::{Case, Figure},
    measure::Sample,
};
use std::collections::BTreeMap;

/// The samples by case and subject; `None` is a failed measurement.
#[derive(Default)]
pub(super) struct Results(BTreeMap<(String, String), Vec<Option<Sample>>>);

impl Results {
    pub(super) fn record(&mut self, case: &Case, subject: &str, sample: Option<Sample>) {
        self.0.entry((case.name.clone(), subject.to_owned())).or_default().push(sample);
    }

    pub(super) fn failures_of(&self, subject: &str) -> usize {
        let samples = self.0.iter().filter(|((_, name), _)| name == subject).flat_map(|(_, samples)| samples);
        samples.filter(|sample| sample.is_none()).count()
    }

    /// Has a column for each subject that was measured.
    pub(super) fn to_markdown(&self, cases: &[Case], subjects: &[&str]) -> String {
        let subjects: Vec<&str> =
            subjects.iter().copied().filter(|subject| self.0.keys().any(|(_, name)| name == subject)).collect();
        if subjects.is_empty() {
            return String::new();
        }

        let mut table =
            format!("| case | figure | {} |\n|---|---|{}\n", subjects.join(" | "), "---|".repeat(subjects.len()));
        for case in cases {
            for (place, figure) in case.figures.iter().enumerate() {
                let cells: Vec<String> = subjects.iter().map(|subject| self.cell(case, subject, *figure)).collect();
                let name = if place == 0 { case.name.as_str() } else { "" };
                table += &format!("| {name} | {} | {} |\n", figure.unit(), cells.join(" | "));
            }
        }

        table
    }

    fn cell(&self, case: &Case, subject: &str, figure: Figure) -> String {
        let Some(samples) = self.0.get(&(case.name.clone(), subject.to_owned())) else { return String::new() };
        let mut values: Vec<f64> = samples.iter().filter_map(|sample| sample.as_ref()?.get(&figure).copied()).collect();
        values.sort_by(f64::total_cmp);

        let (Some(low), Some(high)) = (values.first(), values.last()) else { return "failed".to_owned() };
        let mut cell = rounded((values[(values.len() - 1) / 2] + values[values.len() / 2]) / 2.0);
        if values.len() > 1 {
            cell += &format!(" [{}-{}]", rounded(*low), rounded(*high));
        }

        if values.len() < samples.len() {
            cell += &format!(", {} failed", samples.len() - values.len());
        }

        cell
    }
}

/// Rounds to three significant digits or two decimals, and separates the thousands.
fn rounded(value: f64) -> String {
    match value {
        ..9.995 => format!("{value:.2}"),
        ..99.95 => format!("{value:.1}"),
        _ => {
            let step = 10_f64.powf(value.log10().floor() - 2.0).max(1.0);
            with_separators(((value / step).round() * step) as u64)
        }
    }
}

fn with_separators(whole: u64) -> String {
    if whole < 1000 { whole.to_string() } else { format!("{} {:03}", with_separators(whole / 1000), whole % 1000) }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::suite::cases;

    #[test]
    fn a_cell_has_the_median_the_range_and_the_failures() {
        let mut cases = cases::all(&[]);
        cases.retain(|case| case.figures == [Figure::Rate]);

        let mut results = Results::default();
        assert_eq!(results.to_markdown(&cases, &["one"]), "", "a table without columns is not valid Markdown");

        for rate in [Some(69_049.0), None, Some(1_234_567.0), Some(999.7)] {
            results.record(&cases[0], "one", rate.map(|rate| [(Figure::Rate, rate)].into()));
        }

        results.record(&cases[0], "two", None);
        assert_eq!(
            results.to_markdown(&cases, &["one", "not installed", "two"]),
            "| case | figure | one | two |\n|---|---|---|---|\n\
             | persistent QoS 1, full load | per second | 69 000 [1 000-1 230 000], 1 failed | failed |\n"
        );
        assert_eq!(results.failures_of("one"), 1);
    }
}
