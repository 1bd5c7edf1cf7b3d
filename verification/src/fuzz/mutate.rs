//! Random mutations of fuzz inputs.

use fastrand::Rng;

/// The maximum size of a mutated input.
pub const INPUT_MAX_BYTES: usize = 64 << 10;

/// Bytes that tend to break parsers: boundary values, sign bits, separators and terminators.
const SPECIAL_BYTES: [u8; 16] = *b"\x00\x01\x7f\x80\xff\n\r\t /%&=;<\"";
/// Encoded lengths that tend to break parsers.
const SPECIAL_LENGTHS: [&[u8]; 6] = [
    &[0xff; 4],
    &[0xff, 0xff, 0xff, 0x7f],
    &[0, 0, 0, 0x80],
    &[0xff; 8],
    // The largest 32-bit and 64-bit varints.
    &[0xff, 0xff, 0xff, 0xff, 0x0f],
    &[0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0x01],
];

/// One of the seeds, with one to four changes.
pub fn mutated(seeds: &[Vec<u8>], rng: &mut Rng) -> Vec<u8> {
    let mut input = rng.choice(seeds).cloned().unwrap_or_default();
    for _ in 0..rng.usize(1..=4) {
        mutate_once(&mut input, seeds, rng);
    }
    input.truncate(INPUT_MAX_BYTES);
    input
}

fn mutate_once(input: &mut Vec<u8>, seeds: &[Vec<u8>], rng: &mut Rng) {
    let offset = rng.usize(..=input.len());
    let range = offset..rng.usize(offset..=input.len().min(offset + 32));
    match rng.u8(0..8) {
        0 => flip_bits(input, offset, 1 << rng.u8(0..8)),
        1 => flip_bits(input, offset, rng.u8(..)),
        2 => input.truncate(offset),
        3 => drop(input.drain(range)),
        4 => overwrite_or_insert(input, offset, rng.choice(&SPECIAL_BYTES).map_or(&[], std::slice::from_ref)),
        5 => overwrite_or_insert(input, offset, rng.choice(SPECIAL_LENGTHS).unwrap_or_default()),
        6 => {
            // Repeat a range up to 64 times.
            let chunk = input[range].repeat(rng.usize(1..=64));
            overwrite_or_insert(input, offset, &chunk);
        }
        _ => {
            let other = rng.choice(seeds).map_or(&[][..], Vec::as_slice);
            let from = rng.usize(..=other.len());
            let until = rng.usize(from..=other.len());
            overwrite_or_insert(input, offset, &other[from..until]);
        }
    }
}

fn flip_bits(input: &mut [u8], offset: usize, bits: u8) {
    if let Some(byte) = input.get_mut(offset) {
        *byte ^= bits;
    }
}

/// Overwrites the input with `chunk` if its length is even, and otherwise inserts it.
fn overwrite_or_insert(input: &mut Vec<u8>, offset: usize, chunk: &[u8]) {
    let overwritten = if chunk.len().is_multiple_of(2) { chunk.len() } else { 0 };
    let end = (offset + overwritten).min(input.len());
    input.splice(offset..end, chunk.iter().copied());
}
