//! The JSON form of a warning about a resource.

use rollcall_api_model::ChangeFinding;
use rollcall_resources::ResourceWarning;

pub(crate) fn warning_response(ResourceWarning { code, field, message }: ResourceWarning) -> ChangeFinding {
    ChangeFinding::warning(code, "", "", message).in_field(&field)
}
