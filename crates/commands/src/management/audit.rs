//! Implements `rollcall audit`, which lists the audit log.

use super::{
    arguments::ManagementArguments,
    history::time,
    listing::{Listing, cells},
};
use clap::Args;
use rollcall_terminal::failure::Failure;

const AUDIT: Listing = Listing {
    path: "audit",
    items: "audit",
    cursor_field: "next",
    cursor_parameter: "before",
    header: &["time", "number", "user", "address", "node", "action", "object", "detail"],
    row: |record| {
        let fields = ["number", "by", "source", "node", "action", "object", "detail"];
        [vec![time(&record["at"])], cells(record, &fields)].concat()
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
