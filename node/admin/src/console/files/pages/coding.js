// Erasure coding and the witness: the setting of a bucket, and their part of the layout.

import { Form } from "../form.js";
import { admin, inquire } from "../session.js";
import { bytes, sentence } from "../text.js";
import { FormDialog, html, Problem, SettingCard, useAction, useDialog } from "../ui.js";

/**
 * @typedef {import("../form.js").Draft} Draft
 * @typedef {{ erasure_code: string | null, usable_bytes: number | null, witness: string | null, notes: string[] }} Coding
 * @typedef {{ erasure_code: string | null, allow_zone_loss: boolean, witnesses: Record<string, boolean> }} StagedShares
 */

const CODES = {
  none: "None: full copies",
  "2+1": "2+1: 3 nodes, 1.5 times the size, survives 1 loss",
  "2+2": "2+2: 4 nodes, 2 times the size, survives 2 losses",
  "3+2": "3+2: 5 nodes, 1.7 times the size, survives 2 losses",
  "4+2": "4+2: 6 nodes, 1.5 times the size, survives 2 losses",
};

/** @param {{ bucket: import("./buckets.js").BucketDetails, canEdit: boolean, reload: () => Promise<void> }} props */
export function Redundancy({ bucket, canEdit, reload }) {
  const { isBusy, error, act } = useAction();
  const { dialog, open, close } = useDialog();
  const [isCoded, code] = [bucket.redundancy === "coded", bucket.erasure_code];
  const [path, request] = [`/v1/buckets/${bucket.name}/redundancy`, { redundancy: isCoded ? "copies" : "coded" }];
  const action = isCoded ? "Use full copies" : "Use erasure coding";
  const preview = () => act(async () => open(await inquire(`${path}/preview`, request)));
  const save = async () => {
    await admin("POST", path, request);
    await reload();
  };
  return html`<${SettingCard} title="Redundancy" isInUse=${isCoded} error=${error}>
    <p class="figure">${isCoded && code ? `Coded ${code}` : "Full copies"}</p>
    <p class="hint">
      Erasure coding uses less space than full copies, but survives fewer failures.
      ${!code && (isCoded ? " It will apply once the cluster has an erasure code." : " The cluster has no erasure code.")}
      ${!canEdit && " Operators choose this setting."}
    </p>
    <${Problem} error=${error} />
    ${canEdit && (isCoded || code) && html`<button type="button" disabled=${isBusy} onClick=${preview}>${action}…</button>`}
    ${
      dialog.effects &&
      html`<${FormDialog} title="${action}?" button="Convert" save=${save} onClose=${close}>
        <ul>${dialog.effects.map((/** @type {string} */ effect) => html`<li>${effect}</li>`)}</ul>
        <p class="hint">The bucket stays available. The overview shows the progress of the conversion.</p>
      <//>`
    }
  <//>`;
}

/** The entries for a layout's list of facts. @param {{ coding: Coding, name: (id: string) => string }} props */
export const CodingFacts = ({ coding, name }) => html`
  ${coding.erasure_code && html`<dt>Erasure code</dt><dd>${coding.erasure_code}, for up to ${bytes(coding.usable_bytes ?? 0)} in coded buckets</dd>`}
  ${coding.witness && html`<dt>Witness</dt><dd>${name(coding.witness)}</dd>`}
`;

/** @param {{ coding: Coding }} props */
export const CodingNotes = ({ coding }) => coding.notes.map((note) => html`<p class="hint">${sentence(note)}</p>`);

/** @param {StagedShares} shares @param {(id: string) => string} name */
export const describeStagedShares = (shares, name) => [
  shares.erasure_code && `Erasure code: ${shares.erasure_code}`,
  shares.allow_zone_loss && "Allow the loss of one zone to destroy coded data",
  ...Object.entries(shares.witnesses).map(([id, isWitness]) => `${name(id)} is ${isWitness ? "the" : "not a"} witness`),
];

/** The code, including a staged change. @param {import("./cluster.js").Layout} layout */
const codeOf = ({ staged: { shares }, coding }) => ({
  erasure_code: shares.erasure_code ?? coding.erasure_code ?? "none",
  allow_zone_loss: shares.allow_zone_loss,
});

/** @param {{ stage: import("./cluster.js").Stage, onClose: () => void }} props */
export function CodeDialog({ stage, onClose }) {
  const content = (/** @type {Draft} */ { field, checkbox }) => html`
    <label>
      Code
      <select ...${field("erasure_code")} autofocus>
        ${Object.entries(CODES).map(([code, text]) => html`<option value=${code}>${text}</option>`)}
      </select>
    </label>
    <p class="hint">
      The code applies only to buckets in whose settings you enable it. Its number of nodes becomes the replication factor of all other data. Use 2+1 only for data that also exists elsewhere.
    </p>
    <label><input ...${checkbox("allow_zone_loss")} /> Accept that the loss of one zone can destroy coded data</label>
  `;
  return html`<${Form}
    title="Erasure code"
    button="Stage"
    read=${() => admin("GET", "/v1/layout").then(codeOf)}
    fields=${(/** @type {object} */ code) => code}
    build=${(/** @type {Draft} */ { values }) => ({ change: "shares", ...values })}
    save=${stage}
    onClose=${onClose}
  >${content}<//>`;
}
