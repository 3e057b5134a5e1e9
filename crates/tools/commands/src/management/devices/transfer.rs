//! Implements `rollcall devices import` and `rollcall devices export`.

use super::{
    file::{Upload, is_json_lines},
    properties::Omissions,
    sheet::{self, NodeImport},
};
use crate::{
    list_option,
    management::{Api, arguments::ManagementArguments, received::Received},
    partial_file::PartialFile,
};
use clap::{Args, ValueEnum};
use indicatif::ProgressBar;
use rollcall_api_model::Imported;
use rollcall_import::sheet::{Sheet, SheetOptions, UnknownColumns};
use rollcall_terminal::{failure::Failure, output};
use rollcall_text_files::decode_text;
use serde_json::json;
use std::{
    fs::File,
    io::{self, BufRead as _, BufReader, BufWriter, Read, Write},
    path::{Path, PathBuf},
    time::Duration,
};
use ureq::SendBody;

/// How long a transfer waits for the node. It is long enough for an election.
const IDLE_TIMEOUT: Duration = Duration::from_secs(120);
/// A file is checked in memory before it is uploaded.
const FILE_BYTES_MAX: u64 = 2 << 30;
/// The file name that means standard input or output.
const STANDARD_STREAM: &str = "-";

#[derive(Args, Debug)]
pub struct ImportArguments {
    /// The file, or `-` for standard input.
    #[arg(value_name = "FILE")]
    file: PathBuf,
    /// Give all rows the label `fleet=NAME`, and create a fleet that selects it.
    #[arg(long, value_name = "NAME")]
    fleet: Option<String>,
    /// Columns to keep as labels, by name or as #NUMBER. "Site name" becomes the label `site_name`.
    #[arg(long, value_name = "COLUMNS", value_delimiter = ',', value_parser = list_option::item)]
    label: Vec<String>,
    /// Columns to ignore, by name or as #NUMBER.
    #[arg(long, value_name = "COLUMNS", value_delimiter = ',', value_parser = list_option::item)]
    skip: Vec<String>,
    /// What becomes of all other unknown columns. A column that may hold secrets becomes a label only with `--label`.
    #[arg(long, value_name = "CHOICE")]
    unknown_columns: Option<Choice>,
    /// Create users again that were deleted.
    #[arg(long)]
    recreate_users: bool,
    /// Confirm that other users lose their persistent sessions with these client ids.
    #[arg(long)]
    replace_sessions: bool,
    /// Only check the file, show what each column becomes, and compare its properties with the stored ones.
    #[arg(long)]
    dry_run: bool,
    /// Generate no keys, to label devices that log in with a password or a certificate. Stored keys stay.
    #[arg(long)]
    keyless: bool,
    /// Keep the stored properties that a row omits.
    #[arg(long)]
    merge: bool,
    #[command(flatten)]
    api: ManagementArguments,
}

#[derive(Clone, Copy, Debug, ValueEnum)]
enum Choice {
    Label,
    Skip,
}

impl ImportArguments {
    fn options(&self) -> SheetOptions {
        SheetOptions {
            labels: self.label.clone(),
            skip: self.skip.clone(),
            unknown: self.unknown_columns.map(|choice| match choice {
                Choice::Label => UnknownColumns::Label,
                Choice::Skip => UnknownColumns::Skip,
            }),
            fleet: self.fleet.clone(),
            keyless: self.keyless,
            merge: self.merge,
            rows_max: None,
        }
    }
}

#[derive(Args, Debug)]
pub struct ExportArguments {
    /// The file, which only its owner can read, or `-` for standard output.
    #[arg(value_name = "FILE")]
    file: PathBuf,
    /// Overwrite the file if it exists.
    #[arg(long)]
    force: bool,
    #[command(flatten)]
    api: ManagementArguments,
}

pub(super) fn print_warnings(warnings: &[String]) {
    for warning in warnings {
        output::print_stderr(format_args!("warning: {}", output::printable(warning)));
    }
}

fn streaming_api(arguments: &ManagementArguments) -> Result<Api, Failure> {
    Api::streaming(arguments, IDLE_TIMEOUT)
}

pub(in crate::management) fn read_file(path: &Path) -> Result<Vec<u8>, Failure> {
    let name = path.display();
    let mut bytes = Vec::new();
    let mut read = |file: &mut dyn Read| file.take(FILE_BYTES_MAX + 1).read_to_end(&mut bytes);
    let size = match path == Path::new(STANDARD_STREAM) {
        true => read(&mut io::stdin()),
        false => File::open(path).and_then(|mut file| read(&mut file)),
    };

    if size.map_err(|error| Failure::io(format_args!("cannot read {name}"), &error))? as u64 > FILE_BYTES_MAX {
        return Err(Failure::new(format!("{name} is larger than 2 GiB; split it")));
    }

    Ok(bytes)
}

/// Only a merge depends on the stored identities. A dry run must also work without a cluster.
fn check_properties(upload: &Upload, api: Result<Api, Failure>, merge: bool) -> Result<(), Failure> {
    match api.and_then(|api| Omissions::read(upload, &api)) {
        Ok(omissions) => {
            print_warnings(&omissions.departures.warnings());
            if merge {
                return omissions.check_merge();
            }

            print_warnings(omissions.warning().as_slice());
        }
        Err(failure) if merge => return Err(failure),
        Err(failure) => {
            let cause = failure.messages().join("; ");
            print_warnings(&[format!("cannot check whether the file removes stored properties: {cause}")]);
        }
    }

    Ok(())
}

