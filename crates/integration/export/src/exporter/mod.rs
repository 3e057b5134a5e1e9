//! Plans the records of a message within the limits of the spools, and proposes them.

mod near_limit;
mod pinned;
pub(crate) mod usage;

use crate::{
    ViaKey, bridged, chains,
    evaluation::{Context, Evaluation},
    exporter::usage::SpoolUsage,
    lookalikes,
    matching::matching_rules,
    oversized,
    planned::{FullSink, IfFull, PlannedExports},
    retry::{self, RetriedRecord},
    rule_counters::{HISTORY_SKIPPED, RuleCounters, RuleResult},
    shares::{self, DiskLimit, OVERDRAFT_DIVISOR, SinkUsage},
};
use futures_util::future::join_all;
use metrics::counter;
use parking_lot::Mutex;
use rollcall_contracts::{EventKind, InboxLog, Loss, LossReason, LossSubject, PendingOutcome};
use rollcall_inbox::{Export, Exports, InboxQueryResponse, Operation, Query, SpoolId};
use rollcall_resources::{
    CompiledResource, HistoryKind, ResourceCatalog, RuleKind, SinkKind, SourceKind,
    integration::{
        BridgedPayload, CompiledRule, CompiledSink, RecordFields, RuleError, RuleOutput, STAMP_BYTES_MAX, SinkTarget,
        VIA_PROPERTY, WhenFull, stamp_record,
    },
};
use rollcall_types::{ClientId, EncodedRecord, Epoch, InboxGroup, Incarnation, Record};
use smallvec::SmallVec;
use std::sync::Arc;

/// The released name, which log filters use.
const LOG_TARGET: &str = "rollcall_broker::export";

pub struct ExportConfig {
    pub node_name: String,
    pub cluster_id: String,
    pub via_key: ViaKey,
    /// The limit for all spools together.
    pub spool_bytes: u64,
}

/// The quota and the loss counters, which records share with the broker's messages.
pub trait Accounting: Send + Sync {
    /// Charges the quota, even beyond its limit.
    fn charge(&self, records: usize);
    fn record_loss(&self, loss: Loss, count: usize);
}

pub struct Exporter {
    config: ExportConfig,
    accounting: Box<dyn Accounting>,
    log: Option<Arc<dyn InboxLog>>,
    rules: CompiledResource<RuleKind>,
    sinks: CompiledResource<SinkKind>,
    sources: CompiledResource<SourceKind>,
    history: CompiledResource<HistoryKind>,
    usage: Mutex<SpoolUsage>,
    pub rule_counters: RuleCounters,
    no_record: Arc<EncodedRecord>,
}

impl Exporter {
    pub fn new(
        config: ExportConfig,
        accounting: Box<dyn Accounting>,
        log: Option<Arc<dyn InboxLog>>,
        catalog: &ResourceCatalog,
    ) -> Self {
        let rules = catalog.watch();
        let sinks = catalog.watch();
        let history = catalog.watch();
        let no_record = Arc::new(EncodedRecord(Vec::new()));
        Exporter {
            config,
            accounting,
            log,
            rules,
            sinks,
            sources: catalog.watch(),
            history,
            usage: Mutex::default(),
            rule_counters: RuleCounters::default(),
            no_record,
        }
    }

    /// Returns true if a rule or the history may select a message on this topic.
    #[must_use]
    #[inline]
    pub fn wants(&self, topic: &str) -> bool {
        self.has_rule(topic) || (self.history.is_configured() && self.recorded_as(topic) != (false, false))
    }

    #[inline]
    pub fn has_rule(&self, topic: &str) -> bool {
        self.rules.is_configured() && matching_rules(&self.rules.load(), topic).next().is_some()
    }

    /// Estimates the work of the matching rules for each byte of a message.
    pub fn rule_cost(&self, topic: &str) -> usize {
        matching_rules(&self.rules.load(), topic).map(|rule| rule.statement.cost()).sum()
    }

