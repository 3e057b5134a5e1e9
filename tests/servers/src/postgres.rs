//! A PostgreSQL server with one database, which [`USERNAME`] owns without being a superuser.

use crate::{
    DATABASE, PASSWORD, TlsIdentity, USERNAME,
    daemon::{Daemon, Home, find_program, output},
    free_port,
    skip::report_skipped,
};
use std::{
    fs,
    io::{Seek as _, Write as _},
    path::{Path, PathBuf},
    process::Command,
};

const SUPERUSER: &str = "postgres";
/// Debian keeps each version's programs below this directory, outside `PATH`.
const DEBIAN_VERSIONS: &str = "/usr/lib/postgresql";

#[derive(Clone, Debug, Default)]
pub struct PostgresOptions {
    /// Offers TLS with this certificate. Plaintext stays allowed.
    pub tls: Option<TlsIdentity>,
    /// The CA of client certificates, in PEM.
    pub client_ca: Option<String>,
    /// Lines of `pg_hba.conf` that precede the default, which is SCRAM-SHA-256.
    pub hba: Vec<String>,
    /// Lines of `postgresql.conf`. A benchmark needs `fsync = on`; commits survive [`Postgres::crash`] without it.
    pub settings: Vec<String>,
}

pub struct Postgres {
    server: Daemon,
    programs: PathBuf,
    port: u16,
    // Last, so that the server has exited when its directory is deleted.
    home: Home,
}

impl Postgres {
    /// Starts a server and waits until it is ready. Returns `None` if `test` must be skipped because PostgreSQL is not
    /// installed.
    #[must_use]
    pub fn start(test: &str, options: &PostgresOptions) -> Option<Postgres> {
        let Some(programs) = program_directory() else {
            report_skipped(test, "PostgreSQL (apt install postgresql)");
            return None;
        };

        let home = Home::create();
        let arguments = ["-D", "data", "-U", SUPERUSER, "--auth=trust", "--encoding=UTF8", "--no-locale", "--no-sync"];
        output(home.command(&programs.join("initdb")).env("TZ", "UTC").args(arguments)).expect("initdb failed");

        let port = free_port();
        configure(&home, port, options);

        let mut postgres = Postgres { server: spawn(&home, &programs), programs, port, home };
        postgres.wait_until_ready();

        let setup =
            format!("CREATE ROLE {USERNAME} LOGIN PASSWORD '{PASSWORD}'; CREATE DATABASE {DATABASE} OWNER {USERNAME}");
        postgres.psql(SUPERUSER, "postgres", &setup).expect("cannot create the database");
        Some(postgres)
    }

    /// Starts an asynchronous streaming standby with the default options.
    #[must_use]
    pub fn start_standby(&self) -> Postgres {
        let home = Home::create();
        let programs = self.programs.clone();
        let port = free_port();
        let primary = format!("host={} port={} user={SUPERUSER}", self.home.path(""), self.port);
        let arguments = ["-D", "data", "-d", &primary, "--write-recovery-conf", "--checkpoint=fast", "--no-sync"];
        output(home.command(&programs.join("pg_basebackup")).args(arguments)).expect("pg_basebackup failed");

        let settings = vec![format!("primary_conninfo = '{primary}'")];
        configure(&home, port, &PostgresOptions { settings, ..PostgresOptions::default() });

        let mut standby = Postgres { server: spawn(&home, &programs), programs, port, home };
        standby.wait_until_ready();
        standby
    }

    #[must_use]
    pub fn port(&self) -> u16 {
        self.port
    }

    #[must_use]
    pub fn address(&self) -> String {
        format!("127.0.0.1:{}", self.port)
    }

    /// Runs a psql script as [`USERNAME`]. Returns one line per row, with `|` between the columns and nothing for NULL.
    pub fn query(&self, sql: &str) -> String {
        self.try_query(sql).expect("the query failed")
    }

    /// Like [`Postgres::query`].
    ///
    /// # Errors
    /// Returns psql's message if a statement fails or the server is down.
    pub fn try_query(&self, sql: &str) -> Result<String, String> {
        self.psql(USERNAME, DATABASE, sql)
    }

