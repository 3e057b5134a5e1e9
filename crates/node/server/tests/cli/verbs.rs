//! The verbs of the program, as its help names them: so none can be forgotten where all are meant.

use super::{out, run};

/// One verb, word by word; the program itself is the empty one.
pub(crate) type Verb = Vec<String>;

/// The help of a verb.
pub(crate) fn help(verb: &[String]) -> String {
    let mut arguments: Vec<&str> = verb.iter().map(String::as_str).collect();
    arguments.push("--help");
    let help = run(&arguments);
    assert_eq!(help.status.code(), Some(0), "{verb:?}");
    out(&help)
}

/// Every verb and group of verbs, in the order of the help.
pub(crate) fn verbs() -> Vec<Verb> {
    let mut verbs = Vec::new();
    add(Vec::new(), &mut verbs);
    assert!(verbs.len() > 30, "{verbs:?}");
    verbs
}

/// Those that do something themselves.
pub(crate) fn leaves() -> Vec<Verb> {
    let all = verbs();
    let is_group = |verb: &Verb| all.iter().any(|other| other.len() > verb.len() && other.starts_with(verb));
    all.iter().filter(|verb| !is_group(verb)).cloned().collect()
}

fn add(verb: Verb, verbs: &mut Vec<Verb>) {
    let help = help(&verb);
    verbs.push(verb.clone());

    // The top-level help has several groups of commands.
    let (start, end) = if verb.is_empty() { ("Usage:", "Options:") } else { ("Commands:", "") };
    let listed = help.lines().skip_while(|line| !line.starts_with(start)).skip(1).take_while(|line| *line != end);
    for line in listed {
        // A name stands behind two spaces; what goes on with a description stands further in.
        let name =
            line.strip_prefix("  ").filter(|rest| !rest.starts_with(' ')).and_then(|rest| rest.split(' ').next());
        if let Some(name) = name.filter(|name| *name != "help") {
            add([&verb[..], &[name.to_owned()]].concat(), verbs);
        }
    }
}

#[test]
fn completions_include_every_command() {
    let leaves = leaves();
    for shell in ["bash", "zsh", "fish"] {
        let script = out(&run(&["completions", shell]));
        for word in leaves.iter().flatten() {
            assert!(script.contains(word.as_str()), "{shell} {word}");
        }
    }
}

#[test]
fn every_subcommand_has_a_man_page() {
    let directory = tempfile::tempdir().unwrap();
    assert_eq!(run(&["man-pages", directory.path().to_str().unwrap()]).status.code(), Some(0));
    for verb in verbs() {
        let name = [&["rollcall".to_owned()], &verb[..]].concat().join("-");
        let page = std::fs::read_to_string(directory.path().join(format!("{name}.1"))).expect(&name);
        assert!(page.contains(".SH SYNOPSIS"), "{name}");
    }
}
