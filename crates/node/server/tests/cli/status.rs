//! `rollcall status`, with a server that is no node.

use super::{
    complaint,
    gateway::{counting, gateway},
    out, rollcall, run,
};
use std::{
    io::Write,
    net::TcpListener,
    process::{Output, Stdio},
    sync::atomic::Ordering::SeqCst,
    thread,
};

#[test]
fn status_prints_a_table_in_argument_order_and_exits_with_0() {
    let url = gateway();
    let asked =
        run(&["status", "on1", "off", "on/2", "slow", "--url", &url, "--user", "user0", "--password", "secret0"]);
    assert_eq!(asked.status.code(), Some(0), "{asked:?}");
    assert_eq!(
        out(&asked),
        "client id  status   node  epoch\n\
         on1        online   n2    7\n\
         off        offline  -     -\n\
         on/2       online   n2    7\n\
         slow       offline  -     -\n"
    );
}

#[test]
fn status_names_failed_lookups_and_exits_with_1() {
    let url = gateway();
    let account = ["--url", &url, "--user", "user0", "--password", "secret0"];
    let asked = run(&[&["status", "on1", "never", "--json", "--retries", "1"][..], &account].concat());
    assert_eq!(asked.status.code(), Some(1));
    assert!(complaint(&asked).contains("the status of one client is unknown"), "{asked:?}");
    let lines: Vec<serde_json::Value> = out(&asked).lines().map(|line| serde_json::from_str(line).unwrap()).collect();
    assert_eq!(lines[0]["client_id"], "on1");
    assert_eq!((&lines[0]["online"], &lines[0]["epoch"], &lines[0]["index"]), (&true.into(), &7.into(), &42.into()));
    assert_eq!((&lines[1]["online"], &lines[1]["code"]), (&serde_json::Value::Null, &"no_quorum".into()));

    let refused = run(&["status", "on1", "--url", &url]);
    assert_eq!(refused.status.code(), Some(1));
    assert!(out(&refused).contains("unknown: 401 bad_credentials"), "{refused:?}");

    let nobody = TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap();
    let unreachable = run(&["status", "on1", "--url", &format!("http://{nobody}")]);
    assert_eq!(unreachable.status.code(), Some(1));
    let wrong = run(&["status", "on1", "--url", "ftp://x"]);
    assert_eq!(wrong.status.code(), Some(1));
}

/// Asks about these ids through standard input, with `first` before and `last` behind them.
fn ask(url: &str, ids: impl Iterator<Item = String> + Send + 'static, more: &[&str]) -> Output {
    let mut child = rollcall(&[&["status", "first", "-", "last", "--url", url][..], more].concat())
        .env("ROLLCALL_USER", "user0")
        .env("ROLLCALL_PASSWORD", "secret0")
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .unwrap();

    let mut stdin = child.stdin.take().unwrap();
    let writer = thread::spawn(move || ids.for_each(|id| write!(stdin, "{id}\r\n\n").unwrap()));
    let asked = child.wait_with_output().unwrap();
    writer.join().unwrap();
    asked
}

fn ids() -> impl Iterator<Item = String> + Send + 'static {
    (0..2_500).map(|number| format!("{}{number}", if number % 2 == 0 { "on" } else { "off" }))
}

#[test]
fn many_ids_are_batched_and_printed_in_order() {
    for knows_batches in [true, false] {
        let (url, calls) = counting(knows_batches);
        let asked = ask(&url, ids(), &[]);
        assert_eq!(asked.status.code(), Some(0), "{asked:?}");

        let text = out(&asked);
        let lines: Vec<&str> = text.lines().collect();
        assert_eq!(lines.len(), 2_503, "one header, 2502 ids");
        assert!(lines[1].starts_with("first") && lines[2_502].starts_with("last"));
        assert!(lines[2].starts_with("on0 ") && lines[2].contains("online"));
        assert!(lines[2_501].starts_with("off2499") && lines[2_501].contains("offline"));

        let single = calls.single.load(SeqCst);
        let batches = calls.batches.load(SeqCst);
        assert_eq!((single, batches), if knows_batches { (0, 3) } else { (2_502, 0) });
    }
}

#[test]
fn one_failed_lookup_does_not_fail_the_others() {
    let (url, _) = counting(true);
    let ids = ids().take(50).chain(["never".to_owned()]);
    let asked = ask(&url, ids, &["--json", "--retries", "0"]);
    assert_eq!(asked.status.code(), Some(1));
    assert!(complaint(&asked).contains("the status of one client is unknown"), "{asked:?}");

    let text = out(&asked);
    let answers: Vec<serde_json::Value> = text.lines().map(|line| serde_json::from_str(line).unwrap()).collect();
    assert_eq!(answers.len(), 53);
    assert_eq!((&answers[51]["code"], &answers[50]["online"]), (&"no_quorum".into(), &false.into()));
}

#[test]
fn an_id_too_long_for_a_path_is_still_queried() {
    let id = format!("on/{}", "\u{1f600}".repeat(16_000));
    let (url, _) = counting(true);
    let asked = ask(&url, std::iter::once(id.clone()), &["--json"]);
    assert_eq!(asked.status.code(), Some(0), "{}", complaint(&asked));

    let answer: serde_json::Value = serde_json::from_str(out(&asked).lines().nth(1).unwrap()).unwrap();
    assert_eq!((&answer["client_id"], &answer["online"]), (&id.as_str().into(), &true.into()));

    let (url, _) = counting(false);
    let asked = ask(&url, std::iter::once(id), &["--json"]);
    assert!(asked.status.code() == Some(1) && out(&asked).contains("too long for a GET"));
}

#[test]
fn a_password_is_read_from_a_file_unless_one_is_given() {
    let url = gateway();
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("password");
    let line = ["status", "on1", "--url", &url, "--user", "user0", "--password-file", file.to_str().unwrap()];
    assert!(complaint(&run(&line)).contains("--password-file"), "there is no such file");
    assert!(rollcall(&line).env("ROLLCALL_PASSWORD", "secret0").output().unwrap().status.success());

    std::fs::write(&file, "\u{feff}secret0\r\n").unwrap();
    assert!(run(&line).status.success());
}
