// Changes of the layout that are not applied yet, and what they would do.

import { called } from "../health.js";
import { admin } from "../session.js";
import { bytes, duration } from "../text.js";
import { html, Name, Problem, useAction, useLoad } from "../ui.js";
import { Blocking, desired, inZones } from "./cluster.js";
import { CodingFacts, CodingNotes, describeStagedShares } from "./coding.js";

/**
 * @typedef {import("./cluster.js").Layout} Layout
 * @typedef {{ version: number, hash: string, usable_bytes_before: number, usable_bytes_after: number, moves: number,
 *   replication_factor: number, replication_factor_before: number, desired_replication_factor: number,
 *   replication_warning: string | null, tolerance: { summary: string }, coding: import("./coding.js").Coding,
 *   copies: { counted: { bytes: number }, uncounted: number }, seconds_while_serving: number, not_connected: string[], left_out: string[],
 *   stays: string | null, room: { too_small: { id: string, lacking_bytes: number }[] }, stuck: { partitions: number, of: number } | null,
 *   disk_space: { low: { id: string, holds: string, needed_bytes: number, free_bytes: number }[], unknown: string[] },
 *   nodes: { id: string, zone: string, role: object | null, before: number, after: number }[] }} Preview
 */

/** A preview counts data on all nodes, so it is polled less often than the layout. */
const PREVIEW_POLL_SECONDS = 10;

/** @param {import("./cluster.js").Role} role @param {string} zone */
const describeRole = (role, zone) => `${role.kind === "gateway" ? "gateway" : bytes(role.capacity_bytes)} in ${zone}`;

/** @param {{ layout: Layout, status: import("../health.js").Status | null, reload: () => Promise<void> }} props */
export function Staged({ layout, status, reload }) {
  const { staged } = layout;
  const { isBusy, error: failed, act } = useAction();
  const name = (/** @type {string} */ id) =>
    called(
      layout.nodes.find((node) => node.id === id),
      id,
    );
  const lines = [
    ...staged.nodes.map((node) => {
      if (node.change === "remove") return `Remove ${name(node.id)}`;
      // The role may have been assigned on another node since this change was staged.
      const current = layout.roles.find(({ id }) => id === node.id);
      const replaced = current ? `, instead of its current role (${describeRole(current.role, current.zone)})` : "";
      return `${name(node.id)}: ${describeRole(node.role, node.zone)}${replaced}`;
    }),
    staged.replication_factor && `Replication factor ${staged.replication_factor}`,
    staged.zone_redundancy && `Replicas ${inZones(staged.zone_redundancy)}`,
    ...describeStagedShares(staged.shares, name),
    staged.away && (staged.away === "keep" ? "Wait for offline nodes" : "Leave out offline nodes"),
  ].filter(Boolean);
  const about = JSON.stringify([layout.version, staged, layout.tolerance]);
  const loaded = useLoad(
    () => admin("GET", "/v1/layout/preview"),
    [about],
    lines.length === 0 ? undefined : PREVIEW_POLL_SECONDS,
  );
  const { error } = loaded;
  const preview = error ? null : loaded.value;
  const joins = Object.entries(status?.staged_on ?? {}).filter(([, stagedOn]) => stagedOn !== status?.id);
  const elsewhere = joins.map(
    ([id, stagedOn]) => html`<p key=${id} class="notice warning">
      The join of <${Name} text=${name(id)} /> is staged on node <${Name} text=${name(stagedOn)} />. Apply or discard it in that
      node's console, or run <code>trellis layout apply</code> there.
    </p>`,
  );
  // With nothing staged there is a next layout only if it protects the data better, for example with more replicas.
  if (!lines.length && !preview) {
    return html`<section class="card">
      <h2>Staged changes</h2>
      ${joins.length > 0 ? elsewhere : html`<p class="hint">No changes are staged. Changes to nodes and replication appear here until you apply them.</p>`}
    </section>`;
  }
  const apply = async () => {
    await admin("POST", "/v1/layout/apply", { version: preview.version, hash: preview.hash });
    await reload();
  };
  const forget = async () => {
    await admin("DELETE", "/v1/layout/staged");
    await reload();
  };
  return html`<section class="card">
    <h2>${lines.length ? "Staged" : "Suggested"} changes${preview && ` for layout ${preview.version}`}</h2>
    ${elsewhere}
    <ul class="names">${lines.map((line) => html`<li key=${line}>${line}</li>`)}</ul>
    ${preview && html`<${Effects} preview=${preview} name=${name} />`}
    ${preview?.not_connected.map((/** @type {string} */ id) => html`<${Blocking} key=${id} id=${id} layout=${layout} />`)}
    <${Problem} error=${failed ?? (lines.length ? error : null)} />
    <footer>
      ${lines.length > 0 && html`<button type="button" disabled=${isBusy} onClick=${() => act(forget)}>Discard</button>`}
      <button type="button" class="primary" disabled=${isBusy || !preview} onClick=${() => act(apply)}>Apply</button>
    </footer>
  </section>`;
}

