//! `docs/start.md`, typed in as it stands: every command of it, in one shell, and every answer that it shows.

use crate::guide;
use rollcall_test_cluster::tools;

const PAGE: &str = "docs/start.md";
const NEED: &str = "root, network namespaces, unshare, bash and curl";

#[test]
fn the_commands_of_the_start_page_print_what_it_shows() {
    if !tools::available("the start page", NEED, guide::can_run(&["curl"])) {
        return;
    }
    // The first block builds the program, which is here already.
    let steps = &guide::steps(PAGE)[1..];
    let shows = |text| steps.iter().any(|step| step.expected.contains(text));
    assert!(steps.len() >= 8 && shows("true") && shows("false"), "{steps:?}");

    for (step, output) in steps.iter().zip(guide::run(steps, None)) {
        step.assert_output(&output);
    }
}
