//! `docs/reference/mqtt-conformance.md`, from the table.

use crate::run::is_awaited;
use crate::statement::{Seen, Statement, version_name};
use crate::statements;
use rollcall_client::mqtt::Version;

/// Where the page is, from the workspace's root.
pub const PAGE: &str = "docs/reference/mqtt-conformance.md";

/// The page.
#[must_use]
pub fn rendered() -> String {
    let mut text = String::from(
        "# MQTT conformance\n\n\
         This page lists every numbered normative statement of MQTT 3.1.1 and 5.0, paraphrased. It is generated \
         from `tests/conformance/src/statements/mod.rs`. Tests check that the page is up to date and that no \
         statement number is missing.\n\n\
         Each statement's test runs twice: with both of its clients on one node, and with the clients on two \
         nodes. The same run repeats the test against a deliberately broken broker, and the test must fail there.\n\n\
         * **covered**: the test passes, and detects the fault in the last column.\n\
         * **pending**: the broker does not meet the statement yet, so the test proves nothing.\n\
         * **not testable**: a client cannot observe the statement from outside. The last column gives the reason.\n",
    );

    for version in [Version::V311, Version::V5] {
        let rows: Vec<_> = statements::all().into_iter().filter(|statement| statement.version == version).collect();
        let tests = rows.iter().filter(|row| matches!(row.seen, Seen::Test(..)));
        let (waiting, covered): (Vec<&Statement>, Vec<&Statement>) = tests.partition(|row| is_awaited(row));
        text.push_str(&format!(
            "\n## MQTT {}\n\n{} covered, {} pending, {} not testable.\n\n\
             | statement | requirement | state | the test detects a broker that … |\n|---|---|---|---|\n",
            version_name(version),
            covered.len(),
            waiting.len(),
            rows.len() - covered.len() - waiting.len(),
        ));

        for row in &rows {
            let (state, noticed) = match row.seen {
                Seen::Test(_, breakage) if is_awaited(row) => ("pending", breakage.says()),
                Seen::Test(_, breakage) => ("covered", breakage.says()),
                Seen::Not(reason) => ("not testable", reason.to_owned()),
            };
            text.push_str(&format!("| {} | {} | {state} | {noticed} |\n", row.number, row.says));
        }
    }

    text
}