/** @param {{ preview: Preview, name: (id: string) => string }} props */
function Effects({ preview, name }) {
  const { copies, room, stuck, nodes } = preview;
  const names = (/** @type {string[]} */ ids) => ids.map(name).join(", ");
  const warnings = [
    preview.left_out.length > 0 && `Left out because they have been offline for too long: ${names(preview.left_out)}.`,
    preview.stays,
    preview.replication_warning && `Too few replicas: ${preview.replication_warning}.`,
    stuck && `${stuck.partitions} of ${stuck.of} partitions cannot be migrated because they have no quorum.`,
    ...room.too_small.map(({ id, lacking_bytes: lacking }) => `${name(id)} needs ${bytes(lacking)} more capacity.`),
    ...preview.disk_space.low.map(({ id, holds, needed_bytes: needed, free_bytes: free }) => {
      const directory = holds === "blocks" ? "block directories" : "data directory";
      const effect =
        needed > free
          ? "The node would reject uploads, and the migration would wait. First delete data, or add disks or nodes."
          : "At least 85% of that disk space would be in use.";
      return `${name(id)} must copy ${bytes(needed)}, and has ${bytes(free)} free in its ${directory}. ${effect}`;
    }),
    preview.disk_space.unknown.length > 0 && `Free disk space is unknown for ${names(preview.disk_space.unknown)}.`,
  ].filter(Boolean);
  const amount = `${copies.uncounted ? "at least " : ""}${bytes(copies.counted.bytes)}`;
  return html`
    <dl class="facts">
      <dt>Replicas</dt><dd>${preview.replication_factor_before} → ${preview.replication_factor}${desired(preview)}</dd>
      <dt>Usable capacity</dt><dd>${bytes(preview.usable_bytes_before)} → ${bytes(preview.usable_bytes_after)}</dd>
      <${CodingFacts} coding=${preview.coding} name=${name} />
      <dt>Data to copy</dt>
      <dd>${amount}${preview.seconds_while_serving > 0 && `, taking about ${duration(preview.seconds_while_serving)}`}</dd>
    </dl>
    <p>${preview.tolerance.summary}</p>
    <${CodingNotes} coding=${preview.coding} />
    <table class="small">
      <thead><tr><th>Node</th><th class="number">Current partitions</th><th class="number">New partitions</th></tr></thead>
      <tbody>
        ${nodes.map(
          ({ id, before, after }) => html`<tr key=${id}>
            <th scope="row" title=${id}>${name(id)}</th>
            <td class="number">${before}</td>
            <td class="number">${after}</td>
          </tr>`,
        )}
      </tbody>
    </table>
    ${warnings.map((warning) => html`<p class="notice warning">${warning}</p>`)}
  `;
}
