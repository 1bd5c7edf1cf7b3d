// What all pages are made of.

import { Refused } from "./session.js";
import { codePoint, duration, pieces, some } from "./text.js";
import { useCallback, useEffect, useLayoutEffect, useMemo, useRef, useState } from "./vendor/hooks.mjs";
import htm from "./vendor/htm.mjs";
import { h } from "./vendor/preact.mjs";

/** @type {(strings: TemplateStringsArray, ...values: any[]) => any} */
export const html = htm.bind(h);

/** A polled value is stale once it is older than this many intervals. */
const STALE_AFTER_POLLS = 3;
const NAMES_SHOWN = 10;
/** The default double-click interval of Windows and macOS. */
const ARMED_AFTER_MS = 500;

let dialogsOpened = 0;
let resultsAwaited = 0;

/** The function that repeats a failed load. @type {WeakMap<Error, () => Promise<void>>} */
const retries = new WeakMap();

/** Whether a dialog waits for a result that cannot be requested again, such as a new secret. */
export const awaitsResult = () => resultsAwaited > 0;

/**
 * @template T
 * @typedef {{ value: T | null, error: Error | null, ageSeconds: number, isStale: boolean, reload: () => Promise<void> }} Loaded
 */

/** Loads a value whenever `about` changes or `reload` is called, and polls it every `everySeconds` while the page is visible.
 * The previous value stays until a newer one arrives. It is stale if the last request failed or polls stopped succeeding.
 * @template T
 * @param {() => Promise<T>} load
 * @param {unknown[]} about
 * @param {number} [everySeconds]
 * @returns {Loaded<T>}
 */
export function useLoad(load, about, everySeconds) {
  const empty = /** @type {{ value: any, error: Error | null, loadedMs: number }} */ ({
    value: null,
    error: null,
    loadedMs: 0,
  });
  const [state, setState] = useState(empty);
  const [, redraw] = useState({});
  const requests = useRef({ started: 0, shown: 0, pending: 0, startedMs: 0 }).current;
  const reload = useCallback(async () => {
    const number = ++requests.started;
    requests.pending++;
    requests.startedMs = Date.now();
    // A slow response is discarded only if a later one is already shown.
    const show = (/** @type {(before: typeof state) => typeof state} */ next) => {
      if (number <= requests.shown) return;
      requests.shown = number;
      setState(next);
    };
    try {
      const value = await load();
      show(() => ({ value, error: null, loadedMs: Date.now() }));
    } catch (error) {
      if (error instanceof Refused && (error.status === 0 || error.status >= 500)) retries.set(error, reload);
      show((before) => ({ ...before, error: /** @type {Error} */ (error) }));
    } finally {
      requests.pending--;
    }
  }, about);
  useEffect(() => {
    setState(empty);
    void reload();
    const tick = () => {
      const isDue = Date.now() - requests.startedMs >= (everySeconds ?? 0) * 1000;
      if (isDue && !requests.pending && !document.hidden) void reload();
      // The age changes even if no response arrives.
      redraw({});
    };
    const timer = everySeconds ? setInterval(tick, 1000) : undefined;
    return () => {
      requests.shown = requests.started;
      clearInterval(timer);
    };
  }, about);
  const { value, error, loadedMs } = state;
  const ageSeconds = (Date.now() - loadedMs) / 1000;
  const isOverdue = everySeconds !== undefined && ageSeconds > STALE_AFTER_POLLS * everySeconds;
  return { value, error, ageSeconds, isStale: value !== null && (error !== null || isOverdue), reload };
}

/** Shows content that comes from polled values. If one is stale, the content is greyed out below a notice of its age.
 * @param {{ sources: Loaded<unknown>[], children?: any }} props
 */