/// A node's own error says how far the import got, but a broken connection cannot.
fn with_advice(failure: Failure, sent_bytes: u64) -> Failure {
    let is_broken = matches!(failure.messages(), [message] if message.starts_with("request to"));
    if !is_broken || sent_bytes == 0 {
        return failure;
    }

    let advice = "if the node stopped during the import, a part of the file may be stored; importing it again is safe";
    Failure::from_messages([failure.messages(), &[advice.to_owned()]].concat())
}

pub(crate) fn import(arguments: &ImportArguments) -> Result<(), Failure> {
    let bytes = read_file(&arguments.file)?;
    let file_name = &arguments.file.display().to_string();
    let options = &arguments.options();

    if let Some(text) = decode_text(&bytes).ok().filter(|text| is_json_lines(text)) {
        if options.fleet.is_some() || !options.labels.is_empty() || !options.skip.is_empty() {
            return Err(Failure::new(format!("{file_name} is JSON Lines, but --fleet, --label and --skip need CSV")));
        }

        let upload = Upload::from_json_lines(&text, options).map_err(|errors| sheet::rejection(file_name, errors))?;
        return import_identities(arguments, &upload);
    }

    let Sheet { columns, rows, errors, warnings, has_logins, .. } = Sheet::read(&bytes, options);
    if has_logins || (options.fleet.is_some() && !columns.is_empty()) {
        let api = streaming_api(&arguments.api)?;
        let import = NodeImport {
            api,
            file_name,
            bytes: &bytes,
            options,
            recreate_users: arguments.recreate_users,
            replace_sessions: arguments.replace_sessions,
            as_json: arguments.api.json,
        };
        return import.run(arguments.dry_run);
    }

    sheet::review(file_name, &columns, &errors.to_errors(), arguments.dry_run)?;
    print_warnings(&warnings);
    import_identities(arguments, &Upload::from_rows(rows).map_err(Failure::new)?)
}

/// Streams identities alone, which has no limit on their number.
fn import_identities(arguments: &ImportArguments, upload: &Upload) -> Result<(), Failure> {
    let as_json = arguments.api.json;
    if arguments.dry_run {
        if upload.has_properties {
            check_properties(upload, Api::new(&arguments.api), arguments.merge)?;
        }

        let count = upload.count();
        if upload.generating > 0 {
            print_warnings(&[format!(
                "{} of {count} identities would get random keys if they are new. With the authenticator device_secret, \
                 keys reserve the client id; to only label devices, use --keyless",
                upload.generating
            )]);
        }

        return output::print_result(as_json, &json!({ "valid": count }), format_args!("{count} identities are valid"));
    }

    let api = streaming_api(&arguments.api)?;
    if upload.has_properties {
        check_properties(upload, Ok(api.clone()), arguments.merge)?;
    }

    let bytes = upload.body.len() as u64;

    // The bar is hidden unless standard error is a terminal.
    let progress = ProgressBar::new(bytes);
    let mut body = progress.wrap_read(&upload.body[..]);
    let query = if arguments.replace_sessions { sheet::REPLACE_SESSIONS } else { "" };
    let response = api.post_file(&format!("device-identities?{query}"), bytes, SendBody::from_reader(&mut body));
    let response = response.map_err(|failure| with_advice(failure, progress.position()));
    progress.finish_and_clear();

    let totals: Received<Imported> =
        serde_json::from_slice(&response?).map_err(|_| Failure::new("the response is not JSON"))?;
    print_warnings(&totals.body.warnings);
    output::print_result(as_json, &totals.json, sheet::counts(&totals.body))
}

pub(super) fn export(arguments: &ExportArguments) -> Result<(), Failure> {
    let api = streaming_api(&arguments.api)?;
    let path = &arguments.file;
    let download = |to: &mut dyn Write| {
        let lines = api.stream("device-keys")?.into_with_config().limit(u64::MAX).reader();
        copy_lines(lines, to).map_err(|error| Failure::io("the export is incomplete", &error))
    };

    if path == Path::new(STANDARD_STREAM) {
        return download(&mut io::stdout().lock()).map(drop);
    }

    if path.exists() && !arguments.force {
        return Err(Failure::new(format!("{} already exists; use --force to overwrite it", path.display())));
    }

    let count = PartialFile::create_beside(path)?.write_and_commit(|file| download(file))?;
    let exported = json!({"file": path.to_string_lossy(), "identities": count});
    output::print_result(arguments.api.json, &exported, format_args!("{}: {count} identities", path.display()))
}

fn copy_lines(from: impl Read, to: impl Write) -> io::Result<u64> {
    let mut to = BufWriter::new(to);
    let mut count = 0;
    for line in BufReader::new(from).lines() {
        writeln!(to, "{}", line?)?;
        count += 1;
    }
    to.flush().map(|()| count)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_connection_that_broke_during_the_upload_may_leave_an_unreported_part() {
        let cases = [("request to a node failed", 1), ("request to a node failed", 0), ("401: wrong password", 1)];
        assert_eq!(cases.map(|(message, sent)| with_advice(Failure::new(message), sent).messages().len()), [2, 1, 1]);
    }
}
