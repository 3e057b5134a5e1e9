//! Repeats one client's login, and applies the result to its connection, its will and its inbox.
//!
//! A rejected client loses all permissions but keeps its session, because the cause may be only a rotated password.

use crate::{
    access::AccessEnforcer,
    client_session::SessionIdentity,
    connection::{Connection, expiry::CredentialExpiries},
    diagnostics::denials::Denial,
    resources::Resources,
    wills::Wills,
};
use rollcall_cluster::CredentialRules;
use rollcall_contracts::{
    Account, AccountOrigin, DATABASE_AUTHENTICATOR, PresentedCredentials, RefusedAction, ReloadedLogin, SavedLogin,
    wall_clock,
};
use rollcall_inbox::InboxMaintenance;
use rollcall_session::CloseReason;
use rollcall_types::{ClientId, Epoch};
use std::{
    hash::{BuildHasher as _, BuildHasherDefault, DefaultHasher},
    sync::Arc,
    time::Duration,
};
use tokio::sync::{Mutex, Semaphore};

/// The requests of all refreshes on a node. New logins queue behind no more than these.
const BACKEND_REQUESTS_MAX: usize = 8;
const CLIENT_LOCKS: usize = 256;
/// An inbox is read until it shows the change, because its client may be disconnecting.
const INBOX_ATTEMPTS: usize = 50;
const INBOX_RETRY_DELAY: Duration = Duration::from_millis(100);

pub(super) struct Client {
    pub(super) id: ClientId,
    pub(super) epoch: Epoch,
    pub(super) identity: SessionIdentity,
    pub(super) location: Location,
}

pub(super) enum Location {
    Connected(Arc<Connection>),
    Inbox,
}

pub(super) enum Refreshed {
    Unchanged,
    Changed,
    Revoked,
    /// The login cannot be repeated, so the next login decides on the queued messages.
    Deferred,
}

#[derive(Clone, Copy)]
pub(super) enum Failure {
    Backend,
    Replication,
}

impl Failure {
    pub(super) fn describe(self) -> &'static str {
        match self {
            Failure::Backend => "the database or authentication service is unavailable, or returned no decision",
            Failure::Replication => "no quorum confirmed the change of a will or session",
        }
    }
}

pub(super) struct ClientRefresher {
    pub(super) access: Arc<AccessEnforcer>,
    wills: Arc<Wills>,
    expiries: Arc<CredentialExpiries>,
    backend_requests: Semaphore,
    /// Selected by client id. They keep an older response from overwriting a newer one.
    locks: Vec<Mutex<()>>,
}

impl ClientRefresher {
    pub(super) fn new(resources: &Resources, access: &Arc<AccessEnforcer>, wills: &Arc<Wills>) -> Self {
        ClientRefresher {
            access: access.clone(),
            wills: wills.clone(),
            expiries: resources.expiries.clone(),
            backend_requests: Semaphore::new(BACKEND_REQUESTS_MAX),
            locks: (0..CLIENT_LOCKS).map(|_| Mutex::new(())).collect(),
        }
    }

    pub(super) async fn refresh(&self, client: &Client) -> Result<Refreshed, Failure> {
        let hash = BuildHasherDefault::<DefaultHasher>::default().hash_one(client.id.as_str());
        let _turn = self.locks[hash as usize % CLIENT_LOCKS].lock().await;
        let original = &client.identity.account;
        let current = original.refreshed().unwrap_or_else(|| original.clone());

        // Expired credentials would be rejected, although the device may already have new ones.
        let is_expired = current.expires_at_ms.is_some_and(|at| at <= wall_clock().unix_ms());
        let Some(login) = saved_login(client).filter(|_| !is_expired) else {
            // The backend has revoked nothing, so the session keeps its will and its subscriptions.
            return Ok(Refreshed::Deferred);
        };

        let reloaded = {
            let _permit = self.backend_requests.acquire().await;
            self.access.admission.reload_login(&login).await.map_err(|_| Failure::Backend)?
        };

        let (account, rejection) = apply_to(&current, reloaded);
        let mut has_changed = (account.superuser, &account.own_rules) != (current.superuser, &current.own_rules);
        if has_changed || account.expires_at_ms != current.expires_at_ms {
            login.replace(account.clone());
        }

        let identity = SessionIdentity { account, source: client.identity.source };

        // An inbox has only the rules for subscriptions, so a comparison would miss a change that affects the will.
        let is_from_inbox = original.login.is_none();
        let is_outdated = is_from_inbox || !login.is_replicated();
        let must_close = is_outdated && self.recheck_subscriptions(client);

        // The will must change before the connection closes, which triggers it.
        let is_will_current =
            !is_outdated || self.wills.replace_owner(&client.id, client.epoch, &identity).await.is_some();
        if let Location::Connected(connection) = &client.location {
            self.enforce(connection, &identity.account, rejection.as_deref());
            if must_close {
                connection.request_close(CloseReason::NotAuthorized);
            }
        }

        if is_outdated {
            let has_written = self.update_inbox(client, &identity).await.filter(|_| is_will_current);
            let has_written = has_written.ok_or(Failure::Replication)?;
            if is_from_inbox {
                has_changed = has_written;
            }
            login.mark_replicated();
        }

        Ok(match rejection {
            Some(_) => Refreshed::Revoked,
            None if has_changed => Refreshed::Changed,
            None => Refreshed::Unchanged,
        })
    }

