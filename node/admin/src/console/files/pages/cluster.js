// Nodes and their disks, and who stores what: the layout that is applied beside the one that is staged.

import { Form } from "../form.js";
import { called, DISK, isDiskFine, isUp, linkState, offers, POLL_SECONDS } from "../health.js";
import { parseSize, Reading } from "../input.js";
import { admin } from "../session.js";
import { bytes, duration, percent, shortId, some } from "../text.js";
import { Copyable, Dialog, FormDialog, html, Live, Meter, Name, useDialog, useLoad } from "../ui.js";
import { Bandwidth } from "./bandwidth.js";
import { CodeDialog, CodingFacts, CodingNotes } from "./coding.js";
import { Healing } from "./healing.js";
import { Leaving } from "./leaving.js";
import { Staged } from "./staged.js";
import { NodeName } from "./zones.js";

/**
 * @typedef {import("../form.js").Draft} Draft
 * @typedef {import("../health.js").Node} Node
 * @typedef {import("../health.js").Status} Status
 * @typedef {{ text: string, hint: string }} JoinCommand
 * @typedef {{ kind: "storage" | "absent", capacity_bytes: number } | { kind: "gateway" }} Role
 * @typedef {{ change: "assign", id: string, zone: string, role: Role, tags: string[] } | { change: "remove", id: string }} NewRole
 * @typedef {{ nodes: NewRole[], replication_factor: number | null, zone_redundancy: number | string | null, away: string | null,
 *   shares: import("./coding.js").StagedShares }} StagedReport
 * @typedef {{ version: number, state: "settled" | "moving", replication_factor: number, zone_redundancy: number | string,
 *   desired_replication_factor: number, tolerance: { summary: string }, coding: import("./coding.js").Coding,
 *   partitions: number, usable_bytes: number, shares: number, shares_synced: number, staged: StagedReport, nodes: Node[],
 *   roles: { id: string, zone: string, role: Role, partitions: number, shares: number, shares_synced: number,
 *     is_connected: boolean }[],
 *   moving: { id: string, work: { seconds_left: number | null, bytes_per_s: number } | null }[] }} Layout
 * @typedef {(change: object) => Promise<void>} Stage
 */

const DAY_S = 24 * 3600;

/** @param {import("../main.js").PageProps} props */
export function Cluster({ status }) {
  const loaded = useLoad(() => admin("GET", "/v1/layout"), [], POLL_SECONDS);
  const { value: layout, reload } = loaded;
  const { dialog, open, close } = useDialog();
  if (!layout) return html`<h1>Cluster</h1><${Live} sources=${[loaded]} />`;
  /** @type {Stage} */
  const stage = async (change) => {
    await admin("POST", "/v1/layout/staged", change);
    await reload();
  };
  return html`
    <header class="page">
      <h1>Cluster</h1>
      <button type="button" onClick=${() => open({ invite: true })}>Add node</button>
    </header>
    <${Live} sources=${[loaded, status]}>
      <${Nodes} layout=${layout} status=${status.value} open=${open} />
      ${layout.nodes.map((/** @type {Node} */ node) => node.former_zone && html`<${Leaving} key=${node.id} node=${node} layout=${layout} status=${status.value} />`)}
      <div class="cards">
        <${Applied} layout=${layout} open=${open} />
        <${Staged} layout=${layout} status=${status.value} reload=${reload} />
        <${Healing} status=${status.value} reload=${status.reload} />
      </div>
    <//>
    <${Bandwidth} layout=${layout} status=${status.value} />
    ${dialog.invite && html`<${InviteDialog} layout=${layout} open=${open} onClose=${close} />`}
    ${dialog.command && html`<${CommandDialog} command=${dialog.command} onClose=${close} />`}
    ${dialog.role && html`<${RoleDialog} node=${dialog.role} layout=${layout} stage=${stage} onClose=${close} />`}
    ${dialog.remove && html`<${RemoveDialog} node=${dialog.remove} stage=${stage} onClose=${close} />`}
    ${dialog.forget && html`<${ForgetDialog} node=${dialog.forget} reload=${reload} onClose=${close} />`}
    ${dialog.code && html`<${CodeDialog} stage=${stage} onClose=${close} />`}
    ${dialog.copies && html`<${CopiesDialog} layout=${layout} stage=${stage} onClose=${close} />`}
  `;
}

