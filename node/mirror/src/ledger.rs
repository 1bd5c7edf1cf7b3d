//! Records which values in a destination bucket are copies, so that a later run can replace or delete those and no others.
//!
//! Neither store can tell an outdated copy from a value that a client of the destination has written. The ledger is only
//! evidence: without an entry, a difference is reported as a conflict, and nothing is lost. The absence of a setting or an
//! attribute counts as a value, so one that a client has removed is not added again.
//!
//! An entry includes an object's modification time or an item's causality token, so a client's write is recognised even
//! if it repeats the copied value. Responses to writes lack these, except for a single PUT with a kept time, so other
//! entries get them in the next run. If a run is killed during a copy with SSE-KMS or SSE-C that has neither a kept
//! time nor a checksum, and the source object then changes, the next run reports a conflict.
//!
//! The file is a hash table of digests, and is never loaded into memory. It has levels of pages, each twice as large as
//! the one before. An entry is in the first level whose page for it had a free slot.

use std::fs::{DirBuilder, File};
use std::io;
use std::os::unix::fs::{DirBuilderExt, FileExt, OpenOptionsExt};
use std::path::Path;

use aws_lc_rs::digest;
use serde::Serialize;
use trellis_locks::Mutex;
use trellis_s3api::object::hex;

use crate::bucket::Version;
use crate::job::Job;
use crate::listing::NULL_VERSION;
use crate::loss::Loss;

const SLOT_BYTES: usize = 32;
const PAGE_BYTES: usize = 32 * SLOT_BYTES;
const FIRST_LEVEL_PAGES: u64 = 16;
/// The digest of an absent value. A subject without a slot has this one.
const ABSENT: [u8; 8] = [0; 8];

