// The dialog that renames, moves or copies objects and folders.

import { Recovery } from "../confirm.js";
import { list } from "../s3.js";
import { count, some } from "../text.js";
import { forget, plan, remember, remembered, run, withWholeFolders } from "../transfer.js";
import { ConfirmButton, Dialog, html, Name, Names, Problem, useLoad } from "../ui.js";
import { itemsOf, Remaining, useTask } from "../unfinished.js";
import { useEffect, useState } from "../vendor/hooks.mjs";
import { visibleVersioning } from "../versions.js";
import { canWriteSomewhere } from "./folders.js";
import { nameOf } from "./object.js";

/**
 * @typedef {import("../listing.js").Entry} Entry
 * @typedef {import("../transfer.js").Outcome} Outcome
 * @typedef {import("../transfer.js").Step} Step
 * @typedef {import("../transfer.js").Transfer} Transfer
 */

const PAST_TENSE = { Rename: "renamed", Move: "moved", Copy: "copied" };

const parentOf = (/** @type {string} */ key) => key.slice(0, -nameOf(key).length);

/** @type {Outcome} */
const NOTHING = { done: 0, conflicts: [], failures: [], untried: [] };

const remainingOf = (/** @type {Outcome} */ outcome) => outcome.conflicts.length + itemsOf(outcome).length;

/** With `resumed`, the dialog continues that transfer at once.
 * @param {{ me: import("../main.js").Me, bucket: string, prefix: string, action: Transfer["action"], entries: Entry[],
 *   resumed?: Transfer, isVersioned: boolean, onDone: () => Promise<void>, onClose: () => void }} props
 */
