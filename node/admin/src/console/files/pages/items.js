// A bucket's K2V items: its partition keys, and the items of one partition key.

import { asText, decode, listItems, listPartitions, sizeOf } from "../k2v.js";
import { bytes, count } from "../text.js";
import { Checkbox, html, Name, Pager, Problem, useDialog, useLoad } from "../ui.js";
import { useState } from "../vendor/hooks.mjs";
import { ItemDialog } from "./item.js";
import { NoPermission } from "./objects.js";

/** The length of the excerpt of a value in the list, in base64 characters. */
const EXCERPT_CHARACTERS = 80;

/** @param {import("./bucket.js").BucketProps} props */
export function Items(props) {
  const { me, bucket, mine, query } = props;
  if (me.operator && !mine.reads) return html`<${NoPermission} ...${props} />`;
  const partition = query.get("partition");
  return partition
    ? html`<${PartitionItems} key=${partition} bucket=${bucket} partitionKey=${partition} />`
    : html`<${Partitions} bucket=${bucket} />`;
}

/** The prefix filter and the position of a paged list. */
function useRange() {
  const [prefix, setPrefix] = useState("");
  const [pages, setPages] = useState(/** @type {(string | null)[]} */ ([null]));
  /** Applies a change of a filter, and returns to the first page. @template T @param {(value: T) => void} set */
  const filter = (set) => (/** @type {T} */ value) => {
    setPages([null]);
    set(value);
  };
  return { prefix, start: pages.at(-1) ?? null, pages, setPages, filter, setPrefix: filter(setPrefix) };
}

/** @param {{ prefix: string, onChange: (prefix: string) => void }} props */
const PrefixFilter = ({ prefix, onChange }) => html`<input
  type="search"
  placeholder="Filter by prefix"
  aria-label="Filter by prefix"
  value=${prefix}
  onInput=${(/** @type {any} */ { target }) => onChange(target.value)}
/>`;

/** @param {{ bucket: string }} props */
function Partitions({ bucket }) {
  const { prefix, start, pages, setPages, setPrefix } = useRange();
  const {
    value: page,
    error,
    reload,
  } = useLoad(() => listPartitions(bucket, { prefix, start }), [bucket, prefix, start]);
  const empty = prefix ? "No partition key starts with this prefix." : "This bucket has no K2V items.";
  return html`
    <div class="bar">
      <strong>Partition keys</strong>
      <span class="push"></span>
      <${PrefixFilter} prefix=${prefix} onChange=${setPrefix} />
      <button type="button" onClick=${reload}>Refresh</button>
    </div>
    <${Problem} error=${error} />
    ${
      page?.partitionKeys[0] &&
      html`<div class="scroll"><table>
        <thead>
          <tr>
            <th>Partition key</th>
            ${["Items", "Conflicts", "Values", "Size"].map((title) => html`<th class="number">${title}</th>`)}
          </tr>
        </thead>
        <tbody>
          ${page.partitionKeys.map(
            (partition) => html`<tr key=${partition.pk}>
              <th scope="row">
                <a href="#/buckets/${bucket}/items?partition=${encodeURIComponent(partition.pk)}"><${Name} text=${partition.pk} /></a>
              </th>
              <td class="number" data-label="Items">${count(partition.entries)}</td>
              <td class="number" data-label="Conflicts">${count(partition.conflicts)}</td>
              <td class="number" data-label="Values">${count(partition.values)}</td>
              <td class="number" data-label="Size">${bytes(partition.bytes)}</td>
            </tr>`,
          )}
        </tbody>
      </table></div>`
    }
    ${page?.partitionKeys.length === 0 && html`<p class="empty">${start ? "There are no more partition keys." : empty}</p>`}
    <${Pager} label="Pages of partition keys" pages=${pages} next=${page?.nextStart} onTurn=${setPages} />
  `;
}

/** @param {{ bucket: string, partitionKey: string }} props */
function PartitionItems({ bucket, partitionKey }) {
  const { prefix, start, pages, setPages, filter, setPrefix } = useRange();
  const [conflictsOnly, setConflictsOnly] = useState(false);
  const [tombstones, setTombstones] = useState(false);
  const search = { partitionKey, prefix, start, conflictsOnly, tombstones };
  const { value: page, error, reload } = useLoad(() => listItems(bucket, search), [bucket, ...Object.values(search)]);
  const { dialog, open, close } = useDialog();
  const empty = prefix || conflictsOnly ? "No item matches the filter." : "This partition key has no items.";
  return html`
    <div class="bar">
      <nav aria-label="Partition key">
        <a href="#/buckets/${bucket}/items">Partition keys</a> / <strong><${Name} text=${partitionKey} /></strong>
      </nav>
      <span class="push"></span>
      <${PrefixFilter} prefix=${prefix} onChange=${setPrefix} />
      <button type="button" onClick=${reload}>Refresh</button>
    </div>
    <div class="bar switches">
      <${Checkbox} label="Only conflicts" role="switch" checked=${conflictsOnly} onChange=${filter(setConflictsOnly)} />
      <${Checkbox} label="Show deleted items" role="switch" checked=${tombstones} onChange=${filter(setTombstones)} />
    </div>
    <${Problem} error=${error} />
    ${
      page?.items[0] &&
      html`<div class="scroll"><table>
        <thead><tr><th>Sort key</th><th>Value</th><th class="number">Size</th></tr></thead>
        <tbody>
          ${page.items.map(
            (item) => html`<tr key=${item.sk}>
              <th scope="row">
                <button type="button" class="link" onClick=${() => open({ item })}><${Name} text=${item.sk} /></button>
              </th>
              <td data-label="Value"><${Excerpt} values=${item.v} /></td>
              <td class="number" data-label="Size">${bytes(item.v.reduce((sum, value) => sum + sizeOf(value ?? ""), 0))}</td>
            </tr>`,
          )}
        </tbody>
      </table></div>`
    }
    ${page?.items.length === 0 && html`<p class="empty">${start ? "There are no more items." : empty}</p>`}
    <${Pager} label="Pages of items" pages=${pages} next=${page?.nextStart} onTurn=${setPages} />
    ${dialog.item && html`<${ItemDialog} partitionKey=${partitionKey} item=${dialog.item} onClose=${close} />`}
  `;
}

/** The start of an item's only value, or a label for any other state. @param {{ values: (string | null)[] }} props */
function Excerpt({ values }) {
  const [value] = values;
  if (values.length > 1) return html`<span class="tag warning">conflict: ${count(values.length)} values</span>`;
  if (typeof value !== "string") return html`<span class="tag bad">deleted</span>`;
  if (!value) return html`<span class="tag">empty</span>`;
  const isTruncated = value.length > EXCERPT_CHARACTERS;
  const text = asText(decode(value.slice(0, EXCERPT_CHARACTERS)), isTruncated);
  if (text === null) return html`<span class="tag">binary</span>`;
  return html`<${Name} text=${text.replace(/[\t\n\r]+/g, " ")} />${isTruncated && "…"}`;
}
