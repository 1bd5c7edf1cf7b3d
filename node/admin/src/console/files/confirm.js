// The question before an action that destroys data or access. The action does only what the question has shown.

import { FormDialog, html, Problem, useLoad, useUnmountSignal } from "./ui.js";
import { useState } from "./vendor/hooks.mjs";
import { render } from "./vendor/preact.mjs";

const CHANGED = "The effect of this action has changed, so nothing was done. Review it, and confirm again.";

/** @param {unknown} shown @param {unknown} current */
const isSame = (shown, current) => JSON.stringify(shown) === JSON.stringify(current);

/** Fails unless the state that decides the effect of an action is the one that the user has seen. @param {unknown} shown @param {unknown} current */
export function requireShown(shown, current) {
  if (!isSame(shown, current)) throw new Error(CHANGED);
}

/** Reads the state that decides the effect of an action. The action must start with `verify`, which reads the state again. If
 * it has changed, `verify` fails and `state` becomes the new one.
 * @template {object} T @param {() => Promise<T>} read
 * @param {(shown: T, current: T) => boolean} [covers] Whether a confirmation of `shown` also applies to `current`.
 */
export function useReview(read, covers = isSame) {
  const { value, error } = useLoad(read, []);
  const [later, setLater] = useState(/** @type {T | null} */ (null));
  const state = later ?? value;
  const verify = async () => {
    const current = await read();
    if (state && covers(state, current)) return;
    setLater(current);
    throw new Error(CHANGED);
  };
  return { state, error, verify };
}

/** A dialog that describes an action with the state from `read`. It also takes the props of `FormDialog`.
 * @template {object} T
 * @param {{ read: () => Promise<T>, covers?: (shown: T, current: T) => boolean, describe: (state: T) => any,
 *   save: () => Promise<unknown>, onStop?: () => void }} props
 */
export function ReviewDialog({ read, covers, describe, save, onStop, ...dialog }) {
  const { state, error, verify } = useReview(read, covers);
  const closed = useUnmountSignal();
  // Nothing has been changed while the state is being read again, so the user can still stop the action.
  const [check, setCheck] = useState(/** @type {AbortController | null} */ (null));
  const submit = async () => {
    const stopper = new AbortController();
    setCheck(stopper);
    await verify().finally(() => setCheck(null));
    if (stopper.signal.aborted || closed.aborted) throw new Error("Stopped. Nothing was done.");
    await save();
  };
  const stop = check ? () => check.abort() : onStop;
  return html`<${FormDialog} isDanger=${true} ...${dialog} about=${state} save=${submit} onStop=${stop}>
    ${state ? describe(state) : !error && html`<p role="status">Checking the effect…</p>`}
    <${Problem} error=${error} />
  <//>`;
}

/** Asks in front of the page and of any open dialog. Returns false if the user cancels, or leaves the page. A question has
 * either a fixed `body`, or the props of `ReviewDialog`.
 * @template {object} T
 * @param {{ title: any, button: string } & ({ body: any } | Omit<Parameters<typeof ReviewDialog<T>>[0], "save">)} question
 * @returns {Promise<boolean>}
 */
export async function confirmed(question) {
  const root = document.body.appendChild(document.createElement("div"));
  const closed = new AbortController();
  const answer = await new Promise((resolve) => {
    const accept = async () => resolve(true);
    const decline = () => resolve(false);
    addEventListener("hashchange", decline, { signal: closed.signal });
    const props = { ...question, isDanger: true, save: accept, onClose: decline };
    render(
      "body" in question
        ? html`<${FormDialog} ...${props}>${question.body}<//>`
        : html`<${ReviewDialog} ...${props} />`,
      root,
    );
  });
  closed.abort();
  render(null, root);
  root.remove();
  return answer;
}

/** Whether the objects that an action deletes, replaces or expires can be recovered.
 * @param {{ status: string | null | undefined }} props The bucket's versioning state as S3 reports it: `Enabled`, `Suspended`
 *   or empty. It is null or undefined if the key may not read it.
 */
export function Recovery({ status }) {
  if (status === "Enabled") {
    return html`<p class="notice">This can be undone: versioning is enabled, so the current content is kept as a noncurrent version.</p>`;
  }
  if (status === "Suspended") {
    return html`<p class="notice warning">
      Versioning is suspended. Only versions that were written while it was enabled are kept. Any other content${" "}
      <strong>cannot be recovered</strong>.
    </p>`;
  }
  if (status === "") {
    return html`<p class="notice warning">The bucket has no versioning, so the current content <strong>cannot be recovered</strong>.</p>`;
  }
  return html`<p class="notice warning">
    The current content <strong>cannot be recovered</strong> unless the bucket has versioning, which you may not check.
  </p>`;
}
