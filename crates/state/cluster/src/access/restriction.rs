//! Limits a credential to a part of what its role allows.

use crate::Role;
use serde::{Deserialize, Serialize};
use std::{collections::BTreeSet, fmt, sync::Arc};

/// The kind of resource that a restriction names.
pub const FLEET_KIND: &str = "fleets";

/// A named group of HTTP routes. The numbers are stored in [`Scopes`].
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub enum Scope {
    /// The status, lists, counts, events and alerts of devices.
    Status = 0,
    Call = 1,
    Publish = 2,
    /// What a viewer reads, except for payloads.
    Read = 3,
    /// Exports and plans of manifests.
    Plan = 4,
}

impl Scope {
    pub const ALL: [Scope; 5] = [Scope::Status, Scope::Call, Scope::Publish, Scope::Read, Scope::Plan];

    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Scope::Status => "status",
            Scope::Call => "call",
            Scope::Publish => "publish",
            Scope::Read => "read",
            Scope::Plan => "plan",
        }
    }

    #[must_use]
    pub fn from_name(name: &str) -> Option<Self> {
        Scope::ALL.into_iter().find(|scope| scope.name() == name)
    }

    /// Returns the lowest role that may use all routes of this scope.
    #[must_use]
    pub fn role(self) -> Role {
        match self {
            Scope::Status | Scope::Read => Role::Viewer,
            Scope::Call | Scope::Publish => Role::Operator,
            Scope::Plan => Role::Admin,
        }
    }

    /// Returns true if some route of this scope serves a credential that is limited to fleets.
    #[must_use]
    pub fn serves_fleets(self) -> bool {
        matches!(self, Scope::Status | Scope::Call | Scope::Read)
    }
}

/// A set of scopes. This type is stored.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Default, Serialize, Deserialize)]
pub struct Scopes(u16);

impl Scopes {
    #[must_use]
    pub fn contains(self, scope: Scope) -> bool {
        self.0 & (1 << scope as u16) != 0
    }

    pub fn iter(self) -> impl Iterator<Item = Scope> {
        Scope::ALL.into_iter().filter(move |scope| self.contains(*scope))
    }
}

impl FromIterator<Scope> for Scopes {
    fn from_iter<I: IntoIterator<Item = Scope>>(scopes: I) -> Self {
        Scopes(scopes.into_iter().fold(0, |bits, scope| bits | (1 << scope as u16)))
    }
}

/// The default restricts nothing, and an empty set allows nothing. This type is stored.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default, Serialize, Deserialize)]
pub struct Restriction {
    pub scopes: Option<Scopes>,
    /// The names of the fleets whose devices the credential may see. A stored token loses a fleet that is deleted.
    pub fleets: Option<Arc<BTreeSet<String>>>,
}

/// Why a restriction denies a route.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum RouteDenial {
    /// Holds the route's first scope, if it has one.
    MissingScope(Option<Scope>),
    LimitedToFleets,
}

/// Why a new credential could not use what its restriction lists.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub enum RestrictionError {
    #[error("scopes is empty; name a scope, or omit the list to allow all that the role allows")]
    NoScopes,
    #[error("fleets is empty; name a fleet, or omit the list to allow all devices")]
    NoFleets,
    #[error("scope {} needs role {}", .0.name(), .0.role().name())]
    RoleTooLow(Scope),
    #[error("scope {} cannot be limited to fleets", .0.name())]
    NotForFleets(Scope),
}

impl Restriction {
    #[must_use]
    pub fn is_unrestricted(&self) -> bool {
        self.scopes.is_none() && self.fleets.is_none()
    }

    #[must_use]
    pub fn allows_fleet(&self, fleet: &str) -> bool {
        self.fleets.as_ref().is_none_or(|fleets| fleets.contains(fleet))
    }

    /// Decides about a route of either port. Any one of the route's `scopes` is enough.
    #[inline]
    pub fn check_route(&self, scopes: &[Scope], filters_by_fleet: bool) -> Result<(), RouteDenial> {
        if self.scopes.is_some_and(|held| !scopes.iter().any(|scope| held.contains(*scope))) {
            return Err(RouteDenial::MissingScope(scopes.first().copied()));
        }
        if self.fleets.is_some() && !filters_by_fleet { Err(RouteDenial::LimitedToFleets) } else { Ok(()) }
    }

    /// Checks that a new credential with this role can use every scope that it lists.
    pub fn validate(&self, role: Role) -> Result<(), RestrictionError> {
        if self.scopes == Some(Scopes::default()) {
            return Err(RestrictionError::NoScopes);
        }

        if self.fleets.as_ref().is_some_and(|fleets| fleets.is_empty()) {
            return Err(RestrictionError::NoFleets);
        }

        for scope in self.scopes.unwrap_or_default().iter() {
            if role < scope.role() {
                return Err(RestrictionError::RoleTooLow(scope));
            }
            if self.fleets.is_some() && !scope.serves_fleets() {
                return Err(RestrictionError::NotForFleets(scope));
            }
        }

        Ok(())
    }
}

/// Writes the end of an audit record's detail, which is empty without a restriction.
impl fmt::Display for Restriction {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if let Some(scopes) = self.scopes {
            write!(f, " scopes {}", scopes.iter().map(Scope::name).collect::<Vec<_>>().join(","))?;
        }
        if let Some(fleets) = &self.fleets {
            write!(f, " fleets {}", fleets.iter().map(String::as_str).collect::<Vec<_>>().join(","))?;
        }
        Ok(())
    }
}
