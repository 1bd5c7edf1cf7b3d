// The locked versions that a permanent deletion would meet.

import { count, exactDate, some } from "../text.js";
import { html, Problem, useLoad, useUnmountSignal } from "../ui.js";
import { runEach } from "../unfinished.js";
import { useState } from "../vendor/hooks.mjs";
import { versionPages } from "../versions.js";
import { loadLock } from "./lock.js";

/**
 * @typedef {{ versions: number, untilMs: number }} Retained
 * @typedef {{ checked: number, unknown: number, held: number, retained: Record<string, Retained> }} Locks `retained` is by mode.
 */

/** @type {Record<string, string>} */
const MODES = { COMPLIANCE: "compliance mode", GOVERNANCE: "governance mode" };

/** Listings do not show locks, so each version is requested, and the numbers grow while the dialog is open.
 * @param {{ bucket: string, keys: string[], folders: string[] }} props
 */
export function LockedVersions({ bucket, keys, folders }) {
  const closed = useUnmountSignal();
  const [locks, setLocks] = useState(/** @type {Locks} */ ({ checked: 0, unknown: 0, held: 0, retained: {} }));
  const { value: isComplete, error } = useLoad(async () => {
    const sum = structuredClone(locks);
    const add = async (/** @type {import("../versions.js").Version} */ version) => {
      const { retention, isHeld } = await loadLock(bucket, version);
      sum.checked++;
      if (isHeld) sum.held++;
      if (!retention) return;
      const { versions = 0, untilMs = 0 } = sum.retained[retention.mode] ?? {};
      sum.retained[retention.mode] = { versions: versions + 1, untilMs: Math.max(untilMs, retention.until.getTime()) };
    };
    for (const target of [...keys.map((key) => ({ key })), ...folders.map((prefix) => ({ prefix }))]) {
      for await (const versions of versionPages(bucket, target)) {
        const objects = versions.filter(({ isDeleted }) => !isDeleted);
        const { failures } = await runEach(objects, add, () => setLocks({ ...sum }), closed);
        sum.unknown += failures.length;
        closed.throwIfAborted();
      }
    }
    setLocks({ ...sum });
    return true;
  }, []);
  const lines = [
    ...Object.entries(locks.retained).map(
      ([mode, { versions, untilMs }]) =>
        `${some(versions, "version")} in ${MODES[mode]}, ${versions > 1 ? "the last " : ""}until ${exactDate(untilMs)}`,
    ),
    locks.held > 0 && `${some(locks.held, "version")} under a legal hold, which has no end date`,
    locks.unknown > 0 && `${some(locks.unknown, "version")} whose lock could not be read`,
  ].filter(Boolean);
  return html`
    ${
      lines.length > 0 &&
      html`<div class="notice warning">
        Locked versions are not deleted, unless their only lock is a governance retention that you bypass:
        <ul class="names">${lines.map((line) => html`<li>${line}</li>`)}</ul>
      </div>`
    }
    ${!isComplete && !error && html`<p class="hint">Looking for locked versions: ${count(locks.checked)} checked…</p>`}
    ${isComplete && !lines.length && html`<p class="hint">No version is locked.</p>`}
    <${Problem} error=${error} />
  `;
}
