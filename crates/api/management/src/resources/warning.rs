//! The JSON form of a warning about a resource.

use rollcall_api_model as api;
use rollcall_resources::ResourceWarning;

pub(crate) fn warning_response(ResourceWarning { code, field, message }: ResourceWarning) -> api::ResourceWarning {
    api::ResourceWarning { code: code.to_owned(), field, message }
}
