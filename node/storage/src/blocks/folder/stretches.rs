//! Reading a stretch of a block, without reading and hashing all of it.
//!
//! Beside each block lie checksums of its stretches, as an extended attribute of its file: the file is the same with and
//! without them. Where a file system has no attributes, where a copy left them out, and where one does not fit, the whole
//! block is compared with its name, as it is when it arrives, is copied, and by the scrub.

use std::io;
use std::ops::Range;

use bytes::Bytes;

use super::{BLOCK_MAX_BYTES, BlockFolder, BlockName, BlocksError, Form};
use crate::files::OpenFor;

/// So much is read and checked at least.
pub(crate) const STRETCH_BYTES: usize = 64 << 10;
pub(super) const SUM_BYTES: usize = 4;

/// The checksums of a block: CRC-32 of each stretch, little endian. Those of 1 MiB fit into an inode of 256 bytes.
pub(super) fn sums(data: &[u8]) -> Vec<u8> {
    let stretches = data.chunks(STRETCH_BYTES);
    stretches
        .flat_map(|stretch| crc32fast::hash(stretch).to_le_bytes())
        .collect()
}

impl BlockFolder {
    /// The part of a block's data that lies in `within`; fewer bytes only at its end.
    pub fn read_within(&self, name: BlockName, within: Range<usize>) -> Result<Option<Bytes>, BlocksError> {
        if !self.unsynced().contains(&name) {
            for form in Form::ALL {
                match self.checked(name, form, &within) {
                    Ok(Some(data)) => {
                        self.was_read(name);
                        return Ok(Some(data));
                    }
                    Ok(None) => break,
                    Err(_) => {}
                }
            }
        }
        let Some(data) = self.get(name)? else { return Ok(None) };
        self.remember(name, &data);
        Ok(Some(data.slice(clamped(&within, data.len()))))
    }

    /// Nothing, where the checksums do not say that it is right.
    fn checked(&self, name: BlockName, form: Form, within: &Range<usize>) -> io::Result<Option<Bytes>> {
        let file = self.files.open(&self.path(name, form), OpenFor::Read)?;
        let Some(sums) = file.sums()? else { return Ok(None) };
        let first = within.start / STRETCH_BYTES;
        let wanted = within.end.min(BLOCK_MAX_BYTES).saturating_sub(first * STRETCH_BYTES);
        let aligned = wanted.next_multiple_of(STRETCH_BYTES);
        let from = first * STRETCH_BYTES;
        let data = match form {
            Form::Raw => Some(Bytes::from(file.read_at(from as u64, aligned)?)),
            Form::Zstd => form.unpack(file.read_at(0, BLOCK_MAX_BYTES)?).map(|data| {
                let data = Bytes::from(data);
                data.slice(clamped(&(from..from + aligned), data.len()))
            }),
        };
        let Some(data) = data else { return Ok(None) };
        let known = sums.get(first * SUM_BYTES..).unwrap_or_default();
        let found = self::sums(&data);
        let is_right = known.starts_with(&found) && (data.len() >= wanted || known.len() == found.len());
        let within = within.start - from..within.end.saturating_sub(from);
        Ok(is_right.then(|| data.slice(clamped(&within, data.len()))))
    }

    /// Keeps the checksums of a block that was compared with its name. Without them the next reader does the same.
    fn remember(&self, name: BlockName, data: &[u8]) {
        for form in Form::ALL {
            if let Ok(file) = self.files.open(&self.path(name, form), OpenFor::Write) {
                let _ = file.keep_sums(&sums(data));
            }
        }
    }
}

fn clamped(within: &Range<usize>, length: usize) -> Range<usize> {
    within.start.min(length)..within.end.clamp(within.start.min(length), length)
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::sync::Arc;

    use proptest::prelude::{ProptestConfig, prop_assert_eq, proptest};

    use super::*;
    use crate::blocks::Block;
    use crate::blocks::packing::Packing;
    use crate::files::{Files, RealFiles};

    fn open(home: &tempfile::TempDir, packing: Packing) -> BlockFolder {
        BlockFolder::open(Arc::new(RealFiles), home.path(), 0, packing).unwrap()
    }

    fn numbers(bytes: usize) -> Bytes {
        (0_u32..).flat_map(u32::to_le_bytes).take(bytes).collect()
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(32))]

        #[test]
        fn a_part_is_the_same_as_that_of_the_whole(
            bytes in 0_usize..300_000,
            from in 0_usize..310_000,
            length in 0_usize..310_000,
            is_packed: bool,
            has_sums: bool,
        ) {
            let home = tempfile::tempdir().unwrap();
            let packing = if is_packed { Packing::Zstd { level: 1 } } else { Packing::AsTheyAre };
            let (folder, data) = (open(&home, packing), numbers(bytes));
            let block = Block::named(data.clone());
            folder.put(&block).unwrap();
            if !has_sums {
                for form in Form::ALL {
                    if let Ok(file) = RealFiles.open(&folder.path(block.name(), form), OpenFor::Write) {
                        file.keep_sums(&[]).unwrap();
                    }
                }
            }
            let within = from..from + length;
            let wanted = data.slice(clamped(&within, bytes));
            for _ in ["as it was stored", "as it was remembered"] {
                prop_assert_eq!(folder.read_within(block.name(), within.clone()).unwrap(), Some(wanted.clone()));
            }
        }
    }

    #[test]
    fn only_a_damaged_part_is_missed() {
        let home = tempfile::tempdir().unwrap();
        let (folder, data) = (open(&home, Packing::AsTheyAre), numbers(1 << 20));
        let block = Block::named(data.clone());
        folder.put(&block).unwrap();
        let path = folder.path(block.name(), Form::Raw);
        let mut rotten = data.to_vec();
        rotten[200_000] ^= 1;
        let file = RealFiles.open(&path, OpenFor::Write).unwrap();
        file.write_at(0, &rotten).unwrap();
        let part = |within: Range<usize>| folder.read_within(block.name(), within);
        assert_eq!(part(0..4096), Ok(Some(data.slice(0..4096))));
        assert!(matches!(part(199_000..201_000), Err(BlocksError::Damaged { .. })));
        assert!(!fs::exists(path).unwrap());
        assert_eq!(part(0..4096), Ok(None));
    }
}
