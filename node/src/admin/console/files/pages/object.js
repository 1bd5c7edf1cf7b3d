// One object: what it is, what it looks like, and links to it.

import { call, endpointOf, isHere, link, local, pathOf } from "../s3.js";
import { reach } from "../session.js";
import { encode } from "../sign.js";
import { bytes, date } from "../text.js";
import { Copyable, Dialog, html, Name, Problem, useLoad } from "../ui.js";
import { useMemo, useState } from "../vendor/hooks.mjs";

/** @typedef {import("../s3.js").Item} Item */

const TEXT_MAX_BYTES = 64 << 10;
const TEXTS = /^text\/|[/+](json|xml|yaml|toml|javascript|x-sh)\b/;
const TEXT_NAMES = /\.(txt|md|log|csv|tsv|json|xml|ya?ml|toml|ini|conf|sh|py|rs|js|ts|css|html?|sql|diff|patch)$/i;
const PICTURES = /\.(png|jpe?g|gif|webp|avif|svg|ico|bmp)$/i;
const ENDS = [
  { title: "1 hour", seconds: 3600 },
  { title: "1 day", seconds: 24 * 3600 },
  { title: "7 days", seconds: 7 * 24 * 3600 },
];

export const nameOf = (/** @type {string} */ key) => key.slice(key.lastIndexOf("/", key.length - 2) + 1) || key;

/** The query that addresses a version, or else the current one. @param {string} [version] @returns {import("../sign.js").Texts} */
const versionQuery = (version) => (version ? { versionId: version } : {});

/** Has the browser save an object as a file. @param {string} bucket @param {string} key @param {string} [version] */
export function save(bucket, key, version) {
  const anchor = document.createElement("a");
  const disposition = `attachment; filename*=UTF-8''${encode(nameOf(key).replace(/\/$/, ""))}`;
  anchor.href = local(bucket, key, { ...versionQuery(version), "response-content-disposition": disposition });
  anchor.download = "";
  anchor.click();
}

/** @param {{ bucket: string, item: Item, mine: import("../main.js").MyBucket, isVersioned: boolean, open: (dialog: any) => void,
 *   onClose: () => void }} props
 */
export const ObjectDialog = ({ bucket, item, mine, isVersioned, open, onClose }) =>
  html`<${Dialog} title=${html`<${Name} text=${nameOf(item.key)} />`} isWide=${true} onClose=${onClose}>
    <${Details} bucket=${bucket} item=${item} />
    <footer>
      ${mine.writes && html`<button type="button" class="danger" onClick=${() => open({ delete: { keys: [item.key] } })}>Delete</button>`}
      <span class="push"></span>
      ${isVersioned && html`<button type="button" onClick=${() => open({ history: item.key })}>Versions</button>`}
      <button type="button" onClick=${() => open({ link: item })}>Link</button>
      <button type="button" class="primary" onClick=${() => save(bucket, item.key)}>Download</button>
    </footer>
  <//>`;

/** The preview and the metadata of an object or a version. @param {{ bucket: string, item: Item }} props */
export function Details({ bucket, item }) {
  const { value: headers, error } = useLoad(
    async () => (await call("HEAD", pathOf(bucket, item.key), { query: versionQuery(item.version) })).headers,
    [bucket, item],
  );
  const type = headers?.get("content-type") ?? "";
  const own = [...(headers ?? [])].filter(([name]) => name.startsWith("x-amz-meta-"));
  return html`
    <${Problem} error=${error} />
    ${headers && html`<${Preview} bucket=${bucket} item=${item} type=${type} />`}
    <dl class="facts">
      <dt>Key</dt><dd><${Name} text=${item.key} /></dd>
      <dt>Size</dt><dd>${bytes(item.size)}</dd>
      <dt>Last modified</dt><dd>${date(item.modified)}</dd>
      ${item.version && html`<dt>Version ID</dt><dd>${item.version}</dd>`}
      ${type && html`<dt>Content type</dt><dd>${type}</dd>`}
      ${own.map(([name, value]) => html`<dt><${Name} text=${name.slice("x-amz-meta-".length)} /></dt><dd><${Name} text=${value} /></dd>`)}
    </dl>
  `;
}

/** @param {{ bucket: string, item: Item, type: string }} props */
function Preview({ bucket, item, type }) {
  const address = useMemo(() => local(bucket, item.key, versionQuery(item.version)), [bucket, item]);
  if (!item.size) return null;
  if (type.startsWith("image/") || PICTURES.test(item.key))
    return html`<img class="preview" src=${address} alt=${nameOf(item.key)} />`;
  if (type.startsWith("video/")) return html`<video class="preview" src=${address} controls></video>`;
  if (type.startsWith("audio/")) return html`<audio class="preview" src=${address} controls></audio>`;
  if (TEXTS.test(type) || TEXT_NAMES.test(item.key)) return html`<${Text} address=${address} size=${item.size} />`;
  return null;
}

/** The beginning of a text. @param {{ address: string, size: number }} props */
function Text({ address, size }) {
  const { value, error } = useLoad(async () => {
    const answer = await reach(address, { headers: { range: `bytes=0-${TEXT_MAX_BYTES - 1}` } });
    return answer.ok ? answer.text() : "";
  }, [address]);
  return html`<${Problem} error=${error} />
    <pre class="preview" tabindex="0">${value}</pre>
    ${size > TEXT_MAX_BYTES && html`<p class="hint">Only the first ${bytes(TEXT_MAX_BYTES)} are shown.</p>`}`;
}

/** A link for people without a key. @param {{ me: import("../main.js").Me, bucket: string, item: Item, onClose: () => void }} props */
export function LinkDialog({ me, bucket, item, onClose }) {
  const [seconds, setSeconds] = useState(ENDS[1]?.seconds ?? 0);
  const endpoint = endpointOf(me);
  const address = useMemo(() => link(endpoint, bucket, item.key, seconds), [endpoint, bucket, item, seconds]);
  return html`<${Dialog} title=${html`Link to <${Name} text=${nameOf(item.key)} />`} onClose=${onClose}>
    <label>
      Expires after
      <select autofocus value=${seconds} onChange=${(/** @type {any} */ event) => setSeconds(Number(event.target.value))}>
        ${ENDS.map(({ title, seconds }) => html`<option value=${seconds}>${title}</option>`)}
      </select>
    </label>
    <${Copyable} label="Presigned URL" text=${address} />
    <p class="hint">Anyone with this URL can read this object until ${date(Date.now() + seconds * 1000)}.</p>
    ${
      isHere(endpoint) &&
      html`<p class="notice warning">
        This URL works only on this machine. To share it, set <code>public_url</code> in <code>[s3]</code> of the configuration.
      </p>`
    }
    <footer><button type="button" onClick=${onClose}>Close</button></footer>
  <//>`;
}
