//! Reports what a sheet contains, and imports one with users or a fleet through a node.

use crate::management::{
    Api, consent,
    findings::{self, print_warnings},
    progress::progress_bar,
};
use rollcall_api_model::{Imported, SHEET_BYTES_MAX, SheetCheck, SheetColumn, SheetError, SheetImported};
use rollcall_client::http::encode_segment;
use rollcall_import::sheet::{SheetOptions, UnknownColumns, describe_error, password_column_advice};
use rollcall_terminal::{failure::Failure, output};
use rollcall_text_files::column_key;
use serde::de::DeserializeOwned;
use serde_json::json;
use ureq::SendBody;

const UNKNOWN: &str = "unknown";

/// A sheet on its way to a node. No `Debug`, because it holds secrets.
pub(super) struct NodeImport<'a> {
    pub(super) api: Api,
    pub(super) file_name: &'a str,
    pub(super) bytes: &'a [u8],
    pub(super) options: &'a SheetOptions,
    pub(super) recreate_users: bool,
    pub(super) is_confirmed: bool,
    pub(super) as_json: bool,
}

impl NodeImport<'_> {
    pub(super) fn run(&self, dry_run: bool) -> Result<(), Failure> {
        if self.bytes.len() > SHEET_BYTES_MAX {
            return Err(Failure::new(format!("{} is larger than 48 MiB; split it", self.file_name)));
        }

        let mut check: SheetCheck = self.post("device-sheets/check", 0, None)?;
        review(self.file_name, &check.columns, &check.errors, dry_run)?;
        print_warnings(&check.warnings);

        while let Some(from) = check.next {
            let step: SheetCheck = self.post("device-sheets/check", from, None)?;
            review(self.file_name, &[], &step.errors, false)?;
            check.plan.extend(step.plan);
            check.next = step.next;
        }

        if !dry_run {
            return self.import(&check, consent::approve(&check.plan, self.is_confirmed)?);
        }

        let SheetCheck { devices, existing_devices, users, existing_users, plan, .. } = check;
        findings::print(&plan.findings);
        output::print_result(
            self.as_json,
            &json!({
                "valid": devices, "existing": existing_devices, "users": users, "existing_users": existing_users,
                "findings": plan.findings,
            }),
            format_args!(
                "{devices} identities are valid, of which {existing_devices} exist; the sheet sets the passwords of \
                 {users} users, of which {existing_users} exist"
            ),
        )
    }

    fn import(&self, check: &SheetCheck, confirm: &str) -> Result<(), Failure> {
        let progress = progress_bar("devices", check.devices as usize);
        let mut identities = Imported::default();
        let mut users = Imported::default();

        let mut next = Some(0);
        let mut confirm = Some(confirm.to_owned());
        while let Some(from) = next {
            progress.set_position(from);
            let step: SheetImported = self.post("device-sheets", from, confirm.as_deref()).map_err(|failure| {
                let advice =
                    format!("at least {from} of {} devices are imported; repeating the import is safe", check.devices);
                Failure::from_messages([failure.messages(), &[advice]].concat())
            })?;

            add(&mut identities, step.identities);
            add(&mut users, step.users);
            next = step.next;
            confirm = step.confirm;
        }

        progress.finish_and_clear();
        let new_warnings = identities.warnings.iter().filter(|warning| !check.warnings.contains(warning));
        print_warnings(&new_warnings.cloned().collect::<Vec<_>>());

        let mut sentence = format!("identities: {}", counts(&identities));
        if check.users > 0 {
            sentence += &format!("\nusers: {}", counts(&users));
        }

        if let Some(fleet) = &self.options.fleet {
            sentence += &format!("\nto see which devices are online, run `rollcall roll-call {fleet}`");
        }

        let mut result = json!(identities);
        result["users"] = json!(users);
        output::print_result(self.as_json, &result, sentence)
    }

    fn post<T: DeserializeOwned>(&self, path: &str, from: u64, confirm: Option<&str>) -> Result<T, Failure> {
        let mut query = query(self.options, self.recreate_users);
        query.push(format!("from={from}"));
        query.extend(confirm.map(consent::parameter));

        let mut body = self.bytes;
        let path = format!("{path}?{}", query.join("&"));
        let response = self.api.post_file(&path, self.bytes.len() as u64, SendBody::from_reader(&mut body))?;
        serde_json::from_slice(&response).map_err(|_| Failure::new("the response is not the result of an import"))
    }
}

