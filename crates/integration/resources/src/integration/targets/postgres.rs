//! The settings for PostgreSQL.

use super::{
    TargetSettings,
    postgres_names::{FieldPath, TableName, is_identifier},
};
use crate::{
    InvalidResource,
    integration::{Secret, TlsSettings, redaction::HIDDEN_PATH},
};
use rollcall_postgres::{DatabaseUrl, SslMode};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use utoipa::ToSchema;

const TIMEOUT_MS_DEFAULT: u64 = 30_000;
const TIMEOUT_MS_MIN: u64 = 100;
const TIMEOUT_MS_MAX: u64 = 300_000;
const COLUMN_TYPES: [&str; 8] =
    ["text", "boolean", "bigint", "double precision", "numeric", "timestamptz", "jsonb", "bytea"];

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct PostgresColumn {
    pub name: String,
    /// `text`, `boolean`, `bigint`, `double precision`, `numeric`, `timestamptz`, `jsonb` or `bytea`.
    #[serde(rename = "type")]
    pub sql_type: String,
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct PostgresSinkSettings {
    /// `postgres://HOST:PORT/DATABASE`. Add `?sslmode=disable` for a server without TLS.
    pub url: String,
    /// Required unless the URL names the user.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub username: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub password: Option<Secret>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub tls: Option<TlsSettings>,
    /// A table or view, written as in SQL: `readings` or `iot."Readings"`.
    pub table: String,
    /// The field of the rule's output for each column. By default, each column gets the field with its name.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub columns: BTreeMap<String, String>,
    /// The columns of a unique key. A record with an existing key updates that row.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub upsert_key: Vec<String>,
    /// A column. A record with a lower value than the existing row does not update it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub upsert_version: Option<String>,
    /// The boolean column of a status table whose `upsert_key` is the client id. The table is then compared with the
    /// client records, and repaired.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub online_column: Option<String>,
    /// The columns with which a missing table is created.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub create_table: Vec<PostgresColumn>,
    /// The table in which the sink stores its progress. The default is `rollcall_positions`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub position_table: Option<String>,
    /// How long to wait for the database.
    #[serde(default = "default_timeout_ms")]
    #[schema(minimum = 100, maximum = 300_000, default = default_timeout_ms)]
    pub timeout_ms: u64,
    /// The sink's `value` is a JSON template, so publishers cannot name its fields. Set when the sink is compiled.
    #[serde(skip)]
    pub has_json_template: bool,
}

fn default_timeout_ms() -> u64 {
    TIMEOUT_MS_DEFAULT
}

impl PostgresSinkSettings {
    fn validate_connection(&self) -> Result<(), InvalidResource> {
        if self.url.ends_with(HIDDEN_PATH) {
            return Err(InvalidResource::new("url", "the database is hidden; give the whole URL"));
        }

        let url = DatabaseUrl::parse(&self.url).map_err(|problem| InvalidResource::new("url", problem))?;
        if url.password.is_some() {
            return Err(InvalidResource::new("url", "must not contain a password: use the field password"));
        }

        match (self.username.as_deref(), url.user.as_deref()) {
            (None, None) | (Some(""), _) => return Err(InvalidResource::new("username", "this field is required")),
            (Some(field), Some(in_url)) if field != in_url => {
                return Err(InvalidResource::new("username", "the url names another user"));
            }
            _ => {}
        }

        if url.tls_files.iter().any(Option::is_some) {
            let problem = "move the files of sslrootcert, sslcert and sslkey into tls.ca, tls.certificate and tls.key";
            return Err(InvalidResource::new("url", problem));
        }

        if url.ssl_mode == Some(SslMode::VerifyCa) && self.tls.as_ref().is_none_or(|tls| tls.ca.is_none()) {
            return Err(InvalidResource::new(
                "url",
                "sslmode=verify-ca needs tls.ca; for a public authority, use verify-full",
            ));
        }

        if self.tls.is_some() && url.ssl_mode == Some(SslMode::Disable) {
            return Err(InvalidResource::new("tls", "cannot be used with sslmode=disable in the url"));
        }

        if !(TIMEOUT_MS_MIN..=TIMEOUT_MS_MAX).contains(&self.timeout_ms) {
            let problem = format!("must be from {TIMEOUT_MS_MIN} to {TIMEOUT_MS_MAX}");
            return Err(InvalidResource::new("timeout_ms", problem));
        }

        self.password.as_ref().map_or(Ok(()), |password| password.validate("password"))?;
        self.tls.as_ref().map_or(Ok(()), TlsSettings::validate)
    }

    fn validate_columns(&self) -> Result<(), InvalidResource> {
        validate_names("columns", self.columns.keys())?;
        validate_names("upsert_key", self.upsert_key.iter())?;
        validate_names("upsert_version", self.upsert_version.iter())?;
        validate_names("create_table", self.create_table.iter().map(|column| &column.name))?;

        for (column, field) in &self.columns {
            FieldPath::parse(field).map_err(|problem| InvalidResource::new(format!("columns.{column}"), problem))?;
        }

        if let Some(index) = self.create_table.iter().position(|one| !COLUMN_TYPES.contains(&one.sql_type.as_str())) {
            let problem = format!("expected one of: {}", COLUMN_TYPES.join(", "));
            return Err(InvalidResource::new(format!("create_table[{index}].type"), problem));
        }

        validate_names("online_column", self.online_column.iter())?;
        if self.online_column.is_some() && self.upsert_key.len() != 1 {
            return Err(InvalidResource::new("online_column", "needs an upsert_key with only the client id's column"));
        }

        if self.upsert_version.is_some() && self.upsert_key.is_empty() {
            return Err(InvalidResource::new("upsert_version", "needs upsert_key"));
        }

        Ok(())
    }
}

fn validate_names<'a>(field: &str, mut names: impl Iterator<Item = &'a String>) -> Result<(), InvalidResource> {
    let mut seen = BTreeSet::new();
    if names.all(|name| is_identifier(name) && seen.insert(name)) {
        return Ok(());
    }
    Err(InvalidResource::new(field, "each column must be listed once, with a name of 1 to 63 bytes"))
}

