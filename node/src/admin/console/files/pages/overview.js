// Is every copy where it should be? And if not, what is missing, and what moves?

import { amount, isUp, isWhole, troubles } from "../health.js";
import { admin } from "../session.js";
import { bytes, duration, some } from "../text.js";
import { html, Meter, Problem, useLoad } from "../ui.js";

/** @typedef {import("../health.js").Status} Status */

const EVERY_S = 4;

export function Overview() {
  const { value: status, error } = useLoad(() => admin("GET", "/v1/status"), [], EVERY_S);
  return html`
    <header class="page"><h1>Overview</h1></header>
    <${Problem} error=${error} />
    ${status && html`<${Verdict} status=${status} /><${Figures} status=${status} />`}
  `;
}

/** @param {{ status: Status }} props */
function Verdict({ status }) {
  const found = troubles(status);
  const isBad = found.some((trouble) => trouble.isBad);
  const [sign, title] =
    status.health.state === "unwell"
      ? ["✕", "This node does not serve"]
      : isBad
        ? ["!", "Something needs attention"]
        : isWhole(status) && status.copies.state === "lacking"
          ? ["…", "Nothing is known to be missing. Copies are being compared"]
          : ["✓", "Every copy is where it should be"];
  return html`<section class="card verdict ${isBad ? "wrong" : ""}">
    <h2 role="status"><span aria-hidden="true">${sign}</span> ${title}</h2>
    ${
      found.length > 0 &&
      html`<ul>
        ${found.map(
          ({ what, next, node }) => html`<li key=${what}>
            ${what} ${next && html`<span class="hint">${next}</span>`}
            ${node && html` <a href="#/cluster">${isUp(node) ? "Open the cluster" : "Replace it"}</a>`}
          </li>`,
        )}
      </ul>`
    }
  </section>`;
}

/** @param {{ status: Status }} props */
function Figures({ status }) {
  const { layout, nodes, uploads } = status;
  const members = nodes.filter(({ role }) => role !== "none");
  const disks = (status.disks ?? []).flatMap((node) => node.disks).filter((disk) => disk.size_bytes !== null);
  const size = disks.reduce((sum, disk) => sum + (disk.size_bytes ?? 0), 0);
  const free = disks.reduce((sum, disk) => sum + (disk.free_bytes ?? 0), 0);
  return html`<div class="cards">
    <${Copies} status=${status} />
    <section class="card">
      <h3>Disks</h3>
      ${
        size > 0 &&
        html`<p class="figure">${bytes(free)} free</p>
          <${Meter} label="Used space" used=${size - free} of=${size} />
          <p class="hint">of ${bytes(size)} on ${some(disks.length, "disk")}, with every copy counted</p>`
      }
    </section>
    <section class="card">
      <h3>Nodes</h3>
      <p class="figure">${members.filter(isUp).length} of ${members.length} connected</p>
      <p class="hint"><a href="#/cluster">Nodes, disks and layout</a></p>
    </section>
    <section class="card">
      <h3>What moves</h3>
      <p class="figure">${moves(layout.transition)}</p>
      ${
        uploads?.unfinished
          ? html`<p class="hint">${some(uploads.unfinished, "unfinished upload")} ${uploads.unfinished === 1 ? "holds" : "hold"} ${bytes(uploads.bytes)}.</p>`
          : ""
      }
    </section>
  </div>`;
}

/** How many copies there are of what has the fewest. @param {{ status: Status }} props */
function Copies({ status }) {
  const { copies, layout } = status;
  const all = layout.replication_factor;
  const isBeingCompared = isWhole(status) && copies.state === "lacking";
  const [done, of] = isBeingCompared
    ? [copies.partitions - copies.partitions_below, copies.partitions]
    : [Math.max(0, all - copies.worst_missing), all];
  return html`<section class="card">
    <h3>Copies</h3>
    <p class="figure">${isBeingCompared ? `${Math.floor((done / of) * 100)} % compared` : `${done} of ${all}`}</p>
    <${Meter} label="Copies that are complete" used=${done} of=${of} isGood=${true} />
    <p class="hint">
      ${isBeingCompared || done === all ? `${some(all, "copy", "copies")} of everything.` : "complete, of what has the fewest."}
      ${amount(copies.missing) && ` Missing: ${amount(copies.missing)}.`}
      ${copies.seconds_left && ` About ${duration(copies.seconds_left)} to go.`}
    </p>
  </section>`;
}

/** @param {import("../health.js").Transition | undefined} transition */
function moves(transition) {
  switch (transition?.state) {
    case "moving":
      return "Data move to a new layout";
    case "copying":
      return `${some(transition.shares, "share")} to copy`;
    case "waiting":
      return `Waiting for ${some(transition.nodes.length, "node")}`;
    default:
      return "Nothing";
  }
}
