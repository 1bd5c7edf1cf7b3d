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
        change(&mut input, seeds, rng);
    }
    input.truncate(INPUT_MAX_BYTES);
    input
}

fn change(input: &mut Vec<u8>, seeds: &[Vec<u8>], rng: &mut Rng) {
    let at = rng.usize(..=input.len());
    let range = at..rng.usize(at..=input.len().min(at + 32));
    match rng.u8(0..8) {
        0 => flip(input, at, 1 << rng.u8(0..8)),
        1 => flip(input, at, rng.u8(..)),
        2 => input.truncate(at),
        3 => drop(input.drain(range)),
        4 => put(input, at, rng.choice(&SPECIAL_BYTES).map_or(&[], std::slice::from_ref)),
        5 => put(input, at, rng.choice(SPECIAL_LENGTHS).unwrap_or_default()),
        6 => {
            // Repeat a range up to 64 times.
            let chunk = input[range].repeat(rng.usize(1..=64));
            put(input, at, &chunk);
        }
        _ => {
            let other = rng.choice(seeds).map_or(&[][..], Vec::as_slice);
            let from = rng.usize(..=other.len());
            let until = rng.usize(from..=other.len());
            put(input, at, &other[from..until]);
        }
    }
}

fn flip(input: &mut [u8], at: usize, bits: u8) {
    if let Some(byte) = input.get_mut(at) {
        *byte ^= bits;
    }
}

/// Overwrites the input with `chunk` if its length is even, and otherwise inserts it.
fn put(input: &mut Vec<u8>, at: usize, chunk: &[u8]) {
    let over = if chunk.len().is_multiple_of(2) { chunk.len() } else { 0 };
    let end = (at + over).min(input.len());
    input.splice(at..end, chunk.iter().copied());
}
