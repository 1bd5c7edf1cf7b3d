//! Moves corrupt files to `damaged/`, from which they are never served. They are kept, because a part of a file can be
//! the last remnant of a block, and a misplaced file can be the last copy of another one.

use std::io;

use bytes::Bytes;

use super::{BlockDir, BlockName, BlocksError, Form, QUARANTINE_DIR};
use crate::files::parent;

impl BlockDir {
    /// Moves a file whose content has failed `is_valid`, and returns [`BlocksError::Damaged`]. If the file has been
    /// moved or repaired since, returns its current content instead.
    pub(super) fn quarantine(
        &self,
        name: BlockName,
        form: Form,
        is_valid: impl Fn(&[u8]) -> bool,
    ) -> Result<Option<Bytes>, BlocksError> {
        self.check_open()?;
        let path = self.path(name, form);
        let quarantined = self.unique_path(QUARANTINE_DIR, name, form);
        // Readers do not hold the block's lock, so a put may have replaced the corrupt file with an intact one, and may
        // have been acknowledged. A put first quarantines the corrupt file, so it cannot do that under this lock.
        let quarantining = self.quarantining.lock();
        match self.read(name, form) {
            Ok(Some(data)) if is_valid(&data) => return Ok((!self.unsynced().contains(&name)).then(|| data.into())),
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            Ok(_) | Err(_) => {}
        }
        // An operator may have removed that directory.
        let created = self.files.create_dir(parent(&quarantined));
        match created.and_then(|()| self.files.rename(&path, &quarantined)) {
            // The block has been removed.
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            Err(error) => return Err(self.handle_write_error(error)),
            // The file may no longer have the length with which it was counted.
            Ok(()) => self.usage.lock().invalidate(name),
        }
        drop(quarantining);
        // The new entry is synced first, so that a power failure cannot leave the file in neither directory.
        self.sync(parent(&quarantined))?;
        self.sync(parent(&path))?;
        tracing::error!(%name, kept = %quarantined.display(), "corrupt block found on disk");
        Err(BlocksError::Damaged { name, kept: quarantined })
    }
}

#[cfg(test)]
mod tests {
    use std::path::Path;
    use std::sync::Arc;

    use super::*;
    use crate::blocks::Block;
    use crate::blocks::fragment::is_intact;
    use crate::blocks::packing::Packing;
    use crate::memory::SimDisk;

    #[test]
    fn slow_reader_of_a_corrupt_file_does_not_quarantine_its_replacement() {
        let disk = SimDisk::new();
        let dir = BlockDir::open(Arc::new(disk.clone()), Path::new("/"), 0, Packing::Uncompressed).unwrap();
        let block = Block::from_data("content".into());
        let name = block.name();
        dir.put(&block).unwrap();
        disk.flip_bit(&dir.path(name, Form::Raw), 0).unwrap();
        // The reader has found the corruption before this repair, and reacts after it.
        dir.put(&block).unwrap();
        let read = dir.quarantine(name, Form::Raw, |data| is_intact(name, data));
        assert_eq!(read, Ok(Some(block.into_data())));
        assert_eq!(dir.has(name), Ok(true));
        assert_eq!(disk.files(Path::new("/damaged")).len(), 1);
    }
}
