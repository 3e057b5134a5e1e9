//! 0 done, 1 failed, 2 wrong usage. That each verb ends with 0 is shown where it does something: on real nodes, in the
//! scenarios of `tests/cluster`.

use super::{
    out, rollcall, run,
    verbs::{Verb, leaves},
};
use std::{fs::File, net::TcpListener, process::Stdio, thread};

#[test]
fn a_usage_error_exits_with_2() {
    for arguments in [
        &[][..],
        &["nonsense"],
        &["status"],
        &["server", "--no-such-option"],
        &["bench", "status", "--connections", "0"],
        &["bench", "status", "--rate", "0"],
        &["bench", "connect", "--serial", "--inflight", "5"],
        &["watch", "--client-id", "a", "--prefix", "a"],
        &["clients", "--online=perhaps"],
        &["clients", "show"],
        &["pub", "a"],
        &["pub", "a/#", "b"],
        &["pub", "a", "b", "--file", "c"],
        &["sub", "a/#/b"],
        &["trace"],
        &["block-rules", "set", "a"],
        &["block-rules", "set", "a", "--client-id", "b", "--username", "c"],
        &["config", "check", "a", "--config", "b"],
        &["kick"],
        &["limits", "set", "packet_bytes_max=500"],
        &["drain", "a/b"],
        &["can-stop"],
        &["can-stop", "n1", "a&b"],
        &["rebalance", "--rate", "0"],
        &["rebalance", "--cancel", "--status"],
        &["resources"],
        &["retained", "--url", "ftp://127.0.0.1:1", "list"],
        &["status", "a", "--timeout", "5"],
        &["users", "set", "a", "--role", "king"],
        &["policies", "explain", "pub"],
        &["policies", "explain", "sub", "a", "--client-id", "c", "--qos", "3"],
        &["users", "set", "a", "--role"],
        &["policies", "move", "a", "first"],
        &["resources", "list"],
        &["resources", "show", "a", ""],
        &["resources", "set", "a", "b"],
        &["bench", "storm", "--stay-offline"],
        &["config", "check"],
        &["completions", "no-shell"],
    ] {
        assert_eq!(run(arguments).status.code(), Some(2), "{arguments:?}");
    }

    for verb in leaves() {
        let arguments: Vec<&str> = verb.iter().map(String::as_str).chain(["--no-such-option"]).collect();
        assert_eq!(run(&arguments).status.code(), Some(2), "{verb:?}");
    }
}

#[test]
fn only_the_long_version_flag_prints_the_commit() {
    assert_eq!(out(&run(&["-V"])).trim(), concat!("rollcall ", env!("CARGO_PKG_VERSION")));
    assert_eq!(out(&run(&["--version"])).trim(), concat!("rollcall ", env!("ROLLCALL_LONG_VERSION")));
}

