//! The encoding of block files: raw, or compressed if that saves enough space.
//!
//! Most stored data is already compressed, and compressing it again wastes time. Three samples are therefore compressed
//! first. The block is compressed only if they shrink enough, and is stored that way only if it also shrinks enough.
//!
//! The encoding is local to a node: the hash covers the uncompressed data, and blocks are sent uncompressed. The sender
//! has that data in memory for verification anyway, other nodes have different disks, and the receiver would have to
//! decompress a block to verify it.

use std::borrow::Cow;

use serde::{Deserialize, Serialize};
use zstd::bulk;
use zstd::zstd_safe::get_frame_content_size;

use super::{BLOCK_MAX_BYTES, BlockName};

/// The highest compression level. Higher levels need more memory than their savings justify.
pub const COMPRESSION_LEVEL_MAX: u64 = 19;
/// A block is stored compressed only if that saves at least its size divided by this number.
const MIN_SAVING_DIVISOR: usize = 8;
/// Blocks up to this size are not compressed, because they occupy one file system page either way.
const UNCOMPRESSED_MAX_BYTES: usize = 4 << 10;
const SAMPLES: usize = 3;
const SAMPLE_BYTES: usize = 8 << 10;

/// How blocks are stored on disk.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct BlocksConfig {
    /// [Compression](../operate/disks.md#compression) of new blocks. A block is stored compressed only if that saves at
    /// least an eighth.
    ///
    /// Values: `"none"`, `"zstd"`
    pub compression: Compression,
    /// The zstd compression level. Higher levels save more space and use more CPU time.
    pub compression_level: u64,
}

/// A compression algorithm for blocks.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Compression {
    /// No compression.
    #[default]
    None,
    /// Zstandard.
    Zstd,
}

impl Default for BlocksConfig {
    fn default() -> Self {
        Self { compression: Compression::default(), compression_level: 1 }
    }
}

/// The compression setting for new blocks.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Packing {
    Uncompressed,
    Zstd { level: i32 },
}

impl From<&BlocksConfig> for Packing {
    fn from(config: &BlocksConfig) -> Self {
        let level = config.compression_level.min(COMPRESSION_LEVEL_MAX);
        let level = i32::try_from(level).expect("the highest level is small");
        match config.compression {
            Compression::None => Packing::Uncompressed,
            Compression::Zstd => Packing::Zstd { level },
        }
    }
}

impl Packing {
    /// Returns the form and the content of the file for `data`.
    pub(super) fn pack(self, data: &[u8]) -> (Form, Cow<'_, [u8]>) {
        let packed = match self {
            Packing::Uncompressed => None,
            Packing::Zstd { level } => pack(data, level),
        };
        match packed {
            Some(packed) => (Form::Zstd, Cow::Owned(packed)),
            None => (Form::Raw, Cow::Borrowed(data)),
        }
    }
}

fn pack(data: &[u8], level: i32) -> Option<Vec<u8>> {
    if data.len() <= UNCOMPRESSED_MAX_BYTES || !samples_shrink(data, level) {
        return None;
    }
    compress_if_smaller(data, level)
}

/// Whether samples from the start, middle and end shrink enough. If they do not, the rest is unlikely to.
fn samples_shrink(data: &[u8], level: i32) -> bool {
    if data.len() <= 2 * SAMPLES * SAMPLE_BYTES {
        return true;
    }
    let step = (data.len() - SAMPLE_BYTES) / (SAMPLES - 1);
    let sample = |number: usize| &data[number * step..number * step + SAMPLE_BYTES];
    let samples: Vec<u8> = (0..SAMPLES).flat_map(sample).copied().collect();
    compress_if_smaller(&samples, level).is_some()
}

/// Compresses `data`. Returns `None` if that saves too little, or fails for lack of memory.
fn compress_if_smaller(data: &[u8], level: i32) -> Option<Vec<u8>> {
    let packed = bulk::compress(data, level).ok()?;
    (packed.len() <= data.len() - data.len() / MIN_SAVING_DIVISOR).then_some(packed)
}

/// The encoding of a block file.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Form {
    Raw,
    Zstd,
}

impl Form {
    pub(super) const ALL: [Form; 2] = [Form::Raw, Form::Zstd];

    /// The other encoding, in which an older file of the same block may exist.
    pub fn other(self) -> Form {
        match self {
            Form::Raw => Form::Zstd,
            Form::Zstd => Form::Raw,
        }
    }