export function TransferDialog({
  me,
  bucket,
  prefix,
  action,
  entries: selection,
  resumed,
  isVersioned,
  onDone,
  onClose,
}) {
  const writable = me.buckets.filter(canWriteSomewhere).map(({ name }) => name);
  const [toBucket, setToBucket] = useState(writable.includes(bucket) ? bucket : (writable[0] ?? ""));
  const [folder, setFolder] = useState(prefix);
  const [progress, setProgress] = useState(/** @type {{ finished: number, of: number } | null} */ (null));
  const [result, setResult] = useState(
    /** @type {{ transfer: Transfer, outcome: Outcome, versioning?: string } | null} */ (null),
  );
  const { isBusy, error, start, stopOr } = useTask();
  const entries = withWholeFolders(selection);
  const only = entries.length === 1 ? entries[0] : undefined;
  const oldName = only && nameOf(only.key).replace(/\/$/, "");

  /** @param {Transfer} transfer @param {Step[] | null} chosen The steps to run, or null for all.
   * @param {Outcome} before The outcome of the other steps.
   */
  const proceed = (transfer, chosen, before) =>
    start(async (stop) => {
      setProgress(null);
      const steps = chosen ?? (await plan(transfer, stop));
      const record = (/** @type {number} */ remaining) => {
        // A single object cannot be left split.
        if (remaining > 0 && (entries.length > 1 || !only?.item)) remember(transfer, remaining);
        else forget(transfer);
      };
      const report = (/** @type {number} */ finished, /** @type {number} */ done) => {
        setProgress({ finished, of: steps.length });
        record(remainingOf(before) + steps.length - done);
      };
      report(0, 0);
      const { done, conflicts, failures, untried } = await run(transfer, steps, report, stop);
      const outcome = {
        done: before.done + done,
        conflicts: [...before.conflicts, ...conflicts],
        failures: [...before.failures, ...failures],
        untried: [...before.untried, ...untried],
      };
      record(remainingOf(outcome));
      await onDone();
      if (!remainingOf(outcome)) return onClose();
      // A failure only makes the warning stricter.
      const state = outcome.conflicts.length ? await visibleVersioning(transfer.toBucket).catch(() => null) : null;
      setResult({ transfer, outcome, versioning: state?.status });
    });
  useEffect(() => {
    if (resumed) void proceed({ ...resumed, isResumed: true }, null, NOTHING);
  }, []);
  const submit = (/** @type {SubmitEvent} */ event) => {
    event.preventDefault();
    const name = String(new FormData(/** @type {HTMLFormElement} */ (event.target)).get("name"));
    // A typed "/photos" means the folder photos/, but the folder that is open may really start with a slash.
    const typed = folder.replace(/^\/+/, "").replace(/[^/]$/, "$&/");
    const destination = folder === prefix ? prefix : typed;
    const target = (/** @type {Entry} */ { key }) => {
      // A text field drops line breaks, which must not rename the object.
      const isRenamed = only && name !== oldName?.replace(/[\r\n]/g, "");
      const last = isRenamed ? name.replace(/\/+$/, "") + (key.endsWith("/") ? "/" : "") : nameOf(key);
      return (action === "Rename" ? parentOf(key) : destination) + last;
    };
    const targets = entries.map((entry) => ({ ...entry, to: target(entry) }));
    void proceed({ action, bucket, toBucket, entries: targets }, null, NOTHING);
  };

  const subject = only ? html`<${Name} text=${only.key} />` : some(entries.length, "item");
  const form = html`<fieldset disabled=${isBusy}>
    ${action !== "Rename" && html`<${Destination} ...${{ writable, toBucket, setToBucket, folder, setFolder }} />`}
    ${only && html`<label>Name <input name="name" required pattern="[^\\/].*" spellcheck="false" autofocus=${action === "Rename"} defaultValue=${oldName} /></label>`}
    <p class="hint">
      ${entries.some(({ item }) => !item) && `A folder is ${PAST_TENSE[action]} with all its objects. `}
      You are asked before any object is replaced.
      ${isVersioned && action !== "Copy" && " Earlier versions stay under the old name."}
    </p>
  </fieldset>`;
  const choices = (/** @type {NonNullable<typeof result>} */ { transfer, outcome }) => {
    const { conflicts } = outcome;
    const others = itemsOf(outcome);
    const skip = () => {
      forget(transfer);
      onClose();
    };
    const resume = () => proceed(transfer, others, { ...outcome, failures: [], untried: [] });
    const replace = () => proceed(transfer, conflicts, { ...outcome, conflicts: [] });
    return html`
      <button type="button" onClick=${stopOr(others.length ? onClose : skip)}>${isBusy ? "Stop" : others.length ? "Close" : "Skip"}</button>
      ${conflicts.length > 0 && html`<${ConfirmButton} about=${outcome} disabled=${isBusy} onClick=${replace}>Replace ${some(conflicts.length, "object")}<//>`}
      ${others.length > 0 && html`<button type="button" class="primary" disabled=${isBusy} onClick=${resume}>Continue</button>`}
    `;
  };
  return html`<${Dialog} title=${html`${action} ${subject}`} onClose=${stopOr(onClose)}>
    <form onSubmit=${submit}>
      ${result ? html`<${Result} ...${result} />` : !resumed && form}
      ${
        isBusy &&
        html`<p role="status">${progress ? `${count(progress.finished)} of ${some(progress.of, "object")}` : "Listing objects…"}</p>
          ${progress && html`<progress aria-label=${action} max=${progress.of} value=${progress.finished}></progress>`}`
      }
      <${Problem} error=${error} />
      <footer>
        ${result ? choices(result) : html`<button type="button" onClick=${stopOr(onClose)}>${isBusy ? "Stop" : "Cancel"}</button>`}
        ${!result && !resumed && html`<button class="primary" disabled=${isBusy}>${action}</button>`}
      </footer>
    </form>
  <//>`;
}

/** The transfers from a bucket that were interrupted. @param {{ bucket: string, onContinue: (props: object) => void }} props */
export function UnfinishedTransfers({ bucket, onContinue }) {
  const [, redraw] = useState({});
  return remembered(bucket).map(({ transfer, remaining }) => {
    const { action, toBucket, entries } = transfer;
    const dismiss = () => {
      forget(transfer);
      redraw({});
    };
    return html`<div class="notice warning" role="group" aria-label="Unfinished work">
      This ${action.toLowerCase()} is unfinished, with up to ${some(remaining, "object")} not yet ${PAST_TENSE[action]}:
      <${Names} names=${entries.map(({ key, to }) => `${bucket}/${key} → ${toBucket}/${to}`)} />
      <p class="row">
        <button type="button" onClick=${() => onContinue({ action, entries, resumed: transfer })}>Continue</button>
        <button type="button" class="quiet" onClick=${dismiss}>Dismiss</button>
      </p>
    </div>`;
  });
}

/** @param {{ writable: string[], toBucket: string, setToBucket: (name: string) => void, folder: string,
 *   setFolder: (folder: string) => void }} props
 */
function Destination({ writable, toBucket, setToBucket, folder, setFolder }) {
  const parent = folder.slice(0, folder.lastIndexOf("/") + 1);
  // The suggestions are optional, so an error is not shown.
  const { value: page } = useLoad(() => list(toBucket, parent, null), [toBucket, parent]);
  return html`
    <label>
      Destination bucket
      <select value=${toBucket} onChange=${(/** @type {any} */ { target }) => setToBucket(target.value)}>
        ${writable.map((name) => html`<option key=${name}>${name}</option>`)}
      </select>
    </label>
    <label>
      Destination folder
      <input list="folders" autofocus placeholder="top level" spellcheck="false" value=${folder} onInput=${(/** @type {any} */ { target }) => setFolder(target.value)} />
    </label>
    <datalist id="folders">${page?.folders.map((name) => html`<option key=${name} value=${name} />`)}</datalist>
  `;
}

/** @param {{ transfer: Transfer, outcome: Outcome, versioning?: string }} props `versioning` is that of the destination. */
function Result({ transfer: { action, toBucket }, outcome, versioning }) {
  const { done, conflicts } = outcome;
  const verb = PAST_TENSE[action];
  return html`
    <p>${count(done)} of ${some(done + remainingOf(outcome), "object")} ${verb}.</p>
    <${Remaining} remainder=${outcome} verb=${verb} nameOf=${(/** @type {Step} */ { from }) => from} />
    ${
      conflicts.length > 0 &&
      html`<p class="notice warning" role="alert">The destination already has ${some(conflicts.length, "object")} with the same key:</p>
        <${Names} names=${conflicts.map(({ to, isSameContent }) => `${toBucket}/${to}${isSameContent ? " (same content)" : ""}`)} />
        ${conflicts.some(({ hasChanged }) => hasChanged) && html`<p><strong>The destination has changed since you were asked, so it was not replaced.</strong></p>`}
        <p>Replacing an object also replaces its encryption, tags, metadata, annotations and ACL.</p>
        <${Recovery} status=${versioning} />`
    }
  `;
}
