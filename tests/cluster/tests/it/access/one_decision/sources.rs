//! Expresses one list of allowed topics in each source of permissions.

use crate::access::jwt::hs256;
use crate::access::postgres_logins::configuration;
use crate::common::{cli, outcome};
use crate::rules::put_rule;
use rollcall_test_cluster::{Cluster, config::ADMIN, http_target::HttpTarget};
use rollcall_test_servers::Postgres;
use serde_json::{Value, json};

const USERNAME: &str = "meter";
const PASSWORD: &str = "meter-secret";
const TOKEN_SECRET: &str = "a secret of the scenarios that is long enough";

#[derive(Clone, Copy)]
pub(super) enum Source<'a> {
    Policies,
    MosquittoImport,
    EmqxImport,
    TokenRules,
    TokenTopics,
    Service(&'a HttpTarget),
    Database(&'a Postgres, &'a str),
}

pub(super) fn names_p2p(topic: &str) -> bool {
    topic.split('/').nth(1) == Some("p2p")
}

fn acl(patterns: &[String]) -> Value {
    json!([{"permission": "allow", "action": "publish", "topics": patterns}])
}

/// The user is marked as a superuser, which `superuser_query = "none"` overrides.
fn tables(layout: &str) -> &'static str {
    match layout {
        "emqx5" => {
            "CREATE VIEW mqtt_acl AS SELECT username, 'allow' AS permission, 'publish' AS action, topic FROM rules"
        }
        "emqx4" => {
            "CREATE VIEW mqtt_acl AS SELECT 1 AS allow, '' AS ipaddr, username, '' AS clientid, 2 AS access,
                 legacy AS topic FROM rules"
        }
        "vernemq" => {
            "CREATE VIEW vmq_auth_acl AS SELECT '' AS mountpoint, '*' AS client_id, username, password_hash AS password,
                 (SELECT json_agg(json_build_object('pattern', legacy)) FROM rules) AS publish_acl,
                 '[]' AS subscribe_acl FROM mqtt_user"
        }
        _ => {
            "CREATE VIEW test_user AS SELECT 1 AS id, username, password_hash, true AS is_admin FROM mqtt_user;
             CREATE VIEW test_acl AS SELECT 1 AS test_user_id, legacy AS topic, 2 AS rw FROM rules"
        }
    }
}

impl Source<'_> {
    pub(super) fn configuration(self) -> String {
        let chain = |names: &str| format!("[auth]\nauthenticators = ['device_secret', {names}]\n");
        match self {
            Source::Policies | Source::MosquittoImport | Source::EmqxImport => chain("'users'"),
            Source::TokenRules | Source::TokenTopics => {
                format!("{}[auth.jwt]\nsecret = '{TOKEN_SECRET}'\n", chain("'jwt', 'users'"))
            }
            Source::Service(service) => format!("{}[auth.http]\nurl = '{}'\n", chain("'users', 'http'"), service.url()),
            Source::Database(postgres, layout) => {
                let start = configuration(&postgres.address()).replace("[\"postgres\"", "['device_secret', 'postgres'");
                format!("{start}layout = '{layout}'\nsuperuser_query = 'none'\n")
            }
        }
    }

    /// HTTP accepts only stored users and certificates.
    pub(super) fn works_over_http(self) -> bool {
        !matches!(self, Source::TokenRules | Source::TokenTopics | Source::Database(..))
    }

    /// Allows publishing to the patterns. Returns the user name and the password, if the client needs them.
    pub(super) fn grant(self, cluster: &Cluster, patterns: &[String]) -> Option<(&'static str, String)> {
        let token = |acl: Value| {
            let claims = json!({"sub": USERNAME, "exp": 9_000_000_000_u64, "acl": acl});
            Some((USERNAME, hs256(TOKEN_SECRET.as_bytes(), None, &claims)))
        };

        match self {
            Source::TokenRules => return token(acl(patterns)),
            Source::TokenTopics => return token(json!({"pub": patterns})),
            Source::Service(service) => {
                service.set_json_body(json!({"result": "allow", "acl": acl(patterns)}).to_string());
                return None;
            }
            Source::Policies => {
                // A wildcard in a policy covers `p2p`, so the same intent needs a deny policy.
                let (first, rest): (Vec<_>, Vec<_>) =
                    patterns.iter().partition(|one| names_p2p(one) || one.contains('$'));
                for (name, effect, resources) in [
                    ("first", "allow", json!(first)),
                    ("p2p", "deny", json!(["+/p2p/+/#"])),
                    ("rest", "allow", json!(rest)),
                ] {
                    put_rule(
                        cluster,
                        &format!("policies/{name}"),
                        &json!({"effect": effect, "actions": ["pub"], "resources": resources}),
                    );
                }
            }
            Source::MosquittoImport => {
                let lines: String = patterns.iter().map(|one| format!("pattern write {one}\n")).collect();
                import(cluster, "mosquitto", &lines.replace("${clientid}", "%c"));
            }
            Source::EmqxImport => import(cluster, "emqx", &format!("{{allow, all, publish, {patterns:?}}}.\n")),
            Source::Database(postgres, layout) => {
                postgres.query(&format!(
                    "DROP VIEW IF EXISTS mqtt_user CASCADE;
                     CREATE VIEW mqtt_user AS SELECT '{USERNAME}' AS username, md5('{PASSWORD}') AS password_hash,
                         true AS is_superuser;
                     CREATE VIEW rules AS SELECT username, topic, replace(topic, '${{clientid}}', '%c') AS legacy
                         FROM mqtt_user, json_array_elements_text('{}') topic;
                     {}",
                    json!(patterns),
                    tables(layout)
                ));
            }
        }

        if self.works_over_http() {
            put_rule(cluster, &format!("users/{USERNAME}"), &json!({"password": PASSWORD, "role": "client"}));
        }

        Some((USERNAME, PASSWORD.to_owned()))
    }
}

fn import(cluster: &Cluster, broker: &str, acl: &str) {
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(file.path(), acl).unwrap();
    let arguments = ["import", broker, "--keep-policies", "--acl", file.path().to_str().unwrap()];
    let (code, text) = outcome(cli(cluster, (0, ADMIN), &arguments).output());
    assert_eq!(code, Some(0), "{text}");
}
