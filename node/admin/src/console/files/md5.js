// MD5 (RFC 1321), which ETags are made of and browsers do not offer.

const BLOCK_BYTES = 64;
/** A multiple of the block size, and small enough that hashing one slice does not freeze the page. */
const SLICE_BYTES = 4 << 20;
const SHIFTS = Uint8Array.of(7, 12, 17, 22, 5, 9, 14, 20, 4, 11, 16, 23, 6, 10, 15, 21);
const SINES = Int32Array.from({ length: 64 }, (_, step) => Math.abs(Math.sin(step + 1)) * 2 ** 32);

/** The 16 bytes of the digest. @param {Blob} blob @param {AbortSignal} stop */
export async function md5(blob, stop) {
  const state = Int32Array.of(0x67452301, 0xefcdab89, 0x98badcfe, 0x10325476);
  const padding = new DataView(new ArrayBuffer(BLOCK_BYTES - ((blob.size + 8) % BLOCK_BYTES) + 8));
  padding.setUint8(0, 0x80);
  padding.setBigUint64(padding.byteLength - 8, BigInt(blob.size) * 8n, true);
  const padded = new Blob([blob, padding]);
  for (let start = 0; start < padded.size; start += SLICE_BYTES) {
    stop.throwIfAborted();
    const slice = new DataView(await padded.slice(start, start + SLICE_BYTES).arrayBuffer());
    for (let offset = 0; offset < slice.byteLength; offset += BLOCK_BYTES) addBlock(state, slice, offset);
  }
  const digest = new DataView(new ArrayBuffer(16));
  for (const [index, word] of state.entries()) digest.setInt32(4 * index, word, true);
  return new Uint8Array(digest.buffer);
}

/** @param {Int32Array} state @param {DataView} data @param {number} offset */
function addBlock(state, data, offset) {
  let a = state[0] ?? 0;
  let b = state[1] ?? 0;
  let c = state[2] ?? 0;
  let d = state[3] ?? 0;
  for (let step = 0; step < 64; step++) {
    const round = step >> 4;
    const mixed =
      round === 0 ? (b & c) | (~b & d) : round === 1 ? (d & b) | (~d & c) : round === 2 ? b ^ c ^ d : c ^ (b | ~d);
    const word = round === 0 ? step : round === 1 ? 5 * step + 1 : round === 2 ? 3 * step + 5 : 7 * step;
    const sum = (a + mixed + (SINES[step] ?? 0) + data.getInt32(offset + 4 * (word & 15), true)) | 0;
    const shift = SHIFTS[4 * round + (step & 3)] ?? 0;
    a = d;
    d = c;
    c = b;
    b = (b + ((sum << shift) | (sum >>> (32 - shift)))) | 0;
  }
  state[0] = (state[0] ?? 0) + a;
  state[1] = (state[1] ?? 0) + b;
  state[2] = (state[2] ?? 0) + c;
  state[3] = (state[3] ?? 0) + d;
}
