//! `rollcall bench suite`: starts Rollcall and the other brokers that are installed, measures them in interleaved
//! rounds, and prints the table of `docs/benchmarks.md`.

mod cases;
mod deployment;
mod generator;
mod measure;
mod peers;
mod processes;
mod subjects;
mod table;
mod users;

use crate::{arguments::BenchSuiteArguments, runtime};
use cases::{Case, Layout};
use measure::Measurer;
use processes::Processes;
use rollcall_terminal::{failure::Failure, output};
use std::{future::poll_fn, path::Path, task::Poll};
use subjects::Subject;
use table::Results;
use tokio::signal::unix::{SignalKind, signal};

pub(crate) fn run(arguments: &BenchSuiteArguments) -> Result<(), Failure> {
    let program = std::env::current_exe().map_err(|error| Failure::io("cannot find this program", &error))?;
    let subjects = Subject::find_all(&program, arguments)?;
    let mut cases = cases::all(&arguments.nodes);
    if let Some(text) = arguments.only.iter().find(|text| !cases.iter().any(|case| case.name.contains(*text))) {
        let names: Vec<&str> = cases.iter().map(|case| case.name.as_str()).collect();
        return Err(Failure::new(format!("--only {text:?} matches none of the cases: {}", names.join("; "))));
    }

    cases.retain(|case| arguments.only.is_empty() || arguments.only.iter().any(|text| case.name.contains(text)));
    let parent = arguments.data_dir.clone().unwrap_or_else(std::env::temp_dir);

    // Fails early if the directory is not writable.
    drop(Processes::new(&parent)?);

    let measurer = Measurer { program, duration_s: arguments.duration_s };
    let mut results = Results::default();

    // A signal drops the rounds, which stops the servers and deletes their files.
    let is_complete = runtime::run(1, async {
        tokio::select! {
            biased;
            () = stop_signal() => Ok(false),
            () = run_rounds(arguments.rounds, &parent, &subjects, &cases, &measurer, &mut results) => Ok(true),
        }
    })?;

    let names: Vec<&str> = subjects.iter().map(Subject::name).collect();
    output::print(results.to_markdown(&cases, &names))?;

    match (is_complete, results.failures_of(subjects::THIS_PROGRAM)) {
        (false, _) => Err(Failure::new("interrupted; the table has only the finished measurements")),
        (true, 0) => Ok(()),
        (true, failures) => Err(Failure::new(format!("failed measurements of Rollcall: {failures}"))),
    }
}

async fn stop_signal() {
    let kinds = [SignalKind::interrupt(), SignalKind::terminate(), SignalKind::hangup()];
    let mut signals: Vec<_> = kinds.into_iter().filter_map(|kind| signal(kind).ok()).collect();
    poll_fn(|context| match signals.iter_mut().any(|signal| signal.poll_recv(context).is_ready()) {
        true => Poll::Ready(()),
        false => Poll::Pending,
    })
    .await;
}

/// Only one subject runs at a time, because even an idle cluster uses CPU time.
async fn run_rounds(
    rounds: u32,
    parent: &Path,
    subjects: &[Subject],
    cases: &[Case],
    measurer: &Measurer,
    results: &mut Results,
) {
    for round in 1..=rounds {
        for same_layout in cases.chunk_by(|one, next| one.layout == next.layout) {
            for subject in subjects {
                let cases: Vec<&Case> = same_layout.iter().filter(|case| subject.takes_part_in(case)).collect();
                let Some(layout) = cases.first().map(|case| case.layout) else { continue };
                output::print_stderr(format_args!("round {round} of {rounds}: {}, {layout}", subject.name()));
                run_cases(parent, (subject, layout), &cases, measurer, results).await;
            }
        }
    }
}

async fn run_cases(
    parent: &Path,
    (subject, layout): (&Subject, Layout),
    cases: &[&Case],
    measurer: &Measurer,
    results: &mut Results,
) {
    let mut deployment = subject.start(layout, parent).await;
    for case in cases {
        let sample = match &mut deployment {
            Ok(deployment) => measurer.measure(deployment, case).await,
            Err(failure) => Err(Failure::from_messages(failure.messages().to_vec())),
        };

        if let Err(failure) = &sample {
            output::print_stderr(format_args!("{}: {}: {}", subject.name(), case.name, failure.messages().join("; ")));
        }

        results.record(case, subject.name(), sample.ok());
    }
}
