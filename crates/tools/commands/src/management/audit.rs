//! Implements `rollcall audit`, which lists the audit log.

use super::{arguments::ManagementArguments, listing::Listing, table::cells};
use crate::utc::utc;
use clap::Args;
use rollcall_api_model::{AuditPage, AuditRecord};
use rollcall_terminal::failure::Failure;

const AUDIT: Listing<AuditPage> = Listing {
    path: "audit",
    next: |page| page.next.map(|number| number.to_string()),
    unanswered: |_| &[],
    cursor_parameter: "before",
    header: &["time", "number", "user", "address", "node", "action", "object", "detail"],
    row: |record| {
        let AuditRecord { at, number, by, source, node, action, object, detail } = record;
        cells(&[&utc(*at), number, by, source, node, action, object, detail])
    },
};

#[derive(Args, Debug)]
pub struct AuditArguments {
    /// Maximum number of records, newest first.
    #[arg(long, value_name = "N", default_value_t = 100)]
    limit: usize,
    #[command(flatten)]
    api: ManagementArguments,
}

pub fn list(arguments: &AuditArguments) -> Result<(), Failure> {
    AUDIT.print(&arguments.api, &[], Some(arguments.limit))
}
