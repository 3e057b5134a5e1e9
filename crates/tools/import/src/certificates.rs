//! Reads a CSV list of device certificates.

use crate::users::{column, report_unused_columns, rows};
use crate::{Files, Location, Report, TextFile};
use rollcall_api_model::{CertificateState, GivenCertificate};
use rollcall_text_files::{Pem, Table, spreadsheet_artifact};
use std::path::Path;

const FILE_COLUMNS: &[&str] = &["certificatefile", "certfile", "certificate", "file"];

pub struct Certificate {
    pub at: Location,
    /// The body of the registration request.
    pub body: GivenCertificate,
}

/// Reads a list with the columns `certificate_file`, and optionally `client_id` and `state`. Paths are relative to the
/// list.
pub fn read(files: &dyn Files, path: &Path, report: &mut Report) -> Result<Vec<Certificate>, String> {
    let list = TextFile::read(files, path)?;
    let no_header = || format!("{}: found no header with the column certificate_file", list.whole());
    let mut table = Table::find(&list.text, FILE_COLUMNS).ok_or_else(no_header)?;
    let file = column(&table, FILE_COLUMNS).ok_or_else(no_header)?;
    let client_id = column(&table, &["clientid", "deviceid"]);
    let state = column(&table, &["state", "status"]);

    table.key_column = client_id;
    report_unused_columns(&table, &[Some(file), client_id, state], &list, report);

    let mut certificates = Vec::new();
    for (at, cells) in rows(&table, &list, report)? {
        let cell = |column: Option<usize>| column.map_or("", |index| cells[index].as_str());
        match registration(files, &path.with_file_name("").join(&cells[file]), cell(client_id), cell(state)) {
            Ok(body) => certificates.push(Certificate { at, body }),
            Err(why) => report.skipped(&at, why),
        }
    }

    if certificates.is_empty() {
        let cause = report.findings().last().map(|last| format!("; {}: {}", last.at, last.reason)).unwrap_or_default();
        return Err(format!("{} contains no certificate that can be imported{cause}", list.whole()));
    }

    Ok(certificates)
}

fn registration(files: &dyn Files, path: &Path, client_id: &str, state: &str) -> Result<GivenCertificate, String> {
    if let Some(problem) = spreadsheet_artifact(client_id) {
        return Err(format!("the client id {client_id:?} {problem}"));
    }

    let state = match state.to_ascii_uppercase().as_str() {
        "" | "ACTIVE" => CertificateState::Active,
        "INACTIVE" => CertificateState::Inactive,
        "REVOKED" => CertificateState::Revoked,
        _ => return Err("the state must be active, inactive or revoked".to_owned()),
    };

    Ok(GivenCertificate {
        certificate: read_certificates(files, path)?,
        client_id: (!client_id.is_empty()).then(|| client_id.to_owned()),
        state: Some(state),
        dry_run: false,
    })
}

pub(crate) fn read_pem(files: &dyn Files, path: &Path) -> Result<Pem, String> {
    let bytes = files.read(path).map_err(|why| format!("cannot read {}: {why}", path.display()))?;
    Pem::parse(&bytes).map_err(|error| format!("{}: {error}", path.display()))
}

/// Returns only the certificates of a PEM file, so a private key in it is not uploaded.
pub(crate) fn read_certificates(files: &dyn Files, path: &Path) -> Result<String, String> {
    read_pem(files, path)?.certificates_pem().map_err(|error| format!("{}: {error}", path.display()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::MemoryFiles;
    use serde_json::json;

    #[test]
    fn rows_become_registrations_and_an_unknown_state_is_not_activated() {
        let pem = "-----BEGIN CERTIFICATE-----\nMAMCAQE=\n-----END CERTIFICATE-----\n";
        let list = "Certificate file;Client ID;State\na.pem;car;revoked\na.pem;;lost\nb.pem;;\n";
        let files = MemoryFiles(&[("d/list.csv", list), ("d/a.pem", pem)]);
        let mut report = Report::default();
        let certificates = read(&files, Path::new("d/list.csv"), &mut report).unwrap();
        let bodies: Vec<_> = certificates.into_iter().map(|certificate| json!(certificate.body)).collect();
        assert_eq!(bodies, [json!({"certificate": pem, "client_id": "car", "state": "REVOKED"})]);
        assert_eq!(report.findings().iter().map(|finding| finding.at.line).collect::<Vec<_>>(), [Some(3), Some(4)]);
    }

    #[test]
    fn quoted_spaces_are_rejected_only_around_a_client_id() {
        let pem = "-----BEGIN CERTIFICATE-----\nMAMCAQE=\n-----END CERTIFICATE-----\n";
        for (list, is_accepted) in [
            ("certificate_file,client_id\n\"a.pem \",car", true),
            ("certificate_file,client_id\na.pem,\" car\"", false),
        ] {
            let files = MemoryFiles(&[("d/list.csv", list), ("d/a.pem", pem)]);
            assert_eq!(read(&files, Path::new("d/list.csv"), &mut Report::default()).is_ok(), is_accepted, "{list}");
        }
    }
}
