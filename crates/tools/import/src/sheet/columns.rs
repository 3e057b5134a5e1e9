//! Decides what each column of a sheet becomes, from its header and the user's choices.

use super::{
    RowProblems, SheetOptions, UnknownColumns,
    secrets::{may_be_secret, suggests_password},
};
use rollcall_api_model::SheetColumn;
use rollcall_text_files::{Table, column_key};

/// In the order of preference, for a sheet that has several.
pub(super) const CLIENT_ID_KEYS: [&str; 3] = ["clientid", "mqttclientid", "deviceid"];
const USERNAME_KEYS: [&str; 7] = ["username", "mqttusername", "mqttuser", "benutzername", "login", "user", "userid"];
const PASSWORD_KEYS: [&str; 7] = ["password", "mqttpassword", "devicepassword", "passwort", "passwd", "pwd", "pass"];
const PRIMARY_KEY_KEYS: [&str; 2] = ["primarykey", "devicekey"];
const LABEL_PREFIXES: [&str; 2] = ["property", "label"];

/// The number of rows from which a column is judged to hold secrets.
const SAMPLE_ROWS_MAX: usize = 200;
const EXAMPLES_MAX: usize = 3;
const EXAMPLE_CHARS_MAX: usize = 40;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Kind {
    ClientId,
    Username,
    Password,
    PrimaryKey,
    SecondaryKey,
    Enabled,
    Label,
    Skipped,
    Unknown,
}

impl Kind {
    pub(super) fn name(self) -> &'static str {
        match self {
            Kind::ClientId => "client_id",
            Kind::Username => "username",
            Kind::Password => "password",
            Kind::PrimaryKey => "primary_key",
            Kind::SecondaryKey => "secondary_key",
            Kind::Enabled => "enabled",
            Kind::Label => "label",
            Kind::Skipped => "skipped",
            Kind::Unknown => "unknown",
        }
    }

    fn is_credential(self) -> bool {
        matches!(self, Kind::Password | Kind::PrimaryKey | Kind::SecondaryKey)
    }
}

pub(super) struct Column {
    pub(super) name: String,
    pub(super) kind: Kind,
    /// The name of the label that the column is, or would be.
    pub(super) label: String,
    /// True if its cells may have line breaks, as remarks and addresses do.
    pub(super) is_free_text: bool,
    can_be_label: bool,
    is_secret: bool,
    examples: Vec<String>,
}

impl Column {
    /// `values` are its first cells that are not empty.
    pub(super) fn new(number: usize, name: &str, kind: Kind, values: &[&str]) -> Column {
        let words: Vec<String> =
            name.split(|c: char| !c.is_alphanumeric()).filter(|word| !word.is_empty()).map(str::to_lowercase).collect();

        let label = match declared_label(name) {
            Some(label) => label.to_owned(),
            None if words.is_empty() => format!("column_{number}"),
            None => words.join("_"),
        };

        Column {
            name: name.to_owned(),
            kind,
            label,
            is_free_text: kind == Kind::Unknown,
            can_be_label: !kind.is_credential() && kind != Kind::ClientId,
            is_secret: kind.is_credential() || (kind == Kind::Unknown && may_be_secret(name, values)),
            examples: Vec::new(),
        }
    }

    fn is_named(&self) -> bool {
        self.name.contains(char::is_alphanumeric)
    }

    pub(super) fn observe(&mut self, cell: &str) {
        if self.is_secret || cell.is_empty() || self.examples.len() >= EXAMPLES_MAX {
            return;
        }

        // After a stray quote, the other lines are rows with their passwords.
        let first_line = cell.split(['\n', '\r']).next().unwrap_or_default();
        let example: String = first_line.chars().take(EXAMPLE_CHARS_MAX).collect();
        if !self.examples.contains(&example) {
            self.examples.push(example);
        }
    }

    /// Returns `None` for the empty columns that a spreadsheet may save.
    pub(super) fn describe(self, number: u64) -> Option<SheetColumn> {
        (self.is_named() || !self.examples.is_empty()).then(|| SheetColumn {
            number,
            name: self.name,
            kind: self.kind.name().to_owned(),
            label: self.can_be_label.then_some(self.label),
            secret: self.is_secret,
            examples: self.examples,
        })
    }
}

/// Returns advice if the sheet has no column for passwords, and ignores one that may hold them.
#[must_use]
pub fn password_column_advice(columns: &[SheetColumn]) -> Option<String> {
    let is_password = |column: &SheetColumn| {
        column.kind == Kind::Password.name() || matches!(recognize(&column.name), Some((Kind::Password, _)))
    };
    if columns.iter().any(is_password) {
        return None;
    }

    let ignored_kinds = [Kind::Skipped.name(), Kind::Unknown.name()];
    let column = columns
        .iter()
        .find(|column| ignored_kinds.contains(&column.kind.as_str()) && suggests_password(&column.name))?;
    Some(format!(
        "the column {:?} is not imported; if it holds the devices' passwords, choose it as the password column \
         (--password-column)",
        column.name
    ))
}

/// Returns the name in a header such as `property.site`.
fn declared_label(name: &str) -> Option<&str> {
    let (prefix, label) = name.split_once('.')?;
    LABEL_PREFIXES.contains(&column_key(prefix).as_str()).then_some(label)
}