export function Live({ sources, children }) {
  const stale = sources.find(({ isStale }) => isStale);
  const error = sources.find(({ error }) => error)?.error;
  return html`
    ${
      stale
        ? html`<p class="problem">
            <strong role="alert">This page is out of date.</strong> It was last updated ${duration(stale.ageSeconds)} ago.
            ${" "}${error?.message ?? "The node has not responded since then."}
          </p>`
        : html`<${Problem} error=${error} />`
    }
    <div class=${stale ? "stale" : ""}>${children}</div>
  `;
}

/** Runs what a button starts: one at a time, with what went wrong. */
export function useAction() {
  const [isBusy, setBusy] = useState(false);
  const [isDone, setDone] = useState(false);
  const [error, setError] = useState(/** @type {Error | null} */ (null));
  const act = async (/** @type {() => Promise<unknown>} */ work) => {
    setBusy(true);
    setDone(false);
    setError(null);
    try {
      await work();
      setDone(true);
    } catch (failed) {
      setError(/** @type {Error} */ (failed));
    } finally {
      setBusy(false);
    }
  };
  return { isBusy, isDone, error, act };
}

/** Like `useAction`, for the rows of a table. `problemIn` shows the error in the row whose action has failed. */
export function useRowAction() {
  const { isBusy, error, act } = useAction();
  const [row, setRow] = useState("");
  return {
    isBusy,
    row,
    /** @param {string} id @param {() => Promise<unknown>} work */
    act(id, work) {
      setRow(id);
      return act(work);
    },
    problemIn: (/** @type {string} */ id) => id === row && html`<${Problem} error=${error} />`,
  };
}

/** A signal that is aborted when the component is removed. */
export function useUnmountSignal() {
  const controller = useMemo(() => new AbortController(), []);
  useEffect(() => () => controller.abort(), []);
  return controller.signal;
}

/** What went wrong, with a button to repeat a load that may succeed next time. @param {{ error: Error | null | undefined }} props */
export function Problem({ error }) {
  const { isBusy, act } = useAction();
  if (!error) return null;
  const retry = retries.get(error);
  return html`<p class="problem" role="alert">
    ${error.message}${retry && html` <button type="button" disabled=${isBusy} onClick=${() => act(retry)}>Retry</button>`}
  </p>`;
}

/** A card of a settings page, which starts folded unless its setting is in use. It opens when the setting comes into use or
 * an error occurs. Only the user folds it again, so that a form does not disappear when it is saved.
 * @param {{ title: string, tag?: any, isInUse?: boolean, error?: Error | null, children?: any }} props
 */
export function SettingCard({ title, tag, isInUse = false, error, children }) {
  const details = useRef(/** @type {HTMLDetailsElement | null} */ (null));
  useLayoutEffect(() => {
    if (details.current && (isInUse || error)) details.current.open = true;
  }, [isInUse, error]);
  return html`<section class="card setting">
    <details ref=${details}>
      <summary><h3>${title} ${tag}</h3></summary>
      ${children}
    </details>
  </section>`;
}

/** A name that others chose. It stays text, and what cannot be seen in it is shown by its number. @param {{ text: string }} props */
export const Name = ({ text }) =>
  html`<bdi class="name">${pieces(text).map((piece, index) =>
    index % 2 ? html`<span class="hidden-sign" title="Invisible character">${codePoint(piece)}</span>` : piece,
  )}</bdi>`;

/** The start of a list of names. @param {{ names: string[] }} props */
export const Names = ({ names }) => html`
  <ul class="names">${names.slice(0, NAMES_SHOWN).map((name) => html`<li><${Name} text=${name} /></li>`)}</ul>
  ${names.length > NAMES_SHOWN && html`<p>and ${some(names.length - NAMES_SHOWN, "other")}</p>`}
`;

/** @param {{ label: string, checked: boolean, disabled?: boolean, role?: string, onChange: (checked: boolean) => void }} props */
export const Checkbox = ({ label, onChange, ...input }) =>
  html`<label>
    <input type="checkbox" ...${input} onChange=${(/** @type {any} */ { target }) => onChange(target.checked)} /> ${label}
  </label>`;

