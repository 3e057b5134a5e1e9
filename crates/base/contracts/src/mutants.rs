//! Deliberate bugs that verify that the tests can detect them. Releases contain none: without the features `mutants`
//! and `simulation`, [`Mutant::is_on`] is the constant `false`.
//!
//! With `mutants`, the environment variable `ROLLCALL_MUTANT` selects one for the process. With `simulation`, each
//! thread selects its own.

/// A safety or liveness rule that is deliberately broken.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Mutant {
    /// A node sends to its clients whether or not its lease is valid.
    LeaseIgnored,
    /// A lease starts when the acknowledgement arrives instead of when the heartbeat was sent.
    LeaseFromAcknowledgement,
    /// The leader retires an incarnation one lease duration too early.
    FenceBeforeSelfFence,
    /// A new leader does not wait for the leases granted by earlier leaders to expire.
    NewLeaderDoesNotWait,
    /// A heartbeat is acknowledged immediately although the log marks its node as unresponsive.
    UnresponsiveNodeAcknowledged,
    /// The leader acknowledges heartbeats without confirming its leadership with a quorum.
    HeartbeatsWithoutQuorum,
    /// A paused node treats its incarnation as ended, and fails or skips the work that it has accepted.
    PausedWorkFails,
    /// A paused node reports a publish as complete, although it may be retired and lack routes.
    PublishCompletedWhilePaused,
    /// A pause outlasts its configured limit.
    PauseLimitIgnored,
    /// A connection processes packets and checks its deadlines while its node is paused.
    ConnectionRunsWhilePaused,
    /// A paused node resumes at its first acknowledged heartbeat, before it has read the feeds.
    ResumedBeforeCatchUp,
    /// A paused node keeps its connections after it has learned of its retirement.
    RetirementKeepsPause,
    /// The leader counts an outage of the cluster group against the nodes' leases.
    NoGraceAfterOutage,
    /// A clean session stays connected after it has dropped a message because of a pause.
    PauseDropsUnnoticed,
    /// A batch of operations whose outcome is unknown is retried with new sequence numbers, so it may be applied twice.
    RetryUnderNewNumber,
    /// Status queries are served from the local replica, however stale it is.
    LocalReads,
    /// The leader issues read points without confirming its leadership with a quorum.
    ReadPointsWithoutQuorum,
    /// A read point is reused for queries that arrived after it was requested.
    ReadPointReused,
    /// A claim is released shortly before its socket is closed.
    ReleaseBeforeClose,
    /// The socket of a disconnecting client is closed shortly before its claim is released.
    CloseBeforeRelease,
    /// A connection stays open after a takeover.
    DisplacedStaysOpen,
    /// A client whose claim was ended by another node is reported offline without checking with its former owner.
    FormerOwnerNotChecked,
    /// Partition leaders never compare the cluster group's fences with their own.
    FencesForgotten,
    /// Reconciliation repairs nothing while any partition is unavailable.
    ReconciliationNeedsAllPartitions,
    /// The leader publishes a due will itself, in addition to the publish that the feed triggers.
    WillFiredByLeaderToo,
    /// A CONNECT ignores the wills that its claim reports.
    ReportedWillsIgnored,
    /// A CONNECT does not wait for the nodes that have a subscriber for the previous will.
    WillRecipientsNotFlushed,
    /// A CONNECT does not wait for the node that retains or publishes the previous will.
    WillPublisherNotFlushed,
    /// A CONNECT waits until every node has read the previous will.
    WillFlushedOnAllNodes,
    /// A message is sent at once to a node that subscribed after its publisher's CONNECT.
    LaterRecipientsNotFlushed,
    /// A QoS 0 will counts as delivered although a message from the subscriber's inbox can still overtake it.
    HeldWillCountsAsDelivered,
    /// A node delivers the will of a takeover that arrives after its sender was fenced.
    FencedWillDelivered,
    /// The partition does not keep the will of a takeover until it is confirmed.
    TakeoverWillNotKept,
    /// A connection publishes while the partition can still reissue an earlier will.
    UnconfirmedWillOvertaken,
    /// A node adds a route before it has read the wills that are already due.
    SubscribesBehindFeed,
    /// A forwarded message is delivered to a session that resumed after it was sent.
    ForwardingDelayIgnored,
    /// Due wills are never published.
    WillsForgotten,
    /// After a failed read, a feed reader reads its last entries again.
    FeedReadTwice,
    /// After a failed read, a feed reader skips entries.
    FeedSkipsOnRetry,
    /// A replica filters its feed although it has no lease, so it may lack routes.
    FeedFilteredWithoutLease,
    /// A replica filters its feed for a node whose routes it does not know.
    FeedFilteredWithoutRoutes,
    /// A replica does not send a will to the destinations that announced a matching pattern.
    FeedIgnoresPatterns,
    /// A node that switches to unfiltered reads receives the entries that its last poll had already skipped.
    FeedUnfilteredFromOldCursor,
    /// A replica that starts from a snapshot skips the first entry after it.
    EntrySkippedAtRestore,
    /// A claim is acknowledged when the leader has it, before a quorum has committed it.
    AcknowledgedBeforeCommit,
    /// A message for inboxes is acknowledged when it is queued, before a quorum has committed it.
    PublishAcknowledgedBeforeCommit,
    /// A forwarded message is acknowledged when it is queued, before the subscriber's node has it.
    AcknowledgedBeforePeerReceipt,
    /// The SUBACK of a folded subscription does not wait until the other nodes have acknowledged its pattern.
    PatternNotAwaited,
    /// A snapshot of a node's routes omits its patterns.
    SnapshotWithoutPatterns,
    /// A node sends no messages to a peer until it has a snapshot of the peer's routes.
    UnknownRoutesMatchNothing,
    /// A SUBACK keeps waiting for a former owner that has been fenced.
    FencedOwnerAwaited,
    /// A SUBACK waits only for the owner of the claim that its connection replaced, not for earlier owners.
    OnlyLastOwnerConfirms,
    /// An inbox group records its routes as known to all nodes without waiting for them.
    InboxRoutesConfirmedEarly,
    /// An inbox group never records that all nodes know its routes.
    InboxRoutesNeverConfirmed,
    /// A message that matches an inbox group's pattern is written only if its client is connected to another node.
    OfflineInboxSkipped,
    /// A session with an inbox does not notify the former owners and the watchers of its client id.
    InboxSessionNotifiesNoOwner,
    /// A node that lost its lease never registers a new incarnation.
    NeverRegistersAgain,
    /// The log is never synced to disk.
    NoSync,
    /// The Raft vote is lost on restart.
    VoteNotSaved,
    /// A publisher's node caches a client's location without watching the client.
    LocationCachedWithoutWatch,
    /// A node never looks up a client that is connected to it, however old the claim is.
    OldConnectionTrusted,
    /// A new claim is not reported to the nodes that watch its client.
    WatchersNotNotified,
    /// A client whose lookup failed is treated as offline.
    FailedLookupMeansOffline,
    /// A message whose lookup would have to queue is sent to every node that announced the pattern.
    QueuedLookupsSkipped,
    /// A message that needs no lookup overtakes its publisher's waiting messages.
    WaitingMessagesOvertaken,
    /// The recipients of a retained message are looked up before it is committed.
    LookupBeforeRetainedCommit,
    /// A claim is released while messages of its connection wait to be routed.
    ReleaseBeforeRouting,
    /// A client's retained publish does not wait until its own subscription has read the stored message.
    RetainedReadNotAwaited,
    /// A takeover does not wait until the old connection has read the bytes that have reached its socket.
    UnreadPacketsNotAwaited,
    /// A takeover does not wait for the publishes that the old connection has read and not processed.
    WaitingPublishesNotAwaited,
    /// A connection that ends releases its claim without waiting for its publishes in flight.
    PublishesNotCompleted,
    /// A sink's cursor advances before the target has acknowledged the records.
    CursorBeforeSinkAcknowledges,
    /// A message beyond a limit on retained messages is acknowledged and dropped, without a report.
    RetainedLimitDropsMessage,
    /// A full queue drops new messages although their publishers should wait.
    FullQueueDrops,
    /// A will is confirmed before the shared subscriptions have it.
    WillConfirmedEarly,
    /// An inbox group reports one message too few whenever it drops some.
    DropNotReported,
    /// Followers and a replay of the log also report what an entry has dropped.
    LossesReportedByEveryReplica,
}

