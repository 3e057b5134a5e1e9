//! `cargo xtask campaign`: runs all bug-finding tools in sequence, for a chosen time.
//!
//! Each tool is an xtask subcommand whose output goes to a log file. A failing tool does not stop the others. The
//! report is rewritten after each tool, so it is available even if the run is interrupted.

use crate::step;
use std::fmt::Write as _;
use std::fs::File;
use std::io;
use std::path::{Path, PathBuf};
use std::process::{Command, ExitCode, Stdio};
use std::time::{Duration, Instant};

/// Each run of `cargo xtask campaign` writes its report and logs to a subdirectory of this directory.
const OUTPUT_DIR: &str = "target/campaign";
/// Number of final log lines that the report shows for a bug-finding tool that failed.
const FAILURE_TAIL_LINES: usize = 30;

/// Each pass through the bug-finding tools takes the Unix time in seconds times this factor as its first random seed,
/// so that different passes do not use the same seeds.
const SEEDS_PER_SECOND: u64 = 1_000_000;

/// The name and the xtask arguments of each bug-finding tool. Randomized tools use new seeds in each pass through this
/// list; `SEED` is replaced with the first seed of the pass.
const PARTS: [(&str, &[&str]); 45] = [
    ("proof", &["verify"]),
    ("rules", &["simulate", "--seeds", "500", "--first", "SEED"]),
    ("messages", &["simulate", "--fleet", "--seeds", "200", "--first", "SEED"]),
    ("raft", &["raft-simulate", "--seeds", "500", "--first", "SEED"]),
    ("model", &["model", "--seeds", "20", "--first", "SEED"]),
    ("model-6", &["model", "--nodes", "6", "--seeds", "5", "--first", "SEED"]),
    ("imports", &["imports", "--seeds", "100", "--first", "SEED"]),
    ("properties", &["properties"]),
    ("malformed", &["fuzz", "--seconds", "120"]),
    ("chaos", &["chaos"]),
    ("chaos-9", &["chaos", "--nodes", "9"]),
    ("mutants", &["chaos", "--mutants"]),
    ("chart", &["chart"]),
    ("console", &["console"]),
    ("openapi", &["openapi"]),
    ("upgrade", &["upgrade"]),
    ("upgrade-5", &["upgrade", "--nodes", "5", "--from", "0.5.0"]),
    ("soak", &["soak"]),
    ("fleet-kill", &["fleet", "kill"]),
    ("fleet-kill-9", &["fleet", "kill", "--nodes", "9", "--devices", "20000"]),
    ("fleet-bystander", &["fleet", "bystander"]),
    ("fleet-soak", &["fleet", "soak", "--minutes", "15"]),
    ("fleet-alerts", &["fleet", "alerts"]),
    ("fleet-records", &["fleet", "records"]),
    ("fleet-console", &["fleet", "console"]),
    ("fleet-calls", &["fleet", "calls"]),
    ("fleet-logins", &["fleet", "logins"]),
    ("fleet-sinks", &["fleet", "sinks"]),
    ("fleet-postgres-rows", &["fleet", "postgres-rows"]),
    ("fleet-postgres-speed", &["fleet", "postgres-speed"]),
    ("fleet-postgres-logins", &["fleet", "postgres-logins"]),
    ("fleet-status-table", &["fleet", "status-table"]),
    ("fleet-status-damage", &["fleet", "status-damage"]),
    ("fleet-status-cost", &["fleet", "status-cost"]),
    ("fleet-apply", &["fleet", "apply"]),
    ("capacity", &["capacity", "3", "9", "--check", "2.5"]),
    ("storm", &["storm"]),
    ("outages", &["outages"]),
    ("kubernetes", &["kubernetes"]),
    ("alerts", &["alerts"]),
    ("dashboard", &["dashboard"]),
    ("proxy", &["proxy"]),
    ("containers", &["containers"]),
    ("package", &["package-drill"]),
    ("platforms", &["platforms"]),
];

struct PartResult {
    round: u32,
    name: &'static str,
    command: String,
    passed: bool,
    duration: Duration,
    log_path: PathBuf,
}

/// Runs the bug-finding tools once, and repeats them until `at_least` has elapsed. `only` selects tools by name; if it
/// is empty, all tools run.
pub(crate) fn run(at_least: Duration, only: &[String]) -> ExitCode {
    let parts: Vec<_> = PARTS.iter().filter(|(name, _)| only.is_empty() || only.iter().any(|o| o == name)).collect();
    if parts.len() < only.len() || parts.is_empty() {
        eprintln!("xtask: unknown campaign part; the valid parts are {}", PARTS.map(|(name, _)| name).join(", "));
        return ExitCode::from(2);
    }

    match run_rounds(at_least, &parts) {
        Ok(true) => ExitCode::SUCCESS,
        Ok(false) => ExitCode::FAILURE,
        Err(error) => {
            eprintln!("xtask: {OUTPUT_DIR}: {error}");
            ExitCode::FAILURE
        }
    }
}