fn query(options: &SheetOptions, recreate_users: bool) -> Vec<String> {
    let unknown = options.unknown.map(|choice| match choice {
        UnknownColumns::Label => "label",
        UnknownColumns::Skip => "skip",
    });

    let mut query = vec![
        format!("labels={}", encode_segment(&options.labels.join(","))),
        format!("skip={}", encode_segment(&options.skip.join(","))),
        format!("keyless={}", !options.generate_keys),
        format!("merge={}", !options.replace_labels),
        format!("recreate_users={recreate_users}"),
    ];
    query.extend(unknown.map(|choice| format!("unknown={choice}")));

    let texts = [
        ("id_column", &options.id_column),
        ("username_column", &options.username_column),
        ("password_column", &options.password_column),
        ("enabled_column", &options.enabled_column),
        ("fleet", &options.fleet),
    ];
    for (name, text) in texts {
        query.extend(text.as_deref().map(|text| format!("{name}={}", encode_segment(text))));
    }

    query
}

fn add(total: &mut Imported, step: Imported) {
    total.created += step.created;
    total.updated += step.updated;
    total.unchanged += step.unchanged;
    for warning in step.warnings {
        if !total.warnings.contains(&warning) {
            total.warnings.push(warning);
        }
    }
}

pub(super) fn counts(Imported { created, updated, unchanged, .. }: &Imported) -> String {
    format!("{created} created, {updated} updated, {unchanged} unchanged")
}

/// Fails with all errors and unknown columns. It shows the columns in a dry run, or if some need a choice.
pub(super) fn review(
    file_name: &str,
    columns: &[SheetColumn],
    errors: &[SheetError],
    dry_run: bool,
) -> Result<(), Failure> {
    let has_ids = columns.iter().any(|column| column.kind == "client_id");
    let advice = unknown_columns_advice(columns).filter(|_| has_ids);
    if (dry_run || advice.is_some() || !has_ids) && !columns.is_empty() {
        let rows: Vec<_> = columns.iter().map(column_row).collect();
        let table = output::table(&["column", "becomes", "examples"], &rows, &mut Vec::new(), true);
        output::print_stderr(table.trim_end());
    }

    let mut causes: Vec<String> = errors.iter().map(describe_error).chain(advice).collect();
    if causes.is_empty() {
        return Ok(());
    }

    // A rejected sheet prints no warnings, and the advice above would only skip the passwords.
    causes.extend(password_column_advice(columns));
    Err(rejection(file_name, causes))
}

pub(super) fn rejection(file_name: &str, causes: Vec<String>) -> Failure {
    let causes = causes.into_iter().map(|cause| format!("{file_name}: {cause}"));
    Failure::from_messages(causes.chain(["nothing was imported".to_owned()]).collect())
}

fn column_row(column: &SheetColumn) -> Vec<String> {
    let becomes = match (column.kind.as_str(), &column.label) {
        ("label", Some(label)) => format!("label {label}"),
        (kind, _) => kind.replace('_', " "),
    };

    let examples = if column.secret { "(hidden)".to_owned() } else { column.examples.join(", ") };
    vec![format!("#{} {}", column.number, column.name), becomes, examples]
}

fn unknown_columns_advice(columns: &[SheetColumn]) -> Option<String> {
    let unknown: Vec<&SheetColumn> = columns.iter().filter(|column| column.kind == UNKNOWN).collect();
    let names: Vec<String> = unknown.iter().map(|column| format!("{:?}", column.name)).collect();
    let subject = match names.len() {
        0 => return None,
        1 => "unknown column",
        _ => "unknown columns",
    };

    let selector = |column: &SheetColumn| match column_key(&column.name) {
        key if key.is_empty() => format!("#{}", column.number),
        key => key,
    };
    let (skipped, kept): (Vec<&SheetColumn>, Vec<&SheetColumn>) =
        unknown.into_iter().partition(|column| column.secret || column_key(&column.name).is_empty());

    let mut example = Vec::new();
    for (flag, columns) in [("--label", kept), ("--skip", skipped)] {
        let selectors: Vec<String> = columns.into_iter().map(selector).collect();
        example.extend((!selectors.is_empty()).then(|| format!("{flag}={}", selectors.join(","))));
    }

    Some(format!(
        "{subject} {}; name each in --label to keep it or in --skip to ignore it, for example with `{}`",
        names.join(", "),
        example.join(" ")
    ))
}

#[cfg(test)]
mod tests {
    use super::*;
    use rollcall_import::sheet::Sheet;

    #[test]
    fn the_advice_for_unknown_columns_makes_no_secret_a_label() {
        let sheet = Sheet::read(b"#,Client ID,Site name,SIM PIN,Model\n1,a,Oslo,1234,x", &SheetOptions::default());
        let advice = unknown_columns_advice(&sheet.columns).unwrap();
        assert!(advice.ends_with("`--label=sitename,model --skip=#1,simpin`"), "{advice}");
        assert_eq!(unknown_columns_advice(&sheet.columns[1..2]), None);
    }

    #[test]
    fn a_rejection_says_how_to_import_an_unknown_password_column() {
        let sheet = Sheet::read(b"Client ID,Password (MQTT)\na,hunter", &SheetOptions::default());
        let message = review("a.csv", &sheet.columns, &[], false).unwrap_err().messages().concat();
        assert!(message.contains("--password-column"), "{message}");
    }
}
