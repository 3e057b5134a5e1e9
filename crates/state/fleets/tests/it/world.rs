//! A partition with a leader, in which time passes on request.

use rollcall_fleets::{
    Activity, ActivityBatch, ActivityReport, AlertChange, AlertCondition, AlertRule, Connection, Context, Definitions,
    Directory, Fleet, FleetCommand, FleetOutcome, FleetState, LabelSums, ListSource, Pattern, Selector,
};
use rollcall_types::{ClientId, ClusterTime, DisconnectReason, Epoch, Incarnation, NodeId, Owner, PartitionId};
use std::collections::{BTreeMap, BTreeSet};

const CONSOLE_URL: &str = "https://rollcall.example";
pub(crate) const OFFLINE: AlertCondition = AlertCondition::Offline { for_s: 60 };

#[derive(Default)]
pub(crate) struct Clients {
    pub(crate) now: ClusterTime,
    pub(crate) connections: BTreeMap<ClientId, Connection<'static>>,
    pub(crate) identities: BTreeMap<ClientId, Vec<(String, String)>>,
    pub(crate) fenced: Vec<Owner>,
}

impl Directory for Clients {
    fn partition(&self) -> PartitionId {
        PartitionId(0)
    }
    fn now(&self) -> ClusterTime {
        self.now
    }
    fn unix_ms(&self, time: ClusterTime) -> u64 {
        time.0
    }
    fn connection(&self, client_id: &ClientId) -> Option<Connection<'_>> {
        self.connections.get(client_id).copied()
    }
    fn properties(&self, client_id: &ClientId) -> Option<&[(String, String)]> {
        self.identities.get(client_id).map(Vec::as_slice)
    }
    fn identity_user(&self, _: &ClientId) -> Option<&str> {
        None
    }
    fn clients(&self, after: Option<&ClientId>, limit: usize) -> Vec<(&ClientId, Option<Connection<'_>>)> {
        let all: BTreeSet<&ClientId> = self.connections.keys().chain(self.identities.keys()).collect();
        all.into_iter().filter(|id| Some(*id) > after).take(limit).map(|id| (id, self.connection(id))).collect()
    }
    fn is_fenced(&self, owner: Owner) -> bool {
        self.fenced.contains(&owner)
    }
}

pub(crate) fn id(text: &str) -> ClientId {
    ClientId::new(text).unwrap()
}

pub(crate) fn owner(node: u64) -> Owner {
    Owner { node: NodeId(node), incarnation: Incarnation(1) }
}

pub(crate) fn patterns(texts: &[&str]) -> Vec<Pattern> {
    texts.iter().map(|text| Pattern::parse(text).unwrap()).collect()
}

pub(crate) fn fleet(name: &str, client_ids: &[&str]) -> Fleet {
    Fleet { name: name.to_owned(), selector: Selector { client_ids: patterns(client_ids), ..Selector::default() } }
}

pub(crate) fn rule(fleet: &str, condition: AlertCondition) -> AlertRule {
    AlertRule {
        name: format!("{fleet}-{}", condition.name()),
        fleet: fleet.to_owned(),
        condition,
        group: false,
        options: Default::default(),
    }
}

pub(crate) fn site(name: &str) -> Vec<(String, String)> {
    vec![("site".to_owned(), name.to_owned())]
}

#[derive(Default)]
pub(crate) struct World {
    pub(crate) state: FleetState,
    pub(crate) clients: Clients,
    pub(crate) definitions: Definitions,
    pub(crate) changes: Vec<AlertChange>,
    label_sums: LabelSums,
    last_epoch: u64,
    last_batch: u64,
}

impl ListSource for World {
    fn read<T>(&self, read: impl FnOnce(&FleetState, &dyn Directory) -> T) -> Option<T> {
        Some(read(&self.state, &self.clients))
    }
}

impl World {
    /// Has the fleet `f` of all devices.
    pub(crate) fn with_rule(condition: AlertCondition) -> World {
        let mut world = World::default();
        world.clients.now = ClusterTime(600_000);
        world.define(|it| (it.fleets, it.rules) = (vec![fleet("f", &["*"])], vec![rule("f", condition)]));
        world
    }

