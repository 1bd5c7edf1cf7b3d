// The table of the objects and subfolders of a folder.

import { FileIcon, kindOf } from "../filetypes.js";
import { bytes, date } from "../text.js";
import { html, Name } from "../ui.js";
import { DownloadButton } from "./object.js";

/**
 * @typedef {import("../listing.js").Entry} Entry
 * @typedef {import("../listing.js").Order} Order
 * @typedef {{ bucket: string, prefix: string, isVersioned: boolean, open: (dialog: any) => void,
 *   canWrite: boolean }} RowProps
 */

/** @type {{ column: Order["column"], title: string }[]} */
const COLUMNS = [
  { column: "name", title: "Name" },
  { column: "size", title: "Size" },
  { column: "modified", title: "Last modified" },
];

/** The address of a folder in the console. @param {string} bucket @param {string} prefix */
export const place = (bucket, prefix) => `#/buckets/${bucket}${prefix && `?prefix=${encodeURIComponent(prefix)}`}`;

/** The keys of the objects and of the folders among entries. @param {Entry[]} entries */
export const targetsOf = (entries) => ({
  keys: entries.filter(({ item }) => item).map(({ key }) => key),
  folders: entries.filter(({ item }) => !item).map(({ key }) => key),
});

/** `chosen` has the selected entries.
 * @param {RowProps & { entries: Entry[], order: Order, onSort: (order: Order) => void, chosen: Entry[],
 *   onChoose: (entries: Entry[]) => void }} props
 */
export function Entries({ entries, order, onSort, chosen, onChoose, ...row }) {
  const areAllChosen = chosen.length === entries.length;
  const heading = (/** @type {(typeof COLUMNS)[number]} */ { column, title }) => {
    const direction = order.column === column ? (order.isDescending ? "descending" : "ascending") : null;
    // The largest and the newest objects are usually the ones of interest.
    const isDescending = direction ? !order.isDescending : column !== "name";
    return html`<th key=${column} class=${column} aria-sort=${direction}>
      <button type="button" class="sort" onClick=${() => onSort({ column, isDescending })}>
        ${title}<span aria-hidden="true">${direction && (order.isDescending ? " ↓" : " ↑")}</span>
      </button>
    </th>`;
  };
  return html`<div class="scroll"><table class="objects">
    <thead>
      <tr>
        <th class="check">
          <input type="checkbox" aria-label="Select all on this page" checked=${areAllChosen} onChange=${() => onChoose(areAllChosen ? [] : entries)} />
        </th>
        ${COLUMNS.map(heading)}
        <th class="actions"><span class="unseen">Actions</span></th>
      </tr>
    </thead>
    <tbody>
      ${entries.map((entry) => {
        const isChosen = chosen.includes(entry);
        const toggle = () => onChoose(isChosen ? chosen.filter((other) => other !== entry) : [...chosen, entry]);
        return html`<${Row} key=${entry.key} ...${row} entry=${entry} isChosen=${isChosen} toggle=${toggle} />`;
      })}
    </tbody>
  </table></div>`;
}

/** @param {RowProps & { entry: Entry, isChosen: boolean, toggle: () => void }} props */
function Row({ bucket, prefix, isVersioned, open, canWrite, entry, isChosen, toggle }) {
  const { key, item, isDeleted } = entry;
  const name = key.slice(prefix.length) || key;
  const action = (/** @type {string} */ title, /** @type {string} */ label, /** @type {() => void} */ onClick) =>
    html`<button type="button" class="quiet" aria-label=${`${label} ${name}`} onClick=${onClick}>${title}</button>`;
  return html`<tr class=${isChosen ? "chosen" : ""}>
    <td class="check"><input type="checkbox" aria-label=${name} checked=${isChosen} onChange=${toggle} /></td>
    <th scope="row">
      <span class="entry">
        <${FileIcon} kind=${item ? kindOf(key) : "folder"} />
        ${
          item
            ? html`<button type="button" class="link" onClick=${() => open(isDeleted ? { history: key } : { show: entry })}><${Name} text=${name} /></button>`
            : html`<a href=${place(bucket, key)}><${Name} text=${name} /></a>`
        }
        ${isDeleted && html`<span class="tag bad">deleted</span>`}
      </span>
    </th>
    <td class="size">${item && !isDeleted && bytes(item.size)}</td>
    <td class="modified">${item && date(item.modified)}</td>
    <td class="actions">
      ${item && (isVersioned || isDeleted) && action("Versions", "Versions of", () => open({ history: key }))}
      ${isDeleted && canWrite && action("Undelete", "Undelete", () => open({ undelete: targetsOf([entry]) }))}
      ${item && !isDeleted && action("Link", "Link to", () => open({ link: item }))}
      ${!isDeleted && html`<${DownloadButton} class="quiet" aria-label=${`Download ${name}`} bucket=${bucket} entries=${[entry]} open=${open} />`}
    </td>
  </tr>`;
}