/// Every verb in a place where it cannot succeed: nobody listens at `PROBE_CLIENT_ID`, and `/nowhere` does not exist.
const IN_VAIN: &[&str] = &[
    "server --config /nowhere/a.toml",
    "demo --once",
    "status a --url http://NOBODY",
    "watch --url http://NOBODY",
    "pub a b --url mqtt://NOBODY",
    "sub a --url mqtt://NOBODY",
    // A refused connection has its own exit code, for a call that was not sent.
    "call a b --file /nowhere/a --url http://NOBODY",
    "clients list --url http://NOBODY",
    "clients show a --url http://NOBODY",
    "trace --client-id a --url http://NOBODY",
    "topics --url http://NOBODY",
    "subscriptions list a --url http://NOBODY",
    "subscriptions find --url http://NOBODY",
    "subscriptions slow --url http://NOBODY",
    "subscriptions groups --url http://NOBODY",
    "subscriptions set a b --url http://NOBODY",
    "subscriptions remove a b --url http://NOBODY",
    "limits list --url http://NOBODY",
    "limits set connections=9 --url http://NOBODY",
    "limits remove connections --url http://NOBODY",
    "topic-metrics list --url http://NOBODY",
    "topic-metrics show a --url http://NOBODY",
    "topic-metrics set a /nowhere/a.json --url http://NOBODY",
    "topic-metrics remove a --url http://NOBODY",
    "retained list --url http://NOBODY",
    "retained show a --url http://NOBODY",
    "retained remove a --url http://NOBODY",
    "retained count a --url http://NOBODY",
    "retained clear a --url http://NOBODY",
    "block-rules list --url http://NOBODY",
    "block-rules show a --url http://NOBODY",
    "block-rules set a --client-id b --url http://NOBODY",
    "block-rules remove a --url http://NOBODY",
    "client-id-rules list --url http://NOBODY",
    "client-id-rules show a --url http://NOBODY",
    "client-id-rules set a --username b --url http://NOBODY",
    "client-id-rules remove a --url http://NOBODY",
    "revocation-lists list --url http://NOBODY",
    "revocation-lists show a --url http://NOBODY",
    "revocation-lists set /nowhere/ca.crl --url http://NOBODY",
    "revocation-lists remove a --url http://NOBODY",
    "tokens list --url http://NOBODY",
    "tokens create --url http://NOBODY",
    "tokens show a --url http://NOBODY",
    "tokens remove a --url http://NOBODY",
    "audit --url http://NOBODY",
    "login --url http://NOBODY",
    "logout --url ftp://NOBODY",
    "sso test a --url http://NOBODY",
    "context set a",
    "context use a",
    "context list",
    "context show",
    "context remove a",
    "kick a --url http://NOBODY",
    "sessions list --url http://NOBODY",
    "sessions show a --url http://NOBODY",
    "sessions remove a --url http://NOBODY",
    "nodes --url http://NOBODY",
    "can-stop a --url http://NOBODY",
    "drain a --url http://NOBODY",
    "rebalance --url http://NOBODY",
    "replicas --url http://NOBODY",
    "log-level --url http://NOBODY",
    "rejections --url http://NOBODY",
    "alarms --url http://NOBODY",
    "listeners --url http://NOBODY",
    "settings --url http://NOBODY",
    "roll-call a --url http://NOBODY",
    "fleets list --url http://NOBODY",
    "fleets show a --url http://NOBODY",
    "fleets set a --client-id b --url http://NOBODY",
    "fleets remove a --url http://NOBODY",
    "fleets devices a --url http://NOBODY",
    "fleets flapping a --url http://NOBODY",
    "fleets retire a b --url http://NOBODY",
    "logins refresh --url http://NOBODY",
    "export --url http://NOBODY",
    "apply /nowhere/cluster.toml --url http://NOBODY",
    "alerts list --url http://NOBODY",
    "alerts rules --url http://NOBODY",
    "alerts set a --fleet b --offline-for 1s --url http://NOBODY",
    "alerts show a --url http://NOBODY",
    "alerts test a --url http://NOBODY",
    "alerts remove a --url http://NOBODY",
    "alerts mute a --fleet b --url http://NOBODY",
    "alerts mutes --url http://NOBODY",
    "alerts unmute a --url http://NOBODY",
    "devices list --url http://NOBODY",
    "devices show a --url http://NOBODY",
    "devices set a --url http://NOBODY",
    "devices keys a --url http://NOBODY",
    "devices enable a --url http://NOBODY",
    "devices disable a --url http://NOBODY",
    "devices remove a --url http://NOBODY",
    "devices decommission a --url http://NOBODY",
    "devices remove-keys a --url http://NOBODY",
    "devices rotate a primary --url http://NOBODY",
    "devices import /nowhere/a.csv --url http://NOBODY",
    "devices export /nowhere/a --url http://NOBODY",
    "import mosquitto --config /nowhere/a.conf --url http://NOBODY",
    "import emqx --acl /nowhere/a.conf --url http://NOBODY",
    "import users /nowhere/a.csv --url http://NOBODY",
    "import certificates /nowhere/a.csv --url http://NOBODY",
    "import devices /nowhere/a.csv --url http://NOBODY",
    "import retained --from mqtt://NOBODY --url http://NOBODY",
    "users list --url http://NOBODY",
    "users set a --new-password b --url http://NOBODY",
    "users show a --url http://NOBODY",
    "users end-overlap a --url http://NOBODY",
    "users remove a --url http://NOBODY",
    "users password a --url http://NOBODY",
    "policies list --url http://NOBODY",
    "policies show a --url http://NOBODY",
    "policies set /nowhere/a.json --url http://NOBODY",
    "policies move a 0 --url http://NOBODY",
    "policies remove a --url http://NOBODY",
    "policies explain connect --url http://NOBODY",
    "resources kinds --url http://NOBODY",
    "resources list a --url http://NOBODY",
    "resources show a b --url http://NOBODY",
    "resources set a b /nowhere/a.json --url http://NOBODY",
    "resources remove a b --url http://NOBODY",
    "rules list --url http://NOBODY",
    "rules show a --url http://NOBODY",
    "rules set a /nowhere/a.json --url http://NOBODY",
    "rules remove a --url http://NOBODY",
    "rules test a --topic a --url http://NOBODY",
    "sinks list --url http://NOBODY",
    "sinks show a --url http://NOBODY",
    "sinks set a /nowhere/a.json --url http://NOBODY",
    "sinks remove a --url http://NOBODY",
    "sinks dead-letters a --url http://NOBODY",
    "sinks retry-dead-letters a --url http://NOBODY",
    "sinks remove-dead-letters a --url http://NOBODY",
    "sinks test a --url http://NOBODY",
    "sinks blocking a --url http://NOBODY",
    "sinks skip a b --url http://NOBODY",
    "sinks resync a --url http://NOBODY",
    "sinks status-table postgres://a@NOBODY/a --url http://NOBODY",
    "sources test a --url http://NOBODY",
    "sources list --url http://NOBODY",
    "sources show a --url http://NOBODY",
    "sources set a /nowhere/a.json --url http://NOBODY",
    "sources remove a --url http://NOBODY",
    "sources dead-letters a --url http://NOBODY",
    "sources retry-dead-letters a --url http://NOBODY",
    "sources remove-dead-letters a --url http://NOBODY",
    "history messages --url http://NOBODY",
    "history message a --url http://NOBODY",
    "history trace a --url http://NOBODY",
    "history connections a --url http://NOBODY",
    "join a --timeout 1s --url http://NOBODY",
    "leave a --url http://NOBODY",
    "backup --output /nowhere/a --url http://NOBODY",
    "restore /nowhere/a --url http://NOBODY",
    "inspect /nowhere",
    "bench status --url http://NOBODY --duration 1s --warm-up 0s",
    "bench connect --target NOBODY --count 1",
    "bench publish --target NOBODY --clients 1",
    "bench storm --target NOBODY --count 1 --within 1s",
    "bench sessions resume --target NOBODY --count 1 --timeout 200ms",
    "bench fleet --shared-user --target NOBODY --status-url http://NOBODY --admin-url http://NOBODY",
    "bench suite --baseline /nowhere/rollcall",
    "config check /nowhere/a.toml",
    "config show --config /nowhere/a.toml",
    "completions bash",
];