/// Returns what a header means, and the rank of its wording among those with that meaning.
pub(super) fn recognize(name: &str) -> Option<(Kind, usize)> {
    if declared_label(name).is_some() {
        return Some((Kind::Label, 0));
    }

    let key = column_key(name);
    let known: [(Kind, &[&str]); 6] = [
        (Kind::ClientId, &CLIENT_ID_KEYS),
        (Kind::Username, &USERNAME_KEYS),
        (Kind::Password, &PASSWORD_KEYS),
        (Kind::PrimaryKey, &PRIMARY_KEY_KEYS),
        (Kind::SecondaryKey, &["secondarykey"]),
        (Kind::Enabled, &["enabled"]),
    ];

    known.into_iter().find_map(|(kind, keys)| Some((kind, keys.iter().position(|known| *known == key)?)))
}

pub(super) fn has_logins(columns: &[Column]) -> bool {
    columns.iter().any(|column| matches!(column.kind, Kind::Username | Kind::Password))
}

/// Returns what the user's choices and the header say about each column.
fn kinds(header: &[String], options: &SheetOptions, errors: &mut RowProblems) -> Vec<Kind> {
    // Beside "Client ID", a column "Device ID" holds something else.
    let meanings: Vec<_> = header.iter().map(|name| recognize(name)).collect();
    let best = |meaning: &Option<(Kind, usize)>| {
        let is_best = |(kind, rank): &(Kind, usize)| meanings.iter().flatten().all(|it| it.0 != *kind || it.1 >= *rank);
        meaning.filter(is_best).map_or(Kind::Unknown, |(kind, _)| kind)
    };
    let mut kinds: Vec<Kind> = meanings.iter().map(best).collect();

    // Without passwords, the user in another system's export is probably a person, who would get the client id.
    let has_passwords = options.password_column.is_some() || kinds.contains(&Kind::Password);
    for (kind, name) in kinds.iter_mut().zip(header).filter(|(kind, _)| **kind == Kind::Username) {
        let is_own_format = options.id_column.is_none() && column_key(name).contains("username");
        if !has_passwords && !is_own_format {
            *kind = Kind::Unknown;
        }
    }

    // The client id comes last, so that no other choice takes its column.
    let choices = [
        (&options.enabled_column, Kind::Enabled),
        (&options.username_column, Kind::Username),
        (&options.password_column, Kind::Password),
        (&options.id_column, Kind::ClientId),
    ];
    for (selector, chosen) in choices {
        let Some(selector) = selector else { continue };
        kinds.iter_mut().filter(|kind| **kind == chosen).for_each(|kind| *kind = Kind::Unknown);

        let mut is_found = false;
        for index in (0..header.len()).filter(|index| selects(selector, *index, &header[*index])) {
            kinds[index] = chosen;
            is_found = true;
        }

        if !is_found {
            errors.add_for_file(format!("the sheet has no column {selector:?}"));
        }
    }

    kinds
}

/// A selector is a column's name, or `#NUMBER`.
fn selects(selector: &str, index: usize, name: &str) -> bool {
    match selector.strip_prefix('#').and_then(|digits| digits.parse::<usize>().ok()) {
        Some(position) => position == index + 1,
        None => column_key(name) == column_key(selector),
    }
}

/// Returns one column for each cell of the header.
pub(super) fn assign(table: &Table<'_>, options: &SheetOptions, errors: &mut RowProblems) -> Vec<Column> {
    let sample: Vec<Vec<String>> = table.sheet_rows().take(SAMPLE_ROWS_MAX).filter_map(|row| row.cells.ok()).collect();

    let mut columns = Vec::new();
    for (index, kind) in kinds(&table.header, options, errors).into_iter().enumerate() {
        let values: Vec<&str> = sample.iter().map(|row| row[index].as_str()).filter(|cell| !cell.is_empty()).collect();
        columns.push(Column::new(index + 1, &table.header[index], kind, &values));
    }

    for (selectors, kind) in [(&options.labels, Kind::Label), (&options.skip, Kind::Skipped)] {
        for selector in selectors {
            if let Err(message) = choose(&mut columns, selector, kind) {
                errors.add_for_file(message);
            }
        }
    }

    for column in columns.iter_mut().filter(|column| column.kind == Kind::Unknown) {
        match options.unknown {
            Some(UnknownColumns::Skip) => column.kind = Kind::Skipped,
            Some(UnknownColumns::Label) if column.is_named() && !column.is_secret => column.kind = Kind::Label,
            Some(UnknownColumns::Label) | None => {}
        }
    }

    for (index, column) in columns.iter().enumerate() {
        let repeats = |earlier: &Column| match column.kind {
            Kind::Skipped | Kind::Unknown => false,
            Kind::Label => earlier.kind == Kind::Label && earlier.label == column.label,
            kind => earlier.kind == kind,
        };

        if columns[..index].iter().any(repeats) {
            errors.add(table.header_row(), format!("the column {:?} appears twice", column.name));
        }
    }

    columns
}

/// Applies the user's choice to the columns that the selector names.
fn choose(columns: &mut [Column], selector: &str, kind: Kind) -> Result<(), String> {
    let mut is_found = false;
    for (index, column) in columns.iter_mut().enumerate() {
        if !selects(selector, index, &column.name) {
            continue;
        }

        if column.kind == Kind::ClientId {
            return Err(format!("the column {:?} holds the client ids, which every row needs", column.name));
        }

        if kind == Kind::Label && !column.can_be_label {
            return Err(format!("the column {:?} holds credentials, and cannot be a label", column.name));
        }

        column.kind = kind;
        column.is_free_text = true;
        is_found = true;
    }

    if is_found { Ok(()) } else { Err(format!("the sheet has no column {selector:?}")) }
}
