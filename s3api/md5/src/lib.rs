//! MD5 of a single stream, and of several streams in parallel with SIMD.
//!
//! Each step of MD5 depends on the previous one, so a single stream leaves most of a core idle. A vector instruction
//! performs the same step for several streams at once: eight streams take little longer than two.
//!
//! This is a separate crate so that every profile can optimise it. A generic entry point would defeat that, because its
//! caller would compile it. The crate is internal: its interface can change in any release.

use std::array::from_fn;
use std::hint::black_box;
use std::num::Wrapping;
use std::ops::{Add, BitAnd, BitOr, BitXor, Not};

use fearless_simd::{Level, Simd, SimdBase, SimdCombine as _, SimdInto as _, dispatch, u32x4, u32x8};

/// The maximum number of streams that are hashed in parallel.
pub const LANES: usize = 8;
const BLOCK_BYTES: usize = 64;

type Block = [u8; BLOCK_BYTES];
type State = [u32; 4];

/// Builds an array by repeating an expression for each number. When optimising for size, the compiler does not unroll
/// loops and keeps their vectors in memory, which would make eight streams take 50% longer.
macro_rules! unrolled {
    ($name:ident in [$($number:literal)*] => $value:expr) => {
        [$({
            let $name: usize = $number;
            $value
        }),*]
    };
}

/// An incremental MD5 computation.
#[derive(Clone)]
pub struct Md5 {
    state: State,
    input_bytes: u64,
    /// The trailing input that does not fill a block yet.
    partial: Block,
}

impl Default for Md5 {
    fn default() -> Md5 {
        Md5 { state: [0x6745_2301, 0xefcd_ab89, 0x98ba_dcfe, 0x1032_5476], input_bytes: 0, partial: [0; BLOCK_BYTES] }
    }
}

impl Md5 {
    /// Hashes the next bytes.
    pub fn update(&mut self, bytes: &[u8]) {
        let (blocks, rest) = self.complete_partial_block(bytes);
        compress(&mut self.state, blocks);
        self.buffer(rest);
    }

    /// Returns the MD5 of all input.
    pub fn finish(mut self) -> [u8; 16] {
        let bits = self.input_bytes.wrapping_mul(8).to_le_bytes();
        let zeros = (2 * BLOCK_BYTES - 1 - bits.len() - self.partial_bytes()) % BLOCK_BYTES;
        self.update(&[0x80]);
        self.update(&[0; BLOCK_BYTES][..zeros]);
        self.update(&bits);
        let mut digest = [0; 16];
        let (words, _) = digest.as_chunks_mut();
        words.iter_mut().zip(self.state).for_each(|(bytes, word)| *bytes = word.to_le_bytes());
        digest
    }

    fn partial_bytes(&self) -> usize {
        usize::try_from(self.input_bytes % BLOCK_BYTES as u64).expect("the remainder is below the block size")
    }

    /// Completes the partial block. Returns the following full blocks, which the caller must compress, and the
    /// remainder, which it must then pass to [`Md5::buffer`].
    fn complete_partial_block<'a>(&mut self, bytes: &'a [u8]) -> (&'a [Block], &'a [u8]) {
        let missing = (BLOCK_BYTES - self.partial_bytes()) % BLOCK_BYTES;
        let (first, tail) = bytes.split_at(missing.min(bytes.len()));
        self.buffer(first);
        if missing > 0 && first.len() == missing {
            compress(&mut self.state, &[self.partial]);
        }
        let (blocks, rest) = tail.as_chunks();
        self.input_bytes += (tail.len() - rest.len()) as u64;
        (blocks, rest)
    }

    /// Appends bytes to the partial block.
    fn buffer(&mut self, bytes: &[u8]) {
        let partial = self.partial_bytes();
        self.partial[partial..partial + bytes.len()].copy_from_slice(bytes);
        self.input_bytes += bytes.len() as u64;
    }
}

/// Hashes the next bytes of each stream.
pub fn update_all(streams: Vec<(&mut Md5, &[u8])>) {
    let mut lanes: Vec<Lane<'_>> = streams
        .into_iter()
        .map(|(md5, bytes)| {
            let (blocks, rest) = md5.complete_partial_block(bytes);
            Lane { md5, blocks, rest }
        })
        .collect();
    let level = Level::new();
    loop {
        let active = lanes.iter_mut().filter(|lane| !lane.blocks.is_empty());
        let mut active: Vec<&mut Lane<'_>> = active.take(if level.is_fallback() { 1 } else { LANES }).collect();
        let Some(count) = active.iter().map(|lane| lane.blocks.len()).min() else {
            break;
        };
        // Spare lanes duplicate other lanes, and their results are discarded.
        let lane = |number: usize| &active[number % active.len()];
        let blocks: [&[Block]; LANES] = from_fn(|number| &lane(number).blocks[..count]);
        let mut states: [State; LANES] = from_fn(|number| lane(number).md5.state);
        match active.len() {
            1 => compress(&mut states[0], blocks[0]),
            2..=4 => dispatch!(level, simd => compress_four(simd, &mut states, blocks)),
            _ => dispatch!(level, simd => compress_eight(simd, &mut states, blocks)),
        }
        for (lane, state) in active.iter_mut().zip(states) {
            lane.md5.state = state;
            lane.blocks = &lane.blocks[count..];
        }
    }
    lanes.into_iter().for_each(|lane| lane.md5.buffer(lane.rest));
}

