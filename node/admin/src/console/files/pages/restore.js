// Restores a folder to a point in time: first a preview, then the changes.

import { requireShown } from "../confirm.js";
import { admin, now } from "../session.js";
import { bytes, count, exactDate, localInput, sentence, some, versionDate } from "../text.js";
import { Checkbox, ConfirmButton, Dialog, html, Name, Problem } from "../ui.js";
import { forget, remember, useTask } from "../unfinished.js";
import { useState } from "../vendor/hooks.mjs";
import { loadBucket } from "./buckets.js";

/**
 * @typedef {{ objects: number, bytes: number, sample: string[] }} Group
 * @typedef {{ key: string, message: string }} Failure
 * @typedef {{ rule: string, objects: number, first_ms: number }} Expiry
 * @typedef {{ key: string, modified_ms: number }} Write
 * @typedef {{ groups: Record<string, Group>, expiring: Expiry[], ambiguous: Write[], failed: number, failures: Failure[], cursor: string | null, isComplete: boolean }} Report
 *   The sum of the pages so far. `failures` has only the first few.
 */

const HOUR_MS = 3600 * 1000;
const EXAMPLES_MAX = 3;
const FAILURES_MAX = 10;
const WRITES_MAX = 10;
const GROUPS = [
  { name: "roll_back", title: "Rolled back to an earlier version", isChange: true },
  { name: "undelete", title: "Undeleted", isChange: true },
  { name: "hide", title: "Deleted, because they did not exist then", isChange: true },
  { name: "keep", title: "Kept, although they did not exist then", isChange: false },
  { name: "no_history", title: "Left alone, because they have no history for that time", isChange: false },
  { name: "unchanged", title: "Unchanged", isChange: false },
];

/** @type {Group} */
const EMPTY_GROUP = { objects: 0, bytes: 0, sample: [] };
/** @type {Report} */
const EMPTY = { groups: {}, expiring: [], ambiguous: [], failed: 0, failures: [], cursor: null, isComplete: false };

/** Adds a response of the admin API to a report. @param {Report} report @param {any} page @returns {Report} */
function add(report, page) {
  const sum = (next = EMPTY_GROUP, before = EMPTY_GROUP) => ({
    objects: before.objects + next.objects,
    bytes: before.bytes + next.bytes,
    sample: [...before.sample, ...next.sample].slice(0, EXAMPLES_MAX),
  });
  const expiring = new Map(report.expiring.map((expiry) => [expiry.rule, expiry]));
  for (const { rule, objects, first_ms } of page.expiring) {
    const before = expiring.get(rule) ?? { objects: 0, first_ms };
    expiring.set(rule, { rule, objects: before.objects + objects, first_ms: Math.min(before.first_ms, first_ms) });
  }
  const writes = [...report.ambiguous, ...page.ambiguous].sort((a, b) => a.modified_ms - b.modified_ms);
  return {
    ambiguous: writes.filter((_, index) => index < WRITES_MAX - 1 || index === writes.length - 1),
    expiring: [...expiring.values()],
    groups: Object.fromEntries(GROUPS.map(({ name }) => [name, sum(page[name], report.groups[name])])),
    failed: report.failed + page.failures.length,
    failures: [...report.failures, ...page.failures].slice(0, FAILURES_MAX),
    cursor: page.cursor,
    isComplete: !page.cursor,
  };
}

/** @param {Report} report @param {typeof GROUPS} groups */
const objectsIn = (report, groups) => groups.reduce((sum, { name }) => sum + (report.groups[name]?.objects ?? 0), 0);
const changesOf = (/** @type {Report} */ report) =>
  objectsIn(
    report,
    GROUPS.filter(({ isChange }) => isChange),
  );
const checkedOf = (/** @type {Report} */ report) => objectsIn(report, GROUPS) + report.failed;

/** The changes that a preview promises. @param {Report | null} report */
const effectOf = (report) => GROUPS.filter(({ isChange }) => isChange).map(({ name }) => report?.groups[name]);

/** `chosen` has the choices of an unfinished restore.
 * @param {{ bucket: string, prefix: string, chosen?: { time: string, keepsNewer: boolean }, onChanged: () => Promise<void>,
 *   onClose: () => void }} props
 */
