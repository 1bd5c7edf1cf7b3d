// The parsers of typed text. Each returns the value that the user meant, or fails with the right spelling. A path is never
// corrected, because another path could delete or publish more.

import { inquire, Refused } from "./session.js";
import { bitRate, bytes, codePoint, count, literalPattern, pieces } from "./text.js";
import { html, Name, useLoad } from "./ui.js";

/** The node parses quantities, so that they mean the same as in commands.
 * @param {"size" | "rate"} kind @param {string} text @param {string} noun @returns {Promise<number>}
 */
const parseQuantity = (kind, text, noun) =>
  inquire("/v1/quantities", { kind, text }).catch((error) => {
    if (!(error instanceof Refused && error.status === 400)) throw error;
    throw new Error(`The ${noun} “${text.trim()}” is not valid: ${error.message}.`);
  });

/** A quota or a capacity, in bytes. @param {string} text @param {string} noun */
export async function parseSize(text, noun) {
  const size = await parseQuantity("size", text, noun);
  if (size >= 2 ** 63) throw new Error(`The ${noun} “${text.trim()}” is too large. Enter less than 8 EiB.`);
  return size;
}

/** A rate, in bytes per second. @param {string} text @param {string} noun */
export const parseRate = (text, noun) => parseQuantity("rate", text, noun);

/** @param {string} text @param {string} noun */
export function parseCount(text, noun) {
  if (!/^\s*\d+\s*$/.test(text)) throw new Error(`Enter the ${noun} as a whole number, such as 1500.`);
  if (!Number.isSafeInteger(Number(text))) throw new Error(`The ${noun} “${text.trim()}” is too large.`);
  return Number(text);
}

/** A name without the spaces around it. @param {string} text @param {string} noun */
export function parseName(text, noun) {
  const name = text.trim();
  if (!name) throw new Error(`Enter the ${noun}.`);
  requireVisible(name, noun);
  return name;
}

/** An access key ID. A header cannot carry other characters. @param {string} text @param {string} noun */
export function parseCredential(text, noun) {
  const credential = parseName(text, noun);
  const [other] = /[^ -~]/u.exec(credential) ?? [];
  if (other) throw new Error(`The ${noun} cannot contain “${other}” (${codePoint(other)}). Copy it again.`);
  return credential;
}

/** @param {string} text @param {string} noun */
function requireVisible(text, noun) {
  const [, hidden] = pieces(text);
  if (hidden) throw new Error(`The ${noun} contains the invisible character ${codePoint(hidden)}. Type it again.`);
}

/** S3 permits all of these, but they are far more often mistakes, with which a rule matches nothing.
 * @type {[RegExp, string][]}
 */
const PATH_MISTAKES = [
  [/^(s3:\/\/|arn:)/, "includes the bucket"],
  [/^\//, "starts with a slash"],
  [/\/\//, "has two slashes in a row"],
  [/(^|\/)\s|\s($|\/)/, "has a space at the start or the end of a name"],
  [/(^|\/)\.\.?($|\/)/, "has “.” or “..” as a name"],
];

/** The path that was probably meant, for an error message. @param {string} text */
function respelled(text) {
  const names = text.replace(/^(s3:\/\/|arn:aws:s3:::)[^/]*/, "").split("/");
  const path = names.map((name) => name.trim()).filter((name) => !/^\.{0,2}$/.test(name));
  return path.join("/") + (path.length > 0 && text.trim().endsWith("/") ? "/" : "");
}

/** @param {string} text @param {string} noun @param {string} mistake @param {string} meant */
const pathError = (text, noun, mistake, meant) =>
  new Error(`The ${noun} “${text}” ${mistake}.${meant && ` Did you mean “${meant}”?`}`);

/** An object key, or a part of one. It can be empty. @param {string} text @param {string} noun */
export function parsePath(text, noun) {
  requireVisible(text, noun);
  const [, mistake] = PATH_MISTAKES.find(([pattern]) => pattern.test(text)) ?? [];
  if (mistake) throw pathError(text, noun, mistake, respelled(text));
  return text;
}

/** The start of the keys to which a rule applies. Empty for the whole bucket. @param {string} text */
export function parsePrefix(text) {
  if (/[*?]/.test(text)) {
    const meant = respelled(text.replace(/[*?].*/, ""));
    throw pathError(text, "prefix", "has a wildcard, but a prefix is matched literally", meant);
  }
  return parsePath(text, "prefix");
}

/** The pattern of a policy for the start of the keys in a folder. Without its slash, `photos` would also match
 * `photos-private/`, and with an added one, `report.pdf` would match nothing.
 * @param {string} text
 */
export function parseFolderPattern(text) {
  if (/[^/]$/.test(parsePrefix(text)))
    throw pathError(text, "prefix", "must be a folder, with a final slash", `${text}/`);
  return literalPattern(text);
}

/** @param {string} prefix */
const describePrefix = (prefix) => (prefix ? `Matches the keys that start with “${prefix}”.` : "");

/** @type {Record<string, (text: string) => string | Promise<string>>} */
const READINGS = {
  size: async (text) => {
    const size = await parseSize(text, "size");
    return `Read as ${count(size)} bytes (${bytes(size)}).`;
  },
  rate: async (text) => {
    const rate = await parseRate(text, "rate");
    return rate ? `Read as ${bytes(rate)}/s (${bitRate(rate)}).` : "Read as no limit.";
  },
  prefix: (text) => describePrefix(parsePrefix(text)),
  folder: (text) => describePrefix(parseFolderPattern(text) && text),
};

/** Shows how the text of a field is understood, or why it is not. @param {{ as: string, text: string }} props */
export function Reading({ as, text }) {
  const { value, error } = useLoad(async () => (text ? READINGS[as]?.(text) : null), [as, text]);
  // The line keeps its height while it is empty, so that typing does not move the buttons below it.
  return html`<p class="hint reading ${error ? "warning" : ""}"><${Name} text=${error?.message ?? value ?? ""} /></p>`;
}