/// The pending input of one stream in a batch.
struct Lane<'a> {
    md5: &'a mut Md5,
    blocks: &'a [Block],
    rest: &'a [u8],
}

/// Hides the constants from the optimiser. It would otherwise add each constant last, on the critical path, instead of
/// while the previous step is still executing.
fn constants() -> &'static [u32; 64] {
    black_box(&CONSTANTS)
}

/// Compresses blocks of one stream.
fn compress(state: &mut State, blocks: &[Block]) {
    let constants = constants();
    let mut words = state.map(Wrapping);
    for block in blocks {
        words = compress_block(words, &words_of(block).map(Wrapping), constants);
    }
    *state = words.map(|word| word.0);
}

/// Compresses the same number of blocks from each of the first four streams.
fn compress_four<S: Simd>(simd: S, states: &mut [State; LANES], blocks: [&[Block]; LANES]) {
    let constants = constants();
    simd.vectorize(
        #[inline(always)]
        || {
            let mut vectors: [u32x4<S>; 4] = from_fn(|word| u32x4::from_fn(simd, |lane| states[lane][word]));
            for index in 0..blocks[0].len() {
                let words = transpose(simd, unrolled!(lane in [0 1 2 3] => &blocks[lane][index]));
                vectors = compress_block(vectors, &words, constants);
            }
            store(&vectors, states);
        },
    );
}

/// Compresses the same number of blocks from each of the eight streams.
fn compress_eight<S: Simd>(simd: S, states: &mut [State; LANES], blocks: [&[Block]; LANES]) {
    let constants = constants();
    simd.vectorize(
        #[inline(always)]
        || {
            let mut vectors: [u32x8<S>; 4] = from_fn(|word| u32x8::from_fn(simd, |lane| states[lane][word]));
            for index in 0..blocks[0].len() {
                let low = transpose(simd, unrolled!(lane in [0 1 2 3] => &blocks[lane][index]));
                let high = transpose(simd, unrolled!(lane in [4 5 6 7] => &blocks[lane][index]));
                let words = unrolled!(word in [0 1 2 3 4 5 6 7 8 9 10 11 12 13 14 15] => low[word].combine(high[word]));
                vectors = compress_block(vectors, &words, constants);
            }
            store(&vectors, states);
        },
    );
}

fn store<S: Simd, V: SimdBase<S, Element = u32>>(vectors: &[V; 4], states: &mut [State; LANES]) {
    for (word, vector) in vectors.iter().enumerate() {
        let states = states.iter_mut().zip(vector.as_slice());
        states.for_each(|(state, value)| state[word] = *value);
    }
}

/// Transposes four blocks: vector `i` holds word `i` of each block.
#[inline(always)]
fn transpose<S: Simd>(simd: S, blocks: [&Block; 4]) -> [u32x4<S>; 16] {
    let mut words = [u32x4::splat(simd, 0); 16];
    let (quarters, _) = words.as_chunks_mut();
    unrolled!(number in [0 1 2 3] => {
        let [a, b, c, d]: [u32x4<S>; 4] =
            unrolled!(lane in [0 1 2 3] => words_of::<4>(&blocks[lane][16 * number..]).simd_into(simd));
        let even = (a.zip_low(c), a.zip_high(c));
        let odd = (b.zip_low(d), b.zip_high(d));
        quarters[number] = [
            even.0.zip_low(odd.0),
            even.0.zip_high(odd.0),
            even.1.zip_low(odd.1),
            even.1.zip_high(odd.1),
        ];
    });
    words
}

#[inline(always)]
fn words_of<const COUNT: usize>(bytes: &[u8]) -> [u32; COUNT] {
    let (words, _) = bytes.as_chunks();
    from_fn(|word| u32::from_le_bytes(words[word]))
}

/// One 32-bit word of a single stream, or a vector with one word per stream.
trait Words:
    Copy + Add<Output = Self> + BitAnd<Output = Self> + BitOr<Output = Self> + BitXor<Output = Self> + Not<Output = Self>
{
    fn plus(self, constant: u32) -> Self;
    fn rotated(self, by: u32) -> Self;
}

impl Words for Wrapping<u32> {
    #[inline(always)]
    fn plus(self, constant: u32) -> Self {
        self + Wrapping(constant)
    }

    #[inline(always)]
    fn rotated(self, by: u32) -> Self {
        Wrapping(self.0.rotate_left(by))
    }
}

macro_rules! impl_words {
    ($($vector:ident)*) => {$(
        impl<S: Simd> Words for $vector<S> {
            #[inline(always)]
            fn plus(self, constant: u32) -> Self {
                self + constant
            }

            #[inline(always)]
            fn rotated(self, by: u32) -> Self {
                (self << by) | (self >> (32 - by))
            }
        }
    )*};
}

