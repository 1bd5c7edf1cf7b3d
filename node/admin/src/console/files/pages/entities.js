// The parts that the pages of policies, groups, roles and providers share.

import { admin } from "../session.js";
import { encode } from "../sign.js";
import { FormDialog, html, Name } from "../ui.js";
import { nullOn } from "../versions.js";

/** @typedef {import("../form.js").Draft} Draft */

/** The admin route of a named item. @param {string} collection @param {string} name */
export function pathOf(collection, name) {
  if (name === "." || name === "..") throw new Error(`Browsers cannot send the name “${name}”. Use the command line.`);
  return `/v1/${collection}/${encode(name)}`;
}

/** @param {FormData} form @param {string} field */
export const textOf = (form, field) => String(form.get(field) ?? "").trim();

/** The props of a form that edits a named item, or creates one. Saving under an existing name would replace that item.
 * @param {string} collection @param {string} noun @param {string | undefined} name @param {(item: any) => unknown} select
 */
export function entityForm(collection, noun, name, select) {
  const title = name ? html`Edit the ${noun} <${Name} text=${name} />` : `New ${noun}`;
  const find = (/** @type {string} */ name) => admin("GET", pathOf(collection, name)).catch(nullOn(404));
  if (!name)
    return { title, noun, stored: null, read: (/** @type {Draft["values"]} */ values) => find(values.name.trim()) };
  const read = async () => {
    const item = await find(name);
    if (!item) throw new Error(`Another client has deleted this ${noun}. Reload the page to see the change.`);
    return select(item);
  };
  return { title, noun, read };
}

/** @param {string[]} from @param {string[]} to */
export const added = (from, to) => to.filter((name) => !from.includes(name));

/** The display names of keys and roles. @param {string[]} ids @param {import("./keys.js").Key[]} keys */
export function keyNames(ids, keys) {
  const names = new Map(keys.map((key) => [key.id, key.qualified_name ?? key.name]));
  return ids.map((id) => names.get(id) || id);
}

/** @param {{ draft: Draft }} props */
export const NameField = ({ draft }) =>
  html`<label>Name <input ...${draft.field("name")} required pattern=".*\\S.*" autofocus maxlength="128" spellcheck="false" autocapitalize="off" /></label>`;

/** @param {{ names: string[] }} props */
export const NameList = ({ names }) =>
  names.length
    ? names.map((name, index) => [index > 0 && ", ", html`<${Name} text=${name} />`])
    : html`<span class="hint">none</span>`;

/** Checkboxes for a set of names. A selected name that no longer exists is listed too, so that saving never drops it unnoticed.
 * @param {{ legend: string, field: string, items: { name: string }[], draft: Draft }} props
 */
export function Choices({ legend, field, items, draft }) {
  /** @type {string[]} */
  const selected = draft.stored?.[field] ?? [];
  const names = items.map(({ name }) => name);
  const missing = selected.filter((name) => !names.includes(name));
  const choice = (/** @type {string} */ name) => html`<label key=${name}>
    <input ...${draft.choice(field, name)} />
    ${" "}<${Name} text=${name} />${missing.includes(name) && html` <span class="tag bad">missing</span>`}
  </label>`;
  return html`<fieldset>
    <legend>${legend}</legend>
    <div class="choices">${[...names, ...missing].map(choice)}</div>
    ${!names.length && html`<p class="hint">There are none yet.</p>`}
  </fieldset>`;
}

/** The introduction of a tab, and its table. A row has one cell for each column, the first of which names the item.
 * @param {{ intro: string, noun: string, columns: string[], onNew: () => void,
 *   rows: { name: string, cells: any[], actions: Record<string, () => void> }[] }} props
 */
export function EntityTable({ intro, noun, columns, rows, onNew }) {
  const row = (
    /** @type {(typeof rows)[number]} */ { name, cells: [first, ...cells], actions },
  ) => html`<tr key=${name}>
    <th scope="row">${first}</th>
    ${cells.map((cell, index) => html`<td data-label=${columns[index + 1]}>${cell}</td>`)}
    <td class="actions">
      ${Object.entries(actions).map(
        ([label, onClick]) =>
          html`<button type="button" class="quiet" aria-label=${`${label} ${name}`} onClick=${onClick}>${label}…</button>`,
      )}
    </td>
  </tr>`;
  return html`
    <div class="bar">
      <p class="hint intro">${intro}</p>
      <button type="button" class="primary" onClick=${onNew}>New ${noun}</button>
    </div>
    ${
      rows.length
        ? html`<div class="scroll"><table class="entities">
            <thead><tr>${columns.map((title) => html`<th>${title}</th>`)}<th><span class="unseen">Actions</span></th></tr></thead>
            <tbody>${rows.map(row)}</tbody>
          </table></div>`
        : html`<p class="empty">No ${noun} exists yet.</p>`
    }
  `;
}

/** @param {{ noun: string, name: string, save: () => Promise<unknown>, onClose: () => void, warning?: any, children?: any }} props */
export const RemoveDialog = ({ noun, name, save, onClose, warning, children }) =>
  html`<${FormDialog} title=${html`Delete the ${noun} <${Name} text=${name} />?`} button="Delete" isDanger=${true} save=${save} onClose=${onClose}>
    <p>${children}</p>
    ${warning}
  <//>`;
