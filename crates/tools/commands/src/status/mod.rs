//! `rollcall status`: queries one node for the status of clients, in batches of up to 1,000, and prints the results.
//! The exit code is 1 if any client's status is unknown. An offline client is not a failure.

mod arguments;
mod query;

pub use arguments::StatusArguments;

use crate::port::Port;
use indicatif::{ProgressBar, ProgressDrawTarget, ProgressStyle};
use query::{BatchOutcome, ClientStatus, QueryError, StatusClient};
use rollcall_terminal::{failure::Failure, output};
use rollcall_text_files::{ParsedLine, parse_line};
use serde_json::json;
use std::{
    io::{self, IsTerminal},
    sync::{
        Mutex,
        atomic::{AtomicUsize, Ordering},
    },
    thread,
};

/// The number of ids that are queried and printed together. It equals the limit of one batch request.
const BATCH_IDS: usize = 1000;
/// A batch is sent once its ids total this many bytes. That leaves space for quotes and escapes within the 1 MiB limit
/// of a request.
const BATCH_BYTES: usize = 256 * 1024;
/// Batches up to this size use concurrent single queries, which also return each client's partition and log index.
const SINGLE_QUERIES_MAX: usize = 16;
/// The minimum number of ids for which a progress bar is shown.
const PROGRESS_IDS_MIN: usize = 64;
/// The id argument that means standard input.
const STDIN: &str = "-";

/// The maximum number of printed warnings about input lines.
const WARNINGS_MAX: usize = 10;

type QueryResult = Result<ClientStatus, QueryError>;

/// A client id exactly as it was given, preceded by its line number if it came from standard input.
type InputId = (Option<usize>, String);

/// Queries all ids and prints the results in input order.
pub fn run(arguments: &StatusArguments) -> Result<(), Failure> {
    let target = arguments.login.target(Port::Data, arguments.url.as_deref())?;
    let questioner = StatusClient::new(&target, arguments.retries, arguments.timeout_ms)?;
    let progress = progress(arguments);
    let mut printer = Printer { json: arguments.json, widths: Vec::new(), header_printed: false };
    let mut failed = 0_u64;

    let mut batch = Vec::with_capacity(BATCH_IDS);
    let mut warnings = 0;
    let mut warn = |warning: String| {
        warnings += 1;
        if warnings <= WARNINGS_MAX {
            progress.suspend(|| output::print_stderr(warning));
        }
    };

    let mut finish = |batch: &mut Vec<InputId>| -> Result<(), Failure> {
        let query = |ids: &[String]| query_ids(&questioner, ids, usize::from(arguments.concurrency), &progress);
        let (ids, outcomes) = resolve(std::mem::take(batch), query, &mut warn);
        failed += outcomes.iter().filter(|outcome| outcome.is_err()).count() as u64;
        if ids.is_empty() { Ok(()) } else { progress.suspend(|| printer.print(&ids, &outcomes)) }
    };

    let mut bytes = 0;
    for id in ids(&arguments.ids) {
        let id = id?;
        bytes += id.1.len();
        batch.push(id);

        if batch.len() == BATCH_IDS || bytes >= BATCH_BYTES {
            finish(&mut batch)?;
            bytes = 0;
        }
    }

    if !batch.is_empty() {
        finish(&mut batch)?;
    }

    progress.finish_and_clear();
    match failed {
        0 => Ok(()),
        1 => Err(Failure::new(format!("the status of one client is unknown at {}", target.url))),
        many => Err(Failure::new(format!("the status of {many} clients is unknown at {}", target.url))),
    }
}

/// Returns the ids on the command line, with `-` replaced by the non-empty lines of standard input.
fn ids(arguments: &[String]) -> impl Iterator<Item = Result<InputId, Failure>> {
    arguments.iter().flat_map(|argument| -> Box<dyn Iterator<Item = Result<InputId, Failure>>> {
        if argument != STDIN {
            return Box::new(std::iter::once(Ok((None, argument.clone()))));
        }

        let lines = rollcall_text_files::lines(io::stdin().lock());
        Box::new(lines.map(|line| match line {
            Ok((number, text)) => Ok((Some(number), text)),
            Err(error) => Err(Failure::io("cannot read ids from standard input", &error)),
        }))
    })
}

