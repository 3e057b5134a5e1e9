//! The fleets of one partition: follows its connects and disconnects, applies commands, and reports which are due.

use crate::{
    activity::{Activity, ActivityBatch, ActivityReport},
    catalog::Catalog,
    command::{FleetCommand, FleetOutcome},
    counts::{DeviceState, FleetSummaries},
    definitions::{AlertCondition, AlertRule, Definitions},
    device::Device,
    directory::{Connection, Context, Directory},
    extension::{Extension, RuleExtensions},
    fleet_wide,
    groups::{self, GROUPS_PER_COMMAND},
    label_sums::LabelSums,
    rules::Rules,
    silence::Period,
    update::{Cause, Members},
};
use rollcall_types::{ClientId, ClusterTime, Owner};
use serde::{Deserialize, Serialize};
use std::{borrow::Cow, collections::BTreeMap, sync::Arc};

/// The maximum number of devices in one command. Claims and status queries wait while it is applied.
pub const DEVICES_PER_STEP: usize = 1000;
/// With many patterns and rules, a command visits fewer devices, so that it makes at most this many comparisons.
const COMPARISONS_PER_STEP: usize = 1_000_000;
/// The groups that do not fit into this many commands wait for the next evaluation.
const GROUP_COMMANDS_MAX: usize = 10;

#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct FleetState {
    pub(crate) catalog: Catalog,
    pub(crate) rules: Rules,
    pub(crate) members: Members,
    /// The number of each incarnation's latest batch of reports.
    report_numbers: BTreeMap<Owner, u64>,
    /// The number of applied parts of a backup.
    restored_parts: u32,
    /// True from a restore until its grace period starts.
    awaits_resume: bool,
}

impl FleetState {
    /// Returns false if the partition need not report its changes, because it has no fleets.
    #[must_use]
    pub fn is_active(&self) -> bool {
        self.catalog.has_selectors() || self.catalog.is_scanning()
    }

    /// Returns true while changed definitions are being applied to the devices.
    #[must_use]
    pub fn is_scanning(&self) -> bool {
        self.catalog.is_scanning()
    }

    /// Returns true if no fleet was ever defined.
    #[must_use]
    pub fn is_unused(&self) -> bool {
        self.catalog.revision == 0 && self.restored_parts == 0
    }

    #[must_use]
    pub fn revision(&self) -> u64 {
        self.catalog.revision
    }