    fn histories(&self, topic: &str) -> impl Iterator<Item = SpoolId> + use<> {
        let (messages, connections) =
            if self.history.is_configured() { self.recorded_as(topic) } else { (false, false) };
        messages.then_some(SpoolId::MessageHistory).into_iter().chain(connections.then_some(SpoolId::ConnectionHistory))
    }

    /// Returns whether the message history and the connection history record this topic.
    fn recorded_as(&self, topic: &str) -> (bool, bool) {
        let history = self.history.load();
        let is_connection = || [EventKind::Connected, EventKind::Disconnected].iter().any(|kind| kind.topic() == topic);
        let wanted = Option::as_ref(&history).map(|one| (one.records_topic(topic), one.connections && is_connection()));
        wanted.unwrap_or_default()
    }

    /// Evaluates the rules. `source` is the endpoint of the broker from which a source received the message. Returns
    /// `None` if the message must be rejected because a spool is full.
    #[must_use]
    pub fn plan(&self, record: &Record, source: Option<&str>, if_full: IfFull) -> Option<PlannedExports> {
        self.plan_after(None, record, source, if_full).ok()
    }

    /// Like [`Self::plan`], for the message of a republish sink. It still counts as coming from its source.
    pub fn plan_republished(
        &self,
        hop: &chains::Hop,
        record: &Record,
        if_full: IfFull,
    ) -> Result<PlannedExports, FullSink> {
        let name = record
            .client_id
            .as_str()
            .strip_prefix("$source/")
            .filter(|_| record.address.is_empty() && record.username.is_empty());

        let sources = self.sources.load();
        let endpoint = name.and_then(|name| sources.get(name)).map(|source| source.endpoint());
        self.plan_after(Some(hop), record, endpoint.as_deref(), if_full)
    }

