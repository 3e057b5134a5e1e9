//! `rollcall backup` and `rollcall restore`. A backup is verified during the download, and again before it is uploaded.

mod directory;
mod download;
mod from_data;
mod scheduled;
mod starting;

pub use from_data::Salvage;

use super::{
    Api,
    arguments::{BackupArguments, RestoreArguments},
    received::Received,
};
use crate::partial_file::PartialFile;
use download::Download;
use indicatif::{ProgressBar, ProgressDrawTarget, ProgressStyle};
use rollcall_api_model::Restored;
use rollcall_backup::{BackupHeader, BackupPart, BackupReader};
use rollcall_terminal::{failure::Failure, output};
use serde_json::{Value, json};
use std::{
    fs::File,
    io::{self, Read, Write},
    path::Path,
    time::Duration,
};
use ureq::SendBody;

/// How long a download waits for data from a node that responds to other requests. A node that makes no progress
/// aborts the download itself.
const DOWNLOAD_IDLE_TIMEOUT: Duration = Duration::from_secs(20 * 60);
/// How long the restore of a small file waits for the response. It is long enough for an election, the loss of a node,
/// and the wait for all nodes to stop serving.
const RESTORE_TIMEOUT_MIN: Duration = Duration::from_secs(120);
/// A restore waits one more second for each this many bytes of the file.
const RESTORE_BYTES_PER_SECOND: u64 = 256 * 1024;
const READ_BUFFER_BYTES: usize = 256 * 1024;
/// The file name that means standard output.
const STDOUT: &str = "-";
const READ_FAILED: &str = "cannot read the rest of the backup";

/// Writes a backup to a file or to standard output. `salvage` is used only for `--from-data`.
pub fn backup(arguments: &BackupArguments, salvage: Salvage) -> Result<(), Failure> {
    if !arguments.from_data.is_empty() {
        return from_data::run(arguments, salvage);
    }

    download(arguments).map_err(explain_aborted_download)
}

/// A node aborts the download if a single group has no quorum, and cannot send a reason then.
fn explain_aborted_download(failure: Failure) -> Failure {
    if !failure.messages().iter().any(|message| message.starts_with(READ_FAILED)) {
        return failure;
    }

    let hint = "a Raft group may have no quorum; check `rollcall nodes`. If a majority of its replicas is permanently \
                lost, stop the other nodes and run `rollcall backup --from-data` on their data directories";
    Failure::from_messages([failure.messages(), &[hint.to_owned()]].concat())
}

fn download(arguments: &BackupArguments) -> Result<(), Failure> {
    let api = Api::streaming(&arguments.api, DOWNLOAD_IDLE_TIMEOUT)?;
    let probe = Api::new(&arguments.api)?;
    if let Some(directory) = &arguments.directory {
        return scheduled::run(&probe, || Download::start(&api, &probe), directory, arguments);
    }

    let failed =
        |failure: Failure| Failure::from_messages([failure.messages(), &["no backup was made".to_owned()]].concat());
    let source = || Download::start(&api, &probe).map_err(failed);
    if arguments.output == Path::new(STDOUT) {
        let checked = copy_and_verify(&mut source()?, &mut io::stdout().lock())?;
        // The summary goes to standard error, because standard output carries the backup.
        match arguments.api.json {
            true => output::print_stderr(checked.to_json(None)),
            false => output::print_stderr(checked.summary()),
        }
        return Ok(());
    }

    let path = &arguments.output;
    let checked =
        create_output(path, arguments.force)?.write_and_commit(|file| copy_and_verify(&mut source()?, file))?;
    let sentence = format!("{}: {}", path.display(), checked.summary());
    output::print_result(arguments.api.json, &checked.to_json(Some(path)), sentence)
}

fn create_output(path: &Path, may_overwrite: bool) -> Result<PartialFile<'_>, Failure> {
    if path.exists() && !may_overwrite {
        return Err(Failure::new(format!("{} already exists; use --force to overwrite it", path.display())));
    }

    PartialFile::create_beside(path)
}

/// The header and size of a complete backup.
struct VerifiedBackup {
    header: BackupHeader,
    bytes: u64,
}

impl VerifiedBackup {
    fn summary(&self) -> String {
        let BackupHeader { id, partitions, cluster_name, .. } = &self.header;
        format!("backup {id} of cluster {cluster_name:?}, {partitions} partitions, {} bytes", self.bytes)
    }

    fn to_json(&self, file: Option<&Path>) -> Value {
        json!({
            "file": file.map(Path::to_string_lossy),
            "backup": self.header.id.to_string(),
            "cluster": self.header.cluster_name,
            "partitions": self.header.partitions,
            "bytes": self.bytes,
        })
    }
}

