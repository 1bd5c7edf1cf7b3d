// Guides the replacement of a node. The current step follows from the state of the cluster, so it survives a reload.

import { called, isUp, POLL_SECONDS } from "../health.js";
import { admin } from "../session.js";
import { shortId } from "../text.js";
import { html, Live, Name, Problem, useAction, useLoad } from "../ui.js";
import { useState } from "../vendor/hooks.mjs";
import { Command, invite, Migration } from "./cluster.js";
import { Staged } from "./staged.js";

/**
 * @typedef {import("../health.js").Node} Node
 * @typedef {import("./cluster.js").Layout} Layout
 * @typedef {{ old: Node, layout: Layout, handover?: import("../health.js").FormerOwner,
 *   status: import("../health.js").Status | null, reload: () => Promise<void> }} StepProps
 */

const STEPS = [
  { title: "Start the new node", view: Start },
  { title: "Apply the new layout", view: Staged },
  { title: "Copy the data", view: Copy },
  { title: "Forget the old node", view: Forget },
];

/** The index of the current step. @param {Node} old @param {Layout} layout */
function currentStep(old, { staged, roles, state, shares, shares_synced: synced }) {
  if (old.role === "none") return state === "moving" || synced < shares ? 2 : 3;
  const isLeaving = staged.nodes.some(({ id, change }) => id === old.id && change === "remove");
  const hasSuccessor = staged.nodes.some(
    ({ id, change }) => change === "assign" && !roles.some((role) => role.id === id),
  );
  return isLeaving && hasSuccessor ? 1 : 0;
}

/** @param {import("../main.js").PageProps} props */
export function Replacement({ path, status }) {
  const id = path[2] ?? "";
  const loaded = useLoad(() => admin("GET", "/v1/layout"), [], POLL_SECONDS);
  /** @type {Layout | null} */
  const layout = loaded.value;
  const old = layout?.nodes.find((node) => id && node.id.startsWith(id));
  const step = layout && old ? currentStep(old, layout) : -1;
  // Once the old node has lost its role, the layout no longer shows whether another node was added for it.
  const firstStep = step > 1 ? 1 : 0;
  const handover = status.value?.former_owners?.find((node) => node.id === old?.id);
  // A node can be replaced while only uploads fail, which may be what restores them.
  const isUnavailable = status.value?.health.state === "unwell";
  return html`
    <header class="page"><h1><a href="#/cluster">Cluster</a> / Replace node <${Name} text=${old?.former_zone ?? old?.zone ?? ""} /> <code class="hint">${shortId(old?.id ?? id)}</code></h1></header>
    <${Live} sources=${[loaded, status]}>
      ${
        isUnavailable &&
        html`<p class="notice warning">
          A node cannot be replaced while the cluster is unavailable. The <a href="#/overview">overview</a> shows the next step.
        </p>`
      }
      ${
        old?.state === "this-node" &&
        html`<p class="notice warning">This console runs on the old node. Use the console of another node for the last step.</p>`
      }
      <ol class="steps" start=${firstStep + 1}>
        ${STEPS.map(
          ({ title, view }, index) =>
            old &&
            index >= firstStep &&
            html`<li key=${title} aria-current=${index === step ? "step" : null}>
              <h2>${title} ${index < step && html`<span class="tag">done</span>`}</h2>
              ${index === step && !isUnavailable && html`<${view} ...${{ old, layout, handover }} status=${status.value} reload=${loaded.reload} />`}
            </li>`,
        )}
      </ol>
      ${layout && !old && html`<p class="notice" role="status">Node ${id} is not part of the cluster. <a href="#/overview">Go to the overview</a></p>`}
    <//>
  `;
}

/** @param {StepProps} props */
function Start({ old, layout, status, reload }) {
  const [command, setCommand] = useState(/** @type {import("./cluster.js").JoinCommand | null} */ (null));
  const { isBusy, error, act } = useAction();
  const isSpare = (/** @type {Node} */ node) =>
    node.role === "none" && ["new", "removed"].includes(node.no_role ?? "") && isUp(node);
  // A second role that is staged here would leave the first one behind, where it could later undo this one.
  const isStagedElsewhere = (/** @type {Node} */ { id }) => (status?.staged_on[id] ?? status?.id) !== status?.id;
  const create = async () => setCommand(await invite(`--replace ${shortId(old.id)} --yes`, old.id));
  const choose = async (/** @type {Node} */ node) => {
    await admin("POST", "/v1/layout/staged", { change: "replace", old: old.id, new: node.id });
    await reload();
  };
  return html`<section class="card">
    <p>The new node takes over the zone, capacity and tags of the old node, and copies its data from the other replicas.</p>
    ${
      command
        ? html`<p>Install Trellis on the new machine and run this command there. This page continues once the node has joined.</p>
            <${Command} command=${command} />
            <p class="hint">The invitation expires after 24 hours. Anyone who has it can join the cluster, so send it over a secure channel. A machine that joins can read and delete everything.</p>`
        : html`<button type="button" class="primary" disabled=${isBusy} onClick=${() => act(create)}>Create join command</button>`
    }
    ${layout.nodes.filter(isSpare).map(
      (node) => html`<p key=${node.id}>
        Node ${called(node)} is connected and has no role.${" "}
        ${
          isStagedElsewhere(node)
            ? html`Its <a href="#/cluster">staged join</a> must be discarded before you can use it.`
            : html`<button type="button" disabled=${isBusy} onClick=${() => act(() => choose(node))}>Use this node</button>`
        }
      </p>`,
    )}
    <${Problem} error=${error} />
  </section>`;
}

/** @param {StepProps} props */
function Copy({ old, layout }) {
  return html`<section class="card">
    <${Migration} layout=${layout} />
    <p class="hint">Clients can keep using the cluster. ${isUp(old) && "Keep the old node running until this step is done."}</p>
  </section>`;
}

/** @param {StepProps} props */
function Forget({ old, handover, reload }) {
  const { isBusy, error, act } = useAction();
  const forget = () => admin("POST", "/v1/nodes/forget", { node: old.id }).then(reload);
  if (handover && !handover.is_empty) return html`<p class="notice warning">The old node ${handover.summary}.</p>`;
  if (!handover && isUp(old) && old.no_role !== "kept" && old.no_role !== "lost") {
    return html`<p class="notice warning">Keep the old node running until it reports that it has handed over all its data.</p>`;
  }
  if (old.state === "this-node") {
    return html`<p class="notice">The migration has finished. Stop this node, and then forget it on the Cluster page of another node's console.</p>`;
  }
  return html`<section class="card">
    <p>The migration has finished. ${isUp(old) ? "Stop the old node, then remove it" : "Remove the old node"} from the list of nodes.</p>
    ${old.no_role === "kept" && html`<p class="notice warning">Keep its disks: they may hold data that was lost when a layout was forced.</p>`}
    ${!handover && old.no_role !== "kept" && html`<p>Keep its disks unless it had handed over all its data.</p>`}
    <button type="button" class="primary" disabled=${isBusy || isUp(old)} onClick=${() => act(forget)}>Forget node</button>
    <${Problem} error=${error} />
  </section>`;
}
