//! Looks up and registers device certificates and their certificate authorities in the cluster group.

use super::blocked_certificates::BlockedCertificates;
use async_trait::async_trait;
use parking_lot::Mutex;
use rollcall_broker::SessionEvents;
use rollcall_cluster::{ClusterChange, ClusterOutcome, DeviceCertificate};
use rollcall_contracts::{
    AuthenticatorUnavailable, CertificateEvent, CertificateOutcome, ClientCertificate, DeviceRegistry,
    FINGERPRINT_BYTES, certificate_id,
};
use rollcall_raft::Replication;
use rollcall_tls::{Certificates, RegisteredAuthorities};
use std::{collections::BTreeSet, sync::Arc, time::Duration};
use tokio::{sync::mpsc, time::timeout};

/// Timeout for the cluster group to commit a certificate registration.
const REGISTER_TIMEOUT: Duration = Duration::from_secs(3);
/// How long to wait for the local replica to apply a committed registration.
const LOCAL_APPLY_TIMEOUT: Duration = Duration::from_secs(2);
/// Maximum concurrent certificate registrations. Further clients must retry.
const REGISTRATIONS_MAX: usize = 256;
/// Maximum certificate events queued for the broker. Further events are dropped.
const EVENT_QUEUE_CAPACITY: usize = 8192;

/// Implements [`DeviceRegistry`] on the local replica of the cluster group.
pub struct ReplicatedDevices {
    node_name: String,
    replication: Arc<Replication>,
    events: mpsc::Sender<DeviceEvent>,
    registering: Mutex<BTreeSet<[u8; FINGERPRINT_BYTES]>>,
    blocked: BlockedCertificates,
}

impl ReplicatedDevices {
    /// Returns the registry and the event receiver to pass to [`publish_events`].
    pub fn new(
        replication: Arc<Replication>,
        node_name: String,
        certificates: Option<Arc<Certificates>>,
    ) -> (Arc<Self>, mpsc::Receiver<DeviceEvent>) {
        let (events, queue) = mpsc::channel(EVENT_QUEUE_CAPACITY);
        let devices = ReplicatedDevices {
            node_name,
            replication,
            events,
            registering: Mutex::default(),
            blocked: BlockedCertificates::new(certificates),
        };

        (Arc::new(devices), queue)
    }

    /// Returns true if a revoked or inactive certificate has the same CA and serial number.
    fn is_serial_blocked(&self, authority: &str, serial: &str) -> bool {
        self.blocked.contains_serial(&self.replication.groups().cluster().replica().read().state, authority, serial)
    }

    fn with_access_state<R>(
        &self,
        look: impl FnOnce(&rollcall_cluster::AccessState) -> R,
    ) -> Result<R, AuthenticatorUnavailable> {
        let applied = self.replication.groups().cluster().replica().read();
        applied.state.settings().ok_or(AuthenticatorUnavailable)?;
        Ok(look(applied.state.access()))
    }
}

pub(crate) fn registered_authorities(replication: &Replication) -> RegisteredAuthorities {
    let applied = replication.groups().cluster().replica().read();
    let mut registered = RegisteredAuthorities::default();

    for authority in applied.state.access().authorities().values() {
        let list = if authority.active { &mut registered.active } else { &mut registered.inactive };
        list.push(authority.der.clone());
    }

    registered
}

#[async_trait]
impl DeviceRegistry for ReplicatedDevices {
    fn device(
        &self,
        fingerprint: &[u8; FINGERPRINT_BYTES],
    ) -> Result<Option<DeviceCertificate>, AuthenticatorUnavailable> {
        self.with_access_state(|access| access.certificates().get(&certificate_id(fingerprint)).cloned())
    }

    fn is_certificate_active(&self, fingerprint: &[u8; FINGERPRINT_BYTES]) -> Result<bool, AuthenticatorUnavailable> {
        self.with_access_state(|access| access.is_certificate_trusted(&certificate_id(fingerprint)))
    }

