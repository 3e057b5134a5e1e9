//! Chooses the newest form of a claim that all members of the cluster can apply.

use crate::groups::Groups;
use rollcall_presence::{Claim, ClaimDetails, ClaimKind, Operation};
use rollcall_types::{Owner, formats};

#[derive(Clone, Copy)]
pub(super) struct ClaimSupport {
    pub(super) kind: ClaimKind,
    pub(super) with_history: bool,
    pub(super) can_defer: bool,
    pub(super) defer_without_will: bool,
}

impl ClaimSupport {
    pub(super) fn of(groups: &Groups) -> Self {
        let with_history = groups.scale_out().has_filtered_feeds() || groups.scale_out().pattern_routes();
        let kind = if groups.inboxes_bootstrapped() {
            ClaimKind::Session
        } else if groups.can_write_format(formats::GUARDED_CLAIMS) {
            ClaimKind::Guarded
        } else {
            ClaimKind::Plain
        };
        ClaimSupport {
            kind,
            with_history,
            can_defer: groups.can_write_format(formats::SCALE_OUT),
            defer_without_will: groups.can_write_format(formats::DEFERRAL_WITHOUT_WILL),
        }
    }

    pub(super) fn encode(self, details: Box<ClaimDetails>, defer_except: Option<&[Owner]>) -> Operation {
        let ClaimSupport { kind, with_history, can_defer, defer_without_will } = self;
        let defer_except = defer_except.filter(|_| can_defer).map(Box::from);
        Claim { details, kind, with_history, defer_except, defer_without_will }.encode()
    }
}
