//! Defines alert rules as a kind of resource.

use super::{fields::check_reference, fleet::FleetKind};
use crate::{InvalidResource, ResourceKind, ResourceWrite};
use rollcall_cluster::ResourceKey;
use rollcall_fleets::{AlertCondition, AlertRule, FLAPPING_COUNT_MAX, RULES_MAX, RuleOptions};
use rollcall_identities::{PROPERTY_NAME_BYTES_MAX, validate_properties};
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value, json};
use std::ops::RangeInclusive;
use utoipa::ToSchema;

const DURATION_S_MAX: u32 = 366 * 86_400;
/// Long enough for the devices of a failed node to reconnect.
const SHARE_FOR_S_DEFAULT: u32 = 60;

#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
enum ConditionKind {
    Offline,
    Silent,
    Flapping,
    OnlineShare,
}

/// The integers are signed, so that the schema states no bounds. Those depend on the kind.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct AlertRuleBody {
    fleet: String,
    kind: ConditionKind,
    /// How long the condition must last, up to a year. For `offline`, `silent` and `online_share` (60 by default).
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    for_s: Option<i64>,
    /// For `flapping`: 2 to 100.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    disconnects: Option<i64>,
    /// For `flapping`: the period in which the disconnects occur.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    window_s: Option<i64>,
    /// For `online_share`: 0.01 to 100, with up to two decimals.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    below_percent: Option<f64>,
    /// Emits one alert for the fleet while any device has one, instead of events for each device.
    #[serde(default)]
    group: bool,
    /// Emits alerts for each value of this label, such as `site`, instead of for each device or for the fleet.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    group_by: Option<String>,
    /// For `offline` and `online_share`: counts the devices that have never connected as offline.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    include_never_connected: bool,
}

impl AlertRuleBody {
    fn options(&self) -> RuleOptions {
        RuleOptions { group_by: self.group_by.clone(), include_never_connected: self.include_never_connected }
    }

    fn check_group_by(&self) -> Result<(), InvalidResource> {
        let Some(label) = &self.group_by else { return Ok(()) };
        if self.group {
            return Err(InvalidResource::new(
                "group_by",
                "cannot be combined with group, which covers the whole fleet",
            ));
        }

        if validate_properties(&[(label.clone(), String::new())]).is_err() {
            let expected = format!(
                "must be the name of a label: 1 to {PROPERTY_NAME_BYTES_MAX} bytes, without control characters"
            );
            return Err(InvalidResource::new("group_by", expected));
        }

        Ok(())
    }

    fn condition(&self) -> Result<AlertCondition, InvalidResource> {
        self.reject_fields_of_other_kinds()?;
        let for_s = |min: u32| bounded("for_s", self.for_s, min..=DURATION_S_MAX);
        Ok(match self.kind {
            ConditionKind::Offline => AlertCondition::Offline { for_s: for_s(1)? },
            ConditionKind::Silent => AlertCondition::Silent { for_s: for_s(1)? },
            ConditionKind::Flapping => AlertCondition::Flapping {
                count: bounded("disconnects", self.disconnects, 2..=FLAPPING_COUNT_MAX)?,
                window_s: bounded("window_s", self.window_s, 1..=DURATION_S_MAX)?,
            },
            ConditionKind::OnlineShare => {
                AlertCondition::OnlineShare { below_basis_points: basis_points(self.below_percent)?, for_s: for_s(0)? }
            }
        })
    }

    fn reject_fields_of_other_kinds(&self) -> Result<(), InvalidResource> {
        let allowed: &[&str] = match self.kind {
            ConditionKind::Offline => &["for_s", "group", "group_by", "include_never_connected"],
            ConditionKind::Silent => &["for_s", "group", "group_by"],
            ConditionKind::Flapping => &["disconnects", "window_s", "group", "group_by"],
            ConditionKind::OnlineShare => &["below_percent", "for_s", "group_by", "include_never_connected"],
        };

        let given = [
            ("for_s", self.for_s.is_some()),
            ("disconnects", self.disconnects.is_some()),
            ("window_s", self.window_s.is_some()),
            ("below_percent", self.below_percent.is_some()),
            ("group", self.group),
            ("include_never_connected", self.include_never_connected),
        ];

        match given.into_iter().find(|(field, is_given)| *is_given && !allowed.contains(field)) {
            Some((field, _)) => Err(InvalidResource::new(
                field,
                format!("does not apply to this kind, which takes {}", allowed.join(", ")),
            )),
            None => Ok(()),
        }
    }
}

fn required<T>(field: &str, value: Option<T>) -> Result<T, InvalidResource> {
    value.ok_or_else(|| InvalidResource::new(field, "this field is required for this kind"))
}

fn bounded(field: &str, value: Option<i64>, range: RangeInclusive<u32>) -> Result<u32, InvalidResource> {
    let value = required(field, value)?;
    let valid = u32::try_from(value).ok().filter(|value| range.contains(value));
    valid.ok_or_else(|| {
        InvalidResource::new(field, format!("must be from {} to {}, not {value}", range.start(), range.end()))
    })
}

fn basis_points(percent: Option<f64>) -> Result<u16, InvalidResource> {
    let percent = required("below_percent", percent)?;
    let points = (percent * 100.0).round();
    if (1.0..=10_000.0).contains(&points) && (points - percent * 100.0).abs() < 1e-6 {
        return Ok(points as u16);
    }

    Err(InvalidResource::new(
        "below_percent",
        format!("must be from 0.01 to 100 with up to two decimals, not {percent}"),
    ))
}

pub struct AlertRuleKind;

impl ResourceKind for AlertRuleKind {
    const PATH: &'static str = "alert-rules";
    const SINGULAR: &'static str = "alert rule";
    const DESCRIPTION: &'static str =
        "Raises alerts for a fleet's offline, silent or flapping devices, or its online share.";
    const COUNT_MAX: u32 = RULES_MAX as u32;
    const BODY_BYTES_MAX: usize = 2 << 10;

    type Body = AlertRuleBody;
    type Compiled = Vec<AlertRule>;

    fn example() -> Value {
        json!({"fleet": "trucks", "kind": "offline", "for_s": 600})
    }

    fn complete(body: &mut Map<String, Value>, _write: &ResourceWrite<'_>) {
        if body.get("kind").and_then(Value::as_str) == Some("online_share") {
            body.entry("for_s").or_insert(Value::from(SHARE_FOR_S_DEFAULT));
        }
    }

    fn validate(body: &AlertRuleBody) -> Result<(), InvalidResource> {
        check_reference("fleet", &body.fleet)?;
        body.check_group_by()?;
        body.condition().map(drop)
    }

    fn uses(body: &AlertRuleBody) -> Vec<ResourceKey> {
        vec![ResourceKey::new(FleetKind::PATH, &body.fleet)]
    }

    fn compile(entries: Vec<(String, AlertRuleBody)>) -> Vec<AlertRule> {
        let rules = entries.into_iter().filter_map(|(name, body)| {
            let options = body.options();
            Some(AlertRule { name, condition: body.condition().ok()?, fleet: body.fleet, group: body.group, options })
        });
        rules.collect()
    }
}