    fn is_certificate_blocked(&self, certificate: &ClientCertificate) -> Result<bool, AuthenticatorUnavailable> {
        let applied = self.replication.groups().cluster().replica().read();
        applied.state.settings().ok_or(AuthenticatorUnavailable)?;
        let authority = certificate.authority.map(|authority| certificate_id(&authority));
        Ok(self.blocked.contains(&applied.state, certificate)
            || authority.is_some_and(|id| self.blocked.contains_serial(&applied.state, &id, &certificate.serial)))
    }

    async fn register(
        &self,
        fingerprint: &[u8; FINGERPRINT_BYTES],
        device: DeviceCertificate,
    ) -> Result<bool, AuthenticatorUnavailable> {
        let replication = &self.replication;
        if self.is_serial_blocked(&device.authority, &device.serial) {
            tracing::warn!(node = %self.node_name, "certificate not registered: a revoked or inactive certificate has the same CA and serial number");
            return Ok(false);
        }

        let _under_way = RegistrationGuard::try_acquire(&self.registering, *fingerprint)?;
        let id = certificate_id(fingerprint);
        let change = ClusterChange::RegisterCertificate { id: id.clone(), certificate: Box::new(device) };
        let outcome = replication
            .cluster()
            .propose_change(&change, REGISTER_TIMEOUT)
            .await
            .map_err(|_| AuthenticatorUnavailable)?;

        let made = match outcome {
            ClusterOutcome::Done => true,
            ClusterOutcome::Unchanged => false,
            ClusterOutcome::Refused(reason) => {
                tracing::warn!(node = %self.node_name, %reason, "cannot register a certificate at its first connect");
                return Err(AuthenticatorUnavailable);
            }
            _ => return Err(AuthenticatorUnavailable),
        };

        let replica = replication.groups().cluster().replica();
        let mut watch = replica.watch();
        let is_known = || replica.read().state.access().certificates().contains_key(&id);
        let known = async { while !is_known() && watch.changed().await.is_ok() {} };
        let _known = timeout(LOCAL_APPLY_TIMEOUT, known).await;

        Ok(made)
    }

    fn publish_event(
        &self,
        outcome: CertificateOutcome,
        client_id: &str,
        fingerprint: &[u8; FINGERPRINT_BYTES],
        device: &DeviceCertificate,
    ) {
        let event = DeviceEvent {
            outcome,
            client_id: client_id.to_owned(),
            id: certificate_id(fingerprint),
            device: device.clone(),
        };
        if self.events.try_send(event).is_err() {
            metrics::counter!("rollcall_messages_dropped_total", "reason" => "events_full").increment(1);
        }
    }
}

/// An owned [`CertificateEvent`]. It is sent through a channel because the broker is built after the authenticators.
pub struct DeviceEvent {
    outcome: CertificateOutcome,
    client_id: String,
    id: String,
    device: DeviceCertificate,
}

/// Passes certificate events to the broker until the channel closes.
pub async fn publish_events(mut events: mpsc::Receiver<DeviceEvent>, session_events: Arc<SessionEvents>) {
    while let Some(DeviceEvent { outcome, client_id, id, device }) = events.recv().await {
        session_events.publish_certificate_event(&CertificateEvent {
            outcome,
            client_id: &client_id,
            id: &id,
            device: &device,
        });
    }
}

/// Marks a certificate's registration as in flight until the guard is dropped.
struct RegistrationGuard<'a>(&'a Mutex<BTreeSet<[u8; FINGERPRINT_BYTES]>>, [u8; FINGERPRINT_BYTES]);

impl<'a> RegistrationGuard<'a> {
    fn try_acquire(
        registering: &'a Mutex<BTreeSet<[u8; FINGERPRINT_BYTES]>>,
        fingerprint: [u8; FINGERPRINT_BYTES],
    ) -> Result<Self, AuthenticatorUnavailable> {
        let mut all = registering.lock();
        if all.len() >= REGISTRATIONS_MAX || !all.insert(fingerprint) {
            return Err(AuthenticatorUnavailable);
        }
        Ok(RegistrationGuard(registering, fingerprint))
    }
}

impl Drop for RegistrationGuard<'_> {
    fn drop(&mut self) {
        self.0.lock().remove(&self.1);
    }
}