/** Buttons for the previous and the next page. `pages` has the token of each page up to the one that is shown.
 * @param {{ label: string, pages: (string | null)[], next?: string | null, onTurn: (pages: (string | null)[]) => void }} props
 */
export const Pager = ({ label, pages, next, onTurn }) =>
  (pages.length > 1 || next) &&
  html`<nav class="pages" aria-label=${label}>
    <button type="button" disabled=${pages.length === 1} onClick=${() => onTurn(pages.slice(0, -1))}>Previous</button>
    <span>Page ${pages.length}</span>
    <button type="button" disabled=${!next} onClick=${() => onTurn([...pages, next ?? null])}>Next</button>
  </nav>`;

/** The dialog that a page shows, if any. Closing it leaves alone the one that took its place. */
export function useDialog() {
  const [dialog, open] = useState(/** @type {any} */ ({}));
  const close = () => open((/** @type {any} */ now) => (now === dialog ? {} : now));
  return { dialog, open, close };
}

/** The button that confirms a destructive action. It is disabled for a moment after it appears and whenever `about` changes,
 * so that a click or a key press that was meant for its predecessor does nothing. Without `onClick`, it submits its form.
 * @param {{ about?: unknown, disabled?: boolean, onClick?: () => unknown, children?: any }} props
 */
export function ConfirmButton({ about, disabled, onClick, children }) {
  const question = useMemo(() => ({}), [about]);
  const [armedFor, arm] = useState({});
  useEffect(() => {
    const timer = setTimeout(() => arm(question), ARMED_AFTER_MS);
    return () => clearTimeout(timer);
  }, [question]);
  return html`<button type=${onClick ? "button" : "submit"} class="danger" disabled=${disabled || armedFor !== question} onClick=${onClick}>
    ${children}
  </button>`;
}

/** The first click of a double-click can put another button under the pointer, so the second one must not reach it.
 * @param {MouseEvent} event
 */
export function ignoreRepeatedClick(event) {
  if (event.detail < 2 || !(event.target instanceof Element) || !event.target.closest("button")) return;
  event.preventDefault();
  event.stopPropagation();
}

/** A window in front of the page. Escape closes it, and the focus goes back to where it was.
 * @param {{ title: any, onClose: (event: Event) => void, children?: any, isWide?: boolean, isPane?: boolean }} props
 */
export function Dialog({ title, onClose, children, isWide, isPane }) {
  const element = useRef(/** @type {HTMLDialogElement | null} */ (null));
  // Each question of `confirmed` is a separate tree, whose `useId` would repeat the IDs of the page.
  const titleId = useMemo(() => `dialog-title-${++dialogsOpened}`, []);
  useEffect(() => {
    const before = document.activeElement;
    element.current?.showModal();
    return () => {
      if (before instanceof HTMLElement) before.focus();
    };
  }, []);
  return html`<dialog ref=${element} class=${isPane ? "pane" : isWide ? "wide" : ""} aria-labelledby=${titleId} onClose=${onClose} onClickCapture=${ignoreRepeatedClick}>
    <header>
      <h2 id=${titleId}>${title}</h2>
      <button type="button" class="quiet" aria-label="Close" onClick=${onClose}>✕</button>
    </header>
    ${children}
  </dialog>`;
}

/** The handler for every way to close a dialog whose request cannot be taken back. While that is pending, the dialog stays
 * open for the result, and `notice` says why.
 * @param {boolean} isBusy @param {() => void} onClose
 */
export function useCloseGuard(isBusy, onClose) {
  const [wasRefused, setRefused] = useState(false);
  useEffect(() => setRefused(false), [isBusy]);
  const close = (/** @type {Event} */ { target }) => {
    if (!isBusy) return onClose();
    setRefused(true);
    // The browser has already closed the dialog after Escape.
    if (target instanceof HTMLDialogElement) target.showModal();
  };
  const notice =
    isBusy &&
    wasRefused &&
    html`<p class="notice warning" role="status">The request has been sent, and cannot be cancelled. Waiting for its result…</p>`;
  return { close, notice };
}

