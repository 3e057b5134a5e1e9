//! Authenticates clients against tables in PostgreSQL, and loads their permissions once per login.
//!
//! Only a login query that matches no row passes the client to the next authenticator. Any other error rejects it.

mod connection;
mod database;
mod layout;
mod modifiers;
mod permissions;
#[cfg(test)]
mod permissions_test;
mod query;
mod row;
mod topics;

pub use database::{LoginDatabase, PostgresSettings};
pub use layout::TableLayout;

use async_trait::async_trait;
use query::Field;
use rollcall_contracts::{
    Account, AccountOrigin, AuthenticationResult, Authenticator, AuthenticatorHealth, AuthenticatorUnavailable,
    DATABASE_AUTHENTICATOR, PasswordHashing, PresentedCredentials, ReloadedLogin, SavedLogin,
};
use rollcall_passwords::{ForeignHashError, HashCost, HashFormat};
use rollcall_postgres::Rows;
use row::{LoginError, Row, rows};
use sha2::{Digest as _, Sha256};
use std::sync::Arc;

/// VerneMQ tries the row of the client id, and the row for all client ids. The other layouts use only the first row.
const VERNEMQ_ROWS_MAX: usize = 2;
const NO_ROW: &str = "the login query returned no row from PostgreSQL";
const HASHING_OVERLOADED: &str = "more logins need a password hash than this node has CPU for";

pub struct PostgresAuthenticator {
    database: LoginDatabase,
    hashing: Arc<dyn PasswordHashing>,
}

/// A login row that has a password.
struct StoredPassword<'a> {
    row: Row<'a>,
    hash: String,
    salt: Vec<u8>,
}

impl StoredPassword<'_> {
    fn key(&self) -> String {
        format!("{:?}{}", self.salt, self.hash)
    }

    fn digest(&self) -> [u8; 32] {
        Sha256::digest(self.key()).into()
    }
}

impl PostgresAuthenticator {
    #[must_use]
    pub fn new(database: LoginDatabase, hashing: Arc<dyn PasswordHashing>) -> Self {
        PostgresAuthenticator { database, hashing }
    }

    async fn log_in(&self, presented: &PresentedCredentials<'_>) -> Result<AuthenticationResult, LoginError> {
        let found = self.database.load(presented).await;
        if let Err(LoginError::WrongType(why)) = &found
            && !self.database.has_login(presented).await?
        {
            presented.explain(format!("{NO_ROW}: {why}"));
            return Ok(AuthenticationResult::NotApplicable);
        }

        let found = found?;
        if found.login.rows.is_empty() {
            presented.explain(match self.database.layout {
                TableLayout::Vernemq => format!("{NO_ROW} for auth.postgres.mountpoint {:?}", self.database.mountpoint),
                _ => NO_ROW.to_owned(),
            });
            return Ok(AuthenticationResult::NotApplicable);
        }

        for stored in self.stored_passwords(&found.login)? {
            if self.verify(presented, &stored).await? {
                let account = self.database.account(presented, &found, stored.row)?;
                return Ok(AuthenticationResult::Accepted(Arc::new(self.with_login(account, presented, &stored))));
            }
        }

        Ok(presented.refuse("the password does not match the one in PostgreSQL"))
    }

