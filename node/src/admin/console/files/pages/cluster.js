// Nodes and their disks, and who stores what: the layout that is applied beside the one that is staged.

import { called, DISK, isUp } from "../health.js";
import { admin } from "../session.js";
import { bytes, duration, parseBytes, shortId, some } from "../text.js";
import { Copyable, Dialog, FormDialog, html, Meter, Name, Problem, useDialog, useLoad } from "../ui.js";
import { Staged } from "./staged.js";

/**
 * @typedef {import("../health.js").Node} Node
 * @typedef {import("../health.js").Status} Status
 * @typedef {{ kind: "storage" | "absent", capacity_bytes: number } | { kind: "gateway" }} Role
 * @typedef {{ change: "assign", id: string, zone: string, role: Role, tags: string[] } | { change: "remove", id: string }} NewRole
 * @typedef {{ nodes: NewRole[], replication_factor: number | null, zone_redundancy: number | string | null, away: string | null }} StagedReport
 * @typedef {{ version: number, state: "settled" | "moving", replication_factor: number, zone_redundancy: number | string,
 *   usable_bytes: number, shares: number, shares_synced: number, staged: StagedReport, nodes: Node[],
 *   roles: { id: string, zone: string, role: Role, partitions: number, shares: number, shares_synced: number }[],
 *   moving: { id: string, work: { seconds_left: number | null, bytes_per_s: number } | null }[] }} Layout
 * @typedef {(change: object) => Promise<void>} Stage
 */

const EVERY_S = 4;
const DAY_S = 24 * 3600;

/** @type {Record<string, string>} */
const STATE = {
  "this-node": "this node",
  connected: "connected",
  connecting: "connecting",
  lost: "connection lost",
  failing: "cannot be reached",
  "no-address": "no address known",
};

export function Cluster() {
  const { value: layout, error, reload } = useLoad(() => admin("GET", "/v1/layout"), [], EVERY_S);
  const { value: status } = useLoad(() => admin("GET", "/v1/status"), [], EVERY_S);
  const { dialog, open, close } = useDialog();
  if (!layout) return html`<h1>Cluster</h1><${Problem} error=${error} />`;
  /** @type {Stage} */
  const stage = async (change) => {
    await admin("POST", "/v1/layout/staged", change);
    await reload();
  };
  return html`
    <header class="page">
      <h1>Cluster</h1>
      <button type="button" onClick=${() => open({ invite: true })}>Add a machine</button>
    </header>
    <${Problem} error=${error} />
    <${Nodes} layout=${layout} status=${status} open=${open} />
    <div class="cards">
      <${Applied} layout=${layout} open=${open} />
      <${Staged} layout=${layout} reload=${reload} />
    </div>
    ${dialog.invite && html`<${InviteDialog} layout=${layout} open=${open} onClose=${close} />`}
    ${dialog.command && html`<${CommandDialog} command=${dialog.command} onClose=${close} />`}
    ${dialog.role && html`<${RoleDialog} node=${dialog.role} layout=${layout} stage=${stage} onClose=${close} />`}
    ${dialog.replace && html`<${ReplaceDialog} old=${dialog.replace} layout=${layout} stage=${stage} onClose=${close} />`}
    ${dialog.remove && html`<${RemoveDialog} node=${dialog.remove} stage=${stage} onClose=${close} />`}
    ${dialog.forget && html`<${ForgetDialog} node=${dialog.forget} reload=${reload} onClose=${close} />`}
    ${dialog.copies && html`<${CopiesDialog} layout=${layout} stage=${stage} onClose=${close} />`}
  `;
}

