//! Parses the command lines of the manual, without running them.

use super::{LIST_ONLY, help::GROUPS, normalize};
use crate::cli::Cli;
use clap::{
    Command, CommandFactory as _, FromArgMatches as _,
    error::{ContextKind, ErrorKind},
};
use std::{ffi::OsString, fs, path::Path};

/// Splits the first command of a shell text into words. Variables are not expanded.
fn shell_words(text: &str) -> Vec<String> {
    let mut words = Vec::new();
    let mut word = None::<String>;
    let mut quote = None::<char>;
    let mut characters = text.chars();
    while let Some(character) = characters.next() {
        match (quote, character) {
            (Some(end), _) if end == character => quote = None,
            (None | Some('"'), '\\') => word.get_or_insert_default().extend(characters.next()),
            (None, '\'' | '"' | '(') => {
                quote = Some(if character == '(' { ')' } else { character });
                word.get_or_insert_default();
            }
            (None, ' ') => words.extend(word.take()),
            (None, '#') if word.is_none() => break,
            // A word that touches a redirection is a file descriptor.
            (None, '<' | '>') => return words,
            (None, '\n' | '|' | ';' | '&' | ')' | '`') => break,
            _ => word.get_or_insert_default().push(character),
        }
    }

    words.extend(word);
    words
}

/// Finds the calls of the program in a shell text. Its name is also that of a Helm release and of a system user.
fn calls(root: &Command, code: &str) -> Vec<Vec<String>> {
    let code = code.replace("\\\n", " ");
    let found = code.match_indices("rollcall ").filter_map(|(start, _)| {
        let before = &code[..start];
        let line = before.rsplit('\n').next().unwrap_or_default().trim();

        // In the argument of `sh -c` or `ssh`, the closing quote ends the command.
        let is_quoted = line.matches('\'').count() % 2 == 1;
        let text = if is_quoted { code[start..].split('\'').next()? } else { &code[start..] };
        let words = shell_words(text);

        let starts_command = line.is_empty() || line.ends_with(['|', '(', '&', ';', '$']) || line.ends_with(" --");
        let names_command = before.ends_with([' ', '/']) && root.find_subcommand(words.get(1)?).is_some();
        (starts_command || names_command).then_some(words)
    });

    found.collect()
}

fn parse(root: &mut Command, words: &[String]) -> Result<Cli, clap::Error> {
    let words = normalize(root, words.iter().map(OsString::from).collect());
    Cli::from_arg_matches(&root.try_get_matches_from_mut(words)?)
}

/// A command in running text may be incomplete. Any command may have a placeholder, such as `N` or `$count`.
fn is_acceptable(error: &clap::Error, is_inline: bool) -> bool {
    let context = |kind| error.get(kind).map(ToString::to_string).unwrap_or_default();
    let is_placeholder = |word: String| word.starts_with(|first: char| first.is_uppercase() || "$…".contains(first));
    match error.kind() {
        ErrorKind::DisplayHelp | ErrorKind::DisplayVersion => true,
        ErrorKind::MissingRequiredArgument
        | ErrorKind::MissingSubcommand
        | ErrorKind::DisplayHelpOnMissingArgumentOrSubcommand => is_inline,
        ErrorKind::InvalidValue if context(ContextKind::InvalidValue).is_empty() => is_inline,
        ErrorKind::InvalidValue | ErrorKind::ValueValidation => is_placeholder(context(ContextKind::InvalidValue)),
        ErrorKind::InvalidSubcommand => is_placeholder(context(ContextKind::InvalidSubcommand)),
        ErrorKind::UnknownArgument => is_placeholder(context(ContextKind::InvalidArg)),
        _ => false,
    }
}

/// Returns the result of each command in a Markdown page.
fn check_page(root: &mut Command, page: &str) -> Vec<Result<(), String>> {
    let mut snippets: Vec<(String, bool)> = Vec::new();
    for (index, part) in page.split("```").enumerate() {
        if index.is_multiple_of(2) {
            snippets.extend(part.split('`').skip(1).step_by(2).map(|span| (span.replace('\n', " "), true)));
        } else if !part.contains("Usage: rollcall") {
            snippets.push((part.to_owned(), false));
        }
    }

    let mut results = Vec::new();
    for (code, is_inline) in snippets {
        for words in calls(root, &code) {
            results.push(match parse(root, &words) {
                Err(error) if !is_acceptable(&error, is_inline) => Err(format!("{}\n{error}", words.join(" "))),
                _ => Ok(()),
            });
        }
    }

    results
}

