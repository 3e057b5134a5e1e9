//! A running node keeps the content of a file that becomes unusable, and raises an alarm until it is corrected.

use super::postgres_logins::one_node;
use super::tls_devices::{EC_KEY, FOR_LOCALHOST, Files, SIGNED, free_address, run};
use rollcall_test_cluster::{Cluster, Options, deadline, tools};
use std::{fs, time::Duration};

/// The node reloads files every five seconds, and samples their alarms as often.
const ALARM_TIMEOUT: Duration = Duration::from_secs(25);

#[test]
fn unusable_files_raise_an_alarm_until_they_are_corrected() {
    if !tools::available("the reloaded files", "openssl", tools::program("openssl")) {
        return;
    }
    let files = Files::new();
    let password_file = files.path("database.password");
    fs::write(&password_file, "secret").unwrap();

    // The certificate authenticator comes first, so no login reaches the database.
    let mqtts = free_address();
    let settings = format!(
        "[auth]\nauthenticators = ['x509', 'users', 'postgres']\n\
         [auth.postgres]\nurl = 'postgres://node@{}/logins'\npassword_file = '{password_file}'\n{}",
        free_address(),
        files.tls_table("server")
    );

    let cluster = Cluster::start(Options { listeners: format!("mqtts = '{mqtts}'\n"), ..one_node(settings) });
    let await_alarms = |count: usize| {
        deadline::until("the alarms follow the files", ALARM_TIMEOUT, || {
            let (Ok(listed) | Err(listed)) = run(&cluster, &files, "alarms");
            if listed.matches("file_unusable").count() == count { Ok(listed) } else { Err(listed) }
        })
    };
    let issue = |options: &str| files.issue("server", &format!("{EC_KEY} {SIGNED} {FOR_LOCALHOST} {options}")).unwrap();

    issue("-addext extendedKeyUsage=clientAuth");
    fs::remove_file(&password_file).unwrap();
    assert!(await_alarms(2).contains("database.password"));
    files.log_in(mqtts, "meter", Some(&files.identity("meter"))).unwrap();

    issue("-days 6");
    fs::write(&password_file, "renewed").unwrap();
    assert!(!await_alarms(0).contains("certificate_expiring"));
}