    /// Returns the state that the encoding of `self` omits.
    #[must_use]
    pub fn extensions(&self) -> Option<RuleExtensions<'_>> {
        let extended = self.rules.all.iter().filter(|known| known.extension != Extension::default());
        let extensions: Vec<_> = extended.map(|known| (known.key, Cow::Borrowed(&known.extension))).collect();
        (!extensions.is_empty()).then_some(RuleExtensions(extensions))
    }

    pub fn set_extensions(&mut self, extensions: RuleExtensions<'_>) {
        for (key, extension) in extensions.0 {
            if let Some(known) = self.rules.all.iter_mut().find(|known| known.key == key) {
                known.extension = extension.into_owned();
            }
        }
    }

    #[must_use]
    pub fn mutes(&self) -> &[crate::Mute] {
        &self.rules.mutes
    }

    /// Returns true if the client is a member, will be one, or recently was one. Its record must then not expire.
    #[must_use]
    pub fn keeps(&self, client_id: &ClientId, user: &str, properties: Option<&[(String, String)]>) -> bool {
        let current = self.catalog.fleets.iter().map(|known| &known.fleet.selector);
        let mut selectors = current.chain(self.catalog.former.iter().map(|(selector, _)| selector));
        selectors.any(|selector| selector.matches(client_id, Some(user), properties))
            && self.members.devices.get(client_id).is_none_or(|device| !device.is_retired)
    }

    /// Follows the connects and disconnects of one log entry, in order.
    pub fn observe(&mut self, transitions: &[(&ClientId, Connection<'_>)], cx: &mut Context<'_>) {
        for &(client_id, connection) in transitions {
            let cause = if connection.ended.is_some() { Cause::Disconnected } else { Cause::Changed };
            self.members.update((&self.catalog, &mut self.rules), client_id, Some(connection), cause, cx);
        }
    }

    /// Follows a change of the client's identity, or the expiry of its record.
    pub fn refresh(&mut self, client_id: &ClientId, cx: &mut Context<'_>) {
        self.update(client_id, Cause::Changed, cx);
    }

    /// Finds all members again, after records were added without a connect.
    pub fn refresh_all(&mut self) {
        self.catalog.invalidate();
    }

    pub fn apply(&mut self, command: FleetCommand, cx: &mut Context<'_>) -> FleetOutcome {
        let now = cx.directory.now();
        match command {
            FleetCommand::Define(definitions) => self.define(definitions, cx),
            FleetCommand::Redefine(definitions) => {
                if definitions.revision > self.revision() {
                    self.rules.update_thresholds(&definitions.rules, now);
                }
                self.define(definitions, cx);
            }
            FleetCommand::Scan { through } => self.scan(Cause::Tick { through: through.min(now) }, cx),
            FleetCommand::Tick { through } => self.tick(through.min(now), cx),
            FleetCommand::Resume => {
                self.awaits_resume = false;
                self.rules.resumed_at = (!self.rules.all.is_empty()).then_some(now);
                self.rules.start_grace(now, |_| true);
            }
            FleetCommand::ExtendGrace => self.rules.extend_grace(now),
            FleetCommand::SetMutes { revision, .. } if revision != self.revision() => return FleetOutcome::NotReady,
            FleetCommand::SetMutes { mutes, .. } => {
                self.rules.mutes = mutes;
                self.catalog.request_pass();
            }
            FleetCommand::ResumeShares => {
                self.rules.start_grace(now, |rule| matches!(rule.condition, AlertCondition::OnlineShare { .. }));
            }
            FleetCommand::Evaluate { revision, .. } if revision != self.revision() => return FleetOutcome::NotReady,
            FleetCommand::Evaluate { at, readings, .. } => fleet_wide::evaluate(&mut self.rules, at, readings, cx),
            FleetCommand::EnableDetails { console_url } => {
                for known in &mut self.rules.all {
                    known.extension.console_url = Some(Arc::clone(&console_url));
                }
            }
            FleetCommand::SetCauses { revision, .. } | FleetCommand::EvaluateGroups { revision, .. }
                if revision != self.revision() =>
            {
                return FleetOutcome::NotReady;
            }
            FleetCommand::SetCauses { rule, causes, .. } => {
                let found = self.rules.all.iter_mut().find(|known| known.ended.is_none() && known.rule.name == rule);
                if let Some(known) = found {
                    known.extension.causes = causes;
                }
            }
            FleetCommand::EvaluateGroups { at, readings, .. } => groups::evaluate(&mut self.rules, at, readings, cx),
            FleetCommand::Report(batch) if batch.revision > self.revision() => return FleetOutcome::NotReady,
            FleetCommand::Report(batch) => self.report(&batch, cx),
            FleetCommand::Retire { fleet, client_ids } => return self.retire(&fleet, &client_ids, None, cx),
            FleetCommand::RetireOffline { fleet, for_ms, after } => {
                let mut client_ids = Vec::new();
                let next = self.members.visit(after.as_ref(), self.step_size(), |client_id, device| {
                    client_ids.extend(device.is_offline_for(for_ms, now).then(|| client_id.clone()));
                });
                return self.retire(&fleet, &client_ids, next, cx);
            }
            FleetCommand::RetireClient(client_id) => self.update(&client_id, Cause::Retired, cx),
            FleetCommand::ForgetClient(client_id) => {
                let is_online = cx.directory.connection(&client_id).is_some_and(|it| it.ended.is_none());
                if !is_online {
                    self.update(&client_id, Cause::Retired, cx);
                }
            }
            FleetCommand::RestoreDefinitions { catalog, rules } if self.restored_parts == 0 => {
                *self = FleetState { catalog, rules, restored_parts: 1, awaits_resume: true, ..FleetState::default() };
            }
            FleetCommand::RestoreDevices { part, devices } if self.restored_parts == part => {
                self.restored_parts += 1;
                for (client_id, device) in devices {
                    self.restore_device(client_id, device);
                }
            }
            FleetCommand::RestoreGroups { part, rule, groups } if self.restored_parts == part => {
                self.restored_parts += 1;
                if let Some(known) = self.rules.all.iter_mut().find(|known| known.key == rule) {
                    known.extension.groups.extend(groups);
                }
            }
            FleetCommand::RestoreCauses { part, rule, causes } if self.restored_parts == part => {
                self.restored_parts += 1;
                if let Some(known) = self.rules.all.iter_mut().find(|known| known.key == rule) {
                    known.extension.causes = causes;
                }
            }
            FleetCommand::RestoreDefinitions { .. }
            | FleetCommand::RestoreDevices { .. }
            | FleetCommand::RestoreGroups { .. }
            | FleetCommand::RestoreCauses { .. } => {}
        }

        FleetOutcome::Applied
    }

    fn update(&mut self, client_id: &ClientId, cause: Cause, cx: &mut Context<'_>) {
        let directory = cx.directory;
        self.members.update((&self.catalog, &mut self.rules), client_id, directory.connection(client_id), cause, cx);
    }

    fn define(&mut self, definitions: Definitions, cx: &mut Context<'_>) {
        if definitions.revision <= self.revision() {
            return;
        }

        self.catalog.define(definitions.revision, definitions.fleets, cx.directory.now());
        self.rules.define(definitions.rules, &self.catalog, cx);
        self.rules.mutes = definitions.mutes;
        self.end_mutes(cx.directory);
        self.scan(Cause::Changed, cx);
    }

    fn step_size(&self) -> usize {
        let terms: usize = self.catalog.fleets.iter().map(|known| known.fleet.selector.terms()).sum();
        let per_device = 1 + terms + self.rules.all.len() + self.rules.mutes.len();
        (COMPARISONS_PER_STEP / per_device).clamp(1, DEVICES_PER_STEP)
    }

    fn end_mutes(&mut self, directory: &dyn Directory) {
        let before = self.rules.mutes.len();
        let unix_ms = directory.unix_ms(directory.now());
        self.rules.mutes.retain(|mute| !mute.has_ended(unix_ms));
        if self.rules.mutes.len() < before {
            self.catalog.request_pass();
        }
    }

    fn scan(&mut self, cause: Cause, cx: &mut Context<'_>) {
        if !self.catalog.is_scanning() {
            return;
        }

        let limit = self.step_size();
        let clients = cx.directory.clients(self.catalog.cursor.as_ref(), limit);
        let definitions = (&self.catalog, &mut self.rules);
        if let Some(last) = self.members.update_range(definitions, &clients, cause, DEVICES_PER_STEP, cx) {
            self.catalog.cursor = Some(last.clone());
            if cx.changes.len() >= DEVICES_PER_STEP {
                return;
            }
        }

        if clients.len() < limit {
            self.catalog.finish_pass();
            self.rules.all.retain(|known| known.ended.is_none() || known.device_alerts.open > 0);
        }
    }

    fn tick(&mut self, through: ClusterTime, cx: &mut Context<'_>) {
        self.end_mutes(cx.directory);
        self.catalog.expire_selectors(through);
        for _ in 0..self.step_size() {
            let next = self.members.first_due(through).filter(|_| cx.changes.len() < DEVICES_PER_STEP);
            let Some(client_id) = next.cloned() else { break };
            self.update(&client_id, Cause::Tick { through }, cx);
        }
    }

    fn report(&mut self, batch: &ActivityBatch, cx: &mut Context<'_>) {
        let directory = cx.directory;
        self.report_numbers.retain(|owner, _| !directory.is_fenced(*owner));

        if directory.is_fenced(batch.owner) || self.report_numbers.get(&batch.owner) >= Some(&batch.number) {
            return;
        }

        self.report_numbers.insert(batch.owner, batch.number);
        for report in &batch.reports {
            self.update(&report.client_id, Cause::Reported(Period::of(report, batch, directory.now())), cx);
        }
    }

    /// Removes the reports about other clients than members, so that they need no log entry. Nodes send them because
    /// they do not know identity properties. A quiet connection stays, because new properties can make it a member.
    pub fn retain_relevant(&self, batch: &mut ActivityBatch, directory: &dyn Directory) {
        if batch.revision > self.revision() || self.catalog.is_scanning() {
            return;
        }

        batch.reports.retain(|ActivityReport { client_id, activity, .. }| {
            let is_tracked = self.members.devices.contains_key(client_id);
            let known = directory.connection(client_id).map(|connection| connection.epoch);
            match *activity {
                Activity::Quiet(_) => true,
                // This replica may not have applied the connect yet.
                Activity::Publishing(epoch) | Activity::Closed { epoch, .. } => is_tracked || known < Some(epoch),
                Activity::HttpPublish => is_tracked && known.is_some(),
            }
        });
    }

    fn retire(&mut self, fleet: &str, ids: &[ClientId], next: Option<ClientId>, cx: &mut Context<'_>) -> FleetOutcome {
        let Some(slot) = self.catalog.ready_slot(fleet) else { return FleetOutcome::NotReady };
        let mut count = 0;
        for client_id in ids {
            let device = self.members.devices.get(client_id);
            if device.is_some_and(|device| device.fleets.contains(slot) && device.state != DeviceState::Online) {
                self.update(client_id, Cause::Retired, cx);
                count += 1;
            }
        }

        FleetOutcome::Retired { count, next }
    }

    /// Copies only what the following scan cannot derive.
    fn restore_device(&mut self, client_id: ClientId, Device { is_retired, recent, symptoms, .. }: Device) {
        let device = self.members.devices.get_or_insert_with(client_id, Device::default);
        device.is_retired = is_retired;
        device.recent = recent;
        device.symptoms = symptoms;
    }

    #[must_use]
    pub fn is_in_grace_period(&self, now: ClusterTime) -> bool {
        self.rules.current().any(|known| now < known.not_before)
    }

    /// Returns the commands that the leader should propose now.
    #[must_use]
    pub fn due_commands(&self, directory: &dyn Directory) -> Vec<FleetCommand> {
        if self.awaits_resume {
            return vec![FleetCommand::Resume];
        }

        let mut commands = Vec::new();
        let now = directory.now();
        let unix_ms = directory.unix_ms(now);
        if self.members.first_due(now).is_some()
            || self.catalog.has_expired_selector(now)
            || self.rules.mutes.iter().any(|mute| mute.has_ended(unix_ms))
        {
            commands.push(FleetCommand::Tick { through: now });
        }

        if self.catalog.is_scanning() {
            commands.push(FleetCommand::Scan { through: now });
        }

        commands
    }

    /// Returns true if work that was due at this time remains, because it did not fit into one command.
    #[must_use]
    pub fn has_backlog(&self, due_at: ClusterTime) -> bool {
        self.catalog.is_scanning() || self.members.first_due(due_at).is_some()
    }

    /// Returns the command that updates the fleet-wide alerts from sums that were read after `at`, if any changes.
    #[must_use]
    pub fn evaluation(&self, sums: &FleetSummaries, at: ClusterTime) -> Option<FleetCommand> {
        let readings = fleet_wide::relevant_readings(&self.rules, sums, at);
        let is_due = !readings.is_empty() && !self.awaits_resume;
        is_due.then_some(FleetCommand::Evaluate { revision: sums.revision, at, readings })
    }

    /// Returns the rules whose causes the leader should store before it proposes this evaluation.
    #[must_use]
    pub fn rules_to_explain(&self, evaluation: &FleetCommand) -> Vec<Arc<AlertRule>> {
        let FleetCommand::Evaluate { at, readings, .. } = evaluation else { return Vec::new() };
        fleet_wide::rules_to_explain(&self.rules, *at, readings)
    }

    /// Like [`Self::evaluation`], for the rules that group by a label.
    #[must_use]
    pub fn group_evaluations(&self, sums: &mut LabelSums, at: ClusterTime) -> Vec<FleetCommand> {
        let revision = self.revision();
        if self.awaits_resume || sums.revision != revision {
            return Vec::new();
        }

        let readings = groups::relevant_readings(&self.rules, sums, at);
        let chunks = readings.chunks(GROUPS_PER_COMMAND).take(GROUP_COMMANDS_MAX);
        chunks.map(|chunk| FleetCommand::EvaluateGroups { revision, at, readings: chunk.to_vec() }).collect()
    }

    /// Returns true if a rule's alerts lack their details, or link to another console.
    #[must_use]
    pub fn lacks_details(&self, console_url: &str) -> bool {
        self.rules.current().any(|known| known.extension.console_url.as_deref() != Some(console_url))
    }
}