/** @param {{ layout: Layout, status: Status | null, open: (dialog: any) => void }} props */
function Nodes({ layout, status, open }) {
  const disks = new Map((status?.disks ?? []).map((node) => [node.id, node.disks]));
  const staged = new Set(layout.staged.nodes.map(({ id }) => id));
  const replace = (/** @type {Node} */ node) => location.assign(`#/cluster/replace/${shortId(node.id)}`);
  const nameOf = namesIn(layout);
  const relayedLinks = (/** @type {Node} */ { id }) =>
    (status?.relayed_links ?? [])
      .filter(({ nodes }) => nodes.includes(id))
      .map(({ nodes, relays }) => {
        const peers = nodes.filter((other) => other !== id);
        return `to ${peers.map(nameOf).join()} via ${relays.map(nameOf).join(", ")}`;
      });
  const unassigned = (/** @type {Node} */ node) => {
    // A second role that is staged here would leave the first one behind, where it could later undo this one.
    const stagedOn = status?.staged_on[node.id];
    if (stagedOn && stagedOn !== status.id) return html`<span class="tag warning">join staged</span>`;
    if (isUp(node)) {
      const [label, style] = node.former_zone ? ["Add again…", "quiet"] : ["Assign role…", ""];
      return html`<button type="button" class=${style} onClick=${() => open({ role: node })}>${label}</button>`;
    }
    const forget = () => open({ forget: node });
    return node.no_role !== "leaving" && html`<button type="button" class="quiet" onClick=${forget}>Forget…</button>`;
  };
  const nodes = [...layout.nodes].sort(
    (a, b) => (a.zone || "~").localeCompare(b.zone || "~") || a.id.localeCompare(b.id),
  );
  return html`<div class="scroll"><table class="nodes">
    <thead>
      <tr>
        <th>Node</th><th>Zone</th><th>State</th><th>Capacity</th><th>Disks</th><th><span class="unseen">Actions</span></th>
      </tr>
    </thead>
    <tbody>
      ${nodes.map(
        (node) => html`<tr key=${node.id}>
          <th scope="row">
            <${NodeName} node=${node} />
            ${node.tags.map((tag) => html` <span class="tag"><${Name} text=${tag} /></span>`)}
            ${node.host && node.host !== node.name && html`<div class="hint">host <${Name} text=${node.host} /></div>`}
          </th>
          <td data-label="Zone">${node.former_zone && "formerly "}<${Name} text=${node.former_zone ?? node.zone} /></td>
          <td data-label="State" title=${node.problem ?? ""}>
            <span class=${isUp(node) ? "good" : "bad"}>${linkState(node, status)}</span>
            ${node.round_trip_ms !== null && html` <span class="hint">${node.round_trip_ms.toFixed(1)} ms</span>`}
            ${relayedLinks(node).map((text) => html`<div class="hint" key=${text}><${Name} text=${text} /></div>`)}
          </td>
          <td data-label="Capacity">${offers(node, layout.coding.witness)}${staged.has(node.id) && html` <span class="tag warning">change staged</span>`}</td>
          <td data-label="Disks" class="disks">${(disks.get(node.id) ?? []).map((disk) => html`<${DiskLine} key=${disk.folder} disk=${disk} />`)}</td>
          <td class="actions">
            ${
              node.role === "none" && !staged.has(node.id)
                ? unassigned(node)
                : html`
                    ${node.role !== "none" && html`<button type="button" class=${isUp(node) ? "quiet" : ""} onClick=${() => replace(node)}>Replace…</button>`}
                    <button type="button" class="quiet" onClick=${() => open({ role: node })}>Edit…</button>
                    ${node.role !== "none" && html`<button type="button" class="quiet" onClick=${() => open({ remove: node })}>Remove…</button>`}
                  `
            }
          </td>
        </tr>`,
      )}
    </tbody>
  </table></div>`;
}

/** @param {{ disk: import("../health.js").Disk }} props */
const DiskLine = ({ disk }) => {
  const { folder, size_bytes: size, free_bytes: free, state, why } = disk;
  return html`<div class="disk" title=${folder}>
    ${
      size !== null && free !== null
        ? html`<${Meter} label=${`Disk usage of ${folder}`} used=${size - free} of=${size} /> <span class="hint">${bytes(free)} free</span>`
        : ""
    }
    ${
      !isDiskFine(disk) &&
      html`<div><span class="tag bad">${DISK[state] ?? state}</span> <span class="hint"><${Name} text=${why ? `${folder}: ${why}` : folder} /></span></div>`
    }
  </div>`;
};

/** A function that returns the name of a node. @param {Layout} layout */
const namesIn = (layout) => (/** @type {string} */ id) =>
  layout.nodes.find((node) => node.id === id)?.name || shortId(id);

