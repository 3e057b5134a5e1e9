//! A disk whose power can be cut: an ext4 file system in a file. Cutting means that everything not synced is gone, which
//! `kill -9` does not show.

use crate::tools::run;
use std::fs::File;
use std::io::Write;
use std::path::{Path, PathBuf};

const FILLER: &str = "filler";
const SIZE_BYTES: u64 = 256 * 1024 * 1024;

/// `EXT4_IOC_SHUTDOWN` with the flag that flushes no journal. There is no safe call for it in Rust, hence Python.
const CUT: &str = "import fcntl, os, struct, sys
for mount in sys.argv[1:]: fcntl.ioctl(os.open(mount, os.O_RDONLY), 0x8004587d, struct.pack('I', 2))";

/// Inverts a file's blocks in the image. `FIBMAP` is ioctl 1, and `FIGETBSZ` is 2.
const INVERT: &str = "import fcntl, os, struct, sys
file, image = open(sys.argv[1], 'rb'), open(sys.argv[2], 'r+b')
os.fsync(file.fileno())
ask = lambda request, value: struct.unpack('I', fcntl.ioctl(file, request, struct.pack('I', value)))[0]
size = ask(2, 0)
for block in filter(None, [ask(1, number) for number in range(-(-len(file.read()) // size))]):
    os.pwrite(image.fileno(), os.pread(image.fileno(), size, block * size).translate(bytes(range(255, -1, -1))), block * size)";

/// A mounted file system in a file. Unmounted when dropped.
pub struct Disk {
    image: PathBuf,
    mount: PathBuf,
}

impl Disk {
    /// Makes the file system beside the mount point and mounts it. Needs root; see [`crate::tools::loop_disks`].
    #[must_use]
    pub fn mount(mount: &Path) -> Self {
        let image = mount.with_extension("img");
        std::fs::create_dir_all(mount).expect("the mount point can be made");
        File::create(&image).and_then(|file| file.set_len(SIZE_BYTES)).expect("the image can be made");
        let disk = Disk { image, mount: mount.to_owned() };
        run("mkfs.ext4", &["-q", "-F", &text(&disk.image)]).expect("mkfs works");
        disk.attach();
        disk
    }

    fn attach(&self) {
        run("mount", &["-o", "loop", &text(&self.image), &text(&self.mount)]).expect("mounting works as root");
    }

    /// Cuts the power: from now on the file system gives errors, and what was not synced is lost.
    pub fn cut_power(&self) {
        Self::cut_power_of_all(std::slice::from_ref(self));
    }

    /// Cuts the power of several disks from one process. Starting a process for each would take seconds under load.
    pub fn cut_power_of_all(disks: &[Disk]) {
        let mounts: Vec<String> = disks.iter().map(|disk| text(&disk.mount)).collect();
        let mut arguments = vec!["-c", CUT];
        arguments.extend(mounts.iter().map(String::as_str));
        run("python3", &arguments).expect("the shutdown ioctl works");
    }

    /// Every write hangs while this runs, as during a backup with `fsfreeze`.
    pub fn frozen(&self, during: impl FnOnce()) {
        struct Thaw(String);

        impl Drop for Thaw {
            fn drop(&mut self) {
                drop(run("fsfreeze", &["--unfreeze", &self.0]));
            }
        }

        run("fsfreeze", &["--freeze", &text(&self.mount)]).expect("the file system freezes");

        // Also after a panic: a process that waits for a frozen disk cannot be killed.
        let _thaw = Thaw(text(&self.mount));
        during();
    }

    /// Makes the disk differ from the page cache, as a failed sync does: the cache keeps the file, and the disk has its
    /// inverse. A second call puts the disk right again.
    pub fn invert_behind_cache(&self, file: &Path) {
        run("python3", &["-c", INVERT, &text(file), &text(&self.image)]).expect("the file's blocks are found");
    }

    /// Takes all the room that is left.
    pub fn fill(&self) {
        let filler = self.mount.join(FILLER);
        // It fails, and keeps what it got: much quicker than writing it.
        drop(run("fallocate", &["--length", &SIZE_BYTES.to_string(), &text(&filler)]));
        let mut file = File::options().create(true).append(true).open(filler).expect("the filler opens");
        while file.write_all(&[0; 1024]).is_ok() {}
    }

    /// Gives that room back.
    pub fn make_room(&self) {
        let filler = File::create(self.mount.join(FILLER));
        filler.and_then(|emptied| emptied.sync_all()).expect("the filler is emptied");
    }

    /// Mounts again after a cut; the journal is replayed. No process may have a file open.
    pub fn restore_power(&self) {
        run("umount", &[&text(&self.mount)]).expect("nobody uses the disk any more");
        // Another mount namespace may still hold the stopped file system, and mounting the same file would return it again.
        let copy = self.image.with_extension("copy");
        run("cp", &["--sparse=always", &text(&self.image), &text(&copy)]).expect("the image is copied");
        std::fs::rename(copy, &self.image).expect("the copy replaces the image");
        self.attach();
    }
}

impl Drop for Disk {
    fn drop(&mut self) {
        drop(run("umount", &["--lazy", &text(&self.mount)]));
    }
}

fn text(path: &Path) -> String {
    path.to_string_lossy().into_owned()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tools;
    use crate::turns::Turn;
    use std::io::Write;

    /// The fault must be a fault: otherwise the scenario that uses it proves nothing.
    #[test]
    fn a_power_cut_keeps_what_was_synced_and_loses_what_was_not() {
        if !tools::available("a power cut", "root, loop devices, mkfs.ext4 and python3", tools::loop_disks()) {
            return;
        }

        let _turn = Turn::alone();
        let folder = tempfile::tempdir().unwrap();
        let mount = folder.path().join("disk");
        let disk = Disk::mount(&mount);
        let mut kept = File::create(mount.join("kept")).unwrap();
        kept.write_all(b"synced").unwrap();

        kept.sync_all().unwrap();
        File::open(&mount).unwrap().sync_all().unwrap();
        kept.write_all(b", and more that is not").unwrap();
        std::fs::write(mount.join("lost"), "never synced").unwrap();
        drop(kept);

        // A second mount keeps the stopped file system alive, as another mount namespace does.
        let second = tempfile::tempdir().unwrap();
        run("mount", &["--bind", &text(&mount), &text(second.path())]).unwrap();
        disk.cut_power();
        assert!(std::fs::write(mount.join("late"), "x").is_err(), "the disk is off");

        disk.restore_power();
        run("umount", &[&text(second.path())]).unwrap();
        std::fs::write(mount.join("later"), "x").expect("the disk is on");
        assert_eq!(std::fs::read_to_string(mount.join("kept")).unwrap(), "synced");
        assert!(!mount.join("lost").exists());
    }
}
