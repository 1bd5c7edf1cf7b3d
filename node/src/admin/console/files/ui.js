// What all pages are made of.

import { codePoint, pieces } from "./text.js";
import { useCallback, useEffect, useRef, useState } from "./vendor/hooks.mjs";
import htm from "./vendor/htm.mjs";
import { h } from "./vendor/preact.mjs";

/** @type {(strings: TemplateStringsArray, ...values: any[]) => any} */
export const html = htm.bind(h);

/** What a promise gives, again whenever `about` changes, when `reload` is called, and every so many seconds while the page is seen.
 * What was there before stays until then, so that pages do not flicker.
 * @template T
 * @param {() => Promise<T>} load
 * @param {unknown[]} about
 * @param {number} [everySeconds]
 * @returns {{ value: T | null, error: Error | null, reload: () => Promise<void> }}
 */
export function useLoad(load, about, everySeconds) {
  const [state, setState] = useState(/** @type {{ value: any, error: Error | null }} */ ({ value: null, error: null }));
  const latest = useRef(0);
  const reload = useCallback(async () => {
    const turn = ++latest.current;
    const set = (/** @type {(before: typeof state) => typeof state} */ next) => {
      if (turn === latest.current) setState(next);
    };
    try {
      const value = await load();
      set(() => ({ value, error: null }));
    } catch (error) {
      set(({ value }) => ({ value, error: /** @type {Error} */ (error) }));
    }
  }, about);
  useEffect(() => {
    setState({ value: null, error: null });
    void reload();
    const again = () => void (document.hidden || reload());
    const timer = everySeconds && setInterval(again, everySeconds * 1000);
    return () => {
      latest.current++;
      clearInterval(timer || undefined);
    };
  }, about);
  return { ...state, reload };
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

/** The button of a form that stays where it is. @param {{ isBusy: boolean, isDone: boolean, label?: string }} props */
export const SaveButton = ({ isBusy, isDone, label = "Save" }) =>
  html`<button disabled=${isBusy}>${label}</button> <span class="good" role="status">${isDone && "✓ Saved"}</span>`;

/** What went wrong, in the words of the server. @param {{ error: Error | null | undefined }} props */
export const Problem = ({ error }) => error && html`<p class="problem" role="alert">${error.message}</p>`;

/** A name that others chose. It stays text, and what cannot be seen in it is shown by its number. @param {{ text: string }} props */
export const Name = ({ text }) =>
  html`<bdi class="name">${pieces(text).map((piece, index) =>
    index % 2
      ? html`<span class="hidden-sign" title="a character that cannot be seen">${codePoint(piece)}</span>`
      : piece,
  )}</bdi>`;

/** The dialog that a page shows, if any. Closing it leaves alone the one that took its place. */
export function useDialog() {
  const [dialog, open] = useState(/** @type {any} */ ({}));
  const close = () => open((/** @type {any} */ now) => (now === dialog ? {} : now));
  return { dialog, open, close };
}

/** A window in front of the page. Escape closes it, and the focus goes back to where it was.
 * @param {{ title: any, onClose: () => void, children?: any, isWide?: boolean }} props
 */
export function Dialog({ title, onClose, children, isWide }) {
  const element = useRef(/** @type {HTMLDialogElement | null} */ (null));
  useEffect(() => {
    const before = document.activeElement;
    element.current?.showModal();
    return () => {
      if (before instanceof HTMLElement) before.focus();
    };
  }, []);
  return html`<dialog ref=${element} class=${isWide ? "wide" : ""} aria-labelledby="dialog-title" onClose=${onClose}>
    <header>
      <h2 id="dialog-title">${title}</h2>
      <button type="button" class="quiet" aria-label="Close" onClick=${onClose}>✕</button>
    </header>
    ${children}
  </dialog>`;
}

/** A dialog with a form: `save` gets what was filled in, and closes it unless it fails.
 * @param {{ title: any, button: string, isDanger?: boolean, save: (form: FormData) => Promise<unknown>, onClose: () => void, children?: any }} props
 */
export function FormDialog({ title, button, isDanger, save, onClose, children }) {
  const { isBusy, error, act } = useAction();
  const submit = (/** @type {SubmitEvent} */ event) => {
    event.preventDefault();
    const form = new FormData(/** @type {HTMLFormElement} */ (event.target));
    void act(async () => {
      await save(form);
      onClose();
    });
  };
  return html`<${Dialog} title=${title} onClose=${onClose}>
    <form onSubmit=${submit}>
      ${children}
      <${Problem} error=${error} />
      <footer>
        <button type="button" onClick=${onClose}>Cancel</button>
        <button class=${isDanger ? "danger" : "primary"} disabled=${isBusy}>${button}</button>
      </footer>
    </form>
  <//>`;
}

/** A text to take elsewhere. @param {{ text: string, label?: string }} props */
export function CopyButton({ text, label = "Copy" }) {
  const [said, setSaid] = useState("");
  const copy = async () => {
    setSaid((await copied(text)) ? "Copied" : "Select it and copy");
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