/// Checks the pages in these files and folders, and returns the number of their commands.
fn assert_pages_parse(paths: &[&str]) -> usize {
    let mut pending: Vec<_> = paths.iter().map(|path| Path::new(env!("CARGO_MANIFEST_DIR")).join(path)).collect();
    let mut root = Cli::command();
    let mut count = 0;
    let mut errors = Vec::new();
    while let Some(path) = pending.pop() {
        if path.is_dir() {
            pending.extend(fs::read_dir(&path).unwrap().map(|entry| entry.unwrap().path()));
        } else if path.extension().is_some_and(|extension| extension == "md") {
            let results = check_page(&mut root, &fs::read_to_string(&path).unwrap());
            count += results.len();
            errors.extend(results.into_iter().filter_map(Result::err).map(|why| format!("{}: {why}", path.display())));
        }
    }
    assert!(errors.is_empty(), "{}", errors.join("\n"));

    count
}

#[test]
fn every_command_line_of_the_manual_parses() {
    assert!(assert_pages_parse(&["../../../docs", "../../../README.md", "../../../helm/rollcall/README.md"]) > 200);
}

#[test]
fn a_wrong_command_in_a_page_is_found() {
    let mut root = Cli::command();
    for page in [
        "Run `rollcall sinkz list`.",
        "Run `rollcall status a --timeout 5`.",
        "```sh\nrollcall sinks set a # b\n```",
        "```sh\necho a | sudo rollcall users set 'a b' \\\n  --rank admin\n```",
        "```sh\nsh -c 'A=b rollcall backup --directory d --keep seven'\n```",
    ] {
        assert!(matches!(check_page(&mut root, page)[..], [Err(_)]), "{page}");
    }
}

#[test]
fn another_spelling_gives_the_same_arguments() {
    let mut root = Cli::command();
    let mut parsed = |line: &str| format!("{:?}", parse(&mut root, &shell_words(&format!("rollcall {line}"))).unwrap());
    for (one, other) in [
        ("clients --online", "clients list --online"),
        ("clients --prefix show", "clients list --prefix show"),
        ("sinks --json", "sinks list --json"),
        ("users", "users list"),
        ("fleets --json list", "fleets list --json"),
        ("alerts --muted --fleet=a --rule list list", "alerts list --muted --fleet a --rule list"),
        ("users --user remove show a", "users show a --user remove"),
        ("clients --prefix list", "clients list --prefix list"),
        ("nodes show n1", "nodes --node n1"),
        ("nodes --resources", "nodes list --resources"),
        ("bench connect --keep-alive 0", "bench connect --keep-alive 0s"),
    ] {
        assert_eq!(parsed(one), parsed(other));
    }
}

#[test]
fn a_removed_spelling_is_a_usage_error() {
    let mut root = Cli::command();
    for (line, expected) in [
        ("users add a", "unrecognized subcommand 'add'"),
        ("sinks delete a", "unrecognized subcommand 'delete'"),
        ("alerts rules list", "unexpected argument 'list'"),
        ("status a --timeout-ms 50", "a similar argument exists: '--timeout'"),
        ("watch --client a", "a similar argument exists: '--client-id'"),
        ("bench fleet --keep-alive 120", "invalid value '120'"),
    ] {
        let error = parse(&mut root, &shell_words(&format!("rollcall {line}"))).unwrap_err();
        assert!(error.exit_code() == 2 && error.to_string().contains(expected), "{line}\n{error}");
    }
}

#[test]
fn every_visible_command_is_in_one_group_of_the_help() {
    let root = Cli::command();
    let mut visible: Vec<_> = root.get_subcommands().filter(|one| !one.is_hide_set()).map(Command::get_name).collect();
    let mut grouped = GROUPS.map(|(_, names)| names).concat();
    visible.sort_unstable();
    grouped.sort_unstable();
    assert_eq!(visible, grouped);
}

#[test]
fn the_help_shows_only_the_common_subcommands_and_no_unit_in_a_flag() {
    let root = Cli::command();
    assert!(LIST_ONLY.into_iter().all(|noun| !root.find_subcommand(noun).unwrap().has_subcommands()));

    let mut pending = vec![&root];
    while let Some(command) = pending.pop() {
        assert!(!["add", "put", "get", "delete", "revoke"].contains(&command.get_name()), "{command}");
        for argument in command.get_arguments() {
            let flag = argument.get_long().unwrap_or_default();
            assert!(!flag.ends_with("-s") && !flag.ends_with("-ms"), "{command} --{flag}");
        }
        pending.extend(command.get_subcommands().filter(|one| !one.is_hide_set()));
    }
}
