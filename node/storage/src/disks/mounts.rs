//! Checks whether this process and the host see the same directory at a path.
//!
//! A service can have a private mount namespace, as most systemd sandboxes do. An unmount on the host propagates to it,
//! unless the namespace has its own mount on that disk. The service then keeps writing to a file system that the host
//! no longer sees, and does not see the next disk that is mounted there. A path is therefore resolved both for this
//! process and for PID 1, using `mountinfo` (see proc_pid_mountinfo(5)).

use std::fs::read_to_string;
use std::io;
use std::path::{Path, PathBuf};

use procfs_core::process::MountInfo;

const HOST: &str = "/proc/1/mountinfo";
const OWN: &str = "/proc/self/mountinfo";

/// Whether PID 1 sees the same directory at this path as this process, or `None` if that cannot be determined.
pub fn matches_host_mount(dir: &Path) -> Option<bool> {
    let read_all = || -> io::Result<(String, String, PathBuf)> {
        Ok((read_to_string(HOST)?, read_to_string(OWN)?, dir.canonicalize()?))
    };
    let (host, own, dir) = read_all().ok()?;
    Some(host == own || resolve(&host, &dir)? == resolve(&own, &dir)?)
}

/// Parses a line of `mountinfo`. The library leaves the escapes in its paths.
fn parse(line: &str) -> Option<MountInfo> {
    let mut mount = MountInfo::from_line(line).ok()?;
    mount.root = unescape(&mount.root);
    mount.mount_point = unescape(mount.mount_point.to_str()?).into();
    Some(mount)
}

/// Decodes the octal escapes for spaces, tabs, newlines and backslashes in a path.
fn unescape(field: &str) -> String {
    let escapes = [("\\040", " "), ("\\011", "\t"), ("\\012", "\n"), ("\\134", "\\")];
    escapes.iter().fold(field.to_owned(), |text, (octal, character)| text.replace(octal, character))
}

/// Resolves a path to a device and a path on that device. Like the kernel, it starts at the root and enters each mount
/// on the way.
fn resolve(mountinfo: &str, path: &Path) -> Option<(String, PathBuf)> {
    let mounts: Vec<MountInfo> = mountinfo.lines().filter_map(parse).collect();
    // `pid` is the ID of the parent mount.
    let is_root =
        |mount: &&MountInfo| mounts.iter().all(|other| other.mnt_id != mount.pid || other.mnt_id == mount.mnt_id);
    let mut current = mounts.iter().find(is_root)?;
    // Each step descends one mount. The bound protects against a cyclic list.
    for _ in 0..mounts.len() {
        let children = mounts.iter().filter(|mount| {
            mount.pid == current.mnt_id && mount.mnt_id != current.mnt_id && path.starts_with(&mount.mount_point)
        });
        match children.min_by_key(|mount| mount.mount_point.components().count()) {
            Some(next) => current = next,
            None => break,
        }
    }
    let relative = path.strip_prefix(&current.mount_point).ok()?;
    Some((current.majmin.clone(), Path::new(&current.root).join(relative)))
}

#[cfg(test)]
mod tests {
    use super::*;

    const HOST: &str = "\
22 1 8:1 / / rw shared:1 - ext4 /dev/sda1 rw
40 22 8:17 / /mnt/a rw shared:9 - ext4 /dev/sdb1 rw
41 22 8:33 / /mnt/my\\040disk rw shared:9 - ext4 /dev/sdc1 rw
";
    /// The mounts of a service for which systemd has bind-mounted `/mnt/a/blocks` onto itself to make it writable.
    const SERVICE: &str = "\
90 70 8:1 / / ro master:1 - ext4 /dev/sda1 rw
91 90 8:17 / /mnt/a ro master:9 - ext4 /dev/sdb1 rw
92 91 8:17 /blocks /mnt/a/blocks rw master:9 - ext4 /dev/sdb1 rw
";

    fn resolved(mountinfo: &str, path: &str) -> (String, PathBuf) {
        resolve(mountinfo, Path::new(path)).unwrap()
    }

    fn on_device(device: &str, path: &str) -> (String, PathBuf) {
        (device.to_owned(), PathBuf::from(path))
    }

    #[test]
    fn path_resolves_through_mounts_and_bind_mounts() {
        assert_eq!(resolved(HOST, "/mnt/a/blocks"), on_device("8:17", "/blocks"));
        assert_eq!(resolved(SERVICE, "/mnt/a/blocks"), on_device("8:17", "/blocks"));
        assert_eq!(resolved(SERVICE, "/mnt/a/blocks/ab"), on_device("8:17", "/blocks/ab"));
        assert_eq!(resolved(HOST, "/mnt/my disk/blocks"), on_device("8:33", "/blocks"));
        assert_eq!(resolved(HOST, "/mnt/ab"), on_device("8:1", "/mnt/ab"));
    }

    #[test]
    fn unmounted_or_covered_path_resolves_to_another_device() {
        let unmounted = HOST.replace("40 22 8:17 / /mnt/a ", "40 22 8:17 / /mnt/elsewhere ");
        assert_eq!(resolved(&unmounted, "/mnt/a/blocks"), on_device("8:1", "/mnt/a/blocks"));
        let covered = format!("{HOST}50 40 8:49 / /mnt/a rw - ext4 /dev/sdd1 rw\n");
        assert_eq!(resolved(&covered, "/mnt/a/blocks"), on_device("8:49", "/blocks"));
        let hidden = format!("{HOST}50 22 8:49 / /mnt rw - ext4 /dev/sdd1 rw\n");
        assert_eq!(
            resolved(&hidden, "/mnt/a/blocks"),
            on_device("8:49", "/a/blocks"),
            "a mount hides all earlier mounts below it"
        );
    }

    #[test]
    fn temporary_directory_is_never_reported_as_detached() {
        let home = tempfile::tempdir().unwrap();
        assert_ne!(matches_host_mount(home.path()), Some(false));
        assert_eq!(matches_host_mount(&home.path().join("none")), None);
    }
}
