//! The reasons for which a persistent session or a sink does not get an acknowledged message.

/// Each reason has a row in `docs/concepts/guarantees.md`. Reasons are not stored, and nodes exchange only their names.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum LossReason {
    QueueFull,
    PublishDenied,
    WillDenied,
    SubscriptionSuspended,
    ReadDenied,
    PacketTooLarge,
    NoMember,
    EventsFull,
    FeedGap,
    SpoolFull,
    SourceDropped,
    Expired,
    SessionExpired,
    SessionDeleted,
    ShareEnded,
    RecordsDeleted,
    Filtered,
}

impl LossReason {
    /// In the order of declaration.
    pub const ALL: [LossReason; 17] = [
        LossReason::QueueFull,
        LossReason::PublishDenied,
        LossReason::WillDenied,
        LossReason::SubscriptionSuspended,
        LossReason::ReadDenied,
        LossReason::PacketTooLarge,
        LossReason::NoMember,
        LossReason::EventsFull,
        LossReason::FeedGap,
        LossReason::SpoolFull,
        LossReason::SourceDropped,
        LossReason::Expired,
        LossReason::SessionExpired,
        LossReason::SessionDeleted,
        LossReason::ShareEnded,
        LossReason::RecordsDeleted,
        LossReason::Filtered,
    ];

    /// Returns the stable name used in the metric, the alarm and the diagnosis.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            LossReason::QueueFull => "queue_full",
            LossReason::PublishDenied => "publish_denied",
            LossReason::WillDenied => "will_denied",
            LossReason::SubscriptionSuspended => "subscription_suspended",
            LossReason::ReadDenied => "read_denied",
            LossReason::PacketTooLarge => "packet_too_large",
            LossReason::NoMember => "no_member",
            LossReason::EventsFull => "events_full",
            LossReason::FeedGap => "feed_gap",
            LossReason::SpoolFull => "spool_full",
            LossReason::SourceDropped => "source_dropped",
            LossReason::Expired => "expired",
            LossReason::SessionExpired => "session_expired",
            LossReason::SessionDeleted => "session_deleted",
            LossReason::ShareEnded => "share_ended",
            LossReason::RecordsDeleted => "records_deleted",
            LossReason::Filtered => "filtered",
        }
    }

    /// Returns false for expiry, and for what a client or an operator has requested.
    #[must_use]
    pub fn raises_alarm(self) -> bool {
        use LossReason as R;
        !matches!(
            self,
            R::Expired
                | R::SessionExpired
                | R::SessionDeleted
                | R::ShareEnded
                | R::RecordsDeleted
                | R::Filtered
                | R::SubscriptionSuspended
        )
    }

    /// Returns true if each incident counts once, because no node sees the messages that it costs.
    #[must_use]
    pub fn counts_incidents(self) -> bool {
        self == LossReason::FeedGap
    }

    /// Describes `count` losses for an operator.
    #[must_use]
    pub fn describe(self, count: u64) -> String {
        let amount = match (self.counts_incidents(), count) {
            (false, 1) => "1 message was lost".to_owned(),
            (false, _) => format!("{count} messages were lost"),
            (true, 1) => "1 incident may have lost messages".to_owned(),
            (true, _) => format!("{count} incidents may have lost messages"),
        };
        format!("{amount} ({}): {}", self.name(), self.explanation())
    }

    fn explanation(self) -> &'static str {
        match self {
            LossReason::QueueFull => {
                "the session's queue was full, and either queue_full drops messages or no storage was left for a will or an event"
            }
            LossReason::PublishDenied => {
                "a policy denied an MQTT 3 publish, which auth.deny_action acknowledges; see `rollcall rejections`"
            }
            LossReason::WillDenied => "a will was no longer authorized when it became due; see `rollcall rejections`",
            LossReason::SubscriptionSuspended => {
                "a denied subscription was removed, with the messages that it had kept"
            }
            LossReason::ReadDenied => "the subscriber had lost its permission for a queued message",
            LossReason::PacketTooLarge => {
                "a message exceeded the subscriber's Maximum Packet Size; raise it on the client"
            }
            LossReason::NoMember => "no member of a shared subscription could be reached in time",
            LossReason::EventsFull => "events were produced faster than the node could store them",
            LossReason::FeedGap => "wills and events expired from a partition's feed before they were stored",
            LossReason::SpoolFull => "the sink's spool was full; repair its target, or raise its limit",
            LossReason::SourceDropped => "the source could neither publish nor keep a record; its node logs the cause",
            LossReason::Expired => "the message's expiry interval passed before its delivery",
            LossReason::SessionExpired => {
                "the session expired with messages in its queue, as its client or session_expiry_max_s required"
            }
            LossReason::SessionDeleted => "the client or an operator ended the session, or its user was deleted",
            LossReason::ShareEnded => "the last member left a shared subscription that had a backlog",
            LossReason::RecordsDeleted => "an operator deleted a sink, a source or dead letters",
            LossReason::Filtered => "auth.filter_at_delivery withheld a message that the subscriber may not read",
        }
    }
}
