//! Defines mutes of alerts as a kind of resource.

use super::{
    alert_rule::AlertRuleKind,
    fields::{check_length, check_reference, check_remark, parse_pattern},
    fleet::FleetKind,
};
use crate::{InvalidResource, ResourceKind, ResourceSnapshot, ResourceWarning, resource::derived_schema};
use rollcall_cluster::{MUTE_KIND, ResourceKey};
use rollcall_contracts::Role;
use rollcall_fleets::{AlertCondition, MUTES_MAX, Mute};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use utoipa::ToSchema;

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct AlertMuteBody {
    fleet: String,
    /// Only the alerts of this rule.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    rule: Option<String>,
    /// Only the alerts of exactly this client id.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    client_id: Option<String>,
    /// Only the alerts of client ids that match this pattern, with `*` and `?`.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    client_id_pattern: Option<String>,
    /// Unix time in milliseconds. Without it, the mute lasts until it is deleted.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    expires_at: Option<u64>,
    #[serde(default)]
    #[schema(max_length = 256)]
    remark: String,
}

impl AlertMuteBody {
    pub(super) fn mute(&self) -> Result<Mute, InvalidResource> {
        let pattern = self.client_id_pattern.as_deref().map(|text| parse_pattern("client_id_pattern", text));
        Ok(Mute {
            fleet: self.fleet.clone(),
            rule: self.rule.clone(),
            client_id: self.client_id.clone(),
            client_id_pattern: pattern.transpose()?,
            until_ms: self.expires_at,
            tag: 0,
        })
    }

    /// Returns the reason if the mute can cover no alert of the rule that it names.
    fn conflict_with_rule(&self, stored: &ResourceSnapshot) -> Option<String> {
        let rules = stored.compiled::<AlertRuleKind>();
        let rule = rules.iter().find(|rule| self.rule.as_ref() == Some(&rule.name))?;
        if rule.fleet != self.fleet {
            return Some(format!("the rule belongs to fleet {:?}, so nothing is muted", rule.fleet));
        }

        let selects_devices = self.client_id.is_some() || self.client_id_pattern.is_some();
        (selects_devices && matches!(rule.condition, AlertCondition::OnlineShare { .. })).then(|| {
            "the rule's alert is about the whole fleet, so a mute of some devices does not cover it".to_owned()
        })
    }
}

pub struct AlertMuteKind;

impl ResourceKind for AlertMuteKind {
    const PATH: &'static str = MUTE_KIND;
    const SINGULAR: &'static str = "alert mute";
    const DESCRIPTION: &'static str = "Keeps alerts from being raised as events, for example during maintenance.";
    const WRITE_ROLE: Role = Role::Operator;
    const COUNT_MAX: u32 = MUTES_MAX as u32;
    const BODY_BYTES_MAX: usize = 16 << 10;

    type Body = AlertMuteBody;
    type Compiled = Vec<Mute>;

    /// The management API replaces `expires_in_s` before the body is validated.
    fn schema() -> Value {
        let mut schema = derived_schema::<AlertMuteBody>();
        schema["properties"]["expires_in_s"] =
            json!({"type": "integer", "description": "Sets `expires_at` by the cluster's clock. Only in a request."});
        schema
    }

    fn example() -> Value {
        json!({"fleet": "trucks", "client_id_pattern": "truck-1*"})
    }

    fn validate(body: &AlertMuteBody) -> Result<(), InvalidResource> {
        check_reference("fleet", &body.fleet)?;
        body.rule.iter().try_for_each(|rule| check_reference("rule", rule))?;
        body.client_id.iter().try_for_each(|id| check_length("client_id", id))?;

        if body.client_id.is_some() && body.client_id_pattern.is_some() {
            return Err(InvalidResource::new("", "must not have both client_id and client_id_pattern"));
        }

        check_remark(&body.remark)?;
        body.mute().map(drop)
    }

    fn warnings(_name: &str, body: &AlertMuteBody, stored: &ResourceSnapshot) -> Vec<ResourceWarning> {
        let conflict = body.conflict_with_rule(stored).map(|why| ResourceWarning::new("mutes_nothing", "rule", why));
        let wildcard = body.client_id.as_ref().filter(|id| id.contains('*')).map(|_| {
            ResourceWarning::new("literal_wildcard", "client_id", "* is a wildcard only in client_id_pattern")
        });
        conflict.into_iter().chain(wildcard).collect()
    }

    fn uses(body: &AlertMuteBody) -> Vec<ResourceKey> {
        let rule = body.rule.iter().map(|rule| ResourceKey::new(AlertRuleKind::PATH, rule));
        rule.chain([ResourceKey::new(FleetKind::PATH, &body.fleet)]).collect()
    }

    fn compile(entries: Vec<(String, AlertMuteBody)>) -> Vec<Mute> {
        entries.iter().filter_map(|(_, body)| body.mute().ok()).collect()
    }
}