fn run_rounds(at_least: Duration, parts: &[&(&'static str, &[&str])]) -> io::Result<bool> {
    let began = Instant::now();
    let folder = Path::new(OUTPUT_DIR).join(crate::plan::new_seed().to_string());
    std::fs::create_dir_all(&folder)?;

    let report = folder.join("report.md");
    println!("xtask: writing the campaign report to {}", report.display());

    let mut ended = Vec::new();
    for round in 1.. {
        let seed = crate::plan::new_seed().saturating_mul(SEEDS_PER_SECOND).to_string();
        for (name, arguments) in parts {
            let arguments: Vec<&str> = arguments.iter().map(|a| if *a == "SEED" { &seed } else { *a }).collect();
            let part = run_part(round, name, &arguments, &folder)?;
            let verdict = if part.passed { "passed" } else { "FAILED" };
            println!("xtask: round {round}, {name} {verdict} in {:.0} s", part.duration.as_secs_f64());
            ended.push(part);
            std::fs::write(&report, render_report(&ended))?;
        }

        if began.elapsed() >= at_least {
            break;
        }
    }

    Ok(ended.iter().all(|part| part.passed))
}

fn run_part(round: u32, name: &'static str, arguments: &[&str], folder: &Path) -> io::Result<PartResult> {
    let log_path = folder.join(format!("{round}-{name}.log"));
    let file = File::create(&log_path)?;
    let began = Instant::now();

    // Look up the binary by name: an earlier part may have rebuilt and replaced the running executable.
    let status = Command::new(step::sibling_binary("rollcall-xtask"))
        .args(arguments)
        .stdin(Stdio::null())
        .stdout(file.try_clone()?)
        .stderr(file)
        .status()?;

    let command = format!("cargo xtask {}", arguments.join(" "));
    Ok(PartResult { round, name, command, passed: status.success(), duration: began.elapsed(), log_path })
}

/// Renders the Markdown report: one table row per tool run, then the end of the log of each failed run.
fn render_report(ended: &[PartResult]) -> String {
    let failed: Vec<&PartResult> = ended.iter().filter(|part| !part.passed).collect();
    let mut text = format!("# Campaign\n\n{} parts, {} failed.\n\n", ended.len(), failed.len());
    text.push_str("| round | part | command | outcome | seconds | last words |\n|---|---|---|---|---|---|\n");

    for part in ended {
        let outcome = if part.passed { "passed" } else { "**failed**" };
        let last = last_lines(&part.log_path, 1).replace('|', "\\|");
        let PartResult { round, name, command, .. } = part;
        let seconds = part.duration.as_secs();
        let _ = writeln!(text, "| {round} | {name} | `{command}` | {outcome} | {seconds} | {last} |");
    }

    for part in failed {
        let last = last_lines(&part.log_path, FAILURE_TAIL_LINES);
        let _ = write!(
            text,
            "\n## {}, round {}\n\n{}\n\n````text\n{last}\n````\n",
            part.name,
            part.round,
            part.log_path.display()
        );
    }

    text
}

/// Returns the last `count` non-blank lines of the file.
fn last_lines(file: &Path, count: usize) -> String {
    let text = String::from_utf8_lossy(&std::fs::read(file).unwrap_or_default()).into_owned();
    let lines: Vec<&str> = text.lines().filter(|line| !line.trim().is_empty()).collect();
    lines[lines.len().saturating_sub(count)..].join("\n")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_report_lists_each_part_and_the_output_tail_of_failures() {
        let folder = std::env::temp_dir().join(format!("xtask-campaign-{}", std::process::id()));
        std::fs::create_dir(&folder).unwrap();

        let part = |name, passed, text: &str| {
            let log_path = folder.join(name);
            std::fs::write(&log_path, text).unwrap();
            let command = format!("cargo xtask {name}");
            PartResult { round: 1, name, command, passed, duration: Duration::from_secs(7), log_path }
        };

        let text = render_report(&[
            part("rules", true, "a\nno failure\n\n"),
            part("chaos", false, "first\n\nseed 3 | wrong\n"),
        ]);

        std::fs::remove_dir_all(&folder).unwrap();
        assert!(text.contains("2 parts, 1 failed."), "{text}");
        assert!(text.contains("| 1 | rules | `cargo xtask rules` | passed | 7 | no failure |"), "{text}");
        assert!(text.contains("| `cargo xtask chaos` | **failed** | 7 | seed 3 \\| wrong |"), "{text}");
        assert!(text.ends_with("````text\nfirst\nseed 3 | wrong\n````\n"), "{text}");
    }

    #[test]
    fn an_unknown_part_is_rejected() {
        assert_eq!(run(Duration::ZERO, &["chaos".to_owned(), "nothing".to_owned()]), ExitCode::from(2));
    }
}
