//! Converts the cells of one row into an identity and a login, and checks them against the rows above.

use super::{
    FLEET_LABEL, SheetOptions,
    columns::{Column, Kind, has_logins, recognize},
    text_marks::has_text_mark,
};
use crate::hashes;
use base64::{Engine as _, engine::general_purpose::STANDARD};
use rollcall_api_model::{GivenIdentity, PASSWORD_BYTES_MAX, UserProperty};
use rollcall_cluster::{Role, User};
use rollcall_identities::{DeviceKey, validate_properties};
use rollcall_text_files::{column_key, is_date, is_spreadsheet_damage, spreadsheet_artifact};
use std::collections::HashMap;

/// Columns that identify an exported roll call.
const ROLL_CALL_KEYS: [&str; 3] = ["disconnectreason", "rejectionbesteffort", "rejectedat"];

/// A valid row. No `Debug`, because it holds secrets.
pub struct Row {
    /// The number that a spreadsheet shows.
    pub number: usize,
    pub identity: GivenIdentity,
    /// True if the row has a password but no user name, so that the client id is used.
    pub has_default_username: bool,
    /// Of the rows that share a user, only the first keeps the password.
    password: Option<String>,
}

impl Row {
    #[must_use]
    pub fn client_id(&self) -> &str {
        self.identity.client_id.as_deref().unwrap_or_default()
    }

    /// Returns the name and the password of the user that this row defines.
    #[must_use]
    pub fn login(&self) -> Option<(&str, &str)> {
        self.identity.username.as_deref().zip(self.password.as_deref())
    }

    #[must_use]
    pub fn has_key(&self) -> bool {
        self.identity.primary_key.is_some() || self.identity.secondary_key.is_some()
    }
}

pub(super) struct RowReader<'a> {
    options: &'a SheetOptions,
    /// In any other sheet, a leading apostrophe is part of the value.
    is_roll_call: bool,
    client_ids: Vec<String>,
    row_of_client: HashMap<String, usize>,
    /// The first row with a password for each user, and that password.
    passwords: HashMap<String, (usize, String)>,
}

impl<'a> RowReader<'a> {
    pub(super) fn new(options: &'a SheetOptions, columns: &[Column]) -> Self {
        let is_roll_call = columns.iter().any(|column| ROLL_CALL_KEYS.contains(&column_key(&column.name).as_str()));
        RowReader {
            options,
            is_roll_call,
            client_ids: Vec::new(),
            row_of_client: HashMap::new(),
            passwords: HashMap::new(),
        }
    }

    pub(super) fn into_client_ids(self) -> Vec<String> {
        self.client_ids
    }

    /// The error never quotes a password or a key.
    pub(super) fn read(&mut self, number: usize, columns: &[Column], mut cells: Vec<String>) -> Result<Row, String> {
        if self.is_roll_call {
            remove_text_marks(columns, &mut cells);
        }

        let id_column = columns.iter().position(|column| column.kind == Kind::ClientId);
        let client_id = id_column.and_then(|index| cells.get(index)).cloned().unwrap_or_default();
        if is_header(&client_id, columns, &cells) {
            return Err("the header appears again".to_owned());
        }

        self.add_client_id(number, &client_id)?;

        let identity = GivenIdentity { client_id: Some(client_id), ..GivenIdentity::default() };
        let mut row = Row { number, identity, has_default_username: false, password: None };
        for (column, cell) in columns.iter().zip(cells).filter(|(_, cell)| !cell.is_empty()) {
            set_cell(&mut row, column, cell)?;
        }

        self.add_login(&mut row)?;
        self.apply_options(&mut row, has_logins(columns))?;
        validate_identity(&row.identity)?;
        Ok(row)
    }

    fn add_client_id(&mut self, number: usize, client_id: &str) -> Result<(), String> {
        if client_id.is_empty() {
            return Err("the client id is empty".to_owned());
        }

        if let Some(problem) = spreadsheet_artifact(client_id) {
            return Err(format!("the client id {client_id:?} {problem}, or use JSON Lines if the id is correct"));
        }

        if let Some(first) = self.row_of_client.get(client_id) {
            return Err(format!("the client id {client_id:?} is also in row {first}"));
        }

        self.row_of_client.insert(client_id.to_owned(), number);
        self.client_ids.push(client_id.to_owned());
        Ok(())
    }

    fn add_login(&mut self, row: &mut Row) -> Result<(), String> {
        if row.password.is_some() && row.has_key() {
            return Err("the row has both a password and a key; keep one".to_owned());
        }

        if row.password.is_some() && row.identity.username.is_none() {
            row.identity.username.clone_from(&row.identity.client_id);
            row.has_default_username = true;
        }

        let Some(username) = row.identity.username.clone() else { return Ok(()) };
        validate_username(&username)?;
        if row.has_key() && username != row.client_id() {
            return Err("a device with a key has its client id as its user name; empty the user name".to_owned());
        }

        let Some(password) = row.password.take() else { return Ok(()) };
        validate_password(&password)?;
        match self.passwords.get(&username) {
            Some((_, first)) if *first == password => {}
            Some((first, _)) => return Err(format!("the user {username:?} has another password in row {first}")),
            None => {
                self.passwords.insert(username, (row.number, password.clone()));
                row.password = Some(password);
            }
        }

        Ok(())
    }