    fn plan_after(
        &self,
        hop: Option<&chains::Hop>,
        record: &Record,
        source: Option<&str>,
        if_full: IfFull,
    ) -> Result<PlannedExports, FullSink> {
        let Some(log) = &self.log else { return Ok(PlannedExports { group: InboxGroup(0), exports: Vec::new() }) };

        // New sinks take effect before new rules, so this order finds every sink of these rules.
        let rules = self.rules.load();
        let mut results = SmallVec::<_, 2>::new();
        let group = log.group_of(&record.client_id);
        let sinks = self.sinks.load();
        let fields = RecordFields::new(record).on_node(&self.config.node_name);

        let empty = Export {
            record: self.no_record.clone(),
            unix_ms: record.id.time().unix_ms(),
            spools: Vec::new(),
            dropped: Vec::new(),
        };

        let copies = hop.map_or(1, |hop| hop.copies);
        let context = Context { record, node: &self.config.node_name, copies };

        // Fails if a full spool rejects the message. Without an output, the record is that of a failure.
        let add_sinks = |export: &mut Export, rule: &CompiledRule, output: Option<&Record>| {
            for (name, sink) in rule.sinks.iter().filter_map(|name| sinks.get_key_value(name)) {
                let id = SpoolId::Sink(name.clone());
                if export.spools.contains(&id)
                    || export.dropped.contains(&id)
                    || self.would_loop(record, source, name, sink, hop.is_some())
                {
                    continue;
                }

                let is_full = match output {
                    Some(output) => self.is_full_for(name, sink, output, if_full),
                    None => !self.keeps_rule_failure(name, sink, record),
                };

                match is_full {
                    false => export.spools.push(id),
                    true if hop.is_some_and(|hop| self.may_overfill(hop, name, sink)) => export.spools.push(id),
                    true if if_full == IfFull::Reject && sink.when_full == WhenFull::Reject => {
                        return Err(FullSink { name: name.clone(), rule_failure: None });
                    }
                    true => export.dropped.push(id),
                }
            }

            Ok(())
        };

        let mut dead_letters = Vec::new();

        // All `SELECT *` rules and the history share one copy.
        let mut unchanged = empty.clone();
        let mut exports = Vec::new();
        let mut passing = SmallVec::<_, 2>::new();
        for rule in matching_rules(&rules, &record.message.topic) {
            let evaluation = Evaluation::new(context, rule, &fields, None);
            if matches!(evaluation.output, Ok(RuleOutput::NotSelected)) {
                continue;
            }

            let result = RuleResult::of(&evaluation.output);
            if let Some((error, reason)) = evaluation.error().zip(evaluation.failure_reason()) {
                let letter = dead_letters.push_mut(empty.clone());
                if let Err(full) = add_sinks(letter, rule, None) {
                    // The alarm of the rule shows the operator why publishers are rejected.
                    self.rule_counters.record(&rule.name, result);
                    self.report_rule_failure(&rule.name, record, error);
                    return Err(FullSink { rule_failure: Some(reason), ..full });
                }

                if !letter.spools.is_empty() {
                    letter.record = Arc::new(evaluation.failure_letter(reason));
                }
            }

            results.push((&rule.name, result, evaluation.error().cloned()));

            if matches!(evaluation.output, Ok(RuleOutput::Unchanged)) {
                let start = unchanged.spools.len();
                add_sinks(&mut unchanged, rule, Some(record))?;
                passing.extend(Some((rule, start..unchanged.spools.len())).filter(|(_, added)| !added.is_empty()));
                continue;
            }

            for (output, encoded) in evaluation.outputs(&sinks) {
                add_sinks(
                    exports.push_mut(Export { record: Arc::new(encoded), ..empty.clone() }),
                    rule,
                    Some(&output),
                )?;
            }
        }

        // Counted only now, because a message that is rejected for a full spool is evaluated again.
        for (rule, result, error) in results {
            self.rule_counters.record(rule, result);
            if let Some(error) = error {
                self.report_rule_failure(rule, record, &error);
            }
        }

        for history in self.histories(&record.message.topic) {
            match if_full != IfFull::Overdraw && log.wait_for_capacity(group).is_some() {
                true => counter!(HISTORY_SKIPPED).increment(1),
                false => unchanged.spools.push(history),
            }
        }

        if !unchanged.spools.is_empty() {
            unchanged.record = Arc::new(context.encode_unchanged(&passing, &unchanged.spools));
        }

        exports.extend(lookalikes::separate(&mut unchanged, record, &sinks));
        exports
            .iter_mut()
            .filter(|export| export.spools.is_empty())
            .for_each(|export| export.record = empty.record.clone());

        exports.reserve_exact(1);
        exports.push(unchanged);

        let received = hop.map_or_else(|| BridgedPayload::of_received(&record.message), |hop| hop.bridged);
        if let Some(payload) = received {
            bridged::mark(&mut exports, payload, &sinks);
        }

        chains::count_copies(&mut exports, record, copies, &sinks);

        // Added only now, because the steps above would encode them again as deliverable records.
        exports.extend(dead_letters);

        // Each record of a `FOREACH` repeats the names of its sinks.
        let overhead: usize =
            exports.iter().map(|export| export.bytes() - export.record.0.len() + STAMP_BYTES_MAX).sum();
        oversized::replace(&mut exports, record, oversized::RECORD_BYTES_MAX.saturating_sub(overhead));
        exports.retain(|export| !export.spools.is_empty() || !export.dropped.is_empty());

        let now = log.record_time();
        let stored = exports.iter_mut().filter(|export| !export.spools.is_empty());
        stored.for_each(|export| stamp_record(Arc::make_mut(&mut export.record), now));
        Ok(PlannedExports { group, exports })
    }

    /// Returns what the retry of a dead letter with this record appends to the sink. It may evaluate rules.
    #[must_use]
    pub fn retry(&self, sink: &str, stored: EncodedRecord) -> RetriedRecord {
        retry::plan(&self.rules.load(), &self.sinks.load(), sink, stored)
    }