/** A dialog with a form: `save` gets what was filled in, and closes it unless it fails. With `staysOpen`, the caller shows a
 * result instead, and the user cannot leave the page before that. With `onStop`, the user can interrupt `save`, which must then
 * fail. The button is disabled for a moment whenever `about` changes, and for as long as it is null.
 * @param {{ title: any, button: string, isDanger?: boolean, isWide?: boolean, staysOpen?: boolean, about?: unknown,
 *   save: (form: FormData) => Promise<unknown>, onStop?: () => void, onClose: () => void, children?: any }} props
 */
export function FormDialog({ title, button, isDanger, isWide, staysOpen, about, save, onStop, onClose, children }) {
  const { isBusy, error, act } = useAction();
  const guard = useCloseGuard(isBusy, onClose);
  const submit = (/** @type {SubmitEvent} */ event) => {
    event.preventDefault();
    const form = new FormData(/** @type {HTMLFormElement} */ (event.target));
    void act(async () => {
      if (!staysOpen) return save(form).then(onClose);
      resultsAwaited++;
      return save(form).finally(() => resultsAwaited--);
    });
  };
  const close = (/** @type {Event} */ event) => {
    if (isBusy) onStop?.();
    guard.close(event);
  };
  const isDisabled = isBusy || about === null;
  return html`<${Dialog} title=${title} isWide=${isWide} onClose=${close}>
    <form onSubmit=${submit}>
      ${children}
      ${guard.notice}
      <${Problem} error=${error} />
      <footer>
        <button type="button" onClick=${close}>${isBusy && onStop ? "Stop" : "Cancel"}</button>
        ${
          isDanger
            ? html`<${ConfirmButton} about=${about} disabled=${isDisabled}>${button}<//>`
            : html`<button class="primary" disabled=${isDisabled}>${button}</button>`
        }
      </footer>
    </form>
  <//>`;
}

/** A text to take elsewhere. @param {{ text: string, label?: string }} props */
export function CopyButton({ text, label = "Copy" }) {
  const [said, setSaid] = useState("");
  const copy = async () => {
    setSaid((await copied(text)) ? "Copied" : "Copy manually");
    setTimeout(() => setSaid(""), 2000);
  };
  return html`<button type="button" onClick=${copy}><span aria-live="polite">${said || label}</span></button>`;
}

/** A text with a button to copy it. @param {{ label: string, text: string }} props */
export const Copyable = ({ label, text }) =>
  html`<label class="copyable">
    <span>${label}</span>
    <span class="row">
      <input readonly value=${text} onFocus=${(/** @type {any} */ event) => event.target.select()} />
      <${CopyButton} text=${text} />
    </span>
  </label>`;

/** Browsers give the clipboard only to pages that came over TLS or from this machine, and let others use an old way.
 * @param {string} text
 */
async function copied(text) {
  try {
    await navigator.clipboard.writeText(text);
    return true;
  } catch {
    const area = document.createElement("textarea");
    area.value = text;
    // A dialog keeps the focus inside.
    (document.querySelector("dialog[open]") ?? document.body).append(area);
    area.select();
    const isDone = document.execCommand("copy");
    area.remove();
    return isDone;
  }
}

/** How much of something is used, or is done: then more is better. @param {{ label: string, used: number, of: number, isGood?: boolean }} props */
export const Meter = ({ label, used, of, isGood }) =>
  html`<meter
    aria-label=${label}
    min="0"
    max=${of || 1}
    low=${isGood ? of : 0}
    high=${isGood ? of : of * 0.85}
    optimum=${isGood ? of : 0}
    value=${used}
  ></meter>`;