    /// Like [`Postgres::query`], as the superuser.
    pub fn admin_query(&self, sql: &str) -> String {
        self.psql(SUPERUSER, DATABASE, sql).expect("the query failed")
    }

    /// A client program, such as `pgbench`, that connects to this server over TCP as [`USERNAME`].
    #[must_use]
    pub fn client(&self, program: &str) -> Command {
        let mut command = Command::new(self.programs.join(program));
        command.env_clear().env("PGHOST", "127.0.0.1").env("PGPORT", self.port.to_string());
        command.envs([("PGUSER", USERNAME), ("PGPASSWORD", PASSWORD), ("PGDATABASE", DATABASE)]);
        command.env("PGCLIENTENCODING", "UTF8");
        command
    }

    /// Shuts down cleanly, after closing all sessions.
    pub fn stop(&mut self) {
        self.server.stop("INT");
    }

    /// Exits without a checkpoint. The next start runs crash recovery.
    pub fn crash(&mut self) {
        self.server.stop("QUIT");
    }

    /// Stops the server if it is running, and starts it on the same data and port.
    pub fn restart(&mut self) {
        self.stop();
        self.server = spawn(&self.home, &self.programs);
        self.wait_until_ready();
    }

    /// Sends SIGSTOP to all of the server's processes. Connections stay open and get no response. Requires Linux.
    pub fn pause(&mut self) {
        self.server.signal_all("STOP");
    }

    pub fn resume(&mut self) {
        self.server.signal_all("CONT");
    }

    /// The server's log since its first start.
    #[must_use]
    pub fn log(&self) -> String {
        self.server.log()
    }

    fn psql(&self, user: &str, database: &str, sql: &str) -> Result<String, String> {
        let mut script = tempfile::tempfile().expect("cannot create a temporary file");
        script.write_all(sql.as_bytes()).and_then(|()| script.rewind()).expect("cannot write the script");
        let mut psql = self.client("psql");
        psql.args(["--no-psqlrc", "--quiet", "--no-align", "--tuples-only", "--set=ON_ERROR_STOP=1"]);
        output(psql.args(["--host", &self.home.path(""), "--username", user, database]).stdin(script))
    }

    fn wait_until_ready(&mut self) {
        let status = self.home.path("data/postmaster.pid");
        self.server.wait_until(|| fs::read_to_string(&status).is_ok_and(|text| text.trim_end().ends_with("ready")));
    }
}

fn program_directory() -> Option<PathBuf> {
    let versions = fs::read_dir(DEBIAN_VERSIONS).into_iter().flatten().flatten();
    let mut newest_first: Vec<_> = versions.map(|version| version.path().join("bin")).collect();
    newest_first.sort_by(|a, b| b.cmp(a));
    Some(find_program("postgres", newest_first)?.parent()?.to_owned())
}

fn configure(home: &Home, port: u16, options: &PostgresOptions) {
    let mut lines = vec![
        format!("listen_addresses = '127.0.0.1'\nport = {port}\nunix_socket_directories = '{}'", home.path("")),
        "fsync = off\njit = off\npassword_encryption = 'scram-sha-256'".to_owned(),
    ];

    if let Some(tls) = &options.tls {
        let certificate = home.write("server.crt", &tls.certificate);
        let key = home.write("server.key", &tls.key);
        lines.push(format!("ssl = on\nssl_cert_file = '{certificate}'\nssl_key_file = '{key}'"));
    }

    lines.extend(options.client_ca.iter().map(|ca| format!("ssl_ca_file = '{}'", home.write("ca.crt", ca))));
    lines.extend_from_slice(&options.settings);
    home.write("data/postgresql.auto.conf", &lines.join("\n"));

    let hba = format!(
        "local all,replication all trust\n{}\nhost all all 127.0.0.0/8 scram-sha-256\n",
        options.hba.join("\n")
    );
    home.write("data/pg_hba.conf", &hba);
}

fn spawn(home: &Home, programs: &Path) -> Daemon {
    home.spawn(&programs.join("postgres"), &["-D", "data"], "QUIT")
}
