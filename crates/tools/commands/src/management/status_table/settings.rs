//! Builds the sink and the rule of a status table. An operator's changes to stored ones are kept.

use rollcall_postgres::{DatabaseUrl, SslMode};
use serde_json::{Map, Value, json};

const COLUMNS: [(&str, &str); 4] =
    [("client_id", "text"), ("online", "boolean"), ("since", "timestamptz"), ("reason", "text")];
/// The condition omits the disconnect of a takeover, which the new connection's event follows.
const SQL: &str = "\
SELECT clientid AS client_id, online, coalesce(disconnected_at, connected_at, timestamp) AS since, reason \
FROM '$events/client_connected', '$events/client_disconnected' WHERE (online = false OR reason IS NULL)";

pub(super) struct Database {
    /// Without the password, which must be stored as a secret.
    url: String,
    pub(super) parsed: DatabaseUrl,
    pub(super) password: Option<String>,
    pub(super) ca: Option<String>,
    pub(super) certificate: Option<String>,
    pub(super) key: Option<String>,
}

impl Database {
    pub(super) fn parse(text: &str) -> Result<Self, String> {
        let text = text.trim();
        let mut parsed = DatabaseUrl::parse(text).map_err(|problem| format!("invalid DATABASE_URL: {problem}"))?;
        let (login, address) = text
            .rsplit_once('@')
            .filter(|_| parsed.user.is_some())
            .ok_or("DATABASE_URL has no user; write postgres://USER@HOST/DATABASE")?;

        // The first colon ends the scheme.
        let login = login.match_indices(':').nth(1).map_or(login, |(end, _)| &login[..end]);
        let url = format!("{login}@{}", without_files(address));
        Ok(Database { url, password: parsed.password.take(), parsed, ca: None, certificate: None, key: None })
    }
}

/// The files are on this machine, so the sink gets their contents instead.
fn without_files(address: &str) -> String {
    let Some((path, query)) = address.split_once('?') else { return address.to_owned() };
    let is_file = |pair: &str| matches!(pair.split_once('='), Some(("sslrootcert" | "sslcert" | "sslkey", file)) if file != "system");
    let kept: Vec<_> = query.split('&').filter(|pair| !is_file(pair)).collect();
    if kept.is_empty() { path.to_owned() } else { format!("{path}?{}", kept.join("&")) }
}

fn new_sink() -> Value {
    // Listed columns are reset if their field is missing, so a connect clears the reason.
    let columns = Map::from_iter(COLUMNS.map(|(name, _)| (name.to_owned(), json!(name))));
    let definitions = COLUMNS.map(|(name, sql_type)| json!({"name": name, "type": sql_type}));
    json!({
        "type": "postgres",
        "table": "device_status",
        "columns": columns,
        "create_table": definitions,
        "upsert_key": ["client_id"],
        "online_column": "online",
    })
}

pub(super) fn sink(
    name: &str,
    stored: Option<Value>,
    database: &Database,
    table: Option<&str>,
) -> Result<Value, String> {
    let mut sink = stored.unwrap_or_else(new_sink);
    let Some(fields) = sink.as_object_mut().filter(|fields| fields.contains_key("online_column")) else {
        return Err(format!("the sink {name:?} exists and is not a status table; choose another --name"));
    };

    fields.remove("username");
    if database.parsed.ssl_mode == Some(SslMode::Disable) {
        fields.remove("tls");
    }

    fields.extend(["enabled", "initial_load"].map(|field| (field.to_owned(), json!(true))));
    for (field, value) in [("url", Some(&*database.url)), ("password", database.password.as_deref()), ("table", table)]
    {
        fields.extend(value.map(|value| (field.to_owned(), json!(value))));
    }

    for (field, pem) in [("ca", &database.ca), ("certificate", &database.certificate), ("key", &database.key)] {
        if let Some(pem) = pem {
            sink["tls"][field] = json!(pem);
        }
    }

    if database.parsed.ssl_mode == Some(SslMode::VerifyCa) && sink["tls"]["ca"].is_null() {
        return Err("sslmode=verify-ca needs --database-ca-file; for a public authority, use verify-full".to_owned());
    }

    Ok(sink)
}

pub(super) fn rule(name: &str, stored: Option<Value>) -> Result<Value, String> {
    let mut rule = stored.unwrap_or_else(|| json!({"sql": SQL, "dialect": "rollcall", "sinks": [name]}));
    if !rule["sinks"].as_array().is_some_and(|sinks| sinks.iter().any(|sink| sink == name)) {
        return Err(format!("the rule {name:?} exists and sends to other sinks; choose another --name"));
    }
    rule["enabled"] = json!(true);
    Ok(rule)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_password_moves_out_of_the_url() {
        let database = Database::parse("postgres://me:a:b@c%2F@[::1]:6432/iot?sslcert=a&sslmode=disable").unwrap();
        assert_eq!(database.url, "postgres://me@[::1]:6432/iot?sslmode=disable");
        assert_eq!(database.password.as_deref(), Some("a:b@c/"));
        assert!(Database::parse("postgres://localhost/iot").is_err_and(|error| error.contains("no user")));
    }

    #[test]
    fn a_repeated_command_keeps_edits_and_replaces_no_unrelated_resource() {
        let database = Database::parse("postgres://me@localhost/iot").unwrap();
        let mut edited = sink("a", None, &database, Some("cars")).unwrap();
        edited["columns"]["node"] = json!("node");
        assert_eq!(sink("a", Some(edited.clone()), &database, None), Ok(edited));
        assert_eq!(rule("a", Some(json!({"sql": "edited", "sinks": ["a"]}))).unwrap()["sql"], "edited");
        assert!(sink("a", Some(json!({"type": "postgres"})), &database, None).is_err());
        assert!(rule("a", Some(json!({"sinks": ["b"]}))).is_err());
    }
}
