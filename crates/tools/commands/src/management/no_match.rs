//! Reports a search that has found nothing, with the nearest value that exists.

use rollcall_config::nearest;
use rollcall_terminal::output;

/// The query parameters whose values a user can mistype.
const TEXT_FILTERS: [&str; 12] = [
    "prefix",
    "text",
    "search",
    "filter",
    "topic",
    "where",
    "username",
    "client_id",
    "address",
    "node",
    "by",
    "object",
];

/// Prints nothing unless a filter has a text. `known_values` is called only then.
pub(super) fn report(filters: &[(&str, &Option<String>)], known_values: impl FnOnce() -> Vec<String>) {
    let texts = filters.iter().filter(|(name, _)| TEXT_FILTERS.contains(name));
    let given = Vec::from_iter(texts.filter_map(|(_, value)| value.as_deref()).filter(|value| *value != "#"));
    if given.is_empty() {
        return;
    }

    let known = known_values();
    let hint = given.iter().map(|value| suggestion(value, &known)).find(|hint| !hint.is_empty());
    let quoted = Vec::from_iter(given.iter().map(|value| format!("{value:?}")));

    output::print_stderr(format_args!("nothing matches {}{}", quoted.join(" and "), hint.unwrap_or_default()));
}

/// Returns `; did you mean …?`, or nothing. The given text may be a misspelled start of a value.
pub(super) fn suggestion(given: &str, known: &[String]) -> String {
    if known.iter().any(|value| value == given) {
        return String::new();
    }

    let starts = known.iter().map(|value| &value[..value.floor_char_boundary(given.len() + 1)]);
    let value = nearest(given, known.iter().map(String::as_str)).or_else(|| {
        nearest(given, starts).and_then(|start| known.iter().find(|one| one.starts_with(start))).map(|one| &**one)
    });

    value.map(|value| format!("; did you mean {value:?}?")).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_misspelled_value_or_start_gets_the_nearest_value() {
        let known = ["root0", "meters/berlin/000000017"].map(str::to_owned);
        let hints = ["rot0", "Meter/#", "root0", "truck"].map(|given| suggestion(given, &known));

        assert_eq!(hints, ["; did you mean \"root0\"?", "; did you mean \"meters/berlin/000000017\"?", "", ""]);
    }
}
