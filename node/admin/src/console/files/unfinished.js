// Work on many objects, which can stop or fail halfway. What remains is reported, and can be continued.

import { who } from "./session.js";
import { some } from "./text.js";
import { html, Names, useAction, useUnmountSignal } from "./ui.js";
import { useRef, useState } from "./vendor/hooks.mjs";

/**
 * @template T
 * @typedef {{ failures: { item: T, message: string }[], untried: T[] }} Remainder
 */

/**
 * @typedef {{ place: string, noun: string, verb: string, names: string[], dialog: object }} Job Work of several requests. `place` is
 *   the page that shows its notice, and `dialog` is the state of that page's dialog that continues it. `verb` is a participle.
 */

const CONCURRENT_ITEMS = 4;
const REMEMBERED = "trellis-unfinished:";

/** Runs the work of a dialog, which the user can stop. `isStopped`: the work threw because of that. */
export function useTask() {
  const { isBusy, error, act } = useAction();
  const closed = useUnmountSignal();
  const stopper = useRef(new AbortController());
  const [isStopped, setStopped] = useState(false);
  const start = (/** @type {(stop: AbortSignal) => Promise<unknown>} */ work) =>
    act(async () => {
      stopper.current = new AbortController();
      const stop = AbortSignal.any([closed, stopper.current.signal]);
      setStopped(false);
      try {
        await work(stop);
      } catch (failed) {
        if (failed !== stop.reason) throw failed;
        setStopped(true);
      }
    });
  /** The handler for every way to close the dialog. While the work runs, the first attempt only stops it, so that the user
   * sees what remains. A second attempt succeeds, because a request may hang.
   * @param {() => void} onClose @returns {(event: Event) => void}
   */
  const stopOr = (onClose) => (event) => {
    if (!isBusy || stopper.current.signal.aborted) return onClose();
    stopper.current.abort();
    if (event.target instanceof HTMLDialogElement) event.target.showModal();
  };
  return { isBusy, isStopped, error, start, stopOr };
}

/** Runs `work` for each item until `stop` is aborted. A failure does not affect the other items.
 * @template T
 * @param {T[]} items @param {(item: T) => Promise<unknown>} work @param {(finished: number) => void} onProgress
 * @param {AbortSignal} stop
 * @returns {Promise<Remainder<T>>}
 */
export async function runEach(items, work, onProgress, stop) {
  /** @type {Remainder<T>} */
  const remainder = { failures: [], untried: [] };
  const queue = items.values();
  let finished = 0;
  const runSome = async () => {
    for (const item of queue) {
      try {
        stop.throwIfAborted();
        await work(item);
      } catch (error) {
        if (stop.aborted) remainder.untried.push(item);
        else remainder.failures.push({ item, message: /** @type {Error} */ (error).message });
      }
      if (!stop.aborted) onProgress(++finished);
    }
  };
  await Promise.all(Array.from({ length: CONCURRENT_ITEMS }, runSome));
  return remainder;
}

/** The items with which the work continues. @template T @param {Remainder<T>} remainder */
export const itemsOf = ({ failures, untried }) => [...failures.map(({ item }) => item), ...untried];

/** @template T @param {{ remainder: Remainder<T>, verb: string, nameOf: (item: T) => string }} props `verb` is a participle. */
export const Remaining = ({ remainder: { failures, untried }, verb, nameOf }) => html`
  ${
    untried.length > 0 &&
    html`<p class="notice warning" role="alert">Stopped, with ${some(untried.length, "object")} not yet ${verb}:</p>
      <${Names} names=${untried.map(nameOf)} />`
  }
  ${
    failures.length > 0 &&
    html`<p class="problem" role="alert">${some(failures.length, "object")} could not be ${verb}:</p>
      <${Names} names=${failures.map(({ item, message }) => `${nameOf(item)}: ${message}`)} />`
  }
`;

/** The name under which a job is stored. @param {Job} job */
const nameOf = ({ place, noun, names }) => REMEMBERED + JSON.stringify([currentUser(), place, noun, names]);

/** Records that a job is unfinished. This precedes its first request, because the page can disappear at any time.
 * @param {Job} job @param {number} [remaining] The number of objects, if it is known.
 */
export const remember = (job, remaining) => localStorage.setItem(nameOf(job), JSON.stringify({ job, remaining }));

/** @param {Job} job */
export const forget = (job) => localStorage.removeItem(nameOf(job));

/** This user's unfinished jobs on a page. @param {string} place @returns {{ job: Job, remaining?: number }[]} */
export const remembered = (place) =>
  Object.entries(localStorage)
    .filter(([name]) => name.startsWith(REMEMBERED))
    .map(([name, text]) => ({ name, ...JSON.parse(text) }))
    .filter(({ name, job }) => job.place === place && name === nameOf(job));

/** The notices of a page's unfinished jobs. @param {{ place: string, open: (dialog: object) => void }} props */
export function UnfinishedWork({ place, open }) {
  const [, redraw] = useState({});
  return remembered(place).map(({ job, remaining }) => {
    const dismiss = () => {
      forget(job);
      redraw({});
    };
    const extent = remaining ? `with up to ${some(remaining, "object")} not yet` : "so some of this may not be";
    return html`<div class="notice warning" role="group" aria-label="Unfinished work">
      This ${job.noun} is unfinished, ${extent} ${job.verb}:
      <${Names} names=${job.names} />
      <p class="row">
        <button type="button" onClick=${() => open(job.dialog)}>Continue</button>
        <button type="button" class="quiet" onClick=${dismiss}>Dismiss</button>
      </p>
    </div>`;
  });
}

/** Identifies the user in the names of stored work. It is the same in all sessions of one user. */
export function currentUser() {
  const { key, session } = who();
  return session ? [session.provider.name, session.subject] : key;
}
