//! The rules of the command line that clap cannot express: the default `list`, early options, and aliases with a unit.

pub(crate) mod help;
#[cfg(test)]
mod tests;

use clap::{Arg, Command};
use std::ffi::OsString;

/// Nouns that can only be listed, and therefore have no subcommands.
const LIST_ONLY: [&str; 7] = ["alarms", "audit", "listeners", "nodes", "rejections", "settings", "topics"];

/// Subcommands that users expect but that do not exist: the noun, the next words, and their meaning.
const PHRASES: [(&str, &[&str], &str); 10] = [
    ("alerts", &["rules", "list"], "rules"),
    ("alerts", &["rules", "show"], "show"),
    ("alerts", &["rules", "set"], "set"),
    ("alerts", &["rules", "remove"], "remove"),
    ("alerts", &["mutes", "list"], "mutes"),
    ("alerts", &["mutes", "set"], "mute"),
    ("alerts", &["mutes", "remove"], "unmute"),
    ("nodes", &["show"], "--node"),
    ("resources", &["kinds", "list"], "kinds"),
    ("subscriptions", &["show"], "list"),
];

/// Subcommands of other tools, which work for every noun that has ours.
const SYNONYMS: [(&str, &str); 2] = [("delete", "remove"), ("get", "show")];

/// Flags of earlier releases that take a bare number: the commands, the old flag, the current flag and the unit.
/// With a clap alias, `--timeout 5` would be valid too, and mean seconds or milliseconds depending on the command.
const NUMERIC_FLAGS: [(&[&str], &str, &str, &str); 16] = [
    (&["bench", "call", "status"], "--timeout-ms", "--timeout", "ms"),
    (&["bench", "join", "leave", "pub", "sub"], "--timeout-s", "--timeout", "s"),
    (&["apply"], "--wait", "--retry-for", "s"),
    (&["import"], "--idle-s", "--idle", "s"),
    (&["pub"], "--expiry-s", "--expiry", "s"),
    (&["subscriptions"], "--min-delay-ms", "--min-delay", "ms"),
    (&["trace"], "--seconds", "--duration", "s"),
    (&["bench"], "--churn-s", "--churn", "s"),
    (&["bench"], "--duration-s", "--duration", "s"),
    (&["bench"], "--hold-s", "--hold", "s"),
    (&["bench"], "--interval-ms", "--interval", "ms"),
    (&["bench"], "--keep-alive", "--keep-alive", "s"),
    (&["bench"], "--pause-ms", "--pause", "ms"),
    (&["bench"], "--response-timeout-s", "--response-timeout", "s"),
    (&["bench"], "--warm-up-ms", "--warm-up", "ms"),
    (&["bench"], "--within-s", "--within", "s"),
];

/// Rewrites a command line, which starts with the program's name, to the form that `root` parses.
pub(crate) fn normalize(root: &Command, mut words: Vec<OsString>) -> Vec<OsString> {
    if let Some(index) = words.get(1).and_then(|noun| subcommand_after_options(root.find_subcommand(noun)?, &words)) {
        words[2..=index].rotate_right(1);
    }

    let word = |index: usize| words.get(index).map(|word| word.to_string_lossy().into_owned());
    let noun = word(1).unwrap_or_default();
    let next = word(2);
    let lacks_subcommand = next.as_deref().is_none_or(|next| next.starts_with("--") && next != "--help");
    if lacks_subcommand && root.find_subcommand(&noun).is_some_and(|command| implies_list(command, &words[2..])) {
        words.insert(2, "list".into());
    } else if LIST_ONLY.contains(&noun.as_str()) && next.as_deref() == Some("list") {
        words.remove(2);
    }

    if let Some(command) = root.find_subcommand(&noun) {
        replace_subcommand(command, &mut words);
    }

    replace_numeric_flags(&noun, &mut words);
    words
}

/// Returns the position of a subcommand that follows its own options, as in `fleets --json list`.
fn subcommand_after_options(noun: &Command, words: &[OsString]) -> Option<usize> {
    // Elsewhere, the word may be an argument of `list`, or the options may belong to the noun.
    if !implies_list(noun, &words[2..]) {
        return None;
    }
    (3..words.len())
        .find(|&index| noun.find_subcommand(&words[index]).is_some_and(|one| are_options(one, &words[2..index])))
}

fn are_options(command: &Command, words: &[OsString]) -> bool {
    let mut words = words.iter().map(|word| word.to_string_lossy());
    while let Some(word) = words.next() {
        let Some(name) = word.strip_prefix("--").and_then(|rest| rest.split('=').next()) else { return false };
        let Some(option) = command.get_arguments().find(|one| one.get_long() == Some(name)) else { return false };
        let needs_value = option.get_action().takes_values() && !option.is_require_equals_set() && !word.contains('=');
        if needs_value && words.next().is_none() {
            return false;
        }
    }

    true
}

fn replace_subcommand(noun: &Command, words: &mut Vec<OsString>) {
    let rest: Vec<&str> = words.iter().skip(2).map(|word| word.to_str().unwrap_or_default()).collect();
    let has = |subcommand: &str| noun.find_subcommand(subcommand).is_some();
    let phrase = PHRASES.into_iter().find(|&(name, phrase, _)| name == noun.get_name() && rest.starts_with(phrase));
    let synonym = SYNONYMS.into_iter().find(|&(other, ours)| rest.starts_with(&[other]) && !has(other) && has(ours));
    let (length, subcommand) = match (phrase, synonym) {
        (Some((_, phrase, subcommand)), _) => (phrase.len(), subcommand),
        (None, Some((_, subcommand))) => (1, subcommand),
        (None, None) => return,
    };

    words[2] = subcommand.into();
    words.drain(3..2 + length);
}

/// `retained --json clear` must stay a usage error, and not list the messages on the topic `clear`.
fn implies_list(noun: &Command, arguments: &[OsString]) -> bool {
    let Some(list) = noun.find_subcommand("list") else { return false };
    let is_ambiguous =
        list.get_positionals().next().is_some() && arguments.iter().any(|word| noun.find_subcommand(word).is_some());
    !is_ambiguous && !list.get_arguments().any(Arg::is_required_set)
}

/// Before `--`, a word that looks like a flag is one, because no option accepts a value with a leading hyphen.
fn replace_numeric_flags(command: &str, words: &mut [OsString]) {
    let mut words = words.iter_mut().take_while(|word| word.to_str() != Some("--"));
    while let Some(word) = words.next() {
        let text = word.to_string_lossy().into_owned();
        let (flag, attached) = text.split_once('=').map_or((text.as_str(), None), |(flag, value)| (flag, Some(value)));
        let found = NUMERIC_FLAGS.into_iter().find(|(commands, old, ..)| *old == flag && commands.contains(&command));
        let Some((_, _, current, unit)) = found else { continue };
        let with_unit = |value: &str| format!("{value}{}", if value.parse::<u64>().is_ok() { unit } else { "" });

        if let Some(value) = attached {
            *word = format!("{current}={}", with_unit(value)).into();
        } else {
            *word = current.into();
            if let Some(value) = words.next() {
                let duration = with_unit(&value.to_string_lossy());
                *value = duration.into();
            }
        }
    }
}
