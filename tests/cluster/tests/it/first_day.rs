//! Runs every command of `docs/first-day.md` in one shell, and checks the output that the page shows.

use crate::guide::{self, Step};
use rollcall_test_cluster::tools;
use std::path::Path;

const PAGE: &str = "docs/first-day.md";
const NEED: &str =
    "root, network namespaces, unshare, bash, curl, jq, openssl, mosquitto-clients and Python with paho-mqtt";

/// Checks what the page states about its policies but does not demonstrate. It runs before the node stops.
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
client-id/sensor-2/status: 200
clients: 403
";

#[test]
fn the_commands_of_the_first_day_guide_print_what_it_shows() {
    let python = tools::python_with_paho();
    let installed = python.is_some() && guide::can_run(&["curl", "jq", "openssl", "mosquitto_pub", "mosquitto_sub"]);
    if !tools::available("the first-day guide", NEED, installed) {
        return;
    }
    let mut steps = guide::steps(PAGE);
    for result in ["RC:135", r#"{"online":true}"#, "client.connected", "client.disconnected"] {
        assert!(steps.iter().any(|step| step.expected.contains(result)), "{PAGE} does not show {result}");
    }
    steps.insert(steps.len() - 1, Step { commands: POLICY_CHECKS.to_owned(), expected: POLICY_RESULTS.to_owned() });

    // The system's Python has no directory here: it is already on `PATH`.
    let venv = python.as_deref().filter(|python| python.is_absolute()).and_then(Path::parent);
    for (step, output) in steps.iter().zip(guide::run(&steps, venv)) {
        // The page omits human-readable messages. A step without shown output only has to succeed.
        if !step.expected.is_empty() {
            step.assert_output(&output);
        }
    }
}