    fn stored_passwords<'a>(&self, result: &'a Rows) -> Result<Vec<StoredPassword<'a>>, LoginError> {
        let layout = self.database.layout;
        let mut passwords = Vec::new();
        for row in rows(result).take(if layout == TableLayout::Vernemq { VERNEMQ_ROWS_MAX } else { 1 }) {
            // These brokers ignore the names of the columns.
            let is_positional = matches!(layout, TableLayout::Emqx4 | TableLayout::GoAuth) && row.width() <= 2;
            let hash = row.position("password_hash").or(row.position("password")).or(is_positional.then_some(0));
            let Some(hash) = row.bytes(hash.ok_or_else(|| row.missing("password_hash"))?) else { continue };

            let salt = row.position("salt").or((is_positional && row.position("is_superuser").is_none()).then_some(1));
            let salt = salt.and_then(|position| row.bytes(position)).unwrap_or_default();
            let hash =
                String::from_utf8(hash).map_err(|_| LoginError::Invalid("the password hash is not text".to_owned()))?;
            passwords.push(StoredPassword { row, hash, salt });
        }

        Ok(passwords)
    }

    async fn verify(
        &self,
        presented: &PresentedCredentials<'_>,
        stored: &StoredPassword<'_>,
    ) -> Result<bool, LoginError> {
        let Some(password) = presented.password else { return Ok(false) };
        let format = self.database.hash_format;
        let hashes = match format.read(&stored.hash, &stored.salt) {
            Ok(hashes) => hashes,
            // A hash that is too costly for a node would also block a database connection.
            Err(error)
                if error != ForeignHashError::BcryptCost
                    && (self.database.layout, format) == (TableLayout::Vernemq, HashFormat::Auto) =>
            {
                return self.database.crypt_matches(password, &stored.hash).await;
            }
            Err(error) => return Err(LoginError::Invalid(format!("{error} (auth.postgres.password_hash)"))),
        };

        let is_cheap = hashes.iter().all(|hash| hash.cost() == HashCost::Negligible);
        let password = password.to_vec();
        let compare = move || hashes.iter().any(|hash| hash.verify(&password));
        if is_cheap {
            return Ok(compare());
        }

        self.hashing
            .verify(presented, &stored.key(), Box::new(compare))
            .await
            .ok_or(LoginError::Busy(HASHING_OVERLOADED))
    }

    /// Saves the values that the queries need for a refresh.
    fn with_login(
        &self,
        account: Account,
        presented: &PresentedCredentials<'_>,
        stored: &StoredPassword<'_>,
    ) -> Account {
        let uses = |field| self.database.uses(field);
        let password = presented.password.filter(|_| uses(Field::Password));
        let certificate = presented.certificate.filter(|_| uses(Field::CommonName) || uses(Field::Subject));
        let needed = PresentedCredentials { password, certificate, user_properties: &[], ..*presented };
        let origin =
            if password.is_some() || certificate.is_some() { AccountOrigin::Service } else { AccountOrigin::Database };

        Account {
            origin,
            login: Some(Arc::new(SavedLogin::new(self.name(), &needed, Some(stored.digest())))),
            ..account
        }
    }

    /// Compares the stored hash with the one that the login matched, so a refresh computes no password hash.
    async fn repeat_login(&self, login: &SavedLogin) -> Result<ReloadedLogin, LoginError> {
        let presented = login.credentials();
        let found = self.database.load(&presented).await?;
        let passwords = self.stored_passwords(&found.login)?;
        let same = passwords.iter().find(|stored| login.matched.is_none_or(|matched| matched == stored.digest()));
        let Some(stored) = same.or(passwords.first()) else {
            return Ok(ReloadedLogin::Revoked("PostgreSQL no longer has the login".to_owned()));
        };

        match self.database.account(&presented, &found, stored.row) {
            Ok(account) if same.is_some() => Ok(ReloadedLogin::Valid(Arc::new(account))),
            Ok(account) => Ok(ReloadedLogin::PasswordChanged(Arc::new(account))),
            Err(LoginError::Invalid(why)) => Ok(ReloadedLogin::Revoked(format!("PostgreSQL login: {why}"))),
            Err(error) => Err(error),
        }
    }

    fn record_health<T>(&self, result: Result<T, LoginError>) -> Result<T, LoginError> {
        match &result {
            Err(LoginError::Unavailable(error)) => {
                let is_first = self.database.queue.record_error(error);
                if is_first {
                    tracing::warn!(%error, "the PostgreSQL authenticator is unavailable");
                }
            }
            _ => self.database.queue.clear_error(),
        }

        result
    }
}

#[async_trait]
impl Authenticator for PostgresAuthenticator {
    fn name(&self) -> &'static str {
        DATABASE_AUTHENTICATOR
    }

    async fn authenticate(
        &self,
        presented: &PresentedCredentials<'_>,
    ) -> Result<AuthenticationResult, AuthenticatorUnavailable> {
        if !self.database.applies_to(presented) {
            return Ok(AuthenticationResult::NotApplicable);
        }

        self.record_health(self.log_in(presented).await).or_else(|error| match error {
            LoginError::Invalid(why) | LoginError::WrongType(why) => {
                Ok(presented.refuse(format!("PostgreSQL login: {why}")))
            }
            LoginError::Busy(why) => Ok(presented.busy(why)),
            LoginError::Unavailable(why) => {
                presented.explain(format!("PostgreSQL login: {why}"));
                Err(AuthenticatorUnavailable)
            }
        })
    }

    fn can_reload(&self) -> bool {
        true
    }

    async fn reload(&self, login: &SavedLogin) -> Result<ReloadedLogin, AuthenticatorUnavailable> {
        self.record_health(self.repeat_login(login).await).map_err(|_| AuthenticatorUnavailable)
    }

    fn health(&self) -> AuthenticatorHealth {
        self.database.queue.health()
    }
}
