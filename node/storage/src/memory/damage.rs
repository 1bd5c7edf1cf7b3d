//! Permanent damage to the files of a simulated row store.

use std::io;
use std::path::{Path, PathBuf};

use fastrand::Rng;

use super::files::SimDisk;
use crate::files::{Files, OpenFor, read_file};

const SECTOR_BYTES: usize = 512;

/// A kind of file of a row store.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum StoreFile {
    /// A segment of the commit log.
    Log,
    /// A table or the manifest of the index.
    Index,
    /// The list of segments, or the record of a clean shutdown.
    Note,
}

/// What happens to a file.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum FileDamage {
    /// One bit is flipped.
    FlipBit,
    /// One sector is overwritten with random bytes.
    OverwriteSector,
    /// The file loses its end.
    Truncate,
    /// The file is removed.
    Remove,
}

impl SimDisk {
    /// Durably flips a bit in every copy of `value` in the log. Returns the number of copies.
    pub(super) fn damage_value(&self, value: &[u8]) -> io::Result<usize> {
        let (Some(first), mut copies) = (value.first().copied(), 0) else {
            return Ok(0);
        };
        for path in self.files(Path::new("/log")) {
            let data = read_file(self, &path)?.unwrap_or_default();
            for (at, byte) in data.iter().enumerate() {
                if *byte == first && data[at..].starts_with(value) {
                    let file = self.open(&path, OpenFor::Write)?;
                    file.write_at(at as u64, &[first ^ 1])?;
                    file.sync_data()?;
                    copies += 1;
                }
            }
        }
        Ok(copies)
    }

    /// Durably damages a file of this kind, chosen by `random`. Returns its path, or `None` if there is no such file.
    pub(super) fn damage(&self, kind: StoreFile, damage: FileDamage, random: &mut Rng) -> io::Result<Option<PathBuf>> {
        let mut paths = self.files(Path::new("/"));
        paths.retain(|path| match kind {
            StoreFile::Log => path.starts_with("/log"),
            StoreFile::Index => path.starts_with("/index"),
            StoreFile::Note => path.parent() == Some(Path::new("/")),
        });
        let Some(path) = random.choice(paths) else {
            return Ok(None);
        };
        let mut data = read_file(self, &path)?.unwrap_or_default();
        // Ignore the preallocated zeros at the end of the file. Otherwise most damage would hit them instead of data.
        let Some(last) = data.iter().rposition(|byte| *byte != 0) else {
            return Ok(None);
        };
        let at = random.usize(..=last);
        let file = self.open(&path, OpenFor::Write)?;
        match damage {
            FileDamage::FlipBit => file.write_at(at as u64, &[data[at] ^ 1 << random.u8(..8)])?,
            FileDamage::OverwriteSector => {
                let sector = at - at % SECTOR_BYTES..data.len().min((at + 1).next_multiple_of(SECTOR_BYTES));
                random.fill(&mut data[sector.clone()]);
                file.write_at(sector.start as u64, &data[sector])?;
            }
            FileDamage::Truncate => file.truncate(at as u64)?,
            FileDamage::Remove => self.remove(&path)?,
        }
        file.sync_data()?;
        self.sync_dir(path.parent().unwrap_or(&path))?;
        Ok(Some(path))
    }
}