/** @param {{ layout: Layout, status: Status | null, open: (dialog: any) => void }} props */
function Nodes({ layout, status, open }) {
  const disks = new Map((status?.disks ?? []).map((node) => [node.id, node.disks]));
  const staged = new Set(layout.staged.nodes.map(({ id }) => id));
  const spare = layout.nodes.filter((node) => isSpare(node, layout));
  const nodes = [...layout.nodes].sort(
    (a, b) => (a.zone || "~").localeCompare(b.zone || "~") || a.id.localeCompare(b.id),
  );
  return html`<div class="scroll"><table>
    <thead>
      <tr>
        <th>Node</th><th>Zone</th><th>State</th><th>Offers</th><th>Disks</th><th><span class="unseen">What to do</span></th>
      </tr>
    </thead>
    <tbody>
      ${nodes.map(
        (node) => html`<tr key=${node.id}>
          <th scope="row">
            <${Name} text=${node.host ?? "unknown"} /> <code class="hint" title=${node.id}>${shortId(node.id)}</code>
            ${node.tags.map((tag) => html` <span class="tag"><${Name} text=${tag} /></span>`)}
          </th>
          <td data-label="Zone">${node.zone && html`<${Name} text=${node.zone} />`}</td>
          <td data-label="State" title=${node.problem ?? ""}>
            <span class=${isUp(node) ? "good" : "bad"}>${STATE[node.state] ?? node.state}</span>
            ${node.round_trip_ms !== null && html` <span class="hint">${node.round_trip_ms.toFixed(1)} ms</span>`}
          </td>
          <td data-label="Offers">${offers(node)}${staged.has(node.id) && html` <span class="tag warning">change staged</span>`}</td>
          <td data-label="Disks">${(disks.get(node.id) ?? []).map((disk) => html`<${DiskLine} key=${disk.folder} disk=${disk} />`)}</td>
          <td class="actions">
            ${
              node.role === "none" && !staged.has(node.id)
                ? isUp(node)
                  ? html`<button type="button" onClick=${() => open({ role: node })}>Give it a role…</button>`
                  : html`<button type="button" class="quiet" onClick=${() => open({ forget: node })}>Forget…</button>`
                : html`
                    ${spare.length > 0 && node.role !== "none" && html`<button type="button" class=${isUp(node) ? "quiet" : ""} onClick=${() => open({ replace: node })}>Replace…</button>`}
                    <button type="button" class="quiet" onClick=${() => open({ role: node })}>Change…</button>
                    ${node.role !== "none" && html`<button type="button" class="quiet" onClick=${() => open({ remove: node })}>Remove…</button>`}
                  `
            }
          </td>
        </tr>`,
      )}
    </tbody>
  </table></div>`;
}

/** Could it take the place of another one? @param {Node} node @param {Layout} layout */
const isSpare = (node, layout) =>
  node.role === "none" && isUp(node) && !layout.staged.nodes.some(({ id }) => id === node.id);

/** @param {Node} node */
function offers(node) {
  if (node.role === "gateway") return "gateway: stores nothing";
  if (node.role === "absent") return "left out while it was away";
  return node.role === "none" ? "no role yet" : bytes(node.capacity_bytes);
}

/** @param {{ disk: import("../health.js").Disk }} props */
const DiskLine = ({ disk }) => {
  const { folder, size_bytes: size, free_bytes: free, state, why } = disk;
  const isFine = state === "in-use" || state === "other";
  return html`<div class="disk" title=${folder}>
    ${
      size !== null && free !== null
        ? html`<${Meter} label=${`Used of ${folder}`} used=${size - free} of=${size} /> <span class="hint">${bytes(free)} free</span>`
        : ""
    }
    ${!isFine && html`<span class="bad" title=${why ?? ""}>${folder}: ${DISK[state] ?? state}</span>`}
  </div>`;
};

/** What the cluster goes by now. @param {{ layout: Layout, open: (dialog: any) => void }} props */
function Applied({ layout, open }) {
  const left = Math.max(0, ...layout.moving.map(({ work }) => work?.seconds_left ?? 0));
  const isWhole = layout.shares_synced === layout.shares;
  return html`<section class="card">
    <h2>Layout ${layout.version}</h2>
    <dl class="facts">
      <dt>Copies</dt><dd>${layout.replication_factor} of everything, ${inZones(layout.zone_redundancy)}</dd>
      <dt>Room</dt><dd>${bytes(layout.usable_bytes)}, each object counted once</dd>
      <dt>State</dt>
      <dd><span role="status">
        ${isWhole ? "everything is in its place" : `${layout.shares_synced} of ${layout.shares} shares are in their place`}
        ${!isWhole && left > 0 && `, about ${duration(left)} to go`}
      </span></dd>
    </dl>
    ${!isWhole && html`<progress aria-label="Shares in their place" max=${layout.shares} value=${layout.shares_synced}></progress>`}
    <button type="button" onClick=${() => open({ copies: true })}>Change copies…</button>
  </section>`;
}

/** @param {number | string} redundancy */
export const inZones = (redundancy) =>
  redundancy === "maximum" ? "in as many zones as there are" : `in at least ${some(Number(redundancy), "zone")}`;

/** @param {{ layout: Layout, open: (dialog: any) => void, onClose: () => void }} props */
const InviteDialog = ({ layout, open, onClose }) => {
  const save = async (/** @type {FormData} */ form) => {
    const { invitation } = await admin("POST", "/v1/invitations", { machines: 1, valid_s: DAY_S });
    open({ command: `sudo trellis join ${invitation} --zone ${form.get("zone")}` });
  };
  return html`<${FormDialog} title="Add a machine" button="Continue" save=${save} onClose=${onClose}>
    <${Zone} layout=${layout} pattern="[A-Za-z0-9._\\-]+" />
  <//>`;
};

/** Machines of one zone fail together. @param {{ layout: Layout, value?: string, pattern?: string }} props */
const Zone = ({ layout, value = "", pattern }) => html`
  <label>
    Zone
    <input name="zone" required autofocus defaultValue=${value} pattern=${pattern} list="zones" placeholder="home" spellcheck="false" />
  </label>
  <datalist id="zones">
    ${[...new Set(layout.roles.map(({ zone }) => zone))].map((zone) => html`<option value=${zone}></option>`)}
  </datalist>
  <p class="hint">Where it is. What fails together is one zone: a house, a power line.</p>
`;

