//! Reads the parameters and the file that all endpoints for sheets take.

use crate::call::Call;
use actix_http::Request;
use rollcall_api_model::{SHEET_BYTES_MAX, SHEET_DEVICES_MAX};
use rollcall_http_gateway::{
    error_response::Problem,
    request::{body, parameters::Parameters},
};
use rollcall_import::sheet::{Sheet, SheetOptions, UnknownColumns};
use tokio::sync::Semaphore;
use utoipa::IntoParams;

/// A small workbook can unpack to hundreds of MiB. The other requests wait with their list permits.
static READING_SLOTS: Semaphore = Semaphore::const_new(2);

const PARAMETERS: &[&str] = &[
    "id_column",
    "username_column",
    "password_column",
    "enabled_column",
    "labels",
    "skip",
    "unknown",
    "fleet",
    "keyless",
    "merge",
    "recreate_users",
    "confirm",
    "from",
];
const UNKNOWN_PARAMETER_ERROR: &str = "unknown query parameter; valid parameters are id_column, username_column, password_column, enabled_column, labels, skip, unknown, fleet, keyless, merge, recreate_users, confirm and from";

pub(super) const INVALID_SHEET: Problem = Problem::invalid("invalid_sheet", "the sheet is invalid");

/// Describes the parameters in the OpenAPI document.
#[derive(IntoParams)]
#[into_params(parameter_in = Query)]
#[allow(dead_code, reason = "only its description is used")]
pub(super) struct SheetParameters {
    /// the name of the column with the client ids
    id_column: Option<String>,
    /// the column with the user names, by name or as `#NUMBER`
    username_column: Option<String>,
    /// the column with the passwords, in the same form
    password_column: Option<String>,
    /// the column that says whether a device may connect, in the same form
    enabled_column: Option<String>,
    /// the columns to keep as labels, separated by commas; each is a name or `#NUMBER`
    labels: Option<String>,
    /// the columns to skip, in the same form
    skip: Option<String>,
    /// `label` or `skip`, for all other unknown columns
    #[param(pattern = "^(label|skip)$")]
    unknown: Option<String>,
    /// gives all rows the label `fleet` with this value, and creates a fleet that selects it
    fleet: Option<String>,
    /// `false` generates keys for new devices if the sheet has no credentials
    keyless: Option<bool>,
    /// `false` removes the stored labels that a row omits
    merge: Option<bool>,
    /// creates users again that were deleted
    recreate_users: Option<bool>,
    /// the `next` value from the previous step
    from: Option<u64>,
}

pub(super) struct SheetRequest {
    pub(super) sheet: Sheet,
    pub(super) options: SheetOptions,
    pub(super) recreate_users: bool,
    /// The number of devices that earlier steps have imported.
    pub(super) from: usize,
}

impl SheetRequest {
    pub(super) async fn read(call: &Call<'_>, request: &mut Request) -> Result<SheetRequest, Problem> {
        let too_large = Problem::IMPORT_BODY_TOO_LARGE.with_detail("the sheet is larger than 48 MiB; split it");

        // The body comes first, because a client that is still sending cannot read an error.
        let bytes = body::read(request, SHEET_BYTES_MAX, too_large).await?;

        let parameters = Parameters::parse_known(call.query.as_deref(), PARAMETERS, UNKNOWN_PARAMETER_ERROR)?;
        let options = options(&parameters)?;
        let recreate_users = parameters.flag("recreate_users", "recreate_users must be true or false")?;
        let from =
            parameters.number("from", 0..=SHEET_DEVICES_MAX as u64, "from must be an integer from 0 to 100000")?;

        let copy = options.clone();
        let slot = READING_SLOTS.acquire().await.map_err(|_| Problem::TOO_MANY_LISTS)?;
        let read = move || {
            let _slot = slot;
            Sheet::read(&bytes, &copy)
        };

        let sheet = offload(call, read).await?;
        Ok(SheetRequest { sheet, options, recreate_users, from: from.unwrap_or(0) as usize })
    }
}

fn options(parameters: &Parameters<'_>) -> Result<SheetOptions, Problem> {
    let list = |name| {
        let items = parameters.get(name).unwrap_or_default().split(',');
        items.filter(|item| !item.is_empty()).map(str::to_owned).collect()
    };

    let unknown = match parameters.get("unknown") {
        None => None,
        Some("label") => Some(UnknownColumns::Label),
        Some("skip") => Some(UnknownColumns::Skip),
        Some(_) => return Err(INVALID_SHEET.with_detail("unknown must be label or skip")),
    };

    let text = |name| parameters.get(name).map(str::to_owned);
    let is_off = |name, error| parameters.flag(name, error).map(|is_on| !is_on && parameters.get(name).is_some());

    Ok(SheetOptions {
        id_column: text("id_column"),
        username_column: text("username_column"),
        password_column: text("password_column"),
        enabled_column: text("enabled_column"),
        labels: list("labels"),
        skip: list("skip"),
        unknown,
        fleet: text("fleet"),
        generate_keys: is_off("keyless", "keyless must be true or false")?,
        replace_labels: is_off("merge", "merge must be true or false")?,
        rows_max: Some(SHEET_DEVICES_MAX),
    })
}

/// Runs a long computation on another thread, because this one also answers probes.
pub(super) async fn offload<T: Send + 'static>(
    call: &Call<'_>,
    work: impl FnOnce() -> T + Send + 'static,
) -> Result<T, Problem> {
    call.deps.runtime.spawn_blocking(work).await.map_err(|_| Problem::TOO_MANY_LISTS)
}
