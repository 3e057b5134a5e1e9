//! The JSON form of a warning about a resource.

use rollcall_resources::ResourceWarning;
use serde::Serialize;
use utoipa::ToSchema;

/// A way in which valid settings do not do what they appear to say.
#[derive(Serialize, ToSchema, Debug)]
#[schema(as = ResourceWarning)]
pub(crate) struct WarningResponse {
    /// A stable name, such as `unknown_field`.
    code: &'static str,
    /// The path of the field that the warning is about.
    field: String,
    message: String,
}

impl From<ResourceWarning> for WarningResponse {
    fn from(ResourceWarning { code, field, message }: ResourceWarning) -> Self {
        WarningResponse { code, field, message }
    }
}