    fn would_loop(
        &self,
        record: &Record,
        source: Option<&str>,
        name: &str,
        sink: &CompiledSink,
        is_republished: bool,
    ) -> bool {
        let is_this_sink = |via: &str| via.split_once('/') == Some((&self.config.cluster_id, name));
        let message = &record.message;
        let mark = message.properties.user.iter().find(|(name, value)| name == VIA_PROPERTY && is_this_sink(value));
        let is_trusted = |via: &str| {
            source.is_some()
                || (is_republished && sink.is_republish())
                || sink.trusts_via_from(&record.username)
                || self.config.via_key.has_proof(via, message)
        };

        (matches!(sink.target, SinkTarget::Mqtt(_)) && source == Some(&sink.endpoint))
            || mark.is_some_and(|(_, via)| is_trusted(via))
    }

    #[must_use]
    pub fn via_key(&self) -> ViaKey {
        self.config.via_key
    }

    fn may_overfill(&self, hop: &chains::Hop, name: &str, sink: &CompiledSink) -> bool {
        let fill = |name: &str, sink: &CompiledSink| {
            let limit = self.spool_limit(name, sink);
            chains::Fill { used: self.usage.lock().of_sink(name), limit }
        };
        let sinks = self.sinks.load();
        sink.is_republish()
            && sinks.get(&*hop.sink).is_some_and(|sender| fill(&hop.sink, sender).may_overfill(fill(name, sink)))
    }

    /// Returns true if this node considers the sink's spool full.
    #[must_use]
    pub fn is_full(&self, name: &str, sink: &CompiledSink, may_overdraw: bool) -> bool {
        let mut usage = self.usage.lock();
        let share = self.share_of(name, &mut usage);

        // Wills and events have no publisher that could wait, so only the space of all spools limits them.
        let ignores_own_limit = may_overdraw && sink.when_full == WhenFull::Reject;
        let limit = if ignores_own_limit { share } else { share.min(sink.spool_bytes_max) };
        usage.of_sink(name) >= limit.saturating_add(if may_overdraw { limit / OVERDRAFT_DIVISOR } else { 0 })
    }

    /// Returns the size at which the sink is full now: its own limit, or its share of the space if that is less.
    #[must_use]
    pub fn spool_limit(&self, name: &str, sink: &CompiledSink) -> u64 {
        self.share_of(name, &mut self.usage.lock()).min(sink.spool_bytes_max)
    }

    fn share_of(&self, name: &str, usage: &mut SpoolUsage) -> u64 {
        if usage.disk.is_exhausted {
            return 0;
        }

        if let Some(share) = usage.shares.get(name) {
            return *share;
        }

        let total = self.config.spool_bytes.min(usage.disk.bytes);
        let sinks = self.sinks.load();
        let space = total - Option::as_ref(&self.history.load()).map_or(0, |one| shares::history_reserve(total, one));
        let used: Vec<_> = sinks
            .iter()
            .map(|(name, sink)| SinkUsage { bytes: usage.of_sink(name), bytes_max: sink.spool_bytes_max })
            .collect();
        usage.shares = sinks.keys().cloned().zip(shares::sink_shares(space, &used)).collect();
        usage.shares.get(name).copied().unwrap_or(space)
    }

    /// Returns the size to which each history is trimmed, or `None` if there is no history.
    #[must_use]
    pub fn history_limit(&self) -> Option<u64> {
        let total = self.config.spool_bytes.min(self.usage.lock().disk.bytes);
        Option::as_ref(&self.history.load()).map(|one| shares::history_limit(total, one))
    }

    /// Returns the size that the dead letters of each source may reach.
    #[must_use]
    pub fn source_limit(&self) -> u64 {
        shares::source_limit(self.usage.lock().disk, self.sources.load().len())
    }

    #[must_use]
    pub fn has_spools(&self) -> bool {
        !self.sinks.load().is_empty() || !self.sources.load().is_empty() || self.history.load().is_some()
    }

    pub fn set_disk_limit(&self, limit: DiskLimit) {
        let mut usage = self.usage.lock();
        usage.disk = limit;
        usage.shares.clear();
    }