/// Queries a batch of client ids exactly as they were given, and returns the rows to print. An input line that matches
/// no known client is then parsed by [`parse_line`], and queried again if that yields a different id.
fn resolve(
    batch: Vec<InputId>,
    query: impl Fn(&[String]) -> Vec<QueryResult>,
    mut warn: impl FnMut(String),
) -> (Vec<String>, Vec<QueryResult>) {
    let (numbers, texts): (Vec<_>, Vec<_>) = batch.into_iter().unzip();
    let first = query(&texts);
    let mut ids = Vec::new();
    let mut outcomes = Vec::new();

    let mut changed = Vec::new();
    for ((number, text), mut outcome) in numbers.into_iter().zip(texts).zip(first) {
        // A 400 means that the line is too long for a client id, as a row with many columns can be.
        let is_unknown = matches!(
            &outcome,
            Ok(ClientStatus { epoch: None, online: false, .. }) | Err(QueryError::Refused { status: 400, .. })
        );

        let id = match number.filter(|_| is_unknown).map(|number| (number, parse_line(number, &text))) {
            None => text.clone(),
            Some((_, ParsedLine::Id(id))) => id,
            Some((_, ParsedLine::Blank)) => continue,
            Some((number, ParsedLine::Heading)) => {
                warn(format!("line {number} ({text:?}) is skipped as a column heading"));
                continue;
            }
            Some((number, ParsedLine::Doubtful(id))) => {
                warn(format!("line {number} ({text:?}) is read as one id; put it in double quotes if it is one"));
                id.to_owned()
            }
            Some((number, ParsedLine::Ambiguous(why))) => {
                outcome = Err(QueryError::AmbiguousLine { number, why });
                text.clone()
            }
        };

        if id != text {
            changed.push(ids.len());
        }

        ids.push(id);
        outcomes.push(outcome);
    }

    let again: Vec<String> = changed.iter().map(|row| ids[*row].clone()).collect();
    for (row, outcome) in changed.into_iter().zip(query(&again)) {
        outcomes[row] = outcome;
    }

    (ids, outcomes)
}

fn progress(arguments: &StatusArguments) -> ProgressBar {
    let from_stdin = arguments.ids.iter().any(|id| id == STDIN);
    let total = (!from_stdin).then_some(arguments.ids.len() as u64);

    // If the table is printed to the terminal, it already shows the progress.
    let wanted = (from_stdin || arguments.ids.len() >= PROGRESS_IDS_MIN) && !io::stdout().is_terminal();
    let target = if wanted { ProgressDrawTarget::stderr() } else { ProgressDrawTarget::hidden() };
    let template = match total {
        Some(_) => "{bar:40} {pos}/{len} queried, {per_sec}, {eta} left",
        None => "{spinner} {pos} queried, {per_sec}",
    };

    let style = ProgressStyle::with_template(template).unwrap_or_else(|_| ProgressStyle::default_bar());
    ProgressBar::with_draw_target(total, target).with_style(style)
}

/// Queries the ids with one batch request if there are enough of them and the server supports it, otherwise
/// individually.
fn query_ids(
    questioner: &StatusClient,
    ids: &[String],
    concurrency: usize,
    progress: &ProgressBar,
) -> Vec<QueryResult> {
    let together = match ids.len() {
        ..=SINGLE_QUERIES_MAX => BatchOutcome::QueryIndividually { retries: questioner.retries() },
        _ => questioner.query_batch(ids),
    };

    let outcomes = match together {
        BatchOutcome::Statuses(answers) => answers.into_iter().map(Ok).collect(),
        BatchOutcome::Failed(no_answer) => ids.iter().map(|_| Err(no_answer.clone())).collect(),
        BatchOutcome::QueryIndividually { retries } => {
            return query_individually(|id| questioner.query(id, retries), ids, concurrency, progress);
        }
    };

    progress.inc(ids.len() as u64);
    outcomes
}

