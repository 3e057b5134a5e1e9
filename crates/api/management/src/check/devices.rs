//! Finds the parts of a fleet or mute that match no device. A fleet that is not stored yet has no members, so this reads
//! the client records and identities, and stops once every part has a match.

use super::{
    ChangeSet, Live, QUERIES_IN_FLIGHT_MAX, not_checked,
    resources::{about, body_of},
};
use futures_util::{StreamExt as _, stream};
use rollcall_api_model::ChangeFinding;
use rollcall_cluster::ResourceKey;
use rollcall_contracts::ClientListQuery;
use rollcall_fleets::{Fleet, Pattern, Selector};
use rollcall_identities::IdentityPageQuery;
use rollcall_presence::PageCursor;
use rollcall_resources::{AlertMuteKind, FleetKind, ResourceKind as _, ResourceSnapshot};
use rollcall_types::PartitionId;

const PAGE_ROWS: u16 = 1_000;

pub(super) async fn of_selectors(live: &Live, changes: &ChangeSet) -> Vec<ChangeFinding> {
    let mut keys = changes.resource_keys.clone();
    keys.retain(|key| [FleetKind::PATH, AlertMuteKind::PATH].contains(&key.kind.as_str()));

    if keys.is_empty() {
        return Vec::new();
    }

    let fleets = ResourceSnapshot::new(changes.resources.after.clone()).compiled::<FleetKind>().to_vec();
    let mut checks = Vec::new();
    for key in &keys {
        checks.push(of_resource(live, changes, &fleets, key));
    }

    let found: Vec<_> = stream::iter(checks).buffered(QUERIES_IN_FLIGHT_MAX).collect().await;
    found.into_iter().flatten().flatten().collect()
}

async fn of_resource(
    live: &Live,
    changes: &ChangeSet,
    fleets: &[Fleet],
    key: &ResourceKey,
) -> Option<Vec<ChangeFinding>> {
    let body = body_of(&changes.resources.after, key)?;
    let name = body["fleet"].as_str().unwrap_or(&key.name);
    let fleet = &fleets.iter().find(|fleet| fleet.name == name)?.selector;
    let warnings = if key.kind == FleetKind::PATH {
        Search { live, fleet, rest: fleet.clone() }.unmatched().await.map(|rest| of_unmatched(&rest))
    } else {
        let client_id = body["client_id"].as_str();
        let pattern = Pattern::parse(client_id.or(body["client_id_pattern"].as_str())?).ok()?;
        let search = Search { live, fleet, rest: Selector { client_ids: vec![pattern], ..Selector::default() } };
        search.unmatched().await.map(|rest| {
            let warning = of_patterns("client_id_pattern", &rest.client_ids);
            Vec::from_iter(warning.map(|warning| client_id.map_or(warning, of_missing_member)))
        })
    };

    Some(match warnings {
        Some(warnings) => {
            warnings.into_iter().map(|one| about(key, &one.code, one.message).in_field(&one.field)).collect()
        }
        None => vec![not_checked(&key.kind, &key.name, "the devices")],
    })
}

struct Search<'a> {
    live: &'a Live,
    fleet: &'a Selector,
    /// The parts that no member has matched so far.
    rest: Selector,
}

/// The part of a selector for which one scan looks.
enum Goal {
    ClientId(Pattern),
    User(Pattern),
    Properties,
}

