//! `rollcall backup --directory`: stores a backup, applies the retention, and confirms it to the cluster.

use super::directory::BackupDirectory;
use super::download::Download;
use crate::management::{Api, Method, arguments::BackupArguments};
use rollcall_terminal::{failure::Failure, output};
use std::{path::Path, thread, time::Duration};

const KEEP_DEFAULT: u16 = 7;
/// Outlasts an election, and the time that a node needs to notice an aborted download.
const RETRIES_MAX: usize = 20;
const RETRY_PAUSE: Duration = Duration::from_millis(500);

pub(super) fn run(
    api: &Api,
    start: impl Fn() -> Result<Download, Failure>,
    path: &Path,
    arguments: &BackupArguments,
) -> Result<(), Failure> {
    let directory = BackupDirectory::lock(path)?;
    let (file, backup) = directory.store(|| retry(&["409", "503"], &start))?;
    let pruned = directory.prune(&file, usize::from(arguments.keep.unwrap_or(KEEP_DEFAULT)));
    let confirm = || api.send(Method::Post, &format!("backup/{}/confirm", backup.header.id), &[], "");

    // A failure would make the scheduler repeat the backup, and each repetition would displace an older one.
    if let Err(failure) = retry(&["503"], confirm) {
        let why = failure.messages().join("; ");
        output::print_stderr(format_args!("warning: the backup is stored, but the age metric was not reset: {why}"));
    }

    let sentence = format!("{}: {}", file.display(), backup.summary());
    output::print_result(arguments.api.json, &backup.to_json(Some(&file)), sentence).and(pruned)
}

fn retry<T>(statuses: &[&str], call: impl Fn() -> Result<T, Failure>) -> Result<T, Failure> {
    let is_temporary = |message: &String| statuses.iter().any(|status| message.starts_with(*status));
    for _ in 0..RETRIES_MAX {
        match call() {
            #[allow(clippy::disallowed_methods, reason = "nothing signals that the node accepts requests again")]
            Err(failure) if failure.messages().iter().any(is_temporary) => thread::sleep(RETRY_PAUSE),
            result => return result,
        }
    }

    call()
}