    /// The suffix that follows the hash in the file name.
    pub(crate) fn suffix(self) -> &'static str {
        match self {
            Form::Raw => "",
            Form::Zstd => ".zst",
        }
    }

    /// Parses the hash from a file name of either form.
    pub fn parse(file: &str) -> Option<BlockName> {
        BlockName::parse(file.strip_suffix(Form::Zstd.suffix()).unwrap_or(file))
    }

    /// Decodes a file. Returns `None` if it is invalid or exceeds the maximum block size. It never allocates more than
    /// that size, whatever the frame header claims.
    pub fn unpack(self, file: Vec<u8>) -> Option<Vec<u8>> {
        match self {
            Form::Raw => Some(file),
            Form::Zstd => {
                let declared = get_frame_content_size(&file).ok()??;
                let bytes = usize::try_from(declared).unwrap_or(usize::MAX).min(BLOCK_MAX_BYTES);
                bulk::decompress(&file, bytes).ok()
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::{ProptestConfig, any, prop_assert_eq, proptest};

    use trellis_strategies::any_value;

    use super::*;

    const ZSTD: Packing = Packing::Zstd { level: 1 };

    fn noise(bytes: usize) -> Vec<u8> {
        let mut random = fastrand::Rng::with_seed(1);
        std::iter::repeat_with(|| random.u8(..)).take(bytes).collect()
    }

    fn text(bytes: usize) -> Vec<u8> {
        let lines = (0_u32..).flat_map(|number| format!("line {number} of a log\n").into_bytes());
        lines.take(bytes).collect()
    }

    #[test]
    fn compressible_data_is_compressed_and_round_trips() {
        for bytes in [UNCOMPRESSED_MAX_BYTES + 1, 64 << 10, 1 << 20, BLOCK_MAX_BYTES] {
            for level in [1, 3, 19] {
                let data = text(bytes);
                let (form, file) = Packing::Zstd { level }.pack(&data);
                assert_eq!(form, Form::Zstd);
                assert!(file.len() < bytes / 2, "{} of {bytes}", file.len());
                assert_eq!(form.unpack(file.into_owned()), Some(data));
            }
        }
    }

    proptest! {
        // Each case compresses several hundred kilobytes.
        #![proptest_config(ProptestConfig::with_cases(64))]

        #[test]
        fn any_packed_data_round_trips(
            chunks in any_value::<Vec<(Vec<u8>, u16)>>(),
            level in 1..=3_i32,
            name in any::<[u8; 32]>(),
            cut in any::<usize>(),
        ) {
            let repeated = chunks.iter().flat_map(|(chunk, times)| chunk.repeat((*times).into()));
            let data: Vec<u8> = repeated.take(BLOCK_MAX_BYTES).collect();
            let (form, file) = Packing::Zstd { level }.pack(&data);
            prop_assert_eq!(form.unpack(file.to_vec()), Some(data.clone()));
            if form == Form::Zstd {
                prop_assert_eq!(form.unpack(file[..cut % file.len()].to_vec()), None);
            }
            let name = BlockName(name);
            prop_assert_eq!(Form::parse(&format!("{name}{}", form.suffix())), Some(name));
        }
    }

    #[test]
    fn poorly_compressible_data_is_stored_raw() {
        let mostly_noise = [noise(7 << 17), text(1 << 17)].concat();
        let noise_in_text = [text(SAMPLE_BYTES), noise(1 << 20), text(SAMPLE_BYTES)].concat();
        for data in [text(UNCOMPRESSED_MAX_BYTES), noise(64 << 10), noise(1 << 20), mostly_noise, noise_in_text, vec![]]
        {
            let (form, file) = ZSTD.pack(&data);
            assert_eq!((form, file.as_ref()), (Form::Raw, data.as_slice()));
        }
        assert_eq!(Packing::Uncompressed.pack(&text(1 << 20)).0, Form::Raw);
    }

    #[test]
    fn oversized_or_corrupt_frame_is_rejected() {
        let bomb = bulk::compress(&vec![0; 4 * BLOCK_MAX_BYTES], 1).unwrap();
        assert!(bomb.len() < 10_000);
        assert_eq!(Form::Zstd.unpack(bomb), None, "larger than the maximum block size");
        let two_frames = [bulk::compress(&[1; 100], 1).unwrap(), bulk::compress(&[2; 100], 1).unwrap()].concat();
        assert_eq!(Form::Zstd.unpack(two_frames), None, "larger than the first frame declares");
        let good = ZSTD.pack(&text(1 << 20)).1.into_owned();
        for length in [0, 1, 5, good.len() / 2, good.len() - 1] {
            assert_eq!(Form::Zstd.unpack(good[..length].to_vec()), None, "cut to {length}");
        }
        assert_eq!(Form::Zstd.unpack(noise(1000)), None);
        for bit in 0..64 {
            let mut corrupt = good.clone();
            corrupt[bit / 8] ^= 1 << (bit % 8);
            // The result is no larger than a block, and the hash check would detect the corruption.
            assert!(Form::Zstd.unpack(corrupt).is_none_or(|data| data.len() <= BLOCK_MAX_BYTES));
        }
    }
}