export function RestoreFolderDialog({ bucket, prefix, chosen, onChanged, onClose }) {
  const [time, setTime] = useState(() => chosen?.time ?? localInput(now() - HOUR_MS));
  const [keepsNewer, setKeepsNewer] = useState(chosen?.keepsNewer ?? false);
  const [preview, setPreview] = useState(/** @type {Report | null} */ (null));
  const [result, setResult] = useState(/** @type {Report | null} */ (null));
  const { isBusy, error, start, stopOr } = useTask();
  const toMs = new Date(time).getTime();

  const run = async (
    /** @type {boolean} */ isDryRun,
    /** @type {Report} */ report,
    /** @type {AbortSignal} */ stop,
  ) => {
    const show = isDryRun ? setPreview : setResult;
    const request = { prefix, to_ms: toMs, dry_run: isDryRun, keep_newer: keepsNewer };
    if ((await loadBucket(bucket)).versioning !== "enabled") {
      throw new Error(
        "Versioning is suspended, so a restore would replace objects permanently. Enable it in the Settings tab first.",
      );
    }
    show(report);
    while (!report.isComplete && !stop.aborted) {
      const body = { ...request, cursor: report.cursor };
      report = add(report, await admin("POST", `/v1/buckets/${bucket}/restore`, body, { isRead: isDryRun }));
      show(report);
    }
    return report;
  };
  const submit = (/** @type {SubmitEvent} */ event) => {
    event.preventDefault();
    if (!result) void start((stop) => run(true, EMPTY, stop));
  };
  const restore = () =>
    start(async (stop) => {
      // Once the restore has started, the node leaves later writes alone.
      if (!result?.cursor) {
        setResult(null);
        const current = await run(true, EMPTY, stop);
        stop.throwIfAborted();
        requireShown(effectOf(preview), effectOf(current));
      }
      const dialog = { restore: { prefix, chosen: { time, keepsNewer } } };
      const job = { place: bucket, noun: "restore", verb: "restored", names: [`${bucket}/${prefix}`], dialog };
      remember(job);
      try {
        const { isComplete, failed } = await run(false, result?.cursor ? result : EMPTY, stop);
        if (isComplete && !failed) forget(job);
      } finally {
        await onChanged();
      }
    });
  /** A preview is valid only for the choices that it was made with. @template T @param {(value: T) => void} set */
  const choose = (set) => (/** @type {T} */ value) => {
    set(value);
    setPreview(null);
  };
  const isFixed = isBusy || result !== null;
  const ambiguous = preview?.ambiguous ?? [];
  const chooseExact = (/** @type {number} */ ms) =>
    choose(setTime)(`${localInput(ms)}.${String(ms % 1000).padStart(3, "0")}`);
  const changes = preview?.isComplete && !ambiguous.length ? changesOf(preview) : 0;
  const shown = result ?? preview;
  return html`<${Dialog} title="Restore folder to a point in time" isWide=${true} onClose=${stopOr(onClose)}>
    <form onSubmit=${submit}>
      <p>
        Restores ${prefix ? html`<strong><${Name} text=${prefix} /></strong> and its subfolders` : html`<strong>the whole bucket</strong>`}.
        A restore only adds versions and delete markers, so another restore can undo it.
      </p>
      <label>
        Point in time (local time)
        <input
          type="datetime-local"
          step="0.001"
          required
          autofocus
          min="1970-01-02T00:00"
          disabled=${isFixed}
          value=${time}
          onInput=${(/** @type {any} */ { target }) => choose(setTime)(target.value)}
        />
      </label>
      <${Checkbox} label="Keep objects that did not exist at that time" checked=${keepsNewer} disabled=${isFixed} onChange=${choose(setKeepsNewer)} />
      <p role="status"><strong>${status(preview, result, isBusy, toMs)}</strong></p>
      ${preview && result && !result.isComplete && html`<progress aria-label="Objects checked" max=${checkedOf(preview)} value=${checkedOf(result)}></progress>`}
      ${!isBusy && ambiguous.length > 0 && html`<${Ambiguity} writes=${ambiguous} toMs=${toMs} onChoose=${chooseExact} />`}
      ${shown && !ambiguous.length && html`<${Summary} report=${shown} />`}
      <${Problem} error=${error} />
      <footer>
        <button type="button" onClick=${stopOr(onClose)}>${isBusy ? "Stop" : result ? "Close" : "Cancel"}</button>
        ${!result && html`<button class=${changes ? "" : "primary"} disabled=${isBusy}>Preview</button>`}
        ${
          changes > 0 &&
          !result?.isComplete &&
          html`<${ConfirmButton} disabled=${isBusy} onClick=${restore}>
            ${result ? "Resume" : `Apply ${some(changes, "change")}`}
          <//>`
        }
      </footer>
    </form>
  <//>`;
}

