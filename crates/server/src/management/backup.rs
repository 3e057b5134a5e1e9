//! `rollcall backup` and `rollcall restore`. A backup is verified during the download, and again before it is uploaded.

use super::{
    Api,
    arguments::{BackupArguments, RestoreArguments},
};
use crate::web_client;
use indicatif::{ProgressBar, ProgressDrawTarget, ProgressStyle};
use rollcall_node::backup_file::{BackupHead, BackupReader, Part};
use rollcall_terminal::{failure::Failure, output};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use std::{
    fs::{self, File, OpenOptions},
    io::{self, Read, Write},
    os::unix::fs::OpenOptionsExt,
    path::{Path, PathBuf},
    time::Duration,
};
use ureq::SendBody;

/// How long a node may send no data. It covers an election, the loss of a node, and the time that a restore waits for
/// all nodes to stop serving.
const SILENCE_MAX: Duration = Duration::from_secs(120);
const PIECE_BYTES: usize = 256 * 1024;
/// The file name that means standard output.
const STDOUT: &str = "-";
/// Only the owner may read a backup, because its password hashes allow offline guessing.
const MODE: u32 = 0o600;

/// Downloads a backup to a file or to standard output.
pub(crate) fn backup(arguments: &BackupArguments) -> Result<(), Failure> {
    let api = Api::with_agent(&arguments.api, web_client::streaming(&arguments.api.url, SILENCE_MAX)?)?;
    let source = |api: &Api| Ok::<_, Failure>(api.stream("backup")?.into_with_config().limit(u64::MAX).reader());
    if arguments.output == Path::new(STDOUT) {
        let checked = copy(&mut source(&api)?, &mut io::stdout().lock())?;
        // The summary goes to standard error, because standard output carries the backup.
        match arguments.api.json {
            true => output::complain(checked.object(None)),
            false => output::complain(checked.summary()),
        }
        return Ok(());
    }
    let path = &arguments.output;
    if path.exists() && !arguments.force {
        return Err(Failure::new(format!("{} already exists; use --force to overwrite it", path.display())));
    }
    let checked = Unfinished::beside(path)?.filled(|file| copy(&mut source(&api)?, file))?;
    let sentence = format!("{}: {}", path.display(), checked.summary());
    output::done(arguments.api.json, &checked.object(Some(path)), sentence)
}

/// An output file that has a temporary name until it is complete and synced.
struct Unfinished<'p> {
    path: &'p Path,
    part: PathBuf,
    file: File,
}

impl<'p> Unfinished<'p> {
    fn beside(path: &'p Path) -> Result<Self, Failure> {
        let name = path.file_name().ok_or_else(|| Failure::new(format!("{} is not a file name", path.display())))?;
        let part = path.with_file_name(format!(".{}.{}.part", name.to_string_lossy(), std::process::id()));
        let file = OpenOptions::new().write(true).create_new(true).mode(MODE).open(&part);
        let file = file.map_err(|error| Failure::io(format!("cannot write {}", part.display()), &error))?;
        Ok(Unfinished { path, part, file })
    }

    /// Writes the file with `fill` and gives it its final name. Removes the temporary file on failure.
    fn filled<T>(mut self, fill: impl FnOnce(&mut File) -> Result<T, Failure>) -> Result<T, Failure> {
        let done = fill(&mut self.file).and_then(|filled| self.named().map(|()| filled));
        if done.is_err() {
            let _gone = fs::remove_file(&self.part);
        }
        done
    }

    fn named(&self) -> Result<(), Failure> {
        let folder = self.path.parent().filter(|folder| !folder.as_os_str().is_empty()).unwrap_or(Path::new("."));
        let named = self.file.sync_all();
        let named = named.and_then(|()| fs::rename(&self.part, self.path));
        named
            .and_then(|()| File::open(folder)?.sync_all())
            .map_err(|error| Failure::io(format!("cannot write {}", self.path.display()), &error))
    }
}

/// The header and size of a backup that was read and verified completely.
struct Checked {
    head: BackupHead,
    bytes: u64,
}

impl Checked {
    fn summary(&self) -> String {
        let BackupHead { id, partitions, cluster_name, .. } = &self.head;
        format!("backup {id} of cluster {cluster_name:?}, {partitions} partitions, {} bytes", self.bytes)
    }

    fn object(&self, file: Option<&Path>) -> Value {
        json!({
            "file": file.map(Path::to_string_lossy),
            "backup": self.head.id.to_string(),
            "cluster": self.head.cluster_name,
            "partitions": self.head.partitions,
            "bytes": self.bytes,
        })
    }
}

