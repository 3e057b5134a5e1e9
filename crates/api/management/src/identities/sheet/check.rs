//! Finds everything that would stop an import halfway, and what it would do to the stored users and identities.

use super::{fleet, request::SheetRequest};
use crate::{
    call::Call,
    caller::refusal_problem,
    identities::{
        json::{into_change, new_client_id},
        plan::{self, Planned},
    },
    sso_names::reject_reserved,
};
use rollcall_api_model as api;
use rollcall_cluster::{ClusterState, Role, UserImportResult};
use rollcall_http_gateway::error_response::Problem;
use rollcall_identities::{IdentityChange, IdentityOutcome, KeyUpdate, Precondition};
use rollcall_import::sheet::{Row, RowProblems};
use rollcall_types::ClientId;
use std::collections::HashSet;

/// Commits wait while the cluster state is read, so each read covers only this many rows.
const ROWS_PER_READ: usize = 2000;

const DELETED_USER: &str =
    "the user was deleted, so its password may be revoked; remove the row, or create the user again (--recreate-users)";
const NO_PASSWORD: &str =
    "neither the sheet nor the cluster has a password for the device, so it needs other credentials";
const RESERVED_ID: &str = "the stored identity has keys, which reserve its client id, so the password will be rejected; \
                           `rollcall devices remove-keys` deletes them";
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
        plan: api::DryRun::of(Vec::new()),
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
        let call = self.call;
        let valid = self.given.sheet.rows.iter().filter_map(|row| Some((row, change_of(call, row).ok()?)));
        let (rows, changes): (Vec<&Row>, Vec<_>) = valid.unzip();

        let planned = plan::of(call, &changes).await?;
        self.report.plan = api::DryRun::of(plan::findings(&changes, &planned));
        rows.into_iter().zip(planned).for_each(|(row, planned)| self.identity(row, planned));
        Ok(())
    }

    fn identity(&mut self, row: &Row, planned: Planned) {
        self.report.existing_devices += u64::from(planned.outcome != IdentityOutcome::Created);
        if let Some(conflict) = planned.conflict {
            self.errors.add(row.number, conflict);
        }

        let Some(stored) = planned.stored else { return };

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

        let keys_reserve = self.call.deps.admission.client_id_rules().identities_reserve;
        if keys_reserve && stored.has_keys() && row.identity.username.is_some() && !row.has_key() {
            self.warnings.add(row.number, RESERVED_ID);
        }
    }
}

pub(super) fn change_of(call: &Call<'_>, row: &Row) -> Result<(ClientId, IdentityChange), String> {
    let client_id = new_client_id(row.client_id(), call.worker.client_id_bytes_max)?;
    Ok((client_id, into_change(row.identity.clone(), Precondition::None, KeyUpdate::Initial)?))
}
