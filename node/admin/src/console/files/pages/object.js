// One object: what it is, what it looks like, and links to it.

import { endpointOf, head, isHere, isPublic, link, local, pathOf, STORED_BYTES, tagsOf, versionQuery } from "../s3.js";
import { withWholeFolders } from "../selection.js";
import { secondsLeft, who } from "../session.js";
import { encode } from "../sign.js";
import { bytes, count, date, duration, exactDate } from "../text.js";
import { Copyable, Dialog, html, Name, Problem, useAction, useLoad } from "../ui.js";
import { useMemo, useState } from "../vendor/hooks.mjs";
import { nullOn } from "../versions.js";
import { Preview } from "./preview.js";

/** @typedef {import("../s3.js").Item} Item */

const METADATA = "x-amz-meta-";
/** The headers that are shown if the object has them. */
const PROPERTIES = {
  "content-type": "Content type",
  "content-encoding": "Content encoding",
  "content-disposition": "Disposition",
  "content-language": "Language",
  "cache-control": "Cache control",
  etag: "ETag",
  "x-amz-version-id": "Version ID",
  "x-amz-storage-class": "Storage class",
};
const ENDS = [
  { title: "1 hour", seconds: 3600 },
  { title: "1 day", seconds: 24 * 3600 },
  { title: "7 days", seconds: 7 * 24 * 3600 },
];

export const nameOf = (/** @type {string} */ key) => key.slice(key.lastIndexOf("/", key.length - 2) + 1) || key;

/** Has the browser save the stored bytes of an object as a file. @param {string} bucket @param {Item} item */
async function save(bucket, { key, version }) {
  // The browser does not tell the page when a download fails.
  await head(bucket, key, version);
  const anchor = document.createElement("a");
  const disposition = `attachment; filename*=UTF-8''${encode(nameOf(key).replace(/\/$/, ""))}`;
  const query = { ...versionQuery(version), ...STORED_BYTES, "response-content-disposition": disposition };
  anchor.href = local(bucket, key, query);
  anchor.download = "";
  anchor.click();
}

/** Downloads one object as a file, or opens the dialog for an archive. Without `open`, it downloads the object of its only entry.
 * @param {{ bucket: string, entries: Pick<import("../listing.js").Entry, "key" | "item">[], open?: (dialog: any) => void }} props
 *   And the attributes of the button.
 */
export function DownloadButton({ bucket, entries, open, ...button }) {
  const { error, act } = useAction();
  const download = async () => {
    const whole = open ? withWholeFolders(entries) : entries;
    if (whole.length === 1 && whole[0]?.item) await save(bucket, whole[0].item);
    else open?.({ download: whole });
  };
  return html`<button type="button" ...${button} onClick=${() => act(download)}>Download</button><${Problem} error=${error} />`;
}

/** The details pane. `actions` are the buttons that change the object.
 * @param {{ me: import("../main.js").Me, bucket: string, item: Item, actions: any, isVersioned: boolean,
 *   open: (dialog: any) => void, onClose: () => void }} props
 */
export const ObjectPane = ({ me, bucket, item, actions, isVersioned, open, onClose }) =>
  html`<${Dialog} title=${html`<${Name} text=${nameOf(item.key)} />`} isPane=${true} onClose=${onClose}>
    <div class="row">
      <${DownloadButton} class="primary" bucket=${bucket} entries=${[{ key: item.key, item }]} open=${open} />
      <button type="button" onClick=${() => open({ link: item })}>Link</button>
      ${isVersioned && html`<button type="button" onClick=${() => open({ history: item.key })}>Versions</button>`}
      ${actions}
    </div>
    <${Details} bucket=${bucket} item=${item} />
    <${PublicUrl} me=${me} bucket=${bucket} item=${item} />
  <//>`;

/** Browsers decode header values as Latin-1, but clients send UTF-8. @param {string} value */
function headerText(value) {
  try {
    return new TextDecoder("utf-8", { fatal: true }).decode(Uint8Array.from(value, (sign) => sign.charCodeAt(0)));
  } catch {
    return value;
  }
}

/** @param {Headers} headers */
function encryptionOf(headers) {
  const key = headers.get("x-amz-server-side-encryption-aws-kms-key-id");
  if (key) return `SSE-KMS, with the key ${key}`;
  return headers.has("x-amz-server-side-encryption") ? "SSE-S3" : "None";
}

/** @param {{ pairs: string[][] }} props */
export const Facts = ({ pairs }) =>
  html`<dl class="facts">
    ${pairs.map(([name, value]) => html`<dt><${Name} text=${name} /></dt><dd><${Name} text=${value} /></dd>`)}
  </dl>`;

