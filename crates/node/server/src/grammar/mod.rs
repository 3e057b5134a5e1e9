//! The rules of the command line that clap cannot express: the default `list`, early options, and `nodes show`.

pub(crate) mod help;
#[cfg(test)]
mod tests;

use clap::{Arg, Command};
use std::ffi::OsString;

/// Nouns that can only be listed, and therefore have no subcommands.
const LIST_ONLY: [&str; 7] = ["alarms", "audit", "listeners", "nodes", "rejections", "settings", "topics"];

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
    } else if noun == "nodes" && next.as_deref() == Some("show") {
        words[2] = "--node".into();
    }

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

/// `retained --json clear` must stay a usage error, and not list the messages on the topic `clear`.
fn implies_list(noun: &Command, arguments: &[OsString]) -> bool {
    let Some(list) = noun.find_subcommand("list") else { return false };
    let is_ambiguous =
        list.get_positionals().next().is_some() && arguments.iter().any(|word| noun.find_subcommand(word).is_some());
    !is_ambiguous && !list.get_arguments().any(Arg::is_required_set)
}
