//! Traits that decouple the protocol front ends (MQTT, HTTP) from the cluster services behind them. The `node` crate
//! connects the two sides at startup.
//!
//! Keep implementations, business logic and third-party types out of this crate.

#![forbid(unsafe_code)]

mod access;
mod alarms;
mod backups;
mod client_control;
mod clock;
#[cfg(feature = "mutants")]
pub mod crash_points;
mod data_plane;
mod device_call;
mod diagnostics;
mod events;
mod health;
mod limit_overrides;
mod losses;
mod membership;
mod mesh;
mod messages;
pub mod mutants;
mod node_status;
mod presence;
mod quota;
mod rebalance;
mod scale_out;
mod snapshot_transfer;
mod statistics;
pub mod trace;
mod when_woken;

pub use access::account::{Account, AccountOrigin, Credential, Role};
pub use access::authenticator::{
    AuthenticationResult, Authenticator, AuthenticatorHealth, AuthenticatorUnavailable, ConfiguredAuthenticator,
    HashComparison, PasswordHashing, PresentedCredentials, RejectionReason,
};
pub use access::certificate::{ClientCertificate, FINGERPRINT_BYTES};
pub use access::client_id::{ClientIdDenial, ClientIdRules, ClientIdUsage};
pub use access::control::{
    AccessChangeRequest, AccessControl, ChangeUnavailable, HashedPassword, IssuedToken, ListenerTrust,
};
pub use access::device_registry::{CertificateOutcome, DeviceRegistry, certificate_id};
pub use access::enhanced::{AuthenticatingClient, AuthenticationExchange, AuthenticationStep, EnhancedAuthenticator};
pub use access::identities::{DEVICE_TOKEN_PREFIX, DeviceIdentities, IdentitiesUnavailable};
pub use access::overlap::{ClusterOverlapUsage, OverlapLogin, OverlapUsage};
pub use access::refresh::{
    DATABASE_AUTHENTICATOR, LoginSelector, RefreshCounts, RefreshProgress, ReloadedLogin, SavedLogin,
};
pub use access::refusals::{
    REFUSAL_HISTORY_MAX, Refusal, RefusalDetail, RefusalQuery, RefusalRecord, RefusalSearchResult, Refusals,
    RefusedAction,
};
pub use access::{
    Admission, AuthError, ConnectPermission, Explanation, PermissionCheck, PermissionRequest, QuotaRefusal,
    RateLimitedPacket, SourceAddress, attempted_name,
};
pub use alarms::{ActiveAlarm, Alarm, AlarmKind, AlarmRecord, AlarmState, Alarms, ClusterAlarms};
pub use backups::{BackupError, Backups, ChunkStream, RestoreError, RestoreOptions, RestoreSummary, StreamTruncated};
pub use client_control::{
    ClientControl, ControlError, OfflineSession, OfflineSessionPage, SessionCursor, SessionPage, SubscriptionState,
};
pub use clock::{wall_clock, wall_clock_before};
pub use data_plane::{DataPlane, HttpPublisher, KeepAliveError, PublishAccepted, PublishError};
pub use device_call::{CallDenied, CallFailure, CallOutcome, DeviceCall};
pub use diagnostics::Diagnostics;
pub use diagnostics::activity::{
    ClientActivity, ConnectionEnd, ConnectionRecord, ConnectionTraffic, PacketCounts, QueuedMessages,
    UndeliveredMessages,
};
pub use diagnostics::live::{LiveEvent, LiveStreamError, PacketFilter, TRACED_PAYLOAD_BYTES_MAX, TracedPacket};
pub use diagnostics::policy_impact::{ClusterPolicyImpact, PolicyImpact};
pub use diagnostics::search::{DelayedSubscriber, NodeSearchResult};
pub use diagnostics::topic_counts::{ClusterTopicCounts, TopicCounts};
pub use events::alarm::AlarmEvent;
pub use events::alert::AlertEvent;
pub use events::alert_text;
pub use events::certificate::CertificateEvent;
pub use events::client::ClientEvent;
pub use events::feed::FeedEvent;
pub use events::gap::{EventsGap, MissingEvents};
pub use events::kind::{EventKind, is_event_topic};
pub use events::repetition::{RESYNC_PROPERTY, repeated_event, repeated_will};
pub use events::schema as event_schema;
pub use events::session::{QueueOverflowed, SessionEnded, SessionEvent, SubscriptionChange, subject_of_event};
pub use health::{LeaseGate, LogLevel, Readiness, ReadinessReport};
pub use limit_overrides::LimitSource;
pub use losses::{ClientLoss, LossLedger, describe_subject};
pub use membership::{ClusterHealth, LeaveError, MemberView, Membership, PartitionView};
pub use mesh::{CallError, PeerCall, PeerHandler, PeerLinks};
pub use messages::feed_routes::FeedRoutes;
pub use messages::fields::{ConditionResults, MessageFields, value_of};
pub use messages::filter_advice::filter_advice;
pub use messages::inboxes::{CapacityWait, FetchedPage, InboxError, InboxLog, PendingOutcome, UningestedWill};
pub use messages::interests::{
    INTERESTS_PER_PAGE_MAX, Interest, InterestPage, InterestQuery, InterestedMember, Interests, LISTED_MEMBERS_MAX,
    NodeInterest,
};
pub use messages::publish::{
    DeliveryTarget, EnqueueFuture, FanOut, LocalDeliveryOutcome, NodeDelivery, OwnerLinks, PeerAcks, PeerPublisher,
    PendingAcks, UnservedGroup,
};
pub use messages::retained_store::{
    RetainError, RetainedCommit, RetainedPage, RetainedPosition, RetainedPublisher, RetainedReadError, RetainedStore,
};
pub use messages::routes::{InboxRouteProgress, InboxRouteSink, RouteAnnouncer, RoutePropagation};
pub use messages::routing_report::{BROADCAST_EXAMPLES_MAX, BroadcastSubscriptions, RoutingCounts, RoutingReport};
pub use messages::session_links::SessionLinks;
pub use messages::size::payload_and_property_bytes;
pub use messages::will_order::{WillGuard, WillRecipients};
pub use node_status::{
    AuthenticatorStatus, IgnoredValue, ListenerStatus, NodeInspector, NodeSetting, NodeStatus, ResourceUsage,
};
pub use presence::feeds::{FeedBatch, FeedError, FeedMetadata, PresenceFeeds};
pub use presence::fleets::{FleetError, Fleets, alert_change_of, encode_alert_change};
pub use presence::queries::{
    ClientListQuery, ClientsPage, KnownClient, ListedClient, PresenceQueries, PresenceQueryResult,
};
pub use presence::store::{
    ClaimEndListener, ClaimEndReason, ClaimError, ClaimGranted, KeepAliveFuture, LocalClaimInfo, OnlineStatus,
    PresenceStore, RecordFuture, StatusError, StatusQuery, StatusReceiver,
};
pub use quota::{
    CapacityLimit, CapacityUsage, InstanceRate, LimitView, NodeQuotaShare, PerCapacity, PerRate, QuotaGranted,
    QuotaInspector, QuotaShare, QuotaView, RateUsage,
};
pub use rebalance::{
    NodeConnections, REBALANCE_RATE_DEFAULT, REBALANCE_RATE_MAX, RebalanceError, RebalanceOptions, RebalanceProgress,
    RebalanceState, RebalanceStatus, Rebalancer,
};
pub use rollcall_cluster::{LEASE_MS_MAX, LeaseState};
pub use rollcall_cluster::{Restriction, RouteDenial, Scope, Scopes};
pub use rollcall_inbox::{
    FoundSubscription, PersistentSession, SessionSearch, SessionSort, SubscriptionSearch, SubscriptionSort,
};
pub use rollcall_inbox::{Loss, LossReason, LossSubject};
pub use rollcall_retained::{
    ListedMessage, RetainedCursor, RetainedListing, RetainedOrigin, TopicSelection, WritePosition,
};
pub use rollcall_routing::{ConditionCheck, filter_matches};
pub use scale_out::ScaleOut;
pub use snapshot_transfer::{IncomingSnapshot, SnapshotSource};
pub use statistics::{ClusterStatistics, FleetHistory, FleetSample, Load, Statistics, StatisticsQuery};
pub use when_woken::WhenWoken;
