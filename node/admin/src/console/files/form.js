// The form for everything that is stored: it changes only what the user has changed, and never overwrites another client's change.

import { Dialog, html, ignoreRepeatedClick, Problem, useAction, useCloseGuard, useLoad } from "./ui.js";
import { useEffect, useRef, useState } from "./vendor/hooks.mjs";

/**
 * @typedef {Record<string, any>} Values The content of each field: a text, a boolean or a list of texts.
 * @typedef {ReturnType<typeof draftOf>} Draft
 */

/**
 * @template T
 * @typedef {object} FormProps
 * @property {(values: Values) => Promise<T>} read Reads the item. For a new one, it returns null if the name in `values` is free.
 * @property {T} [stored] The item as the page has loaded it, or null for a new one. Without it, the form reads the item itself.
 * @property {boolean} [isNew] Whether an untouched form has something to save, such as the defaults of a new website.
 * @property {(item: T) => Values} fields
 * @property {(draft: Draft) => any} build The change to save, or a promise of it. It fails for invalid input.
 * @property {(change: any, draft: Draft) => boolean | Promise<boolean>} [confirm]
 * @property {(change: any, draft: Draft) => Promise<unknown>} save It also reloads `stored`.
 * @property {(draft: Draft) => boolean} [canSave]
 * @property {(draft: Draft) => any} children
 * @property {string} [noun] The name of the item in errors.
 * @property {string} [button]
 * @property {(draft: Draft, discardEdits: () => void) => any} [actions] Further buttons. One that changes the item must discard the
 *   edits, which would otherwise conflict with its change.
 * @property {any} [title] With a title, the form is a dialog that closes when it is saved.
 * @property {boolean} [isWide]
 * @property {() => void} [onClose]
 */

/** The order of a list of checkboxes does not matter. @param {unknown} value */
const canonical = (value) => JSON.stringify(Array.isArray(value) ? value.toSorted() : value);

/** The props `stored` and `read` for a part of a larger document, whose other parts may change.
 * @template D, T @param {D} document @param {() => Promise<D>} load @param {(document: D) => T} select
 */
export const partOf = (document, load, select) => ({ stored: select(document), read: () => load().then(select) });

/** Waits for the values that `changes` has passed to asynchronous converters. @param {Values} values @returns {Promise<Values>} */
export const awaited = async (values) =>
  Object.fromEntries(await Promise.all(Object.entries(values).map(async ([name, value]) => [name, await value])));

/** Fails if an item is no longer what the user has seen.
 * @param {unknown} seen Null for a new item. @param {unknown} current @param {string} noun
 */
export function checkUnchanged(seen, current, noun) {
  if (JSON.stringify(seen) === JSON.stringify(current)) return;
  if (seen === null) throw new Error("This name is already in use. Choose another one.");
  throw new Error(`Another client has changed this ${noun}, so nothing was saved. Reload the page to see the change.`);
}

/** @param {any} stored @param {Values} initial @param {Values} edits @param {(edits: Values) => void} set */
function draftOf(stored, initial, edits, set) {
  const values = { ...initial, ...edits };
  const isChanged = (/** @type {string[]} */ ...names) =>
    names.some((name) => canonical(values[name]) !== canonical(initial[name]));
  /** @param {string} name @param {(target: HTMLInputElement) => unknown} read */
  const input = (name, read) => ({ name, onInput: (/** @type {any} */ { target }) => set({ [name]: read(target) }) });
  return {
    stored,
    values,
    set,
    /** Whether the user has changed one of these fields. */
    isChanged,
    /** The text of a field, or an empty one unless the user has changed it. @param {string} name @returns {string} */
    typed: (name) => (isChanged(name) ? values[name] : ""),
    isDirty: isChanged(...Object.keys(edits)),
    /** Converts the fields that the user has changed, and omits the others. For a new item, it converts all.
     * @param {Record<string, (value: any) => unknown>} converters @returns {Values}
     */
    changes: (converters) =>
      Object.fromEntries(
        Object.entries(converters)
          .filter(([name]) => stored === null || isChanged(name))
          .map(([name, convert]) => [name, convert(values[name])]),
      ),
    /** The attributes of a text field or a select. @param {string} name */
    field: (name) => ({ ...input(name, ({ value }) => value), value: values[name] }),
    /** The attributes of a checkbox. @param {string} name */
    checkbox: (name) => ({ ...input(name, ({ checked }) => checked), type: "checkbox", checked: values[name] }),
    /** The attributes of the checkbox for one entry of a list. @param {string} name @param {string} entry */
    choice(name, entry) {
      const others = values[name].filter((/** @type {string} */ other) => other !== entry);
      const toggled = input(name, ({ checked }) => (checked ? [...others, entry] : others));
      return { ...toggled, type: "checkbox", checked: values[name].includes(entry) };
    },
  };
}