/** @param {{ command: string, onClose: () => void }} props */
const CommandDialog = ({ command, onClose }) =>
  html`<${Dialog} title="Add a machine" onClose=${onClose}>
    <p>Install Trellis there, and run this on it:</p>
    <${Copyable} label="Command" text=${command} />
    <p class="hint">
      It is good for one machine, within a day. Who has it can join: send it by a way that nobody can listen to. The machine is listed
      here a moment later.
    </p>
    <footer><button type="button" class="primary" onClick=${onClose}>Done</button></footer>
  <//>`;

/** @param {{ node: Node, layout: Layout, stage: Stage, onClose: () => void }} props */
function RoleDialog({ node, layout, stage, onClose }) {
  const offered = node.capacity_bytes ? bytes(node.capacity_bytes) : "";
  const save = async (/** @type {FormData} */ form) => {
    const written = String(form.get("capacity"));
    const capacity = parseBytes(written);
    const change = { change: "assign", node: node.id, zone: String(form.get("zone")).trim() };
    if (form.has("gateway")) return stage({ ...change, role: { kind: "gateway" } });
    // A size is shown rounded. What was not changed is not sent.
    if (node.role === "storage" && written === offered) return stage(change);
    if (!capacity) throw new Error("How much does it offer? Write a size such as 2 TB.");
    return stage({ ...change, role: { kind: "storage", capacity_bytes: capacity } });
  };
  return html`<${FormDialog} title=${called(node)} button="Stage" save=${save} onClose=${onClose}>
    <${Zone} layout=${layout} value=${node.zone} />
    <label>
      Room that it offers
      <input name="capacity" placeholder="2 TB" defaultValue=${offered} />
    </label>
    <label>
      <input type="checkbox" name="gateway" defaultChecked=${node.role === "gateway"} /> A gateway: it answers clients and stores nothing
    </label>
    <p class="hint">Nothing happens before you apply what is staged.</p>
  <//>`;
}

/** @param {{ old: Node, layout: Layout, stage: Stage, onClose: () => void }} props */
function ReplaceDialog({ old, layout, stage, onClose }) {
  const spare = layout.nodes.filter((node) => isSpare(node, layout));
  const save = (/** @type {FormData} */ form) =>
    stage({ change: "replace", old: old.id, new: String(form.get("new")) });
  return html`<${FormDialog} title=${`Replace ${called(old)}`} button="Stage" save=${save} onClose=${onClose}>
    <label>
      By <select name="new" autofocus>${spare.map((node) => html`<option value=${node.id}>${called(node)}</option>`)}</select>
    </label>
    <p class="hint">The new node gets its zone, its capacity and its tags. What it stored is copied from the others.</p>
  <//>`;
}

/** @param {{ node: Node, stage: Stage, onClose: () => void }} props */
const RemoveDialog = ({ node, stage, onClose }) =>
  html`<${FormDialog}
    title=${`Remove ${called(node)}?`}
    button="Stage"
    save=${() => stage({ change: "remove", node: node.id })}
    onClose=${onClose}
  >
    <p>What it stores goes to the others. Keep it running until nothing moves any more.</p>
  <//>`;

/** @param {{ node: Node, reload: () => Promise<void>, onClose: () => void }} props */
const ForgetDialog = ({ node, reload, onClose }) => {
  const save = async () => {
    await admin("POST", "/v1/nodes/forget", { node: node.id });
    await reload();
  };
  return html`<${FormDialog} title=${`Forget ${called(node)}?`} button="Forget" save=${save} onClose=${onClose}>
    <p>No node looks for it or lists it any more.</p>
  <//>`;
};

/** @param {{ layout: Layout, stage: Stage, onClose: () => void }} props */
function CopiesDialog({ layout, stage, onClose }) {
  const save = (/** @type {FormData} */ form) => {
    const [copies, zones] = [Number(form.get("copies")), String(form.get("zones"))];
    return stage({
      change: "config",
      replication_factor: copies === layout.replication_factor ? null : copies,
      zone_redundancy: zones === String(layout.zone_redundancy) ? null : zones === "maximum" ? zones : Number(zones),
    });
  };
  const counts = Array.from({ length: layout.replication_factor }, (_, index) => index + 1);
  return html`<${FormDialog} title="Copies" button="Stage" save=${save} onClose=${onClose}>
    <label>
      Copies of everything
      <input name="copies" type="number" min="1" max="9" required autofocus defaultValue=${layout.replication_factor} />
    </label>
    <label>
      In how many zones
      <select name="zones">
        <option value="maximum">as many as there are</option>
        ${counts.map(
          (count) =>
            html`<option value=${count} selected=${count === layout.zone_redundancy}>at least ${count}</option>`,
        )}
      </select>
    </label>
  <//>`;
}
