// Automatic re-replication: its settings, and the countdown or the blocking guard of each pending change.

import { Form } from "../form.js";
import { called } from "../health.js";
import { admin } from "../session.js";
import { duration } from "../text.js";
import { FormDialog, html, Name, useDialog } from "../ui.js";

/**
 * @typedef {import("../form.js").Draft} Draft
 * @typedef {import("../health.js").Status} Status
 * @typedef {{ id: string, change: "leave-out" | "readmit", seconds_left: number,
 *   blocked: { guard: string, reason: string } | null }} Pending
 * @typedef {{ after_s: number | null, hold_left_s: number | null, warning: string | null, pending: Pending[] }} Report
 */

const HOUR_S = 3600;
const YEAR_HOURS = 365 * 24;
const CHANGES = { "leave-out": "left out", readmit: "readmitted" };

/** @param {{ status: Status | null, reload: () => Promise<void> }} props */
export function Healing({ status, reload }) {
  const { dialog, open, close } = useDialog();
  if (!status?.healing) return null;
  const { after_s: after, hold_left_s: hold, warning } = status.healing;
  const change = async (/** @type {string} */ path, /** @type {object} */ body) => {
    await admin("POST", path, body);
    await reload();
  };
  return html`<section class="card">
    <h2>Automatic re-replication</h2>
    <p>${after === null ? "Off." : `On for nodes that are offline for ${duration(after)}.`}</p>
    ${hold !== null && html`<p>Suspended for another ${duration(hold)}.</p>`}
    ${warning && html`<p class="notice warning">Note: ${warning}.</p>`}
    <${PendingChanges} status=${status} />
    <button type="button" onClick=${() => open({ period: true })}>Set period…</button>${" "}
    ${after !== null && html`<button type="button" onClick=${() => open({ hold: true })}>Hold…</button>`}
    ${dialog.period && html`<${PeriodDialog} isOff=${after === null} change=${change} onClose=${close} />`}
    ${dialog.hold && html`<${HoldDialog} change=${change} onClose=${close} />`}
  </section>`;
}

/** @param {{ status: Status }} props */
function PendingChanges({ status }) {
  return (status.healing?.pending ?? []).map(({ id, change, seconds_left: left, blocked }) => {
    const node = status.nodes.find((node) => node.id === id);
    const outcome = blocked
      ? `cannot be ${CHANGES[change]} (${blocked.guard} guard): ${blocked.reason}`
      : left === 0
        ? `is about to be ${CHANGES[change]}`
        : `will be ${CHANGES[change]} in ${duration(left)}`;
    return html`<p key=${id} class=${blocked ? "notice warning" : "notice"}>
      <${Name} text=${called(node, id)} /> ${outcome}.
    </p>`;
  });
}

/** @typedef {{ change: (path: string, body: object) => Promise<void>, onClose: () => void }} DialogProps */

/** @param {unknown} hours */
const secondsIn = (hours) => Math.round(Number(hours) * HOUR_S);

/** @param {{ label: string, hint: string }} props And the attributes of the field. */
const Hours = ({ label, hint, ...input }) => html`
  <label>${label} <input ...${input} type="number" min="0" max=${YEAR_HOURS} step="any" required autofocus /></label>
  <p class="hint">${hint}</p>
`;

/** @param {DialogProps & { isOff: boolean }} props */
const PeriodDialog = ({ isOff, change, onClose }) => html`<${Form}
  title="Automatic re-replication"
  button=${isOff ? "Turn on" : "Save"}
  isNew=${isOff}
  read=${async () => (await admin("GET", "/v1/status")).healing?.after_s ?? 0}
  fields=${(/** @type {number} */ seconds) => ({ hours: `${seconds / HOUR_S || 24}` })}
  build=${(/** @type {Draft} */ { values }) => ({ after_s: secondsIn(values.hours) || null })}
  save=${(/** @type {object} */ request) => change("/v1/layout/healing", request)}
  onClose=${onClose}
>
  ${(/** @type {Draft} */ { field }) => html`<${Hours} ...${field("hours")} label="Hours offline" hint="The data of a node that is offline for this time is copied to the other nodes. 0 turns this off." />`}
<//>`;

/** @param {DialogProps} props */
const HoldDialog = ({ change, onClose }) => html`<${FormDialog}
  title="Hold automatic re-replication"
  button="Save"
  save=${(/** @type {FormData} */ form) => change("/v1/layout/hold", { duration_s: secondsIn(form.get("hours")) })}
  onClose=${onClose}
>
  <${Hours} name="hours" defaultValue="72" label="Hours from now" hint="No node is left out or readmitted automatically during the hold. 0 ends it." />
<//>`;