/** @template T @param {FormProps<T>} props */
export function Form(props) {
  const { stored, read, title, onClose = () => {} } = props;
  const loaded = useLoad(async () => (stored === undefined ? { item: await read({}) } : null), []);
  const item = stored === undefined ? loaded.value?.item : stored;
  if (item !== undefined) return html`<${LoadedForm} ...${props} stored=${item} />`;
  const problem = loaded.error && html`<${Problem} error=${loaded.error} />`;
  return title && problem ? html`<${Dialog} title=${title} onClose=${onClose}>${problem}<//>` : problem;
}

/** @template T @param {FormProps<T> & { stored: T }} props */
function LoadedForm(props) {
  const { stored, read, fields, build, confirm, save, canSave, children, actions, title, isWide } = props;
  const { onClose = () => {}, isNew = stored === null, noun = "setting", button = "Save" } = props;
  const element = useRef(/** @type {HTMLFormElement | null} */ (null));
  // An untouched form follows `stored`. The first edit fixes `base`, so that a refresh neither resets the fields nor hides
  // another client's change.
  const [editing, setEditing] = useState(/** @type {{ base: T, edits: Values } | null} */ (null));
  const [savedJson, setSavedJson] = useState("");
  const { isBusy, error, act } = useAction();
  const { close, notice } = useCloseGuard(isBusy, onClose);
  const base = editing ? editing.base : stored;
  const set = (/** @type {Values} */ edits) => {
    setSavedJson("");
    setEditing((now) => ({ base: now ? now.base : stored, edits: { ...now?.edits, ...edits } }));
  };
  const draft = draftOf(base, fields(base), editing?.edits ?? {}, set);
  useEffect(() => {
    const card = element.current?.closest("details");
    if (error && card) card.open = true;
  }, [error]);

  const store = async () => {
    setSavedJson("");
    const hasChange = isNew || draft.isDirty;
    const change = hasChange && (await build(draft));
    if (hasChange && confirm && !(await confirm(change, draft))) return;
    // This comes after the confirmation, which can stay open for a long time.
    checkUnchanged(base, await read(draft.values), noun);
    if (hasChange) await save(change, draft);
    if (title) return onClose();
    const saved = hasChange ? await read(draft.values) : base;
    // Input that arrived during the request is not saved yet.
    setEditing((now) => (now && now !== editing ? { ...now, base: saved } : null));
    setSavedJson(JSON.stringify(saved));
  };
  const submit = (/** @type {SubmitEvent} */ event) => {
    event.preventDefault();
    void act(store);
  };
  const isSaved = !editing && savedJson === JSON.stringify(stored);
  const isDisabled = isBusy || canSave?.(draft) === false;
  const form = html`<form ref=${element} onSubmit=${submit} onClickCapture=${ignoreRepeatedClick}>
    ${children(draft)}
    ${notice}
    <${Problem} error=${error} />
    ${
      title
        ? html`<footer>
            <button type="button" onClick=${close}>Cancel</button>
            <button class="primary" disabled=${isDisabled}>${button}</button>
          </footer>`
        : html`<div class="row">
            <button disabled=${isDisabled}>${button}</button>
            <span role="status" class=${isSaved ? "good" : "hint"}>${isSaved ? "✓ Saved" : draft.isDirty && "Has changes"}</span>
            ${actions?.(draft, () => setEditing(null))}
          </div>`
    }
  </form>`;
  return title ? html`<${Dialog} title=${title} isWide=${isWide} onClose=${close}>${form}<//>` : form;
}