/// Queries the ids individually from several threads and returns the results in the order of the ids.
fn query_individually(
    ask: impl Fn(&str) -> QueryResult + Sync,
    ids: &[String],
    concurrency: usize,
    progress: &ProgressBar,
) -> Vec<QueryResult> {
    let next = AtomicUsize::new(0);
    let outcomes = Mutex::new(Vec::with_capacity(ids.len()));
    thread::scope(|scope| {
        for _ in 0..concurrency.min(ids.len()) {
            scope.spawn(|| {
                while let Some((place, id)) = {
                    let place = next.fetch_add(1, Ordering::Relaxed);
                    ids.get(place).map(|id| (place, id))
                } {
                    let outcome = ask(id);
                    progress.inc(1);
                    outcomes.lock().unwrap_or_else(std::sync::PoisonError::into_inner).push((place, outcome));
                }
            });
        }
    });

    let mut outcomes = outcomes.into_inner().unwrap_or_else(std::sync::PoisonError::into_inner);
    outcomes.sort_by_key(|(place, _)| *place);
    outcomes.into_iter().map(|(_, outcome)| outcome).collect()
}

struct Printer {
    json: bool,
    widths: Vec<usize>,
    header_printed: bool,
}

impl Printer {
    fn print(&mut self, ids: &[String], outcomes: &[QueryResult]) -> Result<(), Failure> {
        if self.json {
            let lines: Vec<String> =
                ids.iter().zip(outcomes).map(|(id, outcome)| as_json(id, outcome).to_string()).collect();
            return output::json(lines.join("\n"));
        }

        let rows: Vec<Vec<String>> = ids.iter().zip(outcomes).map(|(id, outcome)| as_row(id, outcome)).collect();
        let header = ["client id", "status", "node", "epoch"];
        let text = output::table(&header, &rows, &mut self.widths, !self.header_printed);
        self.header_printed = true;
        output::print(text)
    }
}

fn as_row(id: &str, outcome: &QueryResult) -> Vec<String> {
    match outcome {
        Ok(answer) => vec![
            id.to_owned(),
            if answer.online { "online" } else { "offline" }.to_owned(),
            answer.node.clone().unwrap_or_else(|| "-".to_owned()),
            answer.epoch.map_or_else(|| "-".to_owned(), |epoch| epoch.to_string()),
        ],
        Err(no_answer) => vec![id.to_owned(), format!("unknown: {no_answer}")],
    }
}

fn as_json(id: &str, outcome: &QueryResult) -> serde_json::Value {
    match outcome {
        Ok(answer) => json!({
            "client_id": id,
            "online": answer.online,
            "node": answer.node,
            "epoch": answer.epoch,
            "partition": answer.partition,
            "index": answer.index,
        }),
        Err(no_answer) => json!({
            "client_id": id,
            "online": null,
            "error": no_answer.to_string(),
            "status": no_answer.status(),
            "code": no_answer.code(),
        }),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The status column for these lines, and the warnings, where only `V1` and `a,b ` are known.
    fn rows(lines: &[&str]) -> (Vec<String>, Vec<String>) {
        let answer = |id: &String| {
            let online = ["V1", "a,b "].contains(&id.as_str());
            Ok(ClientStatus { online, node: None, epoch: online.then_some(1), partition: None, index: None })
        };

        let batch = (1..).zip(lines).map(|(number, line)| (Some(number), (*line).to_owned())).collect();
        let mut warnings = Vec::new();
        let (ids, outcomes) = resolve(batch, |ids| ids.iter().map(answer).collect(), |warning| warnings.push(warning));
        (ids.iter().zip(&outcomes).map(|(id, outcome)| as_row(id, outcome)[..2].join("=")).collect(), warnings)
    }

    #[test]
    fn a_list_from_a_spreadsheet_gives_the_rows_of_a_clean_list() {
        let (found, warnings) = rows(&["client_id", "V1 ", ";;", "\"V2\"", "\"V1\";"]);
        assert_eq!(found, rows(&["V1", "V2", "V1"]).0);
        assert_eq!(warnings, ["line 1 (\"client_id\") is skipped as a column heading"]);
    }

    #[test]
    fn a_line_with_columns_is_named_unless_it_is_a_known_id() {
        let (found, _) = rows(&["a,b ", "V1;hall 2"]);
        assert_eq!(found[0], "a,b =online");
        assert!(found[1].starts_with("V1;hall 2=unknown: line 2 has several columns"), "{found:?}");
    }
}