impl TargetSettings for PostgresSinkSettings {
    fn validate(&self) -> Result<(), InvalidResource> {
        self.validate_connection()?;
        TableName::parse(&self.table).map_err(|problem| InvalidResource::new("table", problem))?;
        if let Some(table) = &self.position_table {
            TableName::parse(table).map_err(|problem| InvalidResource::new("position_table", problem))?;
        }
        self.validate_columns()
    }

    fn endpoint(&self) -> String {
        DatabaseUrl::parse(&self.url).map(|url| format!("postgres://{}", url.address())).unwrap_or_default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::integration::redaction::secrets_not_kept;
    use serde_json::{Value, json};

    fn body(field: &str, value: Value) -> Value {
        let mut body = json!({"url": "postgres://user@db.invalid/iot", "table": "readings"});
        body[field] = value;
        body
    }

    #[test]
    fn an_invalid_field_is_named() {
        for (field, value) in [
            ("url", json!("postgres://user:secret@db.invalid")),
            ("url", json!("postgres://user@db.invalid?sslmode=verify-ca")),
            ("url", json!("postgres://user@db.invalid?sslrootcert=ca.pem")),
            ("username", json!("other")),
            ("table", json!("a; DROP TABLE b")),
            ("position_table", json!("${topic}")),
            ("columns", json!({"a": "now()"})),
            ("upsert_key", json!(["a", "a"])),
            ("upsert_version", json!("a")),
            ("online_column", json!("a")),
            ("create_table", json!([{"name": "a", "type": "text); --"}])),
        ] {
            let settings: PostgresSinkSettings = serde_json::from_value(body(field, value)).unwrap();
            let error = format!("{:?}", settings.validate().unwrap_err());
            assert!(error.contains(&format!("\"{field}")) && !error.contains("secret"), "{error}");
        }
    }

    #[test]
    fn the_password_is_kept_only_for_known_hosts() {
        let with_hosts = |hosts| body("url", json!(format!("postgres://{hosts}/iot"))).as_object().unwrap().clone();
        for (hosts, is_kept) in
            [("A:5432,b", true), ("b,a", true), ("b", true), ("a,c", false), ("a,b:1", false), ("a,b,c", false)]
        {
            assert_eq!(secrets_not_kept(&with_hosts(hosts), &with_hosts("a,b")).is_empty(), is_kept, "{hosts}");
        }
    }

    #[test]
    fn the_password_is_not_kept_if_another_server_could_get_it() {
        let sink = |query, ca| json!({"url": format!("postgres://a?{query}"), "tls": {"ca": ca}});
        for (stored, new, ca, is_kept) in [
            ("", "sslmode=verify-ca", "old", false),
            ("sslmode=verify-ca", "sslmode=no-verify", "old", false),
            ("sslmode=verify-ca", "sslmode=verify-ca", "new", false),
            ("sslmode=verify-ca", "sslmode=verify-ca", "old", true),
            ("options=endpoint%3Da", "options=endpoint%3Db", "old", false),
            ("channel_binding=require", "", "old", false),
        ] {
            let stored = sink(stored, "old");
            let new = sink(new, ca);
            let withheld = secrets_not_kept(new.as_object().unwrap(), stored.as_object().unwrap());
            assert_eq!(withheld.is_empty(), is_kept, "{stored} {new}");
        }
    }

    #[test]
    fn the_password_is_not_kept_if_tls_is_turned_off() {
        let [verified, plain] = ["verify-full", "disable"]
            .map(|mode| body("url", json!(format!("postgres://db.invalid/iot?sslmode={mode}"))));
        let verified = verified.as_object().unwrap();
        let plain = plain.as_object().unwrap();
        assert!(secrets_not_kept(plain, verified).contains(&"password"));
        assert!(secrets_not_kept(verified, plain).is_empty());
    }
}
