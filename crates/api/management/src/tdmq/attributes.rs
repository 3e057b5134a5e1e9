//! Stores the ids, priorities, remarks and times that Rollcall's own objects do not have, as resources.

use super::{
    context::Context,
    error::{ApiError, NOT_FOUND},
};
use rollcall_cluster::{ClusterState, ResourceKey};
use rollcall_resources::{ResourceKind, TdmqAttributesKind};
use sha2::{Digest as _, Sha256};

pub(super) type Attributes = <TdmqAttributesKind as ResourceKind>::Body;

/// Ids stay far below 2^53, so that every JSON parser reads them exactly.
const ID_BITS: u32 = 48;

/// The kind of object that attributes belong to.
#[derive(Clone, Copy)]
pub(super) enum Owner {
    Topic,
    User,
    Policy,
    Rule,
}

impl Owner {
    fn prefix(self) -> &'static str {
        match self {
            Owner::Topic => "topic-",
            Owner::User => "user-",
            Owner::Policy => "policy-",
            Owner::Rule => "rule-",
        }
    }

    /// An object's name may be longer than a resource name, or have other characters.
    fn resource_name(self, object: &str) -> String {
        format!("{}{:032x}", self.prefix(), hash(object))
    }

    pub(super) fn path(self, object: &str) -> String {
        format!("{}/{}", TdmqAttributesKind::PATH, self.resource_name(object))
    }

    pub(super) fn find(self, state: &ClusterState, object: &str) -> Option<Attributes> {
        let stored = state.resources().get(&ResourceKey::new(TdmqAttributesKind::PATH, &self.resource_name(object)))?;
        serde_json::from_str(&stored.content.body.0).ok()
    }

    /// An object that was created through `/api/v1` has no stored attributes, so its id is derived from its name.
    pub(super) fn attributes_of(self, state: &ClusterState, object: &str) -> Attributes {
        let stored = self.find(state, object).unwrap_or_default();
        let id = stored.id.or(Some((hash(object) >> (u128::BITS - ID_BITS)) as u64));
        Attributes { object: object.to_owned(), id, ..stored }
    }

    pub(super) fn all(self, context: &Context<'_>) -> Result<Vec<Attributes>, ApiError> {
        let set =
            context.read(|state| state.resources().of_kind(TdmqAttributesKind::PATH).cloned())?.unwrap_or_default();
        let own = set.by_name().iter().filter(|(name, _)| name.starts_with(self.prefix()));
        Ok(own.filter_map(|(_, stored)| serde_json::from_str(&stored.content.body.0).ok()).collect())
    }

    pub(super) async fn store(self, context: &Context<'_>, attributes: &Attributes) -> Result<(), ApiError> {
        let updated = Attributes { updated_at: Some(context.now_ms()), ..attributes.clone() };
        context.put(&self.path(&attributes.object), &updated).await.map(drop)
    }

    pub(super) async fn remove(self, context: &Context<'_>, object: &str) -> Result<(), ApiError> {
        if context.read(|state| self.find(state, object))?.is_none() {
            return Ok(());
        }

        context
            .delete(&self.path(object))
            .await
            .map(drop)
            .or_else(|error| if error.code == NOT_FOUND { Ok(()) } else { Err(error) })
    }
}

/// Returns the attributes of a new object. They are validated here, because they are stored after the object.
pub(super) fn new_attributes(context: &Context<'_>, object: &str, remark: String) -> Result<Attributes, ApiError> {
    let id = Some(rand::random_range(1..1 << ID_BITS));
    let now = Some(context.now_ms());
    validated(Attributes { object: object.to_owned(), id, priority: None, remark, created_at: now, updated_at: now })
}

pub(super) fn validated(attributes: Attributes) -> Result<Attributes, ApiError> {
    TdmqAttributesKind::validate(&attributes).map_err(|error| ApiError::invalid(error.to_string()))?;
    Ok(attributes)
}

fn hash(object: &str) -> u128 {
    u128::from_be_bytes(Sha256::digest(object).first_chunk().copied().unwrap_or_default())
}
