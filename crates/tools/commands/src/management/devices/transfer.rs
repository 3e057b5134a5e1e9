//! Implements `rollcall devices import` and `rollcall devices export`.

use super::{
    file::{Upload, is_json_lines},
    sheet::{self, NodeImport},
};
use crate::{
    list_option,
    management::{
        Api,
        arguments::ManagementArguments,
        consent,
        findings::{self, print_warnings},
        received::Received,
    },
    partial_file::PartialFile,
};
use clap::{Args, ValueEnum};
use indicatif::ProgressBar;
use rollcall_api_model::{DRY_RUN_PREFIX, Imported, SHEET_BYTES_MAX};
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
/// A header is within this many bytes of the start.
const HEADER_BYTES_MAX: usize = 64 << 10;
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
    /// The name of the column with the client ids.
    #[arg(long, value_name = "NAME")]
    id_column: Option<String>,
    /// The column with the user names, by name or as #NUMBER.
    #[arg(long, value_name = "COLUMN")]
    username_column: Option<String>,
    /// The column with the passwords.
    #[arg(long, value_name = "COLUMN")]
    password_column: Option<String>,
    /// The column that says whether a device may connect.
    #[arg(long, value_name = "COLUMN")]
    enabled_column: Option<String>,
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
    /// Confirm the import even if it locks devices out or removes them from a fleet.
    #[arg(long, short)]
    yes: bool,
    /// Only show what each column becomes, and what the import would do.
    #[arg(long)]
    dry_run: bool,
    /// Give random keys to new devices, if the file has no credentials.
    #[arg(long, overrides_with = "keyless")]
    generate_keys: bool,
    /// Generate no keys. This is the default.
    #[arg(long)]
    keyless: bool,
    /// Remove the stored properties that a row omits.
    #[arg(long, overrides_with = "merge")]
    replace_labels: bool,
    /// Keep them. This is the default.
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
            id_column: self.id_column.clone(),
            username_column: self.username_column.clone(),
            password_column: self.password_column.clone(),
            enabled_column: self.enabled_column.clone(),
            labels: self.label.clone(),
            skip: self.skip.clone(),
            unknown: self.unknown_columns.map(|choice| match choice {
                Choice::Label => UnknownColumns::Label,
                Choice::Skip => UnknownColumns::Skip,
            }),
            fleet: self.fleet.clone(),
            generate_keys: self.generate_keys && !self.keyless,
            replace_labels: self.replace_labels && !self.merge,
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

fn streaming_api(arguments: &ManagementArguments) -> Result<Api, Failure> {
    Api::streaming(arguments, IDLE_TIMEOUT)
}

pub(in crate::management) fn read_file(path: &Path, options: &SheetOptions) -> Result<Vec<u8>, Failure> {
    let name = path.display();
    let failed = |error| Failure::io(format_args!("cannot read {name}"), &error);
    let too_large = || Failure::new(format!("{name} is larger than 2 GiB; split it"));

    let file: Box<dyn Read> = match path == Path::new(STANDARD_STREAM) {
        true => Box::new(io::stdin()),
        false if path.metadata().map_err(failed)?.len() > FILE_BYTES_MAX => return Err(too_large()),
        false => Box::new(File::open(path).map_err(failed)?),
    };

    let mut bytes = Vec::new();
    let mut file = file.take(SHEET_BYTES_MAX as u64 + 1);
    if file.read_to_end(&mut bytes).map_err(failed)? <= SHEET_BYTES_MAX {
        return Ok(bytes);
    }

    let start = String::from_utf8_lossy(&bytes[..HEADER_BYTES_MAX]);
    let start = start.trim_start_matches('\u{feff}');
    if !start.contains(['\n', '\r']) || !(is_json_lines(start) || options.find_table(start).is_some()) {
        return Err(Failure::new(format!(
            "{name} is larger than 48 MiB, which only JSON Lines and a CSV file in UTF-8 with a column of client ids may be"
        )));
    }

    file.set_limit(FILE_BYTES_MAX - SHEET_BYTES_MAX as u64);
    file.read_to_end(&mut bytes).map_err(failed)?;
    if bytes.len() as u64 > FILE_BYTES_MAX { Err(too_large()) } else { Ok(bytes) }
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
    let options = &arguments.options();
    let bytes = read_file(&arguments.file, options)?;
    let file_name = &arguments.file.display().to_string();

    if let Some(text) = decode_text(&bytes).ok().filter(|text| is_json_lines(text)) {
        let columns = [&options.id_column, &options.username_column, &options.password_column, &options.enabled_column];
        let names_columns = columns.into_iter().flatten().chain(&options.labels).chain(&options.skip).next().is_some();
        if options.fleet.is_some() || names_columns {
            return Err(Failure::new(format!(
                "{file_name} is JSON Lines, but --fleet and the choice of columns need a sheet"
            )));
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
            is_confirmed: arguments.yes,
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
    let api = streaming_api(&arguments.api)?.quiet();
    let bytes = upload.body.len() as u64;

    let mut body = &upload.body[..];
    let tried = api.post_file(&format!("{DRY_RUN_PREFIX}device-identities"), bytes, SendBody::from_reader(&mut body));
    let plan = consent::parse_plan(&tried?)?;
    if arguments.dry_run {
        findings::print(&plan.findings);

        let count = upload.count();
        let result = json!({"valid": count, "findings": plan.findings});
        return output::print_result(as_json, &result, format_args!("{count} identities are valid"));
    }

    let confirm = consent::approve(&plan, arguments.yes)?;

    // The bar is hidden unless standard error is a terminal.
    let progress = ProgressBar::new(bytes);
    let mut body = progress.wrap_read(&upload.body[..]);
    let path = format!("device-identities?{}", consent::parameter(confirm));
    let response = api.post_file(&path, bytes, SendBody::from_reader(&mut body));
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
