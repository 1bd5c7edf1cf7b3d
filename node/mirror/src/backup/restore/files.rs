//! The modification time and the name of a restored file, and its comparison with an existing one.

use std::fs::{File, Metadata};
use std::io::{self, ErrorKind, Read};
use std::path::Path;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use aws_lc_rs::digest;
use tempfile::NamedTempFile;
use trellis_locks::Mutex;
use trellis_s3api::object::hex;

use crate::backup::entry::StoredVersion;
use crate::backup::repository::Repository;

/// The resolution of modification times on FAT.
const TIME_TOLERANCE: Duration = Duration::from_secs(2);
const READ_BYTES: usize = 256 << 10;

/// Held between the check that a name is free and its use. Two keys can have one name if the file system ignores case.
static RENAME: Mutex<()> = Mutex::new(());

/// The time of the original file if rclone has recorded it, and otherwise that of the object.
pub(super) fn modification_time(version: &StoredVersion) -> SystemTime {
    let recorded = version.headers.get("x-amz-meta-mtime");
    recorded.and_then(|text| parse_time(text)).unwrap_or_else(|| upload_time(version))
}

fn upload_time(version: &StoredVersion) -> SystemTime {
    UNIX_EPOCH + Duration::from_millis(version.modified_ms)
}

/// Parses decimal seconds since the Unix epoch. As in rclone, their nanoseconds must fit into 64 bits.
fn parse_time(text: &str) -> Option<SystemTime> {
    let (seconds, fraction) = text.split_once('.').unwrap_or((text, ""));
    let nanoseconds: i64 = format!("{seconds}{fraction:0<9.9}").parse().ok()?;
    let distance = Duration::from_nanos(nanoseconds.unsigned_abs());
    match nanoseconds < 0 {
        _ if seconds.is_empty() => None,
        true => UNIX_EPOCH.checked_sub(distance),
        false => UNIX_EPOCH.checked_add(distance),
    }
}

/// Whether an existing file is a copy of a version.
pub(super) async fn is_copy(
    path: &Path,
    existing: &Metadata,
    version: &StoredVersion,
    repository: &Repository,
) -> io::Result<bool> {
    let modified = existing.modified()?;
    let is_near = |time: SystemTime| {
        let distance = time.duration_since(modified).unwrap_or_else(|error| error.duration());
        distance <= TIME_TOLERANCE
    };
    let has_time = is_near(modification_time(version)) || is_near(upload_time(version));
    if !existing.is_file() || existing.len() != version.size || !has_time {
        return Ok(false);
    }
    // Some programs change a file and keep its size and its time, so only the content distinguishes its versions.
    let expected = match &version.sha256 {
        Some(sha256) => sha256.clone(),
        None => Box::pin(repository.hash_body(&version.body, version.size))
            .await
            .map_err(|error| io::Error::other(error.to_string()))?,
    };
    let mut file = File::open(path)?;
    let mut context = digest::Context::new(&digest::SHA256);
    let mut buffer = vec![0; READ_BYTES];
    loop {
        match file.read(&mut buffer)? {
            0 => return Ok(hex(context.finish().as_ref()) == expected),
            count => context.update(&buffer[..count]),
        }
        tokio::task::yield_now().await;
    }
}

/// Gives a file its name, unless that exists.
pub(super) fn persist_new(file: NamedTempFile, path: &Path) -> io::Result<()> {
    let Err(failure) = file.persist_noclobber(path) else {
        return Ok(());
    };
    // Some file systems, such as exFAT through FUSE, have neither an exclusive rename nor hard links.
    let _exclusive = RENAME.lock();
    match path.symlink_metadata() {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(failure.file.persist(path).map(drop)?),
        Err(error) => Err(error),
        Ok(_) => Err(io::Error::new(ErrorKind::AlreadyExists, "another file has this name")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn recorded_time_is_parsed_exactly_or_ignored() {
        let after = |seconds, nanoseconds| Some(UNIX_EPOCH + Duration::new(seconds, nanoseconds));
        assert_eq!(parse_time("1354040105.1234567891"), after(1_354_040_105, 123_456_789));
        assert_eq!(parse_time("1354040105.5"), after(1_354_040_105, 500_000_000));
        assert_eq!(parse_time("1354040105"), after(1_354_040_105, 0));
        assert_eq!(parse_time("-1.5"), Some(UNIX_EPOCH - Duration::from_millis(1500)));
        for text in ["", "1e9", "NaN", "1354040105000", "2012-11-27T18:15:05Z"] {
            assert_eq!(parse_time(text), None, "{text}");
        }
    }

    #[test]
    fn existing_file_is_not_replaced() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("file");
        std::fs::write(&path, "first").unwrap();
        let error = persist_new(NamedTempFile::new_in(&directory).unwrap(), &path).unwrap_err();
        assert_eq!(error.kind(), ErrorKind::AlreadyExists);
        assert_eq!(std::fs::read_to_string(path).unwrap(), "first");
    }
}