impl Search<'_> {
    async fn unmatched(mut self) -> Option<Selector> {
        let Selector { client_ids, users, .. } = self.rest.clone();
        let mut goals: Vec<_> =
            client_ids.into_iter().map(Goal::ClientId).chain(users.into_iter().map(Goal::User)).collect();
        if goals.is_empty() {
            goals.push(Goal::Properties);
        }

        for goal in goals {
            let prefix = match (&goal, &self.fleet.client_ids[..]) {
                (Goal::ClientId(pattern), _) | (_, [pattern]) => literal_prefix(pattern.as_str()),
                _ => "",
            };

            if self.fleet.properties.is_empty() {
                self.scan_clients(&goal, prefix).await?;
            }

            for partition in 0..self.live.deps.identities.partitions() {
                self.scan_identities(&goal, prefix, PartitionId(partition)).await?;
            }
        }

        Some(self.rest)
    }

    fn lacks(&self, goal: &Goal) -> bool {
        match goal {
            Goal::ClientId(pattern) => self.rest.client_ids.contains(pattern),
            Goal::User(pattern) => self.rest.users.contains(pattern),
            Goal::Properties => !self.rest.properties.is_empty(),
        }
    }

    /// The device must have the fleet's properties.
    fn visit(&mut self, client_id: &str, user: Option<&str>) {
        if self.fleet.matches_client(client_id, user) {
            self.rest.properties.clear();
            self.rest.client_ids.retain(|pattern| !pattern.matches(client_id));
            self.rest.users.retain(|pattern| !user.is_some_and(|user| pattern.matches(user)));
        }
    }

    async fn scan_clients(&mut self, goal: &Goal, prefix: &str) -> Option<()> {
        let mut query = ClientListQuery { prefix: prefix.to_owned(), limit: PAGE_ROWS.into(), ..Default::default() };
        if let Goal::User(user) = goal {
            query.username = Some(user.as_str().to_owned()).filter(|name| literal_prefix(name) == name);
        }

        while self.lacks(goal) {
            let page = self.live.query(self.live.deps.queries.clients(query.clone())).await?;
            for listed in &page.clients {
                self.visit(listed.client.facts.client_id.as_str(), Some(&listed.client.facts.username));
            }
            let Some(next) = page.next else { break };
            query.from = Some(PageCursor { after: next.as_str().to_owned(), skips_prefix: false });
        }

        Some(())
    }

    async fn scan_identities(&mut self, goal: &Goal, prefix: &str, partition: PartitionId) -> Option<()> {
        let live = self.live;
        let prefix = prefix.to_owned();
        let mut query = IdentityPageQuery { prefix, after: String::new(), skip: 0, limit: PAGE_ROWS.into() };
        let mut has_more = true;
        while has_more && self.lacks(goal) {
            let page = live.query(live.deps.identities.page(partition, query.clone())).await?;
            has_more = page.has_more;
            for (client_id, identity) in page.identities {
                client_id.as_str().clone_into(&mut query.after);

                // Without properties, the scan of the clients has seen every device that has connected.
                let is_candidate = match self.fleet.properties.is_empty() {
                    true => self.fleet.matches_client(client_id.as_str(), identity.username.as_deref()),
                    false => self.fleet.properties.iter().all(|one| identity.properties.contains(one)),
                };

                if self.lacks(goal) && is_candidate {
                    let client = match self.fleet.users.is_empty() {
                        true => None,
                        false => live.query(live.deps.queries.presence(client_id.clone())).await?.client,
                    };
                    let user = client.as_ref().map(|client| &*client.facts.username);
                    self.visit(client_id.as_str(), user.or(identity.username.as_deref()));
                }
            }
        }

        Some(())
    }
}

/// Returns the text before the first wildcard.
pub(super) fn literal_prefix(pattern: &str) -> &str {
    pattern.split(['*', '?']).next().unwrap_or_default()
}

/// Describes the parts of a fleet's selector that match no device.
pub(crate) fn of_unmatched(rest: &Selector) -> Vec<ChangeFinding> {
    let properties = (!rest.properties.is_empty()).then(|| {
        no_devices("properties", "no selected device has an identity with all of these properties".to_owned())
    });
    [of_patterns("client_ids", &rest.client_ids), of_patterns("usernames", &rest.users), properties]
        .into_iter()
        .flatten()
        .collect()
}

pub(crate) fn of_missing_member(client_id: &str) -> ChangeFinding {
    no_devices("client_id", format!("no device of this fleet has the client id {client_id:?}"))
}

pub(crate) fn of_patterns(field: &str, patterns: &[Pattern]) -> Option<ChangeFinding> {
    let quoted: Vec<String> = patterns.iter().map(|pattern| format!("{:?}", pattern.as_str())).collect();
    let message = format!(
        "no device of this fleet matches {}; patterns are case-sensitive, and their only wildcards are * and ?",
        quoted.join(" or ")
    );
    (!quoted.is_empty()).then(|| no_devices(field, message))
}

fn no_devices(field: &str, message: String) -> ChangeFinding {
    ChangeFinding::warning("no_devices", "", "", message).in_field(field)
}
