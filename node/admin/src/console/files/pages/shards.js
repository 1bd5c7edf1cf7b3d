// The shards of a bucket, and the move in progress.

import { called, POLL_SECONDS } from "../health.js";
import { admin } from "../session.js";
import { bytes, count, date, shortId } from "../text.js";
import { FormDialog, html, Live, Meter, Name, useDialog, useLoad } from "../ui.js";

/**
 * @typedef {{ id: string, first_key: string, partition: number, nodes: string[], objects: number | null,
 *   row_bytes: number | null }} Shard
 * @typedef {{ stage: keyof typeof STAGES, first_key: string, end_key: string | null, destination: string,
 *   destination_nodes: string[], is_merge: boolean, lacks_quorum: boolean, started_ms: number, estimated_bytes: number,
 *   copied_bytes: number | null }} Move
 * @typedef {(ids: string[]) => string} NameNodes
 */

const STAGES = {
  copying: "The rows are being copied.",
  joint: "Both shards serve the range while the latest changes are copied.",
  moved: "The destination serves the range, and the source is removing its rows.",
  abandoned: "The range stays in its shard, because the new shard's nodes are full or unreachable.",
};

/** @param {import("./bucket.js").BucketProps} props */
export function Shards({ bucket, status }) {
  const { dialog, open, close } = useDialog();
  const path = `/v1/buckets/${bucket}/shards`;
  const report = useLoad(() => admin("GET", path), [bucket], POLL_SECONDS);
  /** @type {Shard[]} */
  const shards = report.value?.shards ?? [];
  /** @type {Move | undefined} */
  const move = report.value?.move;
  const known = new Map(status.value?.nodes.map((node) => [node.id, called(node)]));
  /** @type {NameNodes} */
  const names = (ids) => ids.map((id) => known.get(id) ?? shortId(id)).join(", ");
  const split = async (/** @type {FormData} */ form) => {
    await admin("POST", `${path}/split`, { at: String(form.get("at")) || null });
    await report.reload();
  };
  return html`
    <div class="bar">
      <p class="hint push">Each shard stores the metadata and small objects of a range of keys. Large buckets are split automatically.</p>
      <button type="button" disabled=${!report.value || Boolean(move)} onClick=${() => open({ split: true })}>Split…</button>
    </div>
    <${Live} sources=${[report]}>
      ${move && html`<${MoveProgress} move=${move} names=${names} />`}
      ${shards.length > 0 && html`<${ShardTable} shards=${shards} names=${names} />`}
    <//>
    ${
      dialog.split &&
      html`<${FormDialog} title="Split a shard" button="Split" save=${split} onClose=${close}>
        <label>First key of the new shard <input name="at" autocomplete="off" /></label>
        <p class="hint">
          Leave the key empty to split the largest shard in the middle; finding the middle can take minutes. The bucket
          stays available.
        </p>
      <//>`
    }
  `;
}

/** @param {{ shards: Shard[], names: NameNodes }} props */
function ShardTable({ shards, names }) {
  const row = (/** @type {Shard} */ shard) => html`<tr key=${shard.id}>
    <th scope="row">${shard.first_key ? html`<${Name} text=${shard.first_key} />` : html`<span class="hint">start of the bucket</span>`}</th>
    <td data-label="Shard"><code>${shortId(shard.id)}</code></td>
    <td data-label="Partition" class="number">${shard.partition}</td>
    <td data-label="Nodes">${names(shard.nodes)}</td>
    <td data-label="Objects and versions" class="number">${shard.objects === null ? "unknown" : count(shard.objects)}</td>
    <td data-label="Row size" class="number">${shard.row_bytes === null ? "unknown" : bytes(shard.row_bytes)}</td>
  </tr>`;
  return html`<div class="scroll"><table>
    <thead>
      <tr>
        <th>First key</th><th>Shard</th><th class="number">Partition</th><th>Nodes</th>
        <th class="number">Objects and versions</th><th class="number">Row size</th>
      </tr>
    </thead>
    <tbody>${shards.map(row)}</tbody>
  </table></div>`;
}

/** @param {{ move: Move, names: NameNodes }} props */
function MoveProgress({ move, names }) {
  const { stage, first_key, end_key, copied_bytes, estimated_bytes } = move;
  return html`<section class="card">
    <h2>${move.is_merge ? "Merge" : "Move"} in progress <span class="tag ${stage === "abandoned" ? "warning" : ""}">${stage}</span></h2>
    <p class="hint">${STAGES[stage]}</p>
    ${move.lacks_quorum && html`<p class="notice warning">The move is blocked, because too few replicas are reachable.</p>`}
    ${stage === "copying" && copied_bytes !== null && html`<${Meter} label="Rows copied" used=${copied_bytes} of=${estimated_bytes} isGood=${true} />`}
    <dl class="facts">
      <dt>From key</dt><dd>${first_key ? html`<${Name} text=${first_key} />` : "start of the bucket"}</dd>
      <dt>Below key</dt><dd>${end_key === null ? "end of the bucket" : html`<${Name} text=${end_key} />`}</dd>
      <dt>Destination</dt><dd><code>${shortId(move.destination)}</code> on ${names(move.destination_nodes)}</dd>
      <dt>Size</dt><dd>${copied_bytes !== null && `${bytes(copied_bytes)} copied of `}an estimated ${bytes(estimated_bytes)}</dd>
      <dt>Started</dt><dd>${date(move.started_ms)}</dd>
    </dl>
  </section>`;
}
