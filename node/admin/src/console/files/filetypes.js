// The kind of a file, its icon, and the character set of text.

import { html } from "./ui.js";

/** @typedef {"folder" | "image" | "video" | "audio" | "pdf" | "archive" | "code" | "text" | "file"} Kind */

/** The number of bytes from which the character set of an upload is detected. */
const SNIFF_BYTES = 2 ** 20;
const TEXT_TYPES = /^text\/|[/+](json|xml|yaml|toml|javascript|x-sh|x-shellscript|sql)\b/;

/** Content types and file names by kind. @type {[Kind, RegExp, RegExp][]} */
const KINDS = [
  ["image", /^image\//, /\.(png|jpe?g|gif|webp|avif|svg|ico|bmp)$/i],
  ["video", /^video\//, /\.(mp4|m4v|webm|mov|mkv|ogv)$/i],
  ["audio", /^audio\//, /\.(mp3|m4a|aac|wav|flac|ogg|oga|opus)$/i],
  ["pdf", /^application\/pdf\b/, /\.pdf$/i],
  ["archive", /^application\/(zip|gzip|x-tar)\b/, /\.(zip|tar|t?gz|bz2|xz|zst|7z|rar)$/i],
  ["code", /\/(html|css|javascript)\b/, /\.(json|xml|ya?ml|toml|ini|conf|sh|py|rs|go|m?js|ts|css|html?|sql)$/i],
  ["text", TEXT_TYPES, /\.(txt|md|log|csv|tsv|diff|patch)$/i],
];

const PAGE = "M6 3h8l5 5v13H6zM14 3v5h5";
/** @type {Record<Kind, string>} */
const ICONS = {
  folder: "M3 5h6l2 3h10v11H3z",
  image: "M3 5h18v14H3zM3 16l5-5 5 5 3-3 5 5M16 9h.01",
  video: "M3 5h18v14H3zM10 9l5 3-5 3z",
  audio: "M9 18V6l10-2v12M9 18a2.5 2.5 0 1 1 0-.1M19 16a2.5 2.5 0 1 1 0-.1",
  pdf: `${PAGE}M10 18v-6h2.5a2 2 0 0 1 0 4H10`,
  archive: "M3 5h18v4H3zM5 9v11h14V9M10 13h4",
  code: "M8 7l-5 5 5 5M16 7l5 5-5 5M13.5 5l-3 14",
  text: `${PAGE}M9 13h7M9 17h7`,
  file: PAGE,
};

/** The content type takes precedence, unless it is a generic one. @param {string} key @param {string} [type] @returns {Kind} */
export const kindOf = (key, type = "") =>
  (KINDS.find(([, types]) => types.test(type)) ?? KINDS.find(([, , names]) => names.test(key)))?.[0] ?? "file";

/** @param {{ kind: Kind }} props */
export const FileIcon = ({ kind }) =>
  html`<svg class="icon ${kind}" viewBox="0 0 24 24" aria-hidden="true"><path d=${ICONS[kind]} /></svg>`;

/** The character set of the start of a file, or null if it is neither UTF-8 nor UTF-16 with a byte order mark.
 * @param {Uint8Array} start @param {boolean} isTruncated
 */
export function detectCharset(start, isTruncated) {
  if (start[0] === 0xff && start[1] === 0xfe) return "utf-16le";
  if (start[0] === 0xfe && start[1] === 0xff) return "utf-16be";
  try {
    new TextDecoder("utf-8", { fatal: true }).decode(start, { stream: isTruncated });
    return start.includes(0) ? null : "utf-8";
  } catch {
    return null;
  }
}

/** The content type for an upload. Browsers name no character set, and would display such text as Windows-1252.
 * @param {File} file
 */
export async function contentType(file) {
  const isText = file.type ? TEXT_TYPES.test(file.type) : ["text", "code"].includes(kindOf(file.name));
  if (!isText || file.type.includes("charset=")) return file.type;
  const start = new Uint8Array(await file.slice(0, SNIFF_BYTES).arrayBuffer());
  // Unlike utf-16le and utf-16be, the name utf-16 permits a byte order mark.
  const charset = detectCharset(start, file.size > SNIFF_BYTES)?.replace(/[lb]e$/, "");
  return charset ? `${file.type || "text/plain"}; charset=${charset}` : file.type;
}
