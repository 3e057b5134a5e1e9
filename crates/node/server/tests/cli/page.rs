//! The page about the program, which shows its help.

use super::verbs::{help, verbs};
use std::fs;

const PAGE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../../docs/reference/cli.md");
const PAGE_START: &str = "<!-- help: generated from the program -->\n";
const PAGE_END: &str = "<!-- end of help -->";

/// The help of one command.
struct Command {
    title: String,
    /// The lines before the options.
    head: Vec<String>,
    /// The options except `--help`, in the same form for short and long help.
    options: Vec<String>,
    /// The lines after the options.
    tail: Vec<String>,
}

impl Command {
    fn parse(words: &[String], help: &str) -> Self {
        let mut lines = help.trim_end().lines().map(str::trim_end).peekable();
        let head = lines.by_ref().take_while(|line| *line != "Options:");

        // Each subcommand has its own section, so the list of them is omitted.
        let mut head: Vec<String> = head.map(str::to_owned).collect();
        head.truncate(head.iter().position(|line| line == "Commands:").unwrap_or(head.len()));

        let mut options: Vec<String> = Vec::new();
        while let Some(line) = lines.next_if(|line| line.is_empty() || line.starts_with(' ')) {
            if line.starts_with("  -") || line.starts_with("      --") {
                let (flag, description) = line.trim().split_once("  ").unwrap_or((line.trim(), ""));
                options.push(format!("{flag}  {}", description.trim()));
            } else if !line.is_empty() {
                let option = options.last_mut().expect("a description follows its option");
                if line.trim() == "Possible values:" || line.trim().starts_with("- ") {
                    option.push_str("\n      ");
                } else if !option.ends_with(' ') {
                    option.push(' ');
                }

                option.push_str(line.trim());
            }
        }

        options.retain(|option| !option.starts_with("-h, --help"));
        let title = format!("rollcall {}", words.join(" ")).trim_end().to_owned();
        Self { title, head, options, tail: lines.map(str::to_owned).collect() }
    }
}

fn option_lines(options: &[&String]) -> String {
    let width = options.iter().map(|option| split(option).0.len()).max().unwrap_or(0);
    let lines = options.iter().map(|option| {
        let (flag, description) = split(option);
        format!("  {flag:width$}  {description}").trim_end().to_owned()
    });
    lines.collect::<Vec<_>>().join("\n")
}

/// Splits an option into its flag and its description.
fn split(option: &str) -> (&str, &str) {
    option.split_once("  ").unwrap_or((option, ""))
}

/// Renders all commands. Options that more than half of them share are listed once.
fn render(commands: &[Command]) -> String {
    let mut common: Vec<&String> = Vec::new();
    for option in commands.iter().flat_map(|command| &command.options) {
        let uses = commands.iter().filter(|command| command.options.contains(option)).count();
        if uses > commands.len() / 2 && !common.contains(&option) {
            common.push(option);
        }
    }

    let mut text = format!("\n## Common options\n\n```text\n{}\n```\n", option_lines(&common));
    for command in commands {
        let (shared, own): (Vec<&String>, Vec<&String>) =
            command.options.iter().partition(|option| common.contains(option));
        let mut parts = vec![command.head.join("\n").trim_end().to_owned()];
        if !own.is_empty() {
            parts.push(format!("Options:\n{}", option_lines(&own)));
        }

        if shared.len() == common.len() {
            parts.last_mut().unwrap().push_str("\nCommon options: all");
        } else if !shared.is_empty() {
            let flags: Vec<&str> = shared.iter().filter_map(|option| option.split(' ').next()).collect();
            parts.last_mut().unwrap().push_str(&format!("\nCommon options: {}", flags.join(", ")));
        }

        parts.push(command.tail.join("\n"));
        text.push_str(&format!("\n## `{}`\n\n```text\n{}\n```\n", command.title, parts.join("\n\n").trim_end()));
    }

    text.push('\n');
    text
}

#[test]
fn an_option_is_listed_once_whether_the_help_is_short_or_long() {
    let short = "A\n\nOptions:\n      --url <URL>  Address [env: U=]\n  -n               Count\n  -h, --help       Print help\n";
    let long = "B\n\nOptions:\n      --url <URL>\n          Address\n\n          [env: U=]\n\nExamples:\n  b\n";
    let text = render(&[short, long, "C\n"].map(|help| Command::parse(&[], help)));
    assert_eq!(text.matches("--url <URL>  Address [env: U=]").count(), 1, "{text}");
    assert_eq!(text.matches("Common options: all").count(), 2, "{text}");
    assert!(text.contains("A\n\nOptions:\n  -n  Count\nCommon options: all\n```"), "{text}");
    assert!(text.contains("B\nCommon options: all\n\nExamples:\n  b\n```"), "{text}");
}

#[test]
fn the_page_about_the_program_shows_the_help_of_every_command() {
    let commands: Vec<Command> = verbs().iter().map(|verb| Command::parse(verb, &help(verb))).collect();
    let text = render(&commands);
    let page = fs::read_to_string(PAGE).unwrap();
    let (head, rest) = page.split_once(PAGE_START).expect("the page has lost its start mark");
    let (_, tail) = rest.split_once(PAGE_END).expect("the page has lost its end mark");
    let wanted = format!("{head}{PAGE_START}{text}{PAGE_END}{tail}");

    if std::env::var("ROLLCALL_TEST_REWRITE").is_ok_and(|value| value == "1") {
        fs::write(PAGE, &wanted).unwrap();
    }

    let found = fs::read_to_string(PAGE).unwrap();
    assert!(found == wanted, "{PAGE} is out of date; run the tests once with ROLLCALL_TEST_REWRITE=1");
}