    fn change<T>(&mut self, change: impl FnOnce(&mut FleetState, &mut Context<'_>) -> T) -> T {
        let mut cx = Context::new(&self.clients);
        let result = change(&mut self.state, &mut cx);
        self.changes.append(&mut cx.changes);
        result
    }

    pub(crate) fn apply(&mut self, command: FleetCommand) -> FleetOutcome {
        self.change(|state, cx| state.apply(command, cx))
    }

    pub(crate) fn define(&mut self, edit: impl FnOnce(&mut Definitions)) {
        edit(&mut self.definitions);
        self.definitions.revision += 1;
        self.apply(FleetCommand::Redefine(self.definitions.clone()));
    }

    pub(crate) fn connect(&mut self, client: &str) {
        self.connect_as(client, "user", 1);
    }

    pub(crate) fn connect_as(&mut self, client: &str, user: &'static str, node: u64) {
        self.last_epoch += 1;

        let client_id = id(client);
        let since = self.clients.now;
        let new = Connection { user, epoch: Epoch(self.last_epoch), owner: owner(node), since, ended: None };
        let old = self.clients.connections.insert(client_id.clone(), new).filter(|old| old.ended.is_none());
        let old = old.map(|old| Connection { since, ended: Some(DisconnectReason::Takeovered), ..old });
        let transitions: Vec<_> = old.into_iter().chain([new]).map(|connection| (&client_id, connection)).collect();
        self.change(|state, cx| state.observe(&transitions, cx));
    }

    /// Ends a connection that has published nothing. Its node reports that, unless it is lost.
    pub(crate) fn disconnect(&mut self, client: &str, reason: DisconnectReason) {
        let report = self.close_report(client, reason == DisconnectReason::ServerShutdown);
        self.release(client, reason);
        if reason != DisconnectReason::NodeLost {
            self.apply(FleetCommand::Report(report.clone()));
            self.apply(FleetCommand::Report(report));
        }
    }

    /// Ends the claim without a report.
    pub(crate) fn release(&mut self, client: &str, reason: DisconnectReason) {
        let ended = Connection { since: self.clients.now, ended: Some(reason), ..self.clients.connections[client] };
        self.clients.connections.insert(id(client), ended);
        self.change(|state, cx| state.observe(&[(&id(client), ended)], cx));
    }

    /// Connects a device, which then loses its connection.
    pub(crate) fn flap(&mut self, client: &str) {
        self.connect(client);
        self.disconnect(client, DisconnectReason::ConnectionLost);
    }

    pub(crate) fn register(&mut self, client: &str, at: Option<&str>) {
        self.clients.identities.remove(client);
        self.clients.identities.extend(at.map(|at| (id(client), site(at))));
        self.change(|state, cx| state.refresh(&id(client), cx));
    }

    /// Returns a report about the last connection, which has published nothing.
    pub(crate) fn report(&mut self, client: &str, activity: impl FnOnce(Epoch) -> Activity) -> ActivityBatch {
        let Connection { epoch, owner, since, .. } = self.clients.connections[client];
        let client_id = id(client);
        let activity = activity(epoch);
        let reports = vec![ActivityReport { client_id, since_ms: since.0, has_published: false, activity }];
        self.last_batch += 1;

        let number = self.last_batch;
        let revision = self.definitions.revision;
        ActivityBatch { owner, number, revision, sent_at_ms: self.clients.now.0, reports }
    }

    pub(crate) fn close_report(&mut self, client: &str, is_by_cluster: bool) -> ActivityBatch {
        let at_ms = self.clients.now.0;
        self.report(client, |epoch| Activity::Closed { epoch, at_ms, is_by_cluster })
    }

    /// Lets time pass without a leader.
    pub(crate) fn pause(&mut self, seconds: u64) {
        self.clients.now = self.clients.now.plus_ms(seconds * 1000);
    }

    /// Applies what is due. Each command is applied twice, as after a retry.
    pub(crate) fn lead(&mut self) {
        if self.state.lacks_details(CONSOLE_URL) {
            self.apply(FleetCommand::EnableDetails { console_url: CONSOLE_URL.into() });
        }

        while let Some(command) = self.next_command() {
            self.apply(command.clone());
            self.apply(command);
        }

        if let Some(command) = self.state.evaluation(&self.state.summaries(None), self.clients.now) {
            self.apply(command.clone());
            self.apply(command);
        }

        let partition = self.clients.partition();
        self.label_sums.use_revision(self.state.revision());
        self.label_sums.add(partition, self.state.tally_changes(&self.label_sums.cursors(partition)).unwrap());
        for command in self.state.group_evaluations(&mut self.label_sums, self.clients.now) {
            self.apply(command.clone());
            self.apply(command);
        }
    }

    /// Forgets what is not replicated.
    pub(crate) fn change_leader(&mut self) {
        self.label_sums = LabelSums::default();
    }

    /// Replaces the state with its snapshot.
    pub(crate) fn reload(&mut self) {
        let bytes = postcard::to_vec(&(&self.state, self.state.extensions())).unwrap();
        let (mut decoded, extensions): (FleetState, Option<_>) = postcard::from_bytes(&bytes).unwrap();
        if let Some(extensions) = extensions {
            decoded.set_extensions(extensions);
        }

        assert_eq!(decoded, self.state);
        self.state = decoded;
    }

    pub(crate) fn next_command(&self) -> Option<FleetCommand> {
        self.state.due_commands(&self.clients).pop()
    }

    /// Lets time pass, and returns the events since the last call, such as `a raised, b resolved`.
    pub(crate) fn after(&mut self, seconds: u64) -> String {
        self.pause(seconds);
        self.lead();
        let describe = |change: AlertChange| {
            let subject = change.alert.client_id().map_or("fleet", ClientId::as_str);
            format!("{subject} {}", change.cleared.map_or("raised", |reason| reason.name()))
        };
        self.changes.drain(..).map(describe).collect::<Vec<_>>().join(", ")
    }

    pub(crate) fn counts(&self, fleet: &str) -> Option<[u64; 3]> {
        let counts = self.state.summaries(Some(fleet)).fleets[fleet].counts?;
        Some([counts.online, counts.offline, counts.never_connected])
    }
}