/** The current layout. @param {{ layout: Layout, open: (dialog: any) => void }} props */
const Applied = ({ layout, open }) => html`<section class="card">
  <h2>Layout ${layout.version}</h2>
  <dl class="facts">
    <dt>Replication</dt><dd>${some(layout.replication_factor, "replica")}${desired(layout)}, ${inZones(layout.zone_redundancy)}</dd>
    <dt>Usable capacity</dt><dd>${bytes(layout.usable_bytes)}</dd>
    <${CodingFacts} coding=${layout.coding} name=${namesIn(layout)} />
  </dl>
  <p>${layout.state === "moving" && "After the migration: "}${layout.tolerance.summary}</p>
  <${CodingNotes} coding=${layout.coding} />
  <${Migration} layout=${layout} />
  <button type="button" onClick=${() => open({ copies: true })}>Edit replication…</button>${" "}
  ${!layout.coding.witness && html`<button type="button" onClick=${() => open({ code: true })}>Erasure code…</button>`}
</section>`;

/** The progress of the data migration to the current layout. @param {{ layout: Layout }} props */
export function Migration({ layout }) {
  const { shares, shares_synced: synced } = layout;
  if (synced === shares) return html`<p role="status">No data migration is in progress.</p>`;
  const left = Math.max(0, ...layout.moving.map(({ work }) => work?.seconds_left ?? 0));
  const blocking = layout.roles.filter((role) => !role.is_connected && role.shares_synced < role.shares);
  return html`
    <p role="status">Data migration is ${percent(synced, shares)} complete.${left > 0 && ` About ${duration(left)} left.`}</p>
    <progress aria-label="Data migration" max=${shares} value=${synced}></progress>
    ${blocking.map(({ id }) => html`<${Blocking} key=${id} id=${id} layout=${layout} />`)}
  `;
}

/** An unreachable node that a layout depends on. @param {{ id: string, layout: Layout }} props */
export function Blocking({ id, layout }) {
  const node = layout.nodes.find((node) => node.id === id);
  return html`<p class="notice warning">
    The migration cannot complete while node ${called(node, id)} is unreachable. Start it, or${" "}
    <a href="#/cluster/replace/${shortId(id)}">replace it</a>.
  </p>`;
}

/** Matches the listen addresses that exist on every machine. */
const PORTABLE_ADDRESS = /^(off$|0\.0\.0\.0:|127\.|\[::1?\]:)/;

/**
 * Creates an invitation for one machine, and returns its join command with the hints that apply to it. The command has the listen
 * addresses of the replaced node if they are known, and otherwise those of this node.
 * @param {string} options @param {string} [replacedId] @returns {Promise<JoinCommand>}
 */
export async function invite(options, replacedId) {
  /** @type {{ id: string, is_this_node: boolean, addresses: Record<string, string>, has_certificates: boolean }[]} */
  const nodes = await admin("GET", "/v1/listeners");
  const replaced = nodes.find(({ id }) => id === replacedId);
  const source = replaced ?? nodes.find((node) => node.is_this_node);
  const listeners = Object.entries(source?.addresses ?? {}).map(([name, address]) => {
    const value = replaced || PORTABLE_ADDRESS.test(address) ? address : address.replace(/.*:/, "ADDRESS:");
    // A shell would expand the brackets of an IPv6 address.
    return ` --${name} ${value.startsWith("[") ? `'${value}'` : value}`;
  });
  const hints = [];
  if (listeners.length > 0)
    hints.push(`The listen addresses are those of ${replaced ? "the old node" : "this console's node"}.`);
  if (Object.values(source?.addresses ?? {}).some((address) => !PORTABLE_ADDRESS.test(address))) {
    hints.push(
      replaced
        ? "Change them if the new machine has other IP addresses."
        : "Replace ADDRESS with the new machine's IP address.",
    );
  }
  if (source?.has_certificates)
    hints.push("TLS certificates are not copied: the new node serves plain HTTP until you configure them.");
  const { invitation } = await admin("POST", "/v1/invitations", { machines: 1, valid_s: DAY_S });
  hints.push(
    `The new machine must be able to reach ${invitation.split("@")[1]}.`,
    "If that is a private address and the machine is at another site, replace it with this site's public address.",
  );
  return { text: `sudo trellis join ${invitation} ${options}${listeners.join("")}`, hint: hints.join(" ") };
}

/** @param {{ command: JoinCommand }} props */
export const Command = ({ command }) => html`
  <${Copyable} label="Command" text=${command.text} />
  ${command.hint && html`<p class="hint">${command.hint}</p>`}
`;