/** The preview, properties, metadata and tags of an object or a version. @param {{ bucket: string, item: Item }} props */
export function Details({ bucket, item }) {
  const { value: headers, error } = useLoad(() => head(bucket, item.key, item.version), [bucket, item]);
  const hasTags = Number(headers?.get("x-amz-tagging-count")) > 0;
  const loadTags = async () => (hasTags ? tagsOf(bucket, item.key, item.version).catch(nullOn(403)) : null);
  const tags = useLoad(loadTags, [headers]);
  const metadata = [...(headers ?? [])].filter(([name]) => name.startsWith(METADATA));
  const expiry = /expiry-date="([^"]+)"/.exec(headers?.get("x-amz-expiration") ?? "")?.[1];
  // The object may have been overwritten since it was listed. A proxy that compresses responses can remove the length.
  const size = Number(headers?.get("content-length") ?? item.size);
  const properties = [
    ["Key", item.key],
    ["Size", (headers || error) && bytes(size) + (size < 1024 ? "" : ` (${count(size)} bytes)`)],
    ["Last modified", (headers || error) && exactDate(new Date(headers?.get("last-modified") ?? item.modified))],
    ...Object.entries(PROPERTIES).map(([name, title]) => [title, headerText(headers?.get(name) ?? "")]),
    ["Encryption", headers && encryptionOf(headers)],
    ["Expires", expiry && date(Date.parse(expiry))],
  ];
  return html`
    <${Problem} error=${error ?? tags.error} />
    ${headers && html`<${Preview} bucket=${bucket} item=${item} size=${size} headers=${headers} />`}
    <${Facts} pairs=${properties.filter(([, value]) => value)} />
    ${metadata.length > 0 && html`<h3>Metadata</h3><${Facts} pairs=${metadata.map(([name, value]) => [name.slice(METADATA.length), headerText(value)])} />`}
    ${tags.value && html`<h3>Tags</h3><${Facts} pairs=${tags.value} />`}
  `;
}

/** The permanent URL of an object, if anonymous users can read it.
 * @param {{ me: import("../main.js").Me, bucket: string, item: Item }} props
 */
function PublicUrl({ me, bucket, item }) {
  const { value } = useLoad(() => isPublic(bucket, item.key), [bucket, item]);
  return (
    value &&
    html`<${Copyable} label="Public URL" text=${endpointOf(me) + pathOf(bucket, item.key)} />
      <p class="hint">This browser can read the object without a signature, and this URL does not expire. A bucket policy can still limit it to some networks, or require TLS.</p>`
  );
}

/** The lifetimes that a presigned URL can have. It never outlives the session that signed it. */
function lifetimes() {
  const seconds = Math.max(1, Math.floor(secondsLeft()));
  const shorter = ENDS.filter((end) => end.seconds < seconds);
  return who().session ? [...shorter, { title: `${duration(seconds)}, with your session`, seconds }] : ENDS;
}

/** A link for people without a key. @param {{ me: import("../main.js").Me, bucket: string, item: Item, onClose: () => void }} props */
export function LinkDialog({ me, bucket, item, onClose }) {
  const choices = useMemo(lifetimes, []);
  const [seconds, setSeconds] = useState((choices[1] ?? choices[0])?.seconds ?? 0);
  const endpoint = endpointOf(me);
  const address = useMemo(() => link(endpoint, bucket, item.key, seconds), [endpoint, bucket, item, seconds]);
  return html`<${Dialog} title=${html`Link to <${Name} text=${nameOf(item.key)} />`} onClose=${onClose}>
    <label>
      Expires after
      <select autofocus value=${seconds} onChange=${(/** @type {any} */ event) => setSeconds(Number(event.target.value))}>
        ${choices.map(({ title, seconds }) => html`<option value=${seconds}>${title}</option>`)}
      </select>
    </label>
    <${Copyable} label="Presigned URL" text=${address} />
    <p class="hint">Anyone with this URL can read this object until ${date(Date.now() + seconds * 1000)}.</p>
    ${
      who().session &&
      html`<p class="notice">
        This URL stops working when your current session expires, even if you sign in again. A longer-lived URL requires an access key.
      </p>`
    }
    <${PublicUrl} me=${me} bucket=${bucket} item=${item} />
    ${
      isHere(endpoint) &&
      html`<p class="notice warning">
        This URL works only on this machine. To share it, set <code>public_url</code> in <code>[s3]</code> of the configuration.
      </p>`
    }
    <footer><button type="button" onClick=${onClose}>Close</button></footer>
  <//>`;
}
