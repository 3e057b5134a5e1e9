//! The table layouts of other brokers, and the queries for the tables in their manuals.

/// Selects the default queries, and how their placeholders and results are read.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum TableLayout {
    Emqx5,
    Emqx4,
    Vernemq,
    GoAuth,
}

impl TableLayout {
    pub(super) fn login_query(self) -> &'static str {
        match self {
            // Some columns are optional.
            TableLayout::Emqx5 | TableLayout::Emqx4 => "SELECT * FROM mqtt_user WHERE username = ${username} LIMIT 1",
            TableLayout::Vernemq => {
                "SELECT password, publish_acl, subscribe_acl FROM vmq_auth_acl WHERE mountpoint = ${mountpoint} \
                 AND client_id IN (${clientid}, '*') AND username = ${username} ORDER BY client_id = '*'"
            }
            TableLayout::GoAuth => {
                "SELECT password_hash, is_admin AS is_superuser FROM test_user WHERE username = $1 LIMIT 1"
            }
        }
    }

    pub(super) fn acl_query(self) -> Option<&'static str> {
        match self {
            TableLayout::Emqx5 => Some("SELECT * FROM mqtt_acl WHERE username = ${username}"),
            TableLayout::Emqx4 => Some(
                "SELECT allow, ipaddr, username, clientid, access, topic FROM mqtt_acl \
                 WHERE username IN (${username}, '$all') OR clientid = ${clientid} OR ipaddr = ${peerhost}",
            ),
            TableLayout::Vernemq => None,
            TableLayout::GoAuth => Some(
                "SELECT a.topic FROM test_acl a JOIN test_user u ON u.id = a.test_user_id \
                 WHERE u.username = $1 AND a.rw IN ($2, 3)",
            ),
        }
    }
}
