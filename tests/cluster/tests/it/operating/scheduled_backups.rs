//! Backups into a directory, with the backup token.

use crate::common::{cli, has_disks, outcome};
use rollcall_test_cluster::config::ADMIN;
use rollcall_test_cluster::{Cluster, Options, deadline, http, metrics};
use std::{
    fs,
    path::{Path, PathBuf},
    process::Command,
    time::Duration,
};

const TOKEN: &str = "0123456789abcdef0123456789abcdef";

/// A file system of 1 MiB.
struct Volume(tempfile::TempDir);

impl Volume {
    fn mount() -> Self {
        let folder = tempfile::tempdir().unwrap();
        let status = Command::new("mount").args(["-t", "tmpfs", "-o", "size=1m", "tmpfs"]).arg(folder.path()).status();
        assert!(status.unwrap().success());
        Volume(folder)
    }

    fn fill(&self, name: &str) {
        assert!(fs::write(self.0.path().join(name), vec![1_u8; 2 << 20]).is_err());
    }
}

impl Drop for Volume {
    fn drop(&mut self) {
        let _status = Command::new("umount").arg(self.0.path()).status();
    }
}

/// Returns the backups in the directory afterwards.
#[track_caller]
fn back_up(cluster: &Cluster, directory: &Path, keep: &str, succeeds: bool) -> Vec<PathBuf> {
    let mut command = cli(cluster, (0, ADMIN), &["backup", "--keep", keep, "--directory"]);
    command.arg(directory).env_remove("ROLLCALL_USER").env_remove("ROLLCALL_PASSWORD").env("ROLLCALL_TOKEN", TOKEN);

    let (code, text) = outcome(command.output());
    assert_eq!(code == Some(0), succeeds, "{text}");

    let mut files: Vec<_> = fs::read_dir(directory).unwrap().map(|entry| entry.unwrap().path()).collect();
    files.retain(|file| file.extension().is_some_and(|extension| extension == "backup"));
    files.sort();
    files
}

fn age(cluster: &Cluster) -> Option<f64> {
    metrics::samples(cluster.nodes[0].addresses.admin, "rollcall_backup_age_seconds")
        .unwrap()
        .first()
        .map(|one| one.value)
}

fn a_full_volume_loses_old_backups_but_never_the_last(cluster: &Cluster) {
    let volume = Volume::mount();
    let path = volume.0.path();
    let first = back_up(cluster, path, "9", true);
    volume.fill("other");
    assert_eq!(back_up(cluster, path, "9", false), first);

    // As if an interrupted run had filled the volume.
    fs::rename(path.join("other"), path.join(".rollcall.part")).unwrap();
    assert_eq!(back_up(cluster, path, "9", true).len(), 2);

    let before = back_up(cluster, path, "9", true);
    volume.fill("other");

    let after = back_up(cluster, path, "9", true);
    assert!(!after.contains(&before[0]) && after.contains(&before[2]) && after.last() > before.last(), "{after:?}");
}

#[test]
fn the_backup_token_only_takes_backups_and_only_stored_ones_reset_the_age() {
    let variables = &[("ROLLCALL_AUTH__BACKUP_TOKEN", TOKEN)];
    let mut cluster = Cluster::start(Options { nodes: 1, replicas: 1, variables, ..Options::beside_others() });
    let admin = cluster.nodes[0].addresses.admin;
    let data = cluster.nodes[0].addresses.http;
    for (address, method, path, token) in [
        (admin, "POST", "/api/v1/backup", TOKEN),
        (admin, "GET", "/api/v1/users", TOKEN),
        (data, "GET", "/client-id/a/status", TOKEN),
        (admin, "GET", "/api/v1/backup", "wrong"),
    ] {
        let response = http::request(address, method, path, &[("Authorization", format!("Bearer {token}").as_str())]);
        assert_eq!(response.unwrap().status, 401, "{method} {path}");
    }

    assert!(cli(&cluster, (0, ADMIN), &["backup", "--output", "-"]).output().unwrap().status.success());
    assert_eq!(age(&cluster), None);

    let folder = tempfile::tempdir().unwrap();
    let runs = [(); 3].map(|()| back_up(&cluster, folder.path(), "2", true));
    assert_eq!((runs[2].len(), &runs[2][0]), (2, &runs[1][1]));
    assert_eq!(outcome(cli(&cluster, (0, ADMIN), &["restore", "--check"]).arg(&runs[2][1]).output()).0, Some(0));
    cluster.nodes[0].kill();
    cluster.start_all();
    let seconds =
        deadline::until("the age is known", Duration::from_secs(30), || age(&cluster).ok_or_else(String::new));
    assert!(seconds < 300.0, "{seconds}");
    if has_disks("a full backup volume") {
        a_full_volume_loses_old_backups_but_never_the_last(&cluster);
    }
}