#[test]
fn every_failing_command_exits_with_1_and_prints_the_reason() {
    let nobody = TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap().to_string();
    let in_vain = |verb: &Verb| {
        let verb = verb.join(" ");
        let line = IN_VAIN
            .iter()
            .find(|line| line.strip_prefix(&verb).is_some_and(|rest| rest.is_empty() || rest.starts_with(' ')));
        line.unwrap_or_else(|| panic!("`{verb}` has no line here")).replace("NOBODY", &nobody)
    };

    thread::scope(|scope| {
        for verb in leaves() {
            let line = in_vain(&verb);
            let only_prints = line.starts_with("completions") || line == "context list";
            if only_prints && !rollcall_test_platforms::linux_provides("/dev/full") {
                continue;
            }

            scope.spawn(move || {
                let arguments: Vec<&str> = line.split(' ').collect();
                let mut command = rollcall(&arguments);
                command.env("TMPDIR", "/nowhere");

                if only_prints {
                    // Only being read can fail there.
                    command.stdout(File::options().write(true).open("/dev/full").unwrap());
                }

                let ended = command.stderr(Stdio::piped()).output().unwrap();
                assert_eq!(ended.status.code(), Some(1), "{line}: {ended:?}");
                assert!(ended.stderr.starts_with(b"rollcall: "), "{line}: {ended:?}");
            });
        }
    });
}
