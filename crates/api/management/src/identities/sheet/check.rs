//! Finds everything that would stop an import halfway, and what it would do to the stored users and identities.

use super::{fleet, request::SheetRequest};
use crate::{
    call::Call,
    caller::refusal_problem,
    identities::{
        foreign_sessions,
        json::{into_change, new_client_id, without_keys},
    },
    sso_names::reject_reserved,
};
use rollcall_api_model as api;
use rollcall_cluster::{ClusterState, Role, UserImportResult};
use rollcall_http_gateway::error_response::Problem;
use rollcall_identities::{IdentityChange, IdentityPageQuery, KeyUpdate, Precondition};
use rollcall_import::sheet::{FleetDepartures, Row, RowProblems, merge_conflict, omission_warning, omitted_labels};
use rollcall_types::{ClientId, PartitionId};
use std::{
    collections::{BTreeMap, BTreeSet, HashSet},
    ops::Bound,
};

/// Commits wait while the cluster state is read, so each read covers only this many rows.
const ROWS_PER_READ: usize = 2000;
const IDENTITY_PAGE_SIZE: u32 = 1000;

const DELETED_USER: &str =
    "the user was deleted, so its password may be revoked; remove the row, or create the user again (--recreate-users)";
const NO_PASSWORD: &str =
    "neither the sheet nor the cluster has a password for the device, so it needs other credentials";
const RESERVED_ID: &str = "the stored identity has keys, which reserve its client id, so the password will be rejected; \
                           `rollcall devices remove-keys` deletes them";
const RANDOM_KEYS: &str = "the new identity gets random keys, which reserve its client id for device tokens; to only \
                           label a device, use --keyless, or clear \"Generate keys\" in the console";
const FAST_HASH: &str = "the sheet has more than 1000 passwords, so each is stored with a fast hash (PBKDF2, 101 rounds) \
                         until its first login, or permanently if password verifiers are off";

struct Check<'a> {
    call: &'a Call<'a>,
    given: &'a SheetRequest,
    report: api::SheetCheck,
    errors: RowProblems,
    warnings: RowProblems,
}

/// `from` is the number of devices that earlier steps have imported. Only the first step reads the stored identities.
pub(super) async fn run(call: &Call<'_>, given: &SheetRequest, from: usize) -> Result<api::SheetCheck, Problem> {
    let sheet = &given.sheet;
    let report = api::SheetCheck {
        columns: sheet.columns.clone(),
        devices: sheet.rows.len() as u64,
        warnings: sheet.warnings.clone(),
        ..api::SheetCheck::default()
    };
    let mut check = Check { call, given, report, errors: sheet.errors.clone(), warnings: RowProblems::default() };

    let remaining = sheet.rows.get(from..).unwrap_or_default();
    check.client_ids(remaining);
    check.users(remaining)?;

    if let Some(name) = &given.options.fleet {
        fleet::check(call, name, remaining, &mut check.errors, &mut check.warnings)?;
    }

    if from == 0 {
        check.missing_passwords()?;
        check.identities().await?;
    }

    let Check { mut report, errors, warnings, .. } = check;
    report.errors = errors.to_errors();
    report.warnings.extend(warnings.to_warnings());
    report.warnings.extend(sheet.needs_fast_hash().then(|| FAST_HASH.to_owned()));
    Ok(report)
}

