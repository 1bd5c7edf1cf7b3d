//! Whether a folder is where the machine has it.
//!
//! A service may have a view of the file systems of its own; systemd makes one for most sandboxes. Unmounting a disk reaches
//! such a view, unless something of the view's own is mounted on the disk: then the service goes on writing to a file system
//! that nobody else sees, and a disk that is mounted there next is not seen by the service. So a folder is looked up in both
//! views, that of the first process and that of this one. The kernel tells of both in `mountinfo` (proc_pid_mountinfo(5)).

use std::fs::read_to_string;
use std::io;
use std::path::{Path, PathBuf};

const MACHINE: &str = "/proc/1/mountinfo";
const OWN: &str = "/proc/self/mountinfo";

/// Whether the first process of the machine finds the same folder at this path as this process does; nothing where that
/// cannot be found out.
pub fn is_where_the_machine_has_it(folder: &Path) -> Option<bool> {
    let look = || -> io::Result<(String, String, PathBuf)> {
        Ok((read_to_string(MACHINE)?, read_to_string(OWN)?, folder.canonicalize()?))
    };
    let (machine, own, folder) = look().ok()?;
    Some(machine == own || place(&machine, &folder)? == place(&own, &folder)?)
}

/// A line of `mountinfo`, as far as it says what lies where.
struct Mount<'a> {
    id: &'a str,
    parent: &'a str,
    /// The file system.
    device: &'a str,
    /// What of it is mounted.
    root: PathBuf,
    at: PathBuf,
}

impl<'a> Mount<'a> {
    fn parse(line: &'a str) -> Option<Self> {
        let mut words = line.split(' ');
        Some(Mount {
            id: words.next()?,
            parent: words.next()?,
            device: words.next()?,
            root: path(words.next()?),
            at: path(words.next()?),
        })
    }
}

/// A path with its spaces, tabs, ends of lines and backslashes, which are written in octal.
fn path(word: &str) -> PathBuf {
    let plain = [("\\040", " "), ("\\011", "\t"), ("\\012", "\n"), ("\\134", "\\")];
    let text = plain
        .iter()
        .fold(word.to_owned(), |text, (octal, sign)| text.replace(octal, sign));
    PathBuf::from(text)
}

/// On which file system a path is, and where there. The path is walked as the kernel does it: from the root, into each
/// file system that is mounted on the way.
fn place(mountinfo: &str, path: &Path) -> Option<(String, PathBuf)> {
    let mounts: Vec<Mount<'_>> = mountinfo.lines().filter_map(Mount::parse).collect();
    let is_top = |mount: &&Mount<'_>| {
        mounts
            .iter()
            .all(|other| other.id != mount.parent || other.id == mount.id)
    };
    let mut here = mounts.iter().find(is_top)?;
    // Each step goes one mount down; a list that goes round in a circle is not the kernel's.
    for _ in 0..mounts.len() {
        let above = mounts
            .iter()
            .filter(|mount| mount.parent == here.id && mount.id != here.id && path.starts_with(&mount.at));
        match above.min_by_key(|mount| mount.at.components().count()) {
            Some(next) => here = next,
            None => break,
        }
    }
    let below = path.strip_prefix(&here.at).ok()?;
    Some((here.device.to_owned(), here.root.join(below)))
}

#[cfg(test)]
mod tests {
    use super::*;

    const MACHINE: &str = "\
22 1 8:1 / / rw shared:1 - ext4 /dev/sda1 rw
40 22 8:17 / /mnt/a rw shared:9 - ext4 /dev/sdb1 rw
41 22 8:33 / /mnt/my\\040disk rw shared:9 - ext4 /dev/sdc1 rw
";
    /// A service that may write to `/mnt/a/blocks`, which systemd mounted onto itself.
    const SERVICE: &str = "\
90 70 8:1 / / ro master:1 - ext4 /dev/sda1 rw
91 90 8:17 / /mnt/a ro master:9 - ext4 /dev/sdb1 rw
92 91 8:17 /blocks /mnt/a/blocks rw master:9 - ext4 /dev/sdb1 rw
";

    fn at(mountinfo: &str, path: &str) -> (String, PathBuf) {
        place(mountinfo, Path::new(path)).unwrap()
    }

    fn on(device: &str, path: &str) -> (String, PathBuf) {
        (device.to_owned(), PathBuf::from(path))
    }

    #[test]
    fn a_folder_is_found_however_it_is_mounted() {
        assert_eq!(at(MACHINE, "/mnt/a/blocks"), on("8:17", "/blocks"));
        assert_eq!(at(SERVICE, "/mnt/a/blocks"), on("8:17", "/blocks"));
        assert_eq!(at(SERVICE, "/mnt/a/blocks/ab"), on("8:17", "/blocks/ab"));
        assert_eq!(at(MACHINE, "/mnt/my disk/blocks"), on("8:33", "/blocks"));
        assert_eq!(at(MACHINE, "/mnt/ab"), on("8:1", "/mnt/ab"));
    }

    #[test]
    fn what_was_unmounted_or_covered_is_another_place() {
        let unmounted = MACHINE.replace("40 22 8:17 / /mnt/a ", "40 22 8:17 / /mnt/elsewhere ");
        assert_eq!(at(&unmounted, "/mnt/a/blocks"), on("8:1", "/mnt/a/blocks"));
        let covered = format!("{MACHINE}50 40 8:49 / /mnt/a rw - ext4 /dev/sdd1 rw\n");
        assert_eq!(at(&covered, "/mnt/a/blocks"), on("8:49", "/blocks"));
        let hidden = format!("{MACHINE}50 22 8:49 / /mnt rw - ext4 /dev/sdd1 rw\n");
        assert_eq!(
            at(&hidden, "/mnt/a/blocks"),
            on("8:49", "/a/blocks"),
            "with all that was mounted below"
        );
    }

    #[test]
    fn the_temporary_folder_is_where_the_machine_has_it_or_nobody_knows() {
        let home = tempfile::tempdir().unwrap();
        assert_ne!(is_where_the_machine_has_it(home.path()), Some(false));
        assert_eq!(is_where_the_machine_has_it(&home.path().join("none")), None);
    }
}