/// Copies a backup and verifies all of its content.
fn copy(from: &mut impl Read, to: &mut impl Write) -> Result<Checked, Failure> {
    let progress = bar(0, "{bar:40} {pos}/{len} groups  {msg}");
    let mut reader = BackupReader::default();
    let mut head = None;
    let mut bytes = 0_u64;
    let mut piece = vec![0; PIECE_BYTES];
    loop {
        let read = match from.read(&mut piece) {
            Ok(0) => break,
            Ok(read) => read,
            Err(error) if error.kind() == io::ErrorKind::Interrupted => continue,
            Err(error) => return Err(Failure::io("cannot read the rest of the backup", &error)),
        };
        bytes += read as u64;
        reader.push(&piece[..read]);
        while let Some(part) = reader.part().map_err(|error| Failure::new(error.to_string()))? {
            match part {
                Part::Head(decoded) => {
                    progress.set_length(u64::from(decoded.groups()));
                    head = Some(decoded);
                }
                Part::Group { .. } => progress.inc(1),
                Part::Sessions { .. } | Part::End => {}
            }
        }
        progress.set_message(format!("{} KiB", bytes / 1024));
        to.write_all(&piece[..read]).map_err(|error| Failure::io("cannot write the backup", &error))?;
    }
    progress.finish_and_clear();
    reader.finish().map_err(|error| Failure::new(error.to_string()))?;
    let head = head.ok_or_else(|| Failure::new("the backup has no header"))?;
    Ok(Checked { head, bytes })
}

#[derive(Serialize, Deserialize)]
struct Restored {
    backup: String,
    cluster: String,
    accounts: u64,
    clients: u64,
    messages: u64,
    /// Older releases omit this field.
    #[serde(default)]
    sessions: u64,
    #[serde(default)]
    queued_messages: u64,
}

/// Verifies a backup and restores it into an empty cluster.
pub(crate) fn restore(arguments: &RestoreArguments) -> Result<(), Failure> {
    let path = &arguments.file;
    let open = || File::open(path).map_err(|error| Failure::io(format!("cannot read {}", path.display()), &error));
    let checked = copy(&mut open()?, &mut io::sink()).map_err(|failure| {
        Failure::of(failure.sentences().iter().map(|why| format!("{}: {why}", path.display())).collect())
    })?;
    if arguments.check {
        let sentence = format!("{}: {}, verified", path.display(), checked.summary());
        return output::done(arguments.api.json, &checked.object(Some(path)), sentence);
    }
    let api = Api::with_agent(&arguments.api, web_client::streaming(&arguments.api.url, SILENCE_MAX)?)?;
    let progress = bar(checked.bytes, "{bar:40} {bytes}/{total_bytes}  restoring");
    let body = progress.wrap_read(open()?);
    let answer = api.post_file("backup", checked.bytes, SendBody::from_owned_reader(body));
    progress.finish_and_clear();
    let restored: Restored = serde_json::from_slice(&answer?)
        .map_err(|_| Failure::new("unexpected response; check that --url is a node's admin address"))?;
    let Restored { backup, cluster, accounts, clients, messages, sessions, queued_messages } = &restored;
    let sentence = format!(
        "restored backup {backup} of cluster {cluster:?}: {accounts} users, policies and records, {clients} clients \
         (all offline), {messages} retained messages, {sessions} sessions with {queued_messages} queued messages\n\
         The cluster now has the users from the backup."
    );
    output::done(arguments.api.json, &json!(restored), sentence)
}

/// Creates a progress bar that is drawn only if standard error is a terminal.
fn bar(total: u64, template: &str) -> ProgressBar {
    let style = ProgressStyle::with_template(template).unwrap_or_else(|_| ProgressStyle::default_bar());
    ProgressBar::with_draw_target(Some(total), ProgressDrawTarget::stderr()).with_style(style)
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;
    use std::os::unix::fs::PermissionsExt;

    #[test]
    fn a_file_gets_its_name_when_it_is_whole_and_nobody_else_may_read_it() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("a.backup");
        let failed: Result<(), Failure> = Unfinished::beside(&path).unwrap().filled(|file| {
            file.write_all(b"half").unwrap();
            Err(Failure::new("cut"))
        });
        assert!(failed.is_err() && fs::read_dir(folder.path()).unwrap().next().is_none());
        Unfinished::beside(&path)
            .unwrap()
            .filled(|file| file.write_all(b"x").map_err(|e| Failure::io("", &e)))
            .unwrap();
        assert_eq!(fs::read(&path).unwrap(), b"x");
        assert_eq!(fs::metadata(&path).unwrap().permissions().mode() & 0o777, MODE);
        assert_eq!(fs::read_dir(folder.path()).unwrap().count(), 1);
    }

    #[test]
    fn what_is_no_whole_backup_is_not_copied_as_one() {
        let refused = |bytes: &[u8]| match copy(&mut &bytes[..], &mut io::sink()) {
            Ok(_) => panic!("copied"),
            Err(failure) => failure.sentences().join(" "),
        };
        assert_eq!(refused(b"{}"), "the file is not a Rollcall backup");
        assert!(refused(b"rollcall backup\n\x01").contains("is truncated"));
    }
}