/// Something in the destination whose value the ledger records.
#[derive(Clone, Copy, Serialize)]
pub(crate) enum Subject<'a> {
    /// An object in a bucket without versioning, or a null version, by its key.
    Object(&'a str),
    /// A version or a delete marker, by its key and its version ID in the destination.
    Version(&'a str, &'a str),
    /// A K2V item, by its partition key and its sort key.
    Item(&'a str, &'a str),
    /// A bucket setting, by its query parameter.
    Setting(&'a str),
    /// An attribute of a version, by its key, its version ID in the source, and the name of the attribute.
    Attribute(&'a str, &'a str, &'a str),
    /// The [change tokens](crate::object::tokens) of a copy and its source, by its key and its version ID in the destination.
    Match(&'a str, &'a str),
}

/// The digests of a subject's last copy, and of a copy that may have replaced it.
type Copies = [[u8; 8]; 2];

/// The ledger of one pair of buckets. A slot has 16 bytes of a subject's digest and its [`Copies`], or is all zero.
pub(crate) struct Ledger {
    file: Mutex<File>,
    /// Whether no earlier run has recorded anything.
    is_new: bool,
}

fn fingerprint<const N: usize>(value: &impl Serialize) -> [u8; N] {
    let bytes = serde_json::to_vec(value).expect("maps have strings as keys");
    let hash = digest::digest(&digest::SHA256, &bytes);
    std::array::from_fn(|index| hash.as_ref()[index])
}

fn digest_of(value: Option<&impl Serialize>) -> [u8; 8] {
    value.map_or(ABSENT, fingerprint)
}

/// The offset of a subject's slot, and its content.
fn find(file: &File, subject: [u8; 16]) -> io::Result<(u64, Copies)> {
    let hash = u128::from_le_bytes(subject) as u64;
    let mut pages = FIRST_LEVEL_PAGES;
    loop {
        let start = (pages - FIRST_LEVEL_PAGES + hash % pages) * PAGE_BYTES as u64;
        // The file can end within or before the page.
        let mut page = [0; PAGE_BYTES];
        file.read_at(&mut page, start)?;
        let (slots, _) = page.as_chunks::<SLOT_BYTES>();
        for (slot, offset) in slots.iter().zip((start..).step_by(SLOT_BYTES)) {
            if slot[..16] == subject {
                let copy = |first: usize| std::array::from_fn(|index| slot[first + index]);
                return Ok((offset, [copy(16), copy(24)]));
            } else if slot[..16] == [0; 16] {
                return Ok((offset, [ABSENT; 2]));
            }
        }
        pages *= 2;
    }
}

impl Ledger {
    /// Opens the ledger for these profiles and buckets. A dry run creates none.
    fn open(directory: &Path, names: [&str; 4], is_dry_run: bool) -> io::Result<Option<Ledger>> {
        let path = directory.join(hex(&fingerprint::<16>(&names)));
        if is_dry_run && !path.exists() {
            return Ok(None);
        }
        DirBuilder::new().recursive(true).mode(0o700).create(directory)?;
        let mut options = File::options();
        options.read(true).write(!is_dry_run).create(!is_dry_run).mode(0o600);
        let file = options.open(path)?;
        Ok(Some(Ledger { is_new: file.metadata()?.len() == 0, file: Mutex::new(file) }))
    }

    fn contains(&self, subject: Subject<'_>, value: [u8; 8]) -> io::Result<bool> {
        let (_, copies) = find(&self.file.lock(), fingerprint(&subject))?;
        Ok(copies.contains(&value))
    }

    fn update(&self, subject: Subject<'_>, change: impl FnOnce(Copies) -> Copies) -> io::Result<()> {
        let subject = fingerprint(&subject);
        let file = self.file.lock();
        let (offset, previous) = find(&file, subject)?;
        let copies = change(previous);
        if previous == copies {
            return Ok(());
        }
        file.write_all_at(&[&subject[..], copies.as_flattened()].concat(), offset)
    }
}

impl Job {
    pub(crate) fn open_ledger(&mut self) {
        let Some(directory) = &self.options().ledger_directory else {
            return;
        };
        let source = &self.source;
        let destination = &self.destination;
        let names = [
            source.client.profile.name.as_str(),
            source.name.as_str(),
            destination.client.profile.name.as_str(),
            destination.name.as_str(),
        ];
        self.ledger = self.or_note(Ledger::open(directory, names, self.options().dry_run));
        // Any entries describe a bucket that has been deleted.
        if !self.destination.exists && self.options().dry_run {
            self.ledger = None;
        } else if let Some(ledger) = self.ledger.as_ref().filter(|_| !self.destination.exists) {
            self.or_note(ledger.file.lock().set_len(0));
        }
    }

    /// An attribute of the copy of a source version. Without versioning, the copies of all versions are one object.
    pub(crate) fn attribute<'a>(&self, source: Version<'a>, name: &'a str) -> Subject<'a> {
        if self.destination.is_versioned() {
            Subject::Attribute(source.key, &source.entry.version, name)
        } else {
            Subject::Attribute(source.key, NULL_VERSION, name)
        }
    }

    /// Whether the run may replace this value in the destination. If the value is a copy, it also shows the outcome of an
    /// [attempt](Job::record_attempt), which is recorded.
    pub(crate) fn may_replace(&self, subject: Subject<'_>, existing: Option<&impl Serialize>) -> bool {
        let is_copy = match &self.ledger {
            Some(_) => self.is_recorded(subject, existing),
            // A restore sends the attributes with the object, so one that is absent has been removed.
            None if self.is_restore() && matches!(subject, Subject::Attribute(..)) => false,
            None => existing.is_none(),
        };
        if is_copy {
            self.record_copy(subject, existing);
        }
        is_copy || self.options().overwrites()
    }

    /// Whether the ledger has this value.
    pub(crate) fn is_recorded(&self, subject: Subject<'_>, value: Option<&impl Serialize>) -> bool {
        let ledger = self.ledger.as_ref();
        ledger.is_some_and(|ledger| self.or_note(ledger.contains(subject, digest_of(value))))
    }

    /// Whether the run may set a value that the destination lacks: no copy of it has been removed there.
    pub(crate) fn may_add(&self, subject: Subject<'_>) -> bool {
        self.may_replace(subject, None::<&()>)
    }

    /// Whether there is no ledger of an earlier run.
    pub(crate) fn is_first_run(&self) -> bool {
        self.ledger.as_ref().is_none_or(|ledger| ledger.is_new)
    }

    /// Reports a value in the destination that [may not be replaced](Job::may_replace).
    pub(crate) fn conflict(&self, key: Option<&str>, subject: &str) {
        let detail = format!("{subject}: the destination has another value, which is not known to be an earlier copy");
        self.lose(Loss::Conflicts, key, detail);
        if self.is_restore() {
            return;
        }
        let place = self.options().ledger_directory.as_ref();
        let place = place.map(|directory| format!(" in {}", directory.display())).unwrap_or_default();
        let cause = if self.is_first_run() {
            format!(
                "No ledger of an earlier run was found{place}, so outdated copies are reported as conflicts too. If the mirror \
                 has run on another machine or with other profile names, run it that way again."
            )
        } else {
            format!(
                "Conflicts can also mean that the ledger{place} is stale: the destination has since been recreated, or written \
                 by a mirror with --backup, with other profile names or on another machine."
            )
        };
        self.session.note(&format!("{cause} If no client has written to the destination, pass --overwrite once."));
    }

    /// Records that the destination has this value, and that it is a copy.
    pub(crate) fn record_copy(&self, subject: Subject<'_>, value: Option<&impl Serialize>) {
        self.update_ledger(subject, |_| [digest_of(value); 2]);
    }

    /// Records that the destination has no value, and that no client has removed one.
    pub(crate) fn record_absence(&self, subject: Subject<'_>) {
        self.update_ledger(subject, |_| [ABSENT; 2]);
    }

    /// Records a value before it is written, because the run may end without learning the outcome.
    pub(crate) fn record_attempt(&self, subject: Subject<'_>, value: Option<&impl Serialize>) {
        self.update_ledger(subject, |[copy, _]| [copy, digest_of(value)]);
    }

    fn update_ledger(&self, subject: Subject<'_>, change: impl FnOnce(Copies) -> Copies) {
        if let Some(ledger) = self.ledger.as_ref().filter(|_| !self.options().dry_run) {
            self.or_note(ledger.update(subject, change));
        }
    }

    fn or_note<T: Default>(&self, result: io::Result<T>) -> T {
        result.unwrap_or_else(|error| {
            let directory = self.options().ledger_directory.clone().unwrap_or_default();
            self.session.note(&format!(
                "Cannot use the ledger in {}: {error}. Changes in the source may be reported as conflicts. Set XDG_STATE_HOME \
                 to a writable directory.",
                directory.display()
            ));
            T::default()
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn entries_in_several_levels_are_found_after_reopening_with_any_names() {
        let long_name = "p".repeat(300);
        let directory = tempfile::tempdir().unwrap();
        let names = ["a/b", &long_name, "..", "photos"];
        let open = |is_dry_run: bool| Ledger::open(directory.path(), names, is_dry_run).unwrap();
        assert!(open(true).is_none());
        let ledger = open(false).unwrap();
        let keys = (0..2000).map(|number| number.to_string());
        for key in keys.clone() {
            let copies = [fingerprint(&key); 2];
            ledger.update(Subject::Object(&key), |_| copies).unwrap();
        }
        let ledger = open(true).unwrap();
        for key in keys {
            assert!(ledger.contains(Subject::Object(&key), fingerprint(&key)).unwrap());
            assert!(!ledger.contains(Subject::Setting(&key), fingerprint(&key)).unwrap());
        }
    }
}
