//! Traits that decouple the protocol front ends (MQTT, HTTP) from the cluster services behind them. The `node` crate
//! connects the two sides at startup.
//!
//! Keep implementations, business logic and third-party types out of this crate.

#![forbid(unsafe_code)]

mod access;
mod backups;
mod client_control;
#[cfg(feature = "mutants")]
pub mod crash_points;
mod data_plane;
mod events;
mod health;
mod membership;
mod mesh;
mod messages;
pub mod mutants;
mod presence;
mod quota;
pub mod trace;

pub use access::account::{Account, AccountOrigin, Role};
pub use access::authenticator::{
    Authenticator, AuthenticatorHealth, CannotSay, ConfiguredAuthenticator, Presented, Verdict,
};
pub use access::certificate::{ClientCertificate, FINGERPRINT_BYTES};
pub use access::control::{AccessControl, AskedChange, ChangeUnavailable, HashedPassword, IssuedToken};
pub use access::device_registry::{CertificateOutcome, DeviceRegistry, certificate_id};
pub use access::enhanced::{AuthenticatingClient, AuthenticationExchange, AuthenticationStep, EnhancedAuthenticator};
pub use access::refusals::{REFUSALS_KEPT, Refusal, Refusals, RefusalsFound};
pub use access::{
    Admission, Asked, AuthError, ConnectPermission, Explanation, QueryRefusal, Rated, SourceAddress, name_tried,
};
pub use backups::{BackupError, Backups, FilePieces, PiecesCut, RestoreError, Restored};
pub use client_control::{ClientControl, ControlError, HeldSubscription, PersistentSession, SessionPage};
pub use data_plane::{DataPlane, HttpPublisher, KeepAliveError, PublishError, PublishTaken};
pub use events::certificate::CertificateEvent;
pub use events::client::{ClientEvent, EventKind};
pub use events::gap::{EventsGap, MissingEvents};
pub use events::progress::EventProgress;
pub use events::session::{
    EVENTS_ROOT, QueueOverflowed, SessionEnded, SessionEvent, SubscriptionChange, client_of_event,
};
pub use health::{LeaseGate, LogLevel, Readiness, ReadinessReport};
pub use membership::{LeaveError, MemberView, Membership, PartitionView};
pub use mesh::{CallError, PeerCall, PeerHandler, PeerLinks};
pub use messages::inboxes::{Fetched, InboxError, InboxLog, Proposed, Room};
pub use messages::interests::{
    GROUP_MEMBERS_NAMED_MAX, INTERESTS_PER_PAGE_MAX, Interest, InterestAt, InterestPage, InterestQuestion,
    InterestedMember, Interests,
};
pub use messages::publish::{
    DeliveryTarget, FanOut, NodeDelivery, OwnerLinks, PartTaken, PeerAcks, PeerPublisher, PendingAcks, Queueing,
    Unserved,
};
pub use messages::retained_store::{RetainError, RetainedPage, RetainedPlace, RetainedReadError, RetainedStore};
pub use messages::routes::{Announced, InboxRouteProgress, InboxRouteSink, RouteBoard};
pub use messages::session_links::SessionLinks;
pub use presence::feeds::{FeedBatch, FeedError, FeedsKnown, PresenceFeeds};
pub use presence::queries::{ClientsPage, ClientsQuestion, KnownClient, ListedClient, PresenceAnswer, PresenceQueries};
pub use presence::store::{
    ClaimError, ClaimGranted, ClaimKnown, ConnectionEnding, EndingKind, KeepAliveRecorded, PresenceStore, Recorded,
    StatusAnswer, StatusError, StatusInbox,
};
pub use quota::{
    CapacityLimit, InstanceRate, LevelUse, LimitView, OfCapacities, OfRates, QuotaBoard, QuotaGranted, QuotaPart,
    QuotaShare, QuotaUse, QuotaView,
};
