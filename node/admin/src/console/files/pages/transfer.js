// The dialog that renames, moves or copies objects and folders.

import { Recovery, requireShown } from "../confirm.js";
import { parsePath } from "../input.js";
import { list } from "../s3.js";
import { withWholeFolders } from "../selection.js";
import { count, some } from "../text.js";
import { plan, run } from "../transfer.js";
import { ConfirmButton, Dialog, html, Name, Names, Problem, useLoad } from "../ui.js";
import { forget, itemsOf, Remaining, remember, useTask } from "../unfinished.js";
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

/** @param {Transfer} transfer @returns {import("../unfinished.js").Job} */
function jobOf(transfer) {
  const { action, bucket, toBucket, entries } = transfer;
  return {
    place: bucket,
    noun: action.toLowerCase(),
    verb: PAST_TENSE[action],
    names: entries.map(({ key, to }) => `${bucket}/${key} → ${toBucket}/${to}`),
    dialog: { transfer: { action, entries, resumed: transfer } },
  };
}

/** The versioning state of the destination. A failure only makes the warning stricter. @param {Transfer} transfer */
const versioningOf = async ({ toBucket }) => (await visibleVersioning(toBucket).catch(() => null))?.status;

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
  const [newer, setNewer] = useState(/** @type {string[]} */ ([]));
  const { isBusy, error, start, stopOr } = useTask();
  const entries = withWholeFolders(selection);
  const only = entries.length === 1 ? entries[0] : undefined;
  const oldName = only && nameOf(only.key).replace(/\/$/, "");

  /** @param {Transfer} transfer @param {Step[]} steps @param {Outcome} before The outcome of the other steps.
   * @param {AbortSignal} stop @param {boolean} [omitsObjects]
   */
  const proceed = async (transfer, steps, before, stop, omitsObjects = newer.length > 0) => {
    const job = jobOf(transfer);
    const record = (/** @type {number} */ remaining) => (remaining > 0 ? remember(job, remaining) : forget(job));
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
    if (!remainingOf(outcome) && !omitsObjects) return onClose();
    setResult({ transfer, outcome, versioning: conflicts.length ? await versioningOf(transfer) : result?.versioning });
  };
  /** @param {Transfer} transfer @param {AbortSignal} stop */
  const begin = async (transfer, stop) => {
    setProgress(null);
    const { steps, newer, newestMs } = await plan(transfer, stop);
    if (steps.length === 0 && !resumed) {
      await onDone();
      throw new Error(`Nothing was ${PAST_TENSE[action]}, because the selection no longer has any objects.`);
    }
    setNewer(newer);
    await proceed({ ...transfer, newestMs }, steps, NOTHING, stop, newer.length > 0);
  };
  useEffect(() => {
    if (resumed) void start((stop) => begin({ ...resumed, isResumed: true }, stop));
  }, []);
  /** The entries with their destinations. Only typed text is parsed, because existing names can be anything. @param {string} name */
  const targetsFor = (name) => {
    const kept = folder.startsWith(prefix) ? prefix : "";
    const destination = kept + parsePath(folder.slice(kept.length), "destination folder").replace(/[^/]$/, "$&/");
    // A text field drops line breaks, which must not rename the object.
    const isRenamed = only && name !== oldName?.replace(/[\r\n]/g, "");
    const newName = isRenamed && parsePath(name, "name").replace(/\/$/, "");
    if (newName && name.endsWith("/") && !only?.key.endsWith("/")) {
      throw new Error(`The name “${name}” ends in a slash, as only a folder does. Did you mean “${newName}”?`);
    }
    return entries.map((entry) => {
      const last = newName ? newName + (entry.key.endsWith("/") ? "/" : "") : nameOf(entry.key);
      return { ...entry, to: (action === "Rename" ? parentOf(entry.key) : destination) + last };
    });
  };
  const submit = (/** @type {SubmitEvent} */ event) => {
    event.preventDefault();
    const name = String(new FormData(/** @type {HTMLFormElement} */ (event.target)).get("name"));
    void start((stop) => begin({ action, bucket, toBucket, entries: targetsFor(name) }, stop));
  };

  const subject = only ? html`<${Name} text=${only.key} />` : some(entries.length, "item");
  const form = html`<fieldset disabled=${isBusy}>
    ${action !== "Rename" && html`<${Destination} ...${{ writable, toBucket, setToBucket, folder, setFolder }} />`}
    ${only && html`<label>Name <input name="name" required spellcheck="false" autofocus=${action === "Rename"} defaultValue=${oldName} /></label>`}
    <p class="hint">
      ${entries.some(({ item }) => !item) && `A folder is ${PAST_TENSE[action]} with all its objects. `}
      You are asked before any object is replaced.
      ${action === "Copy" || toBucket !== bucket ? " The ACL, the retention and the legal hold are not kept." : " The retention and the legal hold are not kept."}
      ${isVersioned && action !== "Copy" && " Earlier versions stay under the old name."}
    </p>
  </fieldset>`;
  const choices = (/** @type {NonNullable<typeof result>} */ { transfer, outcome, versioning }) => {
    const { conflicts } = outcome;
    const others = itemsOf(outcome);
    const skip = () => {
      forget(jobOf(transfer));
      onClose();
    };
    const resume = () => start((stop) => proceed(transfer, others, { ...outcome, failures: [], untried: [] }, stop));
    const replace = () =>
      start(async (stop) => {
        const current = await versioningOf(transfer);
        setResult({ transfer, outcome, versioning: current });
        requireShown(versioning, current);
        await proceed(transfer, conflicts, { ...outcome, conflicts: [] }, stop);
      });
    return html`
      <button type="button" onClick=${stopOr(others.length ? onClose : skip)}>${isBusy ? "Stop" : others.length || !conflicts.length ? "Close" : "Skip"}</button>
      ${conflicts.length > 0 && html`<${ConfirmButton} about=${outcome} disabled=${isBusy} onClick=${replace}>Replace ${some(conflicts.length, "object")}<//>`}
      ${others.length > 0 && html`<button type="button" class="primary" disabled=${isBusy} onClick=${resume}>Continue</button>`}
    `;
  };
  return html`<${Dialog} title=${html`${action} ${subject}`} onClose=${stopOr(onClose)}>
    <form onSubmit=${submit}>
      ${result ? html`<${Result} ...${result} />` : !resumed && form}
      ${
        newer.length > 0 &&
        html`<p class="notice warning">${some(newer.length, "object")} written since the start of this ${action.toLowerCase()} ${newer.length > 1 ? "are" : "is"} not included:</p>
          <${Names} names=${newer} />`
      }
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
        <${Names} names=${conflicts.map(({ to, isSameContent, isDeleted }) => `${toBucket}/${to}${isSameContent ? " (same content)" : isDeleted ? " (a version of a deleted object)" : ""}`)} />
        ${conflicts.some(({ hasChanged }) => hasChanged) && html`<p><strong>The destination has changed since you were asked, so it was not replaced.</strong></p>`}
        <p>Replacing an object also replaces its encryption, tags, metadata, annotations and ACL.</p>
        <${Recovery} status=${versioning} />`
    }
  `;
}
