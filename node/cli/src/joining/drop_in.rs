//! The systemd drop-ins with which a service can use a directory that its unit does not name.

use std::path::{Component, Path, PathBuf};

/// The directories that `ProtectHome=` and `PrivateDevices=` hide from the node and from its backup services.
const HIDDEN: [&str; 4] = ["/home", "/root", "/run/user", "/dev"];
/// The directories that `PrivateTmp=` replaces.
const TEMPORARY: [&str; 2] = ["/tmp", "/var/tmp"];

/// The text of the drop-in for an absolute path without symbolic links, or the reason why the service cannot use the
/// path. `mounted` and `fstab` are the current and the configured mounts, in the format of fstab(5).
pub(super) fn text(data_dir: &Path, mounted: &str, fstab: &str) -> Result<String, String> {
    check_path(data_dir)?;
    let mount = mounted_disk(data_dir, mounted, fstab)?;
    // A path below the mount point would keep the disk mounted for the service; see `deploy/trellis-disks.conf`.
    let writable = if mount == Path::new("/") { data_dir } else { &mount };
    // The node does not start without its data directory, so starting the service without the disk is safe.
    Ok(format!(
        "# Written by `trellis up` or `trellis join` for `data_dir` in /etc/trellis/trellis.toml.\n{}",
        sections(data_dir, &mount, writable)
    ))
}

/// Fails if a unit file cannot name a directory, or if the sandbox hides it.
pub(crate) fn check_path(dir: &Path) -> Result<(), String> {
    let is_text = dir.to_str().is_some_and(|text| !text.contains(char::is_control));
    if !is_text || dir.components().any(|part| part == Component::ParentDir) {
        return Err("the path contains `..`, a control character or invalid UTF-8. Choose another path".to_owned());
    }
    match HIDDEN.iter().find(|hidden| dir.starts_with(hidden)) {
        Some(hidden) => Err(format!(
            "its sandbox hides {hidden}. Choose another directory, or bind-mount this one elsewhere, such as at /srv/trellis"
        )),
        None => Ok(()),
    }
}

/// The current and the configured mounts of this machine.
pub(crate) fn mount_tables() -> [String; 2] {
    ["/proc/self/mounts", "/etc/fstab"]
        .map(|table| String::from_utf8_lossy(&std::fs::read(table).unwrap_or_default()).into_owned())
}

/// The mount point of a directory's disk. Fails if the directory belongs on a disk that is not mounted.
pub(crate) fn mounted_disk(dir: &Path, mounted: &str, fstab: &str) -> Result<PathBuf, String> {
    let mount = mount_point(mounted, dir);
    let expected = mount_point(fstab, dir);
    if !mount.starts_with(&expected) {
        return Err(format!("{} is listed in /etc/fstab, but is not mounted. Mount it first", expected.display()));
    }
    Ok(mount)
}

/// The settings with which a service waits for the disk of `dir`, and can write to `writable`. They end in `[Service]`.
pub(crate) fn sections(dir: &Path, mount: &Path, writable: &Path) -> String {
    let mut text = String::new();
    if mount != Path::new("/") {
        text += &format!(
            "[Unit]\n# Unlike with RequiresMountsFor=, the service also starts while the disk is missing.\nWants={0}\nAfter={0}\n\n",
            mount_unit(mount)
        );
    }
    text += &format!("[Service]\nReadWritePaths=\"-{}\"\n", escape(&writable.to_string_lossy()));
    if is_temporary(dir) {
        text += "PrivateTmp=no\n";
    }
    text
}

/// Escapes a text without control characters for a value in double quotes.
pub(crate) fn escape(text: &str) -> String {
    text.replace('\\', r"\\").replace('"', "\\\"").replace('%', "%%")
}

/// Whether the system may delete the files in a directory.
pub(crate) fn is_temporary(dir: &Path) -> bool {
    TEMPORARY.iter().any(|temporary| dir.starts_with(temporary))
}

/// The deepest mount point of a table that contains `path`.
fn mount_point(table: &str, path: &Path) -> PathBuf {
    let entries = table.lines().filter(|line| !line.trim_start().starts_with('#'));
    entries
        .filter_map(|line| line.split_ascii_whitespace().nth(1))
        .map(|field| PathBuf::from(field.replace(r"\040", " ").replace(r"\134", r"\")))
        .filter(|mount| path.starts_with(mount))
        .max()
        .unwrap_or_else(|| "/".into())
}

/// The name of a mount point's unit, escaped as systemd.unit(5) describes.
fn mount_unit(mount: &Path) -> String {
    let escape = |(index, byte): (usize, u8)| match byte {
        b'/' => "-".to_owned(),
        b'.' if index > 0 => ".".to_owned(),
        b'0'..=b'9' | b'a'..=b'z' | b'A'..=b'Z' | b':' | b'_' => char::from(byte).to_string(),
        _ => format!(r"\x{byte:02x}"),
    };
    let name: String = mount.to_string_lossy().bytes().skip(1).enumerate().map(escape).collect();
    format!("{name}.mount")
}

#[cfg(test)]
mod tests {
    use super::*;

    const MOUNTED: &str = "/dev/a / ext4\n/dev/b /mnt/big ext4\n/dev/c /mnt/big/a\\040\"5%\"-\\134é xfs\n";
    const FSTAB: &str = "# /srv was here\nUUID=1\t/mnt/big/ ext4\nUUID=2 /mnt/usb ext4\nUUID=3 none swap\n";

    fn settings(data_dir: &str) -> Result<Vec<String>, String> {
        let text = text(Path::new(data_dir), MOUNTED, FSTAB)?;
        let lines = text.lines().filter(|line| line.starts_with(char::is_alphabetic));
        Ok(lines.map(str::to_owned).collect())
    }

    #[test]
    fn service_waits_for_the_disk_and_may_write_to_its_mount_point() {
        let expected = ["Wants=mnt-big.mount", "After=mnt-big.mount", r#"ReadWritePaths="-/mnt/big""#];
        assert_eq!(settings("/mnt/big/trellis").unwrap(), expected);
        assert_eq!(settings("/mnt/big").unwrap(), expected);
    }

    #[test]
    fn root_file_system_stays_read_only() {
        assert_eq!(settings("/mnt/bigger").unwrap(), [r#"ReadWritePaths="-/mnt/bigger""#]);
        assert_eq!(settings("/srv/a").unwrap(), [r#"ReadWritePaths="-/srv/a""#]);
        assert_eq!(settings("/tmp/a").unwrap(), [r#"ReadWritePaths="-/tmp/a""#, "PrivateTmp=no"]);
    }

    #[test]
    fn special_characters_are_escaped() {
        let settings = settings(r#"/mnt/big/a "5%"-\é/trellis"#).unwrap();
        assert_eq!(settings[1], r"After=mnt-big-a\x20\x225\x25\x22\x2d\x5c\xc3\xa9.mount");
        assert_eq!(settings[2], r#"ReadWritePaths="-/mnt/big/a \"5%%\"-\\é""#);
    }

    #[test]
    fn unusable_paths_are_rejected_with_the_reason() {
        for (path, reason) in [
            ("/home", "hides /home"),
            ("/mnt/usb/trellis", "is not mounted"),
            ("/srv/a\nb", "control character"),
            ("/srv/missing/../a", "`..`"),
        ] {
            assert!(settings(path).unwrap_err().contains(reason), "{path}");
        }
    }
}