/** @param {Report | null} preview @param {Report | null} result @param {boolean} isBusy @param {number} toMs */
function status(preview, result, isBusy, toMs) {
  if (result) {
    const changed = `${some(changesOf(result), "object")} changed`;
    const planned = some(changesOf(preview ?? EMPTY), "planned change");
    if (!result.isComplete)
      return isBusy ? `Restoring: ${changed}…` : `The restore is incomplete: ${changed}, of ${planned}.`;
    return result.failed ? `Finished with errors: ${changed}.` : `Restored to ${versionDate(toMs)}: ${changed}.`;
  }
  if (!preview) return "";
  if (preview.isComplete) {
    return changesOf(preview) || preview.failed || preview.ambiguous.length
      ? "Preview. Nothing has been changed yet."
      : "There is nothing to restore.";
  }
  return isBusy ? `Preview: ${some(checkedOf(preview), "object")} checked…` : "The preview is incomplete.";
}

/** @param {{ writes: Write[], toMs: number, onChoose: (ms: number) => void }} props */
function Ambiguity({ writes, toMs, onChoose }) {
  const choice = (/** @type {number} */ ms) =>
    html`<button type="button" onClick=${() => onChoose(ms)}>${versionDate(ms)}</button>`;
  return html`<div class="problem" role="alert">
    This time is ambiguous, because objects were written during that second. Choose the last write to keep:
    <ul class="names">
      <li>${choice(toMs - 1)} No write from that second</li>
      ${writes.map(({ key, modified_ms }) => html`<li>${choice(modified_ms)} <${Name} text=${key} /></li>`)}
    </ul>
  </div>`;
}

/** @param {{ report: Report }} props */
function Summary({ report }) {
  const rows = GROUPS.flatMap(({ name, title }) => {
    const group = report.groups[name];
    if (!group?.objects) return [];
    const examples = group.sample.map((key, index) => [index > 0 && ", ", html`<${Name} text=${key} />`]);
    return html`<tr key=${name}>
      <th scope="row">
        ${title}
        ${name !== "unchanged" && name !== "keep" && html`<div class="hint">${examples}${group.objects > group.sample.length && ", …"}</div>`}
      </th>
      <td class="number">${count(group.objects)}</td>
      <td class="number">${bytes(group.bytes)}</td>
    </tr>`;
  });
  return html`
    ${
      rows.length > 0 &&
      html`<table class="small effects">
        <thead><tr><th>Effect</th><th class="number">Objects</th><th class="number">Size</th></tr></thead>
        <tbody>${rows}</tbody>
      </table>`
    }
    ${
      Boolean(report.groups.no_history?.objects) &&
      html`<p class="notice warning">
        No history exists for objects that have only later versions, one of them written while versioning was not enabled.
        They may have existed with other content, so the restore does not change them.
      </p>`
    }
    ${report.expiring.map(
      ({ rule, objects, first_ms }) =>
        html`<p key=${rule} class="notice warning" role="alert">
          The lifecycle rule <strong><${Name} text=${rule} /></strong> will expire ${some(objects, "object")} after the
          restore, starting at ${exactDate(first_ms)}. A restore does not roll back lifecycle rules, so review them in the
          bucket's settings.
        </p>`,
    )}
    ${
      report.failed > 0 &&
      html`<div class="problem" role="alert">
        ${some(report.failed, "object")} could not be restored:
        <ul class="names">
          ${report.failures.map(({ key, message }) => html`<li><${Name} text=${key} />: ${sentence(message)}</li>`)}
        </ul>
      </div>`
    }
  `;
}