/** @param {{ replication_factor: number, desired_replication_factor: number }} layout */
export const desired = ({ replication_factor: factor, desired_replication_factor: wanted }) =>
  wanted > factor ? ` (${wanted} desired)` : "";

/** @param {number | string} redundancy */
export const inZones = (redundancy) =>
  redundancy === "maximum" ? "in as many zones as possible" : `in at least ${some(Number(redundancy), "zone")}`;

/** @param {{ layout: Layout, open: (dialog: any) => void, onClose: () => void }} props */
const InviteDialog = ({ layout, open, onClose }) => {
  const save = async (/** @type {FormData} */ form) => {
    open({ command: await invite(`--zone ${form.get("zone")}${form.has("witness") ? " --witness" : ""}`) });
  };
  return html`<${FormDialog} title="Add node" button="Continue" save=${save} onClose=${onClose}>
    ${layout.roles.filter((role) => !role.is_connected).map(({ id }) => html`<${Blocking} key=${id} id=${id} layout=${layout} />`)}
    <${Zone} layout=${layout} name="zone" pattern="[A-Za-z0-9._\\-]+" />
    <${Witness} layout=${layout} name="witness" />
  <//>`;
};

/** A layout has at most one witness, and then no erasure code. @param {{ layout: Layout, isWitness?: boolean }} props */
const Witness = ({ layout: { coding }, isWitness, ...input }) =>
  (isWitness || !(coding.witness || coding.erasure_code)) &&
  html`<label>
    <input type="checkbox" ...${input} /> Witness: votes beside two storage sites, and holds large objects only while one is offline
  </label>`;

/** Machines of one zone fail together. @param {{ layout: Layout }} props */
const Zone = ({ layout, ...input }) => html`
  <label>
    Zone
    <input ...${input} required autofocus list="zones" placeholder="home" spellcheck="false" />
  </label>
  <datalist id="zones">
    ${[...new Set(layout.roles.map(({ zone }) => zone))].map((zone) => html`<option value=${zone}></option>`)}
  </datalist>
  <p class="hint">A zone is a failure domain: nodes that share a building or a power supply belong to one zone.</p>
`;

/** @param {{ command: JoinCommand, onClose: () => void }} props */
const CommandDialog = ({ command, onClose }) =>
  html`<${Dialog} title="Add node" onClose=${onClose}>
    <p>Install Trellis on the new machine and run this command there:</p>
    <${Command} command=${command} />
    <p class="hint">
      The invitation admits one machine and expires after 24 hours. Anyone who has it can join the cluster, so send it over a secure channel. A machine that joins can read and delete everything. The node appears on this page once it has joined.
    </p>
    <footer><button type="button" class="primary" onClick=${onClose}>Done</button></footer>
  <//>`;

/** The role of a node, including a staged change. @param {Layout} layout @param {Node} node */
function assignmentOf({ nodes, staged, coding }, node) {
  const { zone, role, capacity_bytes: capacity } = nodes.find(({ id }) => id === node.id) ?? node;
  const change = staged.nodes.find(({ id }) => id === node.id);
  const isWitness = staged.shares.witnesses[node.id] ?? coding.witness === node.id;
  if (change?.change !== "assign") return { zone, isGateway: role === "gateway", capacity, isWitness };
  const stagedCapacity = change.role.kind === "gateway" ? 0 : change.role.capacity_bytes;
  return { zone: change.zone, isGateway: change.role.kind === "gateway", capacity: stagedCapacity, isWitness };
}