#[cfg(feature = "simulation")]
thread_local! {
    /// The mutant selected for the simulation on this thread.
    pub static SIMULATED: std::cell::Cell<Option<Mutant>> = const { std::cell::Cell::new(None) };
}

#[cfg(feature = "mutants")]
static PROCESS_MUTANT: std::sync::LazyLock<Option<Mutant>> =
    std::sync::LazyLock::new(|| match std::env::var("ROLLCALL_MUTANT").ok()?.as_str() {
        "local_reads" => Some(Mutant::LocalReads),
        "read_point_reused" => Some(Mutant::ReadPointReused),
        "lease_without_bound" => Some(Mutant::LeaseIgnored),
        "fence_before_self_fence" => Some(Mutant::FenceBeforeSelfFence),
        "no_sync" => Some(Mutant::NoSync),
        "vote_not_saved" => Some(Mutant::VoteNotSaved),
        "publish_acknowledged_before_commit" => Some(Mutant::PublishAcknowledgedBeforeCommit),
        "cursor_before_sink_acknowledges" => Some(Mutant::CursorBeforeSinkAcknowledges),
        "full_queue_drops" => Some(Mutant::FullQueueDrops),
        _ => None,
    });

impl Mutant {
    /// Returns true if this mutant is enabled for the process or the current thread.
    #[inline]
    #[must_use]
    #[allow(clippy::needless_bool, reason = "each check depends on a feature")]
    pub fn is_on(self) -> bool {
        #[cfg(feature = "simulation")]
        if SIMULATED.get() == Some(self) {
            return true;
        }

        #[cfg(feature = "mutants")]
        if *PROCESS_MUTANT == Some(self) {
            return true;
        }

        false
    }
}
