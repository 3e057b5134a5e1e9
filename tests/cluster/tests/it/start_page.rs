//! `docs/start.md`, typed in as it stands: every command of it, in one shell, and every answer that it shows.

use crate::common::Process;
use rollcall_test_cluster::{binary, deadline, tools};
use std::{
    fs::{self, File},
    process::{Command, Stdio},
    time::Duration,
};

const PAGE: &str = "docs/start.md";
const WITHIN: Duration = Duration::from_secs(180);
/// The page has fixed ports: they are free in a network of its own.
const NEED: &str = "root, network namespaces, unshare, bash and curl";

/// The blocks of a page, each with its kind.
fn blocks(page: &str) -> Vec<(&str, String)> {
    let mut blocks: Vec<(&str, String)> = Vec::new();
    let mut inside = false;
    for line in page.lines() {
        match line.strip_prefix("```") {
            Some(_) if inside => inside = false,
            Some(kind) => {
                blocks.push((kind, String::new()));
                inside = true;
            }
            None if inside => blocks.last_mut().unwrap().1.extend([line, "\n"]),
            None => {}
        }
    }
    blocks
}

#[test]
fn a_newcomer_who_types_what_the_page_says_sees_what_it_shows() {
    let there = tools::namespaces() && ["unshare", "bash", "curl"].iter().all(|name| tools::program(name));
    if !tools::available("the start page", NEED, there) {
        return;
    }
    let page = fs::read_to_string(binary::workspace_root().join(PAGE)).unwrap();
    let blocks = blocks(&page);
    // The first block builds the program, which is here already.
    let typed: Vec<&str> = blocks.iter().filter(|(kind, _)| *kind == "sh").skip(1).map(|(_, text)| &**text).collect();
    let shown: String = blocks.iter().filter(|(kind, _)| *kind != "sh").map(|(_, text)| &**text).collect();
    assert!(typed.len() >= 8 && shown.contains("true") && shown.contains("false"), "{blocks:?}");

    let folder = tempfile::tempdir().unwrap();
    let (script, output) = (folder.path().join("typed"), folder.path().join("output"));
    // What curl shows has no end of line; a shell's prompt would follow.
    let typed = typed.join("echo\n");
    fs::write(&script, format!("set -e\nip link set lo up\n{typed}")).unwrap();
    let programs = binary::rollcall().parent().unwrap();
    let path = format!("{}:{}", programs.display(), std::env::var("PATH").unwrap());
    // Whoever is left in there ends with its first process.
    let shell = Command::new("unshare")
        .args(["--net", "--pid", "--mount-proc", "--fork", "--kill-child", "bash"])
        .arg(&script)
        .current_dir(folder.path())
        .env("PATH", path)
        .stdin(Stdio::null())
        .stdout(File::create(&output).unwrap())
        .stderr(File::create(folder.path().join("errors")).unwrap())
        .spawn()
        .unwrap();
    let mut shell = Process(shell);
    let said = || fs::read_to_string(&output).unwrap() + &fs::read_to_string(folder.path().join("errors")).unwrap();
    let ended = deadline::until("all was typed", WITHIN, || match shell.0.try_wait() {
        Ok(Some(status)) => Ok(status),
        other => Err(format!("{other:?}: {}", said())),
    });
    assert!(ended.success(), "{ended}: {}", said());
    let output = fs::read_to_string(&output).unwrap();
    let lines = |text: &str| text.lines().filter(|line| !line.is_empty()).map(str::to_owned).collect::<Vec<_>>();
    assert_eq!(lines(&output), lines(&shown));
}