/** @param {{ node: Node, layout: Layout, stage: Stage, onClose: () => void }} props */
function RoleDialog({ node, layout, stage, onClose }) {
  const staged = layout.staged.nodes.find(({ id }) => id === node.id);
  const isNew = staged ? staged.change === "remove" : node.role === "none";
  const fields = (/** @type {ReturnType<typeof assignmentOf>} */ { zone, isGateway, capacity, isWitness }) => ({
    zone: zone ?? "",
    capacity: capacity ? bytes(capacity) : "",
    gateway: isGateway,
    witness: isWitness,
  });
  const roleOf = async (/** @type {Draft} */ { stored, values, isChanged }) => {
    if (values.gateway) return { kind: "gateway" };
    const entered = () => (values.capacity.trim() ? parseSize(values.capacity, "capacity") : 0);
    const capacity = isChanged("capacity") ? await entered() : stored.capacity;
    if (!capacity && !values.witness) throw new Error("Enter the capacity as a size with a unit, such as 2 TiB.");
    return { kind: "storage", capacity_bytes: capacity ?? 0 };
  };
  const build = async (/** @type {Draft} */ draft) => {
    const { zone, gateway, witness } = draft.values;
    if (witness && gateway) throw new Error("A node cannot be both a gateway and a witness.");
    const hasNewRole = isNew || draft.isChanged("capacity", "gateway", "witness");
    const assignment = {
      change: "assign",
      node: node.id,
      zone: zone.trim(),
      role: hasNewRole ? await roleOf(draft) : null,
    };
    const witnesses = { change: "shares", witnesses: { [node.id]: witness } };
    return draft.isChanged("witness") ? [assignment, witnesses] : [assignment];
  };
  const save = async (/** @type {object[]} */ changes) => {
    for (const change of changes) await stage(change);
  };
  const content = (/** @type {Draft} */ { stored, typed, field, checkbox }) => html`
    <${Zone} layout=${layout} ...${field("zone")} />
    <label>Capacity <input ...${field("capacity")} placeholder="2 TiB" /></label>
    <${Reading} as="size" text=${typed("capacity")} />
    <label><input ...${checkbox("gateway")} /> Gateway: serves clients but stores no data</label>
    <${Witness} layout=${layout} isWitness=${stored.isWitness} ...${checkbox("witness")} />
    <p class="hint">Staged changes take effect when you apply them.</p>
  `;
  const read = async () => assignmentOf(await admin("GET", "/v1/layout"), node);
  return html`<${Form} title=${called(node)} noun="node" button="Stage" ...${{ isNew, read, fields, build, save, onClose }}>${content}<//>`;
}

/** @param {{ node: Node, stage: Stage, onClose: () => void }} props */
const RemoveDialog = ({ node, stage, onClose }) =>
  html`<${FormDialog}
    title=${`Remove ${called(node)}?`}
    button="Stage"
    save=${() => stage({ change: "remove", node: node.id })}
    onClose=${onClose}
  >
    <p>Its data is migrated to the other nodes. Keep it running until this page says that you can stop it.</p>
  <//>`;

/** @param {{ node: Node, reload: () => Promise<void>, onClose: () => void }} props */
const ForgetDialog = ({ node, reload, onClose }) => {
  const save = async () => {
    await admin("POST", "/v1/nodes/forget", { node: node.id });
    await reload();
  };
  return html`<${FormDialog} title=${`Forget ${called(node)}?`} button="Forget" save=${save} onClose=${onClose}>
    <p>The other nodes will no longer list it or try to connect to it.</p>
  <//>`;
};

/** @param {Layout} layout */
const isGrowing = (layout) => layout.desired_replication_factor > layout.replication_factor;

/** The replication settings, including staged changes. @param {Layout} layout */
const replicationOf = (layout) => ({
  replication_factor: `${layout.staged.replication_factor ?? (isGrowing(layout) ? "" : layout.replication_factor)}`,
  zone_redundancy: `${layout.staged.zone_redundancy ?? layout.zone_redundancy}`,
});

/** @param {{ layout: Layout, stage: Stage, onClose: () => void }} props */
function CopiesDialog({ layout, stage, onClose }) {
  const build = (/** @type {Draft} */ { changes }) => ({
    change: "config",
    ...changes({
      replication_factor: (text) => Number(text) || null,
      zone_redundancy: (text) => (text === "maximum" ? text : Number(text)),
    }),
  });
  const most = Math.max(layout.replication_factor, layout.staged.replication_factor ?? 0);
  const counts = Array.from({ length: most }, (_, index) => index + 1);
  const content = (/** @type {Draft} */ { field }) => html`
    <label>
      Replication factor
      <input ...${field("replication_factor")} type="number" min="1" max="9" autofocus placeholder="automatic" />
    </label>
    ${isGrowing(layout) && html`<p class="hint">The factor rises to ${layout.desired_replication_factor} as storage nodes are added, unless you enter another one.</p>`}
    <label>
      Number of zones
      <select ...${field("zone_redundancy")}>
        <option value="maximum">as many as possible</option>
        ${counts.map((count) => html`<option value=${count}>at least ${count}</option>`)}
      </select>
    </label>
  `;
  return html`<${Form}
    title="Replication"
    button="Stage"
    read=${() => admin("GET", "/v1/layout").then(replicationOf)}
    fields=${(/** @type {object} */ replication) => replication}
    build=${build}
    save=${stage}
    onClose=${onClose}
  >${content}<//>`;
}
