//! Runs the tutorials, and then the marked examples of all other pages, on one cluster.

use crate::guide::{self, Step};
use rollcall_test_cluster::{binary, tools};
use std::{fs, path::Path};

const START: &str = "start.md";
const FIRST_DAY: &str = "first-day.md";
/// The line above each `sh` block that the test runs.
const TESTED: &str = "<!-- tested -->";
/// The line above the block that stops the cluster.
const TESTED_LAST: &str = "<!-- tested last -->";
const NEED: &str =
    "root, network namespaces, unshare, bash, curl, jq, openssl, mosquitto-clients and Python with paho-mqtt";

/// Checks what the first day states about its policies but does not demonstrate.
const POLICY_CHECKS: &str = r#"
device=(-h localhost -p 8883 --cafile ca.crt -V 5 -u sensor-1 -P "$(cat sensor-1.password)")
mosquitto_pub "${device[@]}" -i sensor-3 -t devices/sensor-1/temperature -m 0 || echo "other client id: $?"
mosquitto_sub "${device[@]}" -i sensor-1 -t devices/sensor-2/config -E -d | grep '^Subscribed'
for path in client-id/sensor-2/status clients; do
  curl --silent --cacert ca.crt --user "sensor-1:$(cat sensor-1.password)" --output /dev/null \
    --write-out "$path: %{http_code}\n" https://localhost:8443/$path
done
"#;
const POLICY_RESULTS: &str = "\
other client id: 135
Subscribed (mid: 1): 135
client-id/sensor-2/status: 404
clients: 403
";

fn read(page: &str) -> String {
    fs::read_to_string(binary::workspace_root().join("docs").join(page)).expect(page)
}

fn examples(page: &str, mark: &str) -> Vec<Step> {
    guide::steps(page, &read(page), mark)
}

/// Returns the examples of all pages but the tutorials, in the order of the table of contents.
fn guides() -> Vec<Step> {
    let summary = read("SUMMARY.md");
    let pages = summary.lines().filter_map(|line| line.split_once("](")?.1.strip_suffix(')'));
    let mut steps = Vec::new();
    for page in pages.filter(|page| ![START, FIRST_DAY].contains(page)) {
        let marked = examples(page, TESTED);
        if marked.is_empty() {
            continue;
        }

        // A subshell keeps a page from relying on another page's variables or background jobs.
        steps.push(Step::new(page, "(\n", None));
        steps.extend(marked);
        steps.push(Step::new(page, "kill $(jobs -pr) 2> /dev/null || true\n)\n", None));
    }

    steps
}

#[test]
fn the_tutorials_and_guides_print_what_they_show() {
    let python = tools::python_with_paho();
    let installed = python.is_some() && guide::can_run(&["curl", "jq", "openssl", "mosquitto_pub", "mosquitto_sub"]);
    if !tools::available("the manual's examples", NEED, installed) {
        return;
    }
    let parts = [
        examples(START, TESTED),
        examples(FIRST_DAY, TESTED),
        vec![Step::new(FIRST_DAY, POLICY_CHECKS, Some(POLICY_RESULTS))],
        guides(),
        examples(START, TESTED_LAST),
    ];
    assert!(parts.iter().all(|part| !part.is_empty()), "a part of the manual has no marked example: {parts:?}");
    let steps: Vec<Step> = parts.into_iter().flatten().collect();

    // The system's Python has no directory here: it is already on `PATH`.
    let venv = python.as_deref().filter(|python| python.is_absolute()).and_then(Path::parent);
    let outputs = guide::run(&steps, venv);
    let mismatches: Vec<String> =
        steps.iter().zip(&outputs).filter_map(|(step, output)| step.mismatch(output)).collect();
    assert!(mismatches.is_empty(), "{}", mismatches.join("\n"));
}

#[test]
fn a_marked_block_is_compared_with_the_output_directly_below_it() {
    let page = "```sh\nunmarked\n```\n<!-- tested -->\n```sh\na\n```\n\n```text\n1\n```\n\
                <!-- tested -->\n```sh\nb\n```\nProse.\n```json\n2\n```\n";
    let steps = guide::steps("p.md", page, TESTED);
    assert_eq!(steps, [Step::new("p.md", "a\n", Some("1\n")), Step::new("p.md", "b\n", None)]);
    assert_eq!(steps[0].mismatch("\n1\n"), None);
    assert!(steps[0].mismatch("2\n").is_some());
    assert_eq!(steps[1].mismatch("anything"), None);
}
