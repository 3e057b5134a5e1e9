//! PgBouncer in transaction mode.

use crate::{
    DATABASE, PASSWORD, Postgres, USERNAME,
    daemon::{Daemon, Home, find_program},
    free_port,
    skip::report_skipped,
};
use std::{
    net::TcpStream,
    path::{Path, PathBuf},
};

/// Session state is discarded after every transaction, so a client that relies on it always fails.
const SETTINGS: &str = "\
listen_addr = 127.0.0.1
unix_socket_dir =
auth_type = scram-sha-256
auth_file = users.txt
pool_mode = transaction
default_pool_size = 4
max_client_conn = 500
server_round_robin = 1
server_reset_query_always = 1
server_login_retry = 1
";

pub struct PgBouncer {
    server: Daemon,
    program: PathBuf,
    port: u16,
    // Last, so that the server has exited when its directory is deleted.
    home: Home,
}

impl PgBouncer {
    /// Starts a pooler for `postgres` that accepts [`USERNAME`] and [`PASSWORD`], without TLS. Returns `None` if `test`
    /// must be skipped because PgBouncer is not installed.
    #[must_use]
    pub fn start(test: &str, postgres: &Postgres) -> Option<PgBouncer> {
        let Some(program) = find_program("pgbouncer", vec!["/usr/sbin".into()]) else {
            report_skipped(test, "PgBouncer (apt install pgbouncer)");
            return None;
        };

        let home = Home::create();
        let port = free_port();
        home.write("users.txt", &format!("\"{USERNAME}\" \"{PASSWORD}\"\n"));

        let database = format!("{DATABASE} = host=127.0.0.1 port={}", postgres.port());
        home.write("pgbouncer.ini", &format!("[databases]\n{database}\n[pgbouncer]\nlisten_port = {port}\n{SETTINGS}"));
        Some(PgBouncer { server: spawn(&home, &program, port), program, port, home })
    }

    #[must_use]
    pub fn port(&self) -> u16 {
        self.port
    }

    #[must_use]
    pub fn address(&self) -> String {
        format!("127.0.0.1:{}", self.port)
    }

    /// Kills the pooler and starts it on the same port.
    pub fn restart(&mut self) {
        self.server.stop("KILL");
        self.server = spawn(&self.home, &self.program, self.port);
    }
}

fn spawn(home: &Home, program: &Path, port: u16) -> Daemon {
    let mut server = home.spawn(program, &["pgbouncer.ini"], "KILL");
    server.wait_until(|| TcpStream::connect(("127.0.0.1", port)).is_ok());
    server
}