    fn apply_options(&self, row: &mut Row, has_logins: bool) -> Result<(), String> {
        // Random keys would reserve the client id of a device whose password is only missing from the sheet.
        if (!self.options.generate_keys || has_logins) && !row.has_key() {
            row.identity.keyless = Some(true);
        }

        // The fleet's label alone must not replace the stored labels.
        let merge = !self.options.replace_labels || row.identity.properties.is_none();

        if let Some(fleet) = &self.options.fleet {
            let labels = row.identity.properties.get_or_insert_default();
            match labels.iter().find(|label| label.name == FLEET_LABEL) {
                Some(label) if label.value == *fleet => {}
                Some(label) => {
                    return Err(format!("the row is in the fleet {:?}, but the import is for {fleet:?}", label.value));
                }
                None => labels.push(UserProperty { name: FLEET_LABEL.to_owned(), value: fleet.clone() }),
            }
        }

        row.identity.merge_properties = (merge && row.identity.properties.is_some()).then_some(true);
        Ok(())
    }
}

pub(super) fn join_lines(cell: String) -> String {
    if !cell.contains(['\n', '\r']) {
        return cell;
    }

    cell.split_whitespace().collect::<Vec<_>>().join(" ")
}

/// The header of a joined file can have its columns in another order.
fn is_header(client_id: &str, columns: &[Column], cells: &[String]) -> bool {
    let names_id_column = |cell: &str| matches!(recognize(cell), Some((Kind::ClientId, _)));
    let is_title = recognize(client_id).is_some() || columns.iter().any(|column| column.name == client_id);
    let repeats_name = columns.iter().any(|column| column.kind == Kind::ClientId && column.name == client_id);
    repeats_name || (is_title && cells.iter().any(|cell| names_id_column(cell)))
}

/// Removes the apostrophes with which an exported roll call keeps numbers, dates and formulas as text.
fn remove_text_marks(columns: &[Column], cells: &mut [String]) {
    for (column, cell) in columns.iter().zip(cells) {
        let is_exported = matches!(column.kind, Kind::ClientId | Kind::Username | Kind::Label);
        if is_exported && has_text_mark(cell) {
            cell.remove(0);
        }
    }
}

fn set_cell(row: &mut Row, column: &Column, cell: String) -> Result<(), String> {
    let identity = &mut row.identity;
    match column.kind {
        Kind::ClientId | Kind::Skipped | Kind::Unknown => {}
        Kind::Username => identity.username = Some(cell),
        Kind::Password => row.password = Some(cell),
        Kind::PrimaryKey => identity.primary_key = Some(cell),
        Kind::SecondaryKey => identity.secondary_key = Some(cell),
        Kind::Label => {
            let label = UserProperty { name: column.label.clone(), value: cell };
            identity.properties.get_or_insert_default().push(label);
        }
        // TDMQ writes 1 for enabled and 2 for disabled.
        Kind::Enabled => match &*cell.to_ascii_lowercase() {
            "true" | "yes" | "enabled" | "1" => identity.enabled = Some(true),
            "false" | "no" | "disabled" | "disable" | "0" | "2" => identity.enabled = Some(false),
            _ => {
                return Err(format!(
                    "{:?} must be true or false; if the column does not say whether a device may connect, skip it or \
                     keep it as a label",
                    column.name
                ));
            }
        },
    }

    Ok(())
}

fn validate_username(username: &str) -> Result<(), String> {
    if let Some(problem) = spreadsheet_artifact(username) {
        return Err(format!("the user name {username:?} {problem}"));
    }

    let probe = User { username: username.to_owned(), password_hash: "$".to_owned(), role: Role::Client };
    probe.validate().map_err(|error| error.to_string())
}

fn validate_password(password: &str) -> Result<(), String> {
    if password.len() > PASSWORD_BYTES_MAX {
        return Err(format!("the password is longer than {PASSWORD_BYTES_MAX} bytes"));
    }

    if is_spreadsheet_damage(password) || is_date(password) {
        return Err(
            "the password looks like a formula, a date or a number that a spreadsheet rounded; format the column as text \
             and enter it again, or use `rollcall users set` if it is correct"
                .to_owned(),
        );
    }

    if hashes::has_scheme(password) {
        return Err("the password is a hash, not clear text; import hashes with `rollcall import users`".to_owned());
    }

    Ok(())
}

/// Checks the keys and the labels. The error never quotes a key.
pub fn validate_identity(identity: &GivenIdentity) -> Result<(), String> {
    for (field, key) in [("primary_key", &identity.primary_key), ("secondary_key", &identity.secondary_key)] {
        let Some(key) = key else { continue };
        if identity.keyless == Some(true) {
            return Err(format!("a keyless identity cannot have a {field}"));
        }

        let bytes = STANDARD.decode(key).map_err(|_| format!("{field} is not valid Base64"))?;
        DeviceKey::new(&bytes).map_err(|error| format!("{field}: {error}"))?;
    }

    let properties = identity.properties.iter().flatten().map(|one| (one.name.clone(), one.value.clone()));
    validate_properties(&properties.collect::<Vec<_>>()).map_err(|error| error.to_string())
}
