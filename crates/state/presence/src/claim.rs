//! The one form of a claim, and its conversion to and from the operations that store it.

use crate::{ClaimDetails, Operation};
use rollcall_types::Owner;

/// A request to own a client id.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Claim {
    pub details: Box<ClaimDetails>,
    pub kind: ClaimKind,
    /// Requests the client's [`crate::ClaimHistory`].
    pub with_history: bool,
    /// If set, a connection on another node can defer the claim, unless its owner is listed.
    pub defer_except: Option<Box<[Owner]>>,
    /// If set, that connection needs no will. A history implies it.
    pub defer_without_will: bool,
}

/// The rules under which a claim is applied. Each variant includes the rules of the previous one. A cluster with inbox
/// groups uses only the last.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum ClaimKind {
    /// If the client id is bound to its user, no other user may take over the connection.
    Plain,
    /// The user binding also protects an offline session: no other user may claim its client id, which would discard
    /// the session and its scheduled will.
    Guarded,
    /// Like `Guarded`, and the claim also records the epoch at which its session began, which identifies the session.
    Session,
}

impl Claim {
    /// Returns `None` for the other operations, each of which needs its own arm in `transitions/mod.rs`.
    pub(crate) fn decode(operation: Operation) -> Option<Claim> {
        use ClaimKind::{Guarded, Plain, Session};

        let defer_without_will = matches!(operation, Operation::AlwaysDeferrableClaim { .. });
        let (details, kind, with_history, defer_except) = match operation {
            Operation::Claim(details) => (details, Plain, false, None),
            Operation::GuardedClaim(details) => (details, Guarded, false, None),
            Operation::SessionClaim(details) => (details, Session, false, None),
            Operation::ClaimWithHistory { details, with_session: false } => (details, Guarded, true, None),
            Operation::ClaimWithHistory { details, with_session: true } => (details, Session, true, None),
            Operation::DeferrableClaim(details) => (details, Session, false, Some(Box::default())),
            Operation::DeferrableClaimWithHistory(details) => (details, Session, true, Some(Box::default())),
            Operation::DeferrableClaimExcept { details, with_history, exempt } => {
                (details, Session, with_history, Some(exempt))
            }
            Operation::AlwaysDeferrableClaim { details, exempt } => (details, Session, false, Some(exempt)),
            Operation::Release { .. }
            | Operation::Kick { .. }
            | Operation::ChangeKeepAlive { .. }
            | Operation::ChangeSessionExpiry { .. }
            | Operation::ChangeWatches(_)
            | Operation::ChangeWillOwner { .. }
            | Operation::ReportWill(_) => return None,
        };

        Some(Claim { details, kind, with_history, defer_except, defer_without_will })
    }

    /// Returns the oldest operation that can store the claim. Only a session claim can be deferred, and a claim with a
    /// history is at least guarded.
    #[must_use]
    pub fn encode(self) -> Operation {
        use ClaimKind::{Guarded, Plain, Session};

        let Claim { details, kind, with_history, defer_except, defer_without_will } = self;
        match (kind, with_history, defer_except) {
            (Session, false, Some(exempt)) if defer_without_will => {
                Operation::AlwaysDeferrableClaim { details, exempt }
            }
            (Session, _, Some(exempt)) if !exempt.is_empty() => {
                Operation::DeferrableClaimExcept { details, with_history, exempt }
            }
            (Session, true, Some(_)) => Operation::DeferrableClaimWithHistory(details),
            (Session, false, Some(_)) => Operation::DeferrableClaim(details),
            (_, true, _) => Operation::ClaimWithHistory { details, with_session: kind == Session },
            (Session, false, None) => Operation::SessionClaim(details),
            (Guarded, false, _) => Operation::GuardedClaim(details),
            (Plain, false, _) => Operation::Claim(details),
        }
    }
}
