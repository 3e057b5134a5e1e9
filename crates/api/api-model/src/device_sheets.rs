//! Device sheets: CSV files or workbooks with client ids, credentials and labels.

use crate::{consent::DryRun, identities::Imported};
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// The maximum size of a sheet that a node reads.
pub const SHEET_BYTES_MAX: usize = 48 << 20;
/// The maximum number of devices in a sheet that a node reads.
pub const SHEET_DEVICES_MAX: usize = 100_000;

/// A CSV file in UTF-8 or UTF-16, or an `.xlsx` or `.ods` workbook. It needs a header.
#[derive(ToSchema)]
#[schema(value_type = String, format = Binary)]
pub struct SheetFile(pub Vec<u8>);

/// What a sheet contains.
#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize, ToSchema)]
pub struct SheetPreview {
    pub columns: Vec<SheetColumn>,
    /// The distinct client ids in the order of the rows, including those of rows with another wrong cell.
    pub client_ids: Vec<String>,
    pub errors: Vec<SheetError>,
    pub warnings: Vec<String>,
}

/// What an import of a sheet would do. It is rejected while there is an error or an unknown column.
#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize, ToSchema)]
pub struct SheetCheck {
    pub columns: Vec<SheetColumn>,
    /// The number of valid rows.
    pub devices: u64,
    /// How many of the devices have an identity already.
    pub existing_devices: u64,
    /// The number of users for which the sheet has a password.
    pub users: u64,
    /// How many of the users exist already. They get the sheet's password.
    pub existing_users: u64,
    /// How many of the users were deleted earlier. Their rows are errors unless `recreate_users` is set.
    pub deleted_users: u64,
    pub errors: Vec<SheetError>,
    pub warnings: Vec<String>,
    pub plan: DryRun,
    /// Set if passwords remain to be compared. Repeat the check with this value of `from`, and add its plan.
    pub next: Option<u64>,
}

#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize, ToSchema)]
pub struct SheetColumn {
    /// The position in the sheet, counted from 1.
    pub number: u64,
    /// The text in the header.
    pub name: String,
    /// `client_id`, `username`, `password`, `primary_key`, `secondary_key`, `enabled`, `label`, `skipped` or `unknown`.
    pub kind: String,
    /// The name of the label that the column is, or would be. Null if it cannot be a label.
    pub label: Option<String>,
    /// True if the header or the values suggest a secret. Such a column has no examples, and becomes a label only by its name.
    pub secret: bool,
    /// The first distinct values.
    pub examples: Vec<String>,
}

/// One mistake, with all rows that have it.
#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize, ToSchema)]
pub struct SheetError {
    /// The row numbers that a spreadsheet shows. It is empty for a mistake of the whole file.
    pub rows: Vec<u64>,
    /// It never quotes a password or a key.
    pub message: String,
}

/// The result of one step of an import.
#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize, ToSchema)]
pub struct SheetImported {
    /// The value of `from` for the next step, which is the number of imported devices. Null after the last step.
    pub next: Option<u64>,
    /// The value of `confirm` for the next step: what remains of the plan.
    pub confirm: Option<String>,
    pub identities: Imported,
    pub users: Imported,
}