    fn report_rule_failure(&self, rule: &str, record: &Record, error: &RuleError) {
        let total = self.rule_counters.record_error(rule, record.id.time().unix_ms(), error.to_string());
        // Logged less and less often, because publishers decide how often this happens.
        if total.is_power_of_two() {
            let topic = &record.message.topic;
            tracing::warn!(target: LOG_TARGET, rule, ?topic, %error, total, "a rule failed and skipped a message");
        }
    }

    /// Charges the quota and the spools for records that the caller is about to propose.
    pub fn charge(&self, planned: &PlannedExports) {
        self.accounting.charge(planned.sink_records());
        let mut usage = self.usage.lock();
        for export in &planned.exports {
            export.spools.iter().for_each(|id| usage.add(planned.group, id, export.record.spool_bytes()));
        }
    }

    /// Returns the operation that stores the records, atomically with `accept` if that is set.
    pub fn operation(
        &self,
        planned: &PlannedExports,
        publisher: Option<(ClientId, Epoch)>,
        accept: Option<Operation>,
    ) -> Operation {
        self.charge(planned);
        Operation::Export(Box::new(Exports { exports: planned.exports.clone(), publisher, accept }))
    }

    /// Returns `None` to skip records that the publisher does not wait for, if the group's queue is full.
    fn log_for(&self, planned: &PlannedExports) -> Option<&dyn InboxLog> {
        let log =
            self.log.as_deref().filter(|log| planned.is_required() || log.wait_for_capacity(planned.group).is_none());
        if log.is_none() {
            self.record_unproposed_drops(planned);
        }
        log
    }

    /// The group reports the drops at full spools, unless it never receives them.
    fn record_unproposed_drops(&self, planned: &PlannedExports) {
        for spool in planned.exports.iter().flat_map(|export| &export.dropped) {
            if let SpoolId::Sink(name) = spool {
                self.accounting.record_loss(Loss::new(LossReason::SpoolFull, LossSubject::Sink(name.clone())), 1);
            }
        }
    }

    fn propose_to_group(
        &self,
        planned: &PlannedExports,
        incarnation: Incarnation,
        publisher: Option<(ClientId, Epoch)>,
    ) -> Option<PendingOutcome> {
        Some(self.log_for(planned)?.propose(planned.group, incarnation, self.operation(planned, publisher, None)))
    }

    /// Stores the records of an event that only this node knows, without waiting.
    pub fn export_event(&self, record: &Record, incarnation: Incarnation) {
        let Some(planned) = self.plan(record, None, IfFull::Overdraw).filter(|one| !one.exports.is_empty()) else {
            return;
        };

        let is_congested = |group| self.log.as_ref().is_some_and(|log| log.wait_for_capacity(group).is_some());
        if self.groups_of(&planned).any(is_congested) {
            self.record_unproposed_drops(&planned);
            let loss = Loss::of_client(LossReason::EventsFull, &record.client_id);
            return self.accounting.record_loss(loss.guaranteed_if(planned.is_required()), 1);
        }

        drop(self.propose(&planned, incarnation, None));
    }

    /// Asks every inbox group for the sizes of its spools. Call it periodically while there are sinks.
    pub async fn refresh_usage(&self, serving_nodes: usize) {
        self.usage.lock().nodes = serving_nodes as u64;
        let Some(log) = self.log.as_ref() else { return };

        let refresh = async |group| {
            let response = match log.query_local(group, &Query::Spools) {
                Some(response) => Some(response),
                None => log.query(group, Query::Spools).await.ok().map(|(_, response)| response),
            };

            if let Some(InboxQueryResponse::Spools(spools)) = response {
                // The group does not know the records that still wait on this node.
                let queued = log.queued_spool_bytes(group);
                let mut usage = self.usage.lock();
                usage.set(group, &spools);
                queued.iter().for_each(|(id, bytes)| usage.add(group, id, *bytes));
            }
        };
        join_all(log.groups().into_iter().map(refresh)).await;
    }
}
