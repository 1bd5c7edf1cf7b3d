// Numbers, times and names as people read them.

const UNITS = ["B", "KiB", "MiB", "GiB", "TiB", "PiB", "EiB"];

/** A size in binary units, rounded down to a tenth exactly as the command line prints it. @param {number} count */
export function bytes(count) {
  if (count < 1024) return `${Math.floor(count)} B`;
  let unit = 0;
  let tenths = count * 10;
  while (tenths >= 10_240 && unit < UNITS.length - 1) {
    tenths = Math.floor(tenths / 1024);
    unit++;
  }
  return `${(tenths / 10).toFixed(1)} ${UNITS[unit]}`;
}

/** A rate in bits per second, the unit of Internet connections. @param {number} bytesPerSecond */
export function bitRate(bytesPerSecond) {
  const bits = bytesPerSecond * 8;
  const [size, unit] = bits < 1e6 ? [1e3, "kbit/s"] : bits < 1e9 ? [1e6, "Mbit/s"] : [1e9, "Gbit/s"];
  return `${(Math.floor((bits * 10) / size) / 10).toFixed(1)} ${unit}`;
}

/** Rounded down, so that only a finished task shows 100%. @param {number} done @param {number} all */
export const percent = (done, all) => `${all ? Math.floor((done * 100) / all) : 100}%`;

/** A message of the server as a sentence. @param {string} text */
export const sentence = (text) => `${text.charAt(0).toUpperCase()}${text.slice(1)}${text.endsWith(".") ? "" : "."}`;

/** One word of a shell command. @param {string} text */
export const shellQuoted = (text) => `'${text.replaceAll("'", "'\\''")}'`;

/** Escapes the characters that would be wildcards or variables in a policy. @param {string} text */
export const literalPattern = (text) => text.replace(/[*?$]/g, (sign) => `\${${sign}}`);

export const count = (/** @type {number} */ number) => number.toLocaleString("en");

/** A measurement with at most three significant digits. @param {number} number */
export const rounded = (number) => number.toLocaleString("en", { maximumSignificantDigits: number < 1 ? 2 : 3 });

export const milliseconds = (/** @type {number} */ ms) => (ms < 1000 ? `${rounded(ms)} ms` : `${rounded(ms / 1000)} s`);

/** `1 node`, `2 nodes`. @param {number} number @param {string} one @param {string} [more] */
export const some = (number, one, more = `${one}s`) => `${count(number)} ${number === 1 ? one : more}`;

/** @param {number} seconds */
export function duration(seconds) {
  if (seconds < 90) return some(Math.max(1, Math.round(seconds)), "second");
  if (seconds < 90 * 60) return some(Math.round(seconds / 60), "minute");
  if (seconds < 36 * 3600) return some(Math.round(seconds / 3600), "hour");
  return some(Math.round(seconds / 86400), "day");
}

/** @param {Date | number} when */
export const date = (when) => new Date(when).toLocaleString("en-GB", { dateStyle: "medium", timeStyle: "short" });

/** A date with seconds. @param {Date | number} when */
export const exactDate = (when) => new Date(when).toLocaleString("en-GB", { dateStyle: "medium", timeStyle: "medium" });

/** A date with milliseconds, which distinguish versions. @param {Date | number} when */
export const versionDate = (when) => `${exactDate(when)}.${String(new Date(when).getMilliseconds()).padStart(3, "0")}`;

/** Indents a JSON document after an optional change. Numbers keep their spelling, so `2024.10` does not become `2024.1`.
 * @param {string} text @param {(document: any) => any} [change] It receives each number as a marked string.
 */
export function formatJson(text, change = (document) => document) {
  JSON.parse(text);
  const mark = `number${crypto.getRandomValues(new Uint32Array(2)).join("")}:`;
  const quote = (/** @type {string} */ token) => (token.startsWith('"') ? token : `"${mark}${token}"`);
  const document = JSON.parse(text.replace(/"(?:[^"\\]|\\.)*"|-?\d[\d.eE+-]*/g, quote));
  return JSON.stringify(change(document), null, 2).replace(new RegExp(`"${mark}([^"]*)"`, "g"), "$1");
}

/** The value of a `datetime-local` field, in whole seconds. @param {Date | number} when */
export function localInput(when) {
  const time = new Date(when);
  return new Date(time.getTime() - time.getTimezoneOffset() * 60_000).toISOString().slice(0, 19);
}

/** The prefix of a node's ID that commands print. */
export const shortId = (/** @type {string} */ id) => id.slice(0, 16);

/** Characters that cannot be seen, or that change in which order others are shown. Joiners are a part of words and emoji. */
const HIDDEN = /([\p{Cc}\p{Zl}\p{Zp}\u00ad\u061c\u180e\u200b\u200e\u200f\u202a-\u202e\u2060-\u206f\ufeff])/u;

/** A name in pieces, every second one a character that has to be named to be seen. @param {string} name */
export const pieces = (name) => name.split(HIDDEN);

/** `U+202E`. @param {string} character */
export const codePoint = (character) =>
  `U+${(character.codePointAt(0) ?? 0).toString(16).toUpperCase().padStart(4, "0")}`;