impl_words!(u32x4 u32x8);

const CONSTANTS: [u32; 64] = [
    0xd76a_a478,
    0xe8c7_b756,
    0x2420_70db,
    0xc1bd_ceee,
    0xf57c_0faf,
    0x4787_c62a,
    0xa830_4613,
    0xfd46_9501,
    0x6980_98d8,
    0x8b44_f7af,
    0xffff_5bb1,
    0x895c_d7be,
    0x6b90_1122,
    0xfd98_7193,
    0xa679_438e,
    0x49b4_0821,
    0xf61e_2562,
    0xc040_b340,
    0x265e_5a51,
    0xe9b6_c7aa,
    0xd62f_105d,
    0x0244_1453,
    0xd8a1_e681,
    0xe7d3_fbc8,
    0x21e1_cde6,
    0xc337_07d6,
    0xf4d5_0d87,
    0x455a_14ed,
    0xa9e3_e905,
    0xfcef_a3f8,
    0x676f_02d9,
    0x8d2a_4c8a,
    0xfffa_3942,
    0x8771_f681,
    0x6d9d_6122,
    0xfde5_380c,
    0xa4be_ea44,
    0x4bde_cfa9,
    0xf6bb_4b60,
    0xbebf_bc70,
    0x289b_7ec6,
    0xeaa1_27fa,
    0xd4ef_3085,
    0x0488_1d05,
    0xd9d4_d039,
    0xe6db_99e5,
    0x1fa2_7cf8,
    0xc4ac_5665,
    0xf429_2244,
    0x432a_ff97,
    0xab94_23a7,
    0xfc93_a039,
    0x655b_59c3,
    0x8f0c_cc92,
    0xffef_f47d,
    0x8584_5dd1,
    0x6fa8_7e4f,
    0xfe2c_e6e0,
    0xa301_4314,
    0x4e08_11a1,
    0xf753_7e82,
    0xbd3a_f235,
    0x2ad7_d2bb,
    0xeb86_d391,
];

// The functions of the four rounds. `b` is the result of the previous step, and `a` includes all terms that do not
// depend on it.

#[inline(always)]
fn f<W: Words>(a: W, b: W, c: W, d: W) -> W {
    a + (d ^ (b & (c ^ d)))
}

#[inline(always)]
fn g<W: Words>(a: W, b: W, c: W, d: W) -> W {
    a + (c & !d) + (b & d)
}

#[inline(always)]
fn h<W: Words>(a: W, b: W, c: W, d: W) -> W {
    a + (b ^ (c ^ d))
}

#[inline(always)]
fn i<W: Words>(a: W, b: W, c: W, d: W) -> W {
    a + (c ^ (b | !d))
}

/// Compresses one block, and returns the new state.
#[inline(always)]
fn compress_block<W: Words>(state: [W; 4], words: &[W; 16], constants: &[u32; 64]) -> [W; 4] {
    let [mut a, mut b, mut c, mut d] = state;
    macro_rules! steps {
        ($mix:ident, $first:literal, $words:expr, $rotations:expr) => {
            a = $mix(a + words[$words[0]].plus(constants[$first]), b, c, d).rotated($rotations[0]) + b;
            d = $mix(d + words[$words[1]].plus(constants[$first + 1]), a, b, c).rotated($rotations[1]) + a;
            c = $mix(c + words[$words[2]].plus(constants[$first + 2]), d, a, b).rotated($rotations[2]) + d;
            b = $mix(b + words[$words[3]].plus(constants[$first + 3]), c, d, a).rotated($rotations[3]) + c;
        };
    }
    steps!(f, 0, [0, 1, 2, 3], [7, 12, 17, 22]);
    steps!(f, 4, [4, 5, 6, 7], [7, 12, 17, 22]);
    steps!(f, 8, [8, 9, 10, 11], [7, 12, 17, 22]);
    steps!(f, 12, [12, 13, 14, 15], [7, 12, 17, 22]);
    steps!(g, 16, [1, 6, 11, 0], [5, 9, 14, 20]);
    steps!(g, 20, [5, 10, 15, 4], [5, 9, 14, 20]);
    steps!(g, 24, [9, 14, 3, 8], [5, 9, 14, 20]);
    steps!(g, 28, [13, 2, 7, 12], [5, 9, 14, 20]);
    steps!(h, 32, [5, 8, 11, 14], [4, 11, 16, 23]);
    steps!(h, 36, [1, 4, 7, 10], [4, 11, 16, 23]);
    steps!(h, 40, [13, 0, 3, 6], [4, 11, 16, 23]);
    steps!(h, 44, [9, 12, 15, 2], [4, 11, 16, 23]);
    steps!(i, 48, [0, 7, 14, 5], [6, 10, 15, 21]);
    steps!(i, 52, [12, 3, 10, 1], [6, 10, 15, 21]);
    steps!(i, 56, [8, 15, 6, 13], [6, 10, 15, 21]);
    steps!(i, 60, [4, 11, 2, 9], [6, 10, 15, 21]);
    [state[0] + a, state[1] + b, state[2] + c, state[3] + d]
}
