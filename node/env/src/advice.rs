//! Advice to operators on errors from the operating system.

use std::io;

use rustix::io::Errno;

/// A suffix for a message that names a path and `error`. It is empty if there is no advice.
pub fn advice(error: &io::Error) -> String {
    let advice = match error.raw_os_error().map(Errno::from_raw_os_error) {
        Some(Errno::ACCESS | Errno::PERM) => {
            // The mount point of a missing disk is empty and belongs to root. After `chown`, a node could start on it.
            // The ID is numeric because the host of a container does not have the user's name.
            let user = rustix::process::geteuid().as_raw();
            return format!(
                "; if the directory is empty, is its disk mounted? Otherwise, it must be owned by the user that runs the \
                 node. This process has the user ID {user}. If that is the node's user, run `sudo chown {user} FILE` or, \
                 for a data directory or volume, `sudo chown -R {user} DIR` and `sudo chmod 700 DIR`; otherwise repeat \
                 the command with sudo"
            );
        }
        Some(Errno::ROFS) => {
            "; the file system is mounted read-only, usually after a disk error, so check the kernel log first. If \
             systemd makes it read-only for the service, allow the directory with `ReadWritePaths=` in a drop-in"
        }
        Some(Errno::NOSPC | Errno::DQUOT) => {
            "; starting a node requires a few MiB of free space, and up to 40 MiB after a crash. It also needs \
             free inodes, which `df -i` shows"
        }
        Some(Errno::MFILE | Errno::NFILE) => "; raise the limit of open files (`LimitNOFILE=` or `ulimit -n`)",
        Some(Errno::NOTDIR) => "; expected a directory but found a file: specify another path, or move the file",
        Some(Errno::ISDIR) => "; expected a file but found a directory: specify another path, or move the directory",
        Some(Errno::NOENT) => "; check that the path is correct and that its disk is mounted",
        Some(Errno::IO) => "; the disk cannot be read or written: check the kernel log immediately",
        Some(_) | None => "",
    };
    advice.to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn permission_error_names_the_numeric_user_id() {
        let command = format!("chown -R {} DIR", rustix::process::geteuid().as_raw());
        assert!(advice(&Errno::ACCESS.into()).contains(&command));
    }

    #[test]
    fn permission_error_suspects_a_missing_disk_before_the_owner() {
        let text = advice(&Errno::ACCESS.into());
        let (before_chown, _) = text.split_once("chown").unwrap();
        assert!(before_chown.contains("is its disk mounted?"), "{text}");
    }
}