/// Copies a backup and verifies all of its content.
fn copy_and_verify(from: &mut impl Read, to: &mut impl Write) -> Result<VerifiedBackup, Failure> {
    let progress = progress_bar(0, "{bar:40} {pos}/{len} groups  {msg}");
    let mut reader = BackupReader::default();
    let mut header = None;
    let mut bytes = 0_u64;

    let mut piece = vec![0; READ_BUFFER_BYTES];
    loop {
        let read = match from.read(&mut piece) {
            Ok(0) => break,
            Ok(read) => read,
            Err(error) if error.kind() == io::ErrorKind::Interrupted => continue,
            Err(error) => return Err(Failure::io(READ_FAILED, &error)),
        };
        bytes += read as u64;
        reader.push(&piece[..read]);

        while let Some(part) = reader.next_part().map_err(|error| Failure::new(error.to_string()))? {
            match part {
                BackupPart::Header(decoded) => {
                    progress.set_length(u64::from(decoded.group_count()));
                    header = Some(decoded);
                }
                BackupPart::Group { .. } => progress.inc(1),
                BackupPart::Sessions { .. } | BackupPart::End => {}
            }
        }

        progress.set_message(format!("{} KiB", bytes / 1024));
        to.write_all(&piece[..read]).map_err(|error| Failure::io("cannot write the backup", &error))?;
    }

    progress.finish_and_clear();
    reader.finish().map_err(|error| Failure::new(error.to_string()))?;

    let header = header.ok_or_else(|| Failure::new("the backup has no header"))?;
    Ok(VerifiedBackup { header, bytes })
}

/// Verifies a backup and restores it into an empty cluster.
pub fn restore(arguments: &RestoreArguments) -> Result<(), Failure> {
    let path = &arguments.file;
    let open = || File::open(path).map_err(|error| Failure::io(format!("cannot read {}", path.display()), &error));
    let checked = copy_and_verify(&mut open()?, &mut io::sink()).map_err(|failure| {
        Failure::from_messages(failure.messages().iter().map(|why| format!("{}: {why}", path.display())).collect())
    })?;

    if arguments.check {
        let sentence = format!("{}: {}, verified", path.display(), checked.summary());
        return output::print_result(arguments.api.json, &checked.to_json(Some(path)), sentence);
    }

    let api = Api::streaming(&arguments.api, restore_timeout(checked.bytes))?;
    starting::wait_for_node(&api);

    let target = if arguments.disable_integrations { "backup?disable_integrations=true" } else { "backup" };
    let progress = progress_bar(checked.bytes, "{bar:40} {bytes}/{total_bytes}  restoring");
    let body = progress.wrap_read(open()?);
    let answer = api.post_file(target, checked.bytes, SendBody::from_owned_reader(body));
    progress.finish_and_clear();

    let restored: Received<Restored> = serde_json::from_slice(&answer?)
        .map_err(|_| Failure::new("unexpected response; check that --url is a node's admin address"))?;
    let Restored {
        backup,
        cluster,
        accounts,
        clients,
        messages,
        sessions,
        queued_messages,
        device_identities,
        warnings,
    } = &restored.body;

    let identities =
        if *device_identities > 0 { format!(", {device_identities} device identities") } else { String::new() };
    let disabled = if arguments.disable_integrations { " Its sinks and sources are disabled." } else { "" };
    let users = match accounts {
        0 => "The backup has no users, so the cluster keeps its administrators.",
        _ => "The cluster now has the users from the backup.",
    };

    let mut sentence = format!(
        "restored backup {backup} of cluster {cluster:?}: {accounts} users, policies and records, {clients} clients \
         (all offline), {messages} retained messages, {sessions} sessions with {queued_messages} queued messages{identities}\n\
         {users}{disabled}"
    );

    sentence.extend(warnings.iter().map(|warning| format!("\nwarning: {warning}")));
    output::print_result(arguments.api.json, &restored.json, sentence)
}

/// The node restores a state only once it has all of it, so most of the work can follow the end of the upload.
fn restore_timeout(file_bytes: u64) -> Duration {
    RESTORE_TIMEOUT_MIN + Duration::from_secs(file_bytes / RESTORE_BYTES_PER_SECOND)
}

/// Creates a progress bar that is drawn only if standard error is a terminal.
fn progress_bar(total: u64, template: &str) -> ProgressBar {
    let style = ProgressStyle::with_template(template).unwrap_or_else(|_| ProgressStyle::default_bar());
    ProgressBar::with_draw_target(Some(total), ProgressDrawTarget::stderr()).with_style(style)
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;

    #[test]
    fn the_restore_timeout_grows_with_the_file() {
        assert_eq!(restore_timeout(1000).as_secs(), 120);
        assert_eq!(restore_timeout(8 << 30).as_secs(), 120 + 32_768);
    }

    #[test]
    fn an_incomplete_backup_is_not_saved() {
        let refused = |bytes: &[u8]| match copy_and_verify(&mut &bytes[..], &mut io::sink()) {
            Ok(_) => panic!("copied"),
            Err(failure) => failure.messages().join(" "),
        };
        assert_eq!(refused(b"{}"), "the file is not a Rollcall backup");
        assert!(refused(b"rollcall backup\n\x01").contains("is truncated"));
    }
}