impl Check<'_> {
    fn client_ids(&mut self, rows: &[Row]) {
        for row in rows {
            if let Err(message) = new_client_id(row.client_id(), self.call.worker.client_id_bytes_max) {
                self.errors.add(row.number, message);
            }
        }
    }

    fn users(&mut self, rows: &[Row]) -> Result<(), Problem> {
        let call = self.call;
        for chunk in rows.chunks(ROWS_PER_READ) {
            call.read_state(|state| chunk.iter().for_each(|row| self.user(state, row)))?;
        }

        let new_users = (self.report.users - self.report.existing_users) as usize;
        call.read_state(|state| state.ensure_can_import_users(new_users))?.map_err(|refusal| refusal_problem(&refusal))
    }

    fn user(&mut self, state: &ClusterState, row: &Row) {
        let Some((username, _)) = row.login() else { return };
        self.report.users += 1;

        if let Err(problem) = reject_reserved(state, username) {
            self.errors.add(row.number, problem.detail());
        }

        match state.plan_user_import(username, None, false) {
            UserImportResult::Created => {}
            UserImportResult::Deleted => {
                self.report.deleted_users += 1;
                if !self.given.recreate_users {
                    self.errors.add(row.number, DELETED_USER);
                }
            }
            UserImportResult::Exists(role) if role != Role::Client => {
                let message = format!(
                    "the user {username:?} has the role {}, and an import changes only users with the role client",
                    role.name()
                );
                self.errors.add(row.number, message);
            }
            UserImportResult::Exists(_) | UserImportResult::Replaced | UserImportResult::Unchanged => {
                self.report.existing_users += 1;
            }
        }
    }

    /// A sheet without any password is for users that are stored elsewhere.
    fn missing_passwords(&mut self) -> Result<(), Problem> {
        let rows = &self.given.sheet.rows;
        let defined: HashSet<&str> = rows.iter().filter_map(Row::login).map(|(username, _)| username).collect();
        if defined.is_empty() {
            return Ok(());
        }

        let warnings = &mut self.warnings;
        for chunk in rows.chunks(ROWS_PER_READ) {
            self.call.read_state(|state| {
                for row in chunk.iter().filter(|row| !row.has_key()) {
                    let username = row.identity.username.as_deref().unwrap_or(row.client_id());
                    if !defined.contains(username) && state.user(username).is_none() {
                        warnings.add(row.number, NO_PASSWORD);
                    }
                }
            })?;
        }

        Ok(())
    }

    async fn identities(&mut self) -> Result<(), Problem> {
        let rows = &self.given.sheet.rows;
        let stored = stored_identities(self.call, rows).await?;
        let keys_reserve = self.call.deps.admission.client_id_rules().identities_reserve;
        self.report.existing_devices = stored.len() as u64;

        let mut losses = Vec::new();
        let mut departures = FleetDepartures::default();
        for row in rows {
            let Some(stored) = stored.get(row.client_id()) else {
                if keys_reserve && !row.has_key() && row.identity.keyless.is_none() {
                    self.warnings.add(row.number, RANDOM_KEYS);
                }
                continue;
            };

            // A new user would leave the device's real user with its old password.
            if row.has_default_username
                && let Some(username) = &stored.username
                && username != row.client_id()
            {
                let message = format!(
                    "the row has a password but no user name, and the device's stored user is {username:?}; add the user name"
                );
                self.errors.add(row.number, message);
            }

            if keys_reserve && stored.keyless.is_none() && row.identity.username.is_some() && !row.has_key() {
                self.warnings.add(row.number, RESERVED_ID);
            }

            departures.observe(&row.identity, &stored.properties);

            let Some(labels) = &row.identity.properties else { continue };
            if row.identity.merge_properties.is_none() {
                losses.extend(omitted_labels(labels, &stored.properties).first().map(|label| (&label.name, row)));
            } else if let Some(message) = merge_conflict(labels, &stored.properties) {
                self.errors.add(row.number, message);
            }
        }

        self.report.warnings.extend(departures.warnings());
        if let Some((label, row)) = losses.first() {
            self.warnings.add_for_file(omission_warning(losses.len(), label, row.client_id()));
        }

        self.sessions(&stored).await
    }

    async fn sessions(&mut self, stored: &BTreeMap<String, api::DeviceIdentity>) -> Result<(), Problem> {
        // A repeated import needs no query per device.
        let keeps_owner = |row: &Row| {
            stored.get(row.client_id()).is_some_and(|stored| {
                let keeps_user = row.identity.username.is_none() || row.identity.username == stored.username;
                keeps_user && (!row.has_key() || stored.keyless.is_none())
            })
        };
        let rows = self.given.sheet.rows.iter().filter(|row| !keeps_owner(row));
        let changes: Vec<_> = rows.clone().filter_map(|row| change_of(self.call, row).ok()).collect();

        let sessions = foreign_sessions::find(self.call, &changes).await?;
        self.report.foreign_sessions = sessions.len() as u64;
        if foreign_sessions::is_confirmed(self.call)? {
            return Ok(());
        }

        let by_id: BTreeMap<_, _> = sessions.iter().map(|session| (session.client_id.as_str(), session)).collect();
        for row in rows {
            if let Some(session) = by_id.get(row.client_id()) {
                self.errors.add(row.number, session.describe());
            }
        }

        Ok(())
    }
}

pub(super) fn change_of(call: &Call<'_>, row: &Row) -> Result<(ClientId, IdentityChange), String> {
    let client_id = new_client_id(row.client_id(), call.worker.client_id_bytes_max)?;
    Ok((client_id, into_change(row.identity.clone(), Precondition::None, KeyUpdate::Initial)?))
}

/// Returns the identities that the rows would update. It skips the pages between their client ids, so that a small
/// sheet is quick in a large fleet.
async fn stored_identities(call: &Call<'_>, rows: &[Row]) -> Result<BTreeMap<String, api::DeviceIdentity>, Problem> {
    let wanted: BTreeSet<&str> = rows.iter().map(Row::client_id).collect();
    let store = &call.deps.identities;

    let mut found = BTreeMap::new();
    for partition in (0..store.partitions()).map(PartitionId) {
        let mut after = String::new();
        loop {
            let following = (Bound::Excluded(after.as_str()), Bound::Unbounded);
            let Some(next) = wanted.range::<str, _>(following).next() else { break };

            // Without its last character, an id sorts shortly before itself.
            let before = &next[..next.floor_char_boundary(next.len() - 1)];
            let cursor = before.max(after.as_str()).to_owned();
            let query = IdentityPageQuery { after: cursor, limit: IDENTITY_PAGE_SIZE, ..IdentityPageQuery::default() };
            let page = call.in_runtime(store.page(partition, query)).await?;

            for (client_id, identity) in page.identities {
                client_id.as_str().clone_into(&mut after);
                if wanted.contains(client_id.as_str()) {
                    found.insert(after.clone(), without_keys(&client_id, identity));
                }
            }

            if !page.has_more {
                break;
            }
        }
    }

    Ok(found)
}