    fn recheck_subscriptions(&self, client: &Client) -> bool {
        match &client.location {
            Location::Connected(connection) => self.access.update_subscriptions(connection),
            Location::Inbox => false,
        }
    }

    /// Closes the connection if it is no longer allowed, and otherwise updates its expiry.
    fn enforce(&self, connection: &Arc<Connection>, account: &Account, rejection: Option<&str>) {
        if let Some(why) = rejection {
            if connection.request_close(CloseReason::NotAuthorized) {
                let denial = Denial::new(RefusedAction::Connect, "not_authorized", None, why.to_owned());
                self.access.refusals.record_for(connection, denial.with_consequence("a refresh closed the connection"));
            }
        } else if connection.may_send() {
            self.expiries.track(connection, account);
            self.access.recheck(connection);
        }
    }

    /// Stores the identity and the resulting suspensions. Returns whether the identity differed, or `None` on failure.
    async fn update_inbox(&self, client: &Client, identity: &SessionIdentity) -> Option<bool> {
        let inboxes = &self.access.inboxes;
        let has_inbox = match &client.location {
            Location::Connected(connection) => connection.session.has_inbox(),
            Location::Inbox => true,
        };
        if !has_inbox {
            return Some(false);
        }

        let bytes = identity.to_bytes();
        let mut has_written = false;
        for _ in 0..INBOX_ATTEMPTS {
            let session = inboxes.find_session(&client.id).await.ok()?;
            let Some(mut session) = session.filter(|session| session.epoch == client.epoch) else {
                return Some(has_written);
            };

            if session.identity != bytes {
                let step = InboxMaintenance::SetIdentity(client.id.clone(), client.epoch, bytes.clone());
                inboxes.propose_maintenance(&client.id, step).await.ok()?;
                session.identity = bytes.clone();
                has_written = true;
            }

            let suspended = inboxes.suspended_filters(&client.id).await.ok()?;
            match self.access.required_changes(&session, &suspended, self.access.filter_at_delivery).pop() {
                // A connection proposes its suspensions itself.
                Some(_) if session.expires_in_ms.is_none() => tokio::time::sleep(INBOX_RETRY_DELAY).await,
                Some(step @ InboxMaintenance::ChangeSuspensions(..)) => {
                    inboxes.propose_maintenance(&client.id, step).await.ok()?;
                }
                _ => return Some(has_written),
            }
        }

        None
    }
}

/// Returns the login from this node's memory, or else from what the session stores, if that is enough.
fn saved_login(Client { id, identity, .. }: &Client) -> Option<Arc<SavedLogin>> {
    let account = &identity.account;
    account.login.clone().or_else(|| {
        let presented = PresentedCredentials {
            client_id: id.as_str(),
            username: Some(&account.username),
            password: None,
            source: identity.source,
            certificate: None,
            user_properties: &[],
            rejection: None,
        };

        let is_enough = account.origin == AccountOrigin::Database;
        is_enough.then(|| Arc::new(SavedLogin::new(DATABASE_AUTHENTICATOR, &presented, None)))
    })
}

fn without_permissions(account: &Account) -> Arc<Account> {
    let own_rules = CredentialRules::allow_only(&[], &[], &[]).ok().map(Arc::new);
    Arc::new(Account { superuser: false, own_rules, login: None, ..account.clone() })
}

/// Returns the account with its new permissions, and the reason if its connection must close.
fn apply_to(current: &Account, reloaded: ReloadedLogin) -> (Arc<Account>, Option<String>) {
    let (granted, rejection) = match reloaded {
        ReloadedLogin::Valid(granted) => (granted, None),
        ReloadedLogin::PasswordChanged(granted) => (granted, Some("the password was changed".to_owned())),
        ReloadedLogin::Revoked(why) => (without_permissions(current), Some(why)),
    };
    let Account { superuser, own_rules, expires_at_ms, .. } = Arc::unwrap_or_clone(granted);
    (Arc::new(Account { superuser, own_rules, expires_at_ms, login: None, ..current.clone() }), rejection)
}
