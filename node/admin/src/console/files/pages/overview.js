// The verdict on the cluster, its problems, and its main figures.

import { describeContent } from "../counts.js";
import { amount, isIsolated, isUp, POLL_SECONDS, VERDICTS, verdictOf } from "../health.js";
import { admin, now } from "../session.js";
import { bytes, date, duration, percent, sentence, shortId, some } from "../text.js";
import { html, Live, Meter, Names, useLoad } from "../ui.js";
import { TrafficCharts } from "./traffic.js";
import { ZoneMap } from "./zones.js";

/**
 * @typedef {import("../health.js").Status} Status
 * @typedef {import("./cluster.js").Layout} Layout
 * @typedef {{ buckets: number, content: string, bytes: number, codedBytes: number }} Usage
 */

/** Listing all buckets costs more than the status, so their sizes are polled less often. */
const USAGE_POLL_SECONDS = 30;
const TRAFFIC_POLL_SECONDS = 10;
const LOSSES_POLL_SECONDS = 60;

/** The totals of all buckets, or null if the usage of any bucket is unknown. @returns {Promise<Usage | null>} */
async function loadUsage() {
  /** @type {import("./buckets.js").BucketSummary[]} */
  const buckets = await admin("GET", "/v1/buckets");
  if (!buckets.every(({ usage }) => usage)) return null;
  const size = (/** @type {typeof buckets} */ list) => list.reduce((sum, { usage }) => sum + (usage?.bytes ?? 0), 0);
  const codedBytes = size(buckets.filter(({ redundancy }) => redundancy === "coded"));
  return { buckets: buckets.length, content: describeContent(buckets), bytes: size(buckets), codedBytes };
}

/** @param {import("../main.js").PageProps} props */
export function Overview({ status }) {
  const layout = useLoad(() => admin("GET", "/v1/layout"), [], POLL_SECONDS);
  const traffic = useLoad(() => admin("GET", "/v1/traffic"), [], TRAFFIC_POLL_SECONDS);
  const totals = useLoad(loadUsage, [status.value?.overall.state === "unavailable"], USAGE_POLL_SECONDS);
  const usage = totals.isStale ? null : totals.value;
  return html`
    <header class="page">
      <h1>Overview</h1>
      ${status.value && html`<span class="hint">Trellis ${status.value.version} · up for ${duration(status.value.uptime_seconds)}</span>`}
    </header>
    <${Live} sources=${[status, layout, traffic]}>
      ${
        status.value &&
        html`<${Verdict} status=${status.value} shown=${verdictOf(status)} />
          <h2 class="section">Zones and nodes <span class="hint">with round-trip times from this node</span></h2>
          <${ZoneMap} status=${status.value} sources=${traffic.value?.nodes ?? []} />
          <h2 class="section">Storage</h2>
          ${status.value.overall.state === "degraded" && html`<${Losses} />`}
          <div class="cards quarters">
            <${Totals} usage=${usage} />
            ${layout.value && html`<${Capacity} status=${status.value} layout=${layout.value} usage=${usage} />`}
            <${Replication} status=${status.value} />
            <${Nodes} status=${status.value} layout=${layout.value} />
          </div>
          <${Conversion} status=${status.value} />
          <${Backups} status=${status.value} />
          <h2 class="section">Traffic <span class="hint">of the cluster in the last hour</span></h2>
          ${traffic.value && html`<${TrafficCharts} traffic=${traffic.value} nodes=${status.value.nodes} />`}`
      }
    <//>
  `;
}

/** A card for each destination of backups. The verdict reports that there is none. @param {{ status: Status }} props */
function Backups({ status: { backups, nodes } }) {
  if (!backups?.length) return null;
  const age = (/** @type {number} */ ms) => `${duration(Math.max(0, Math.round((now() - ms) / 1000)))} ago`;
  const nodeName = (/** @type {string} */ id) => nodes.find((node) => node.id === id)?.name || shortId(id);
  return html`<h2 class="section">Last backup</h2>
    <div class="cards quarters">
      ${backups.map(
        ({ name, destination, node, complete_as_of_ms: complete, checked_ms: checked, old_damage: damage, errors }) =>
          html`<section class="card backup" key=${name}>
            <h3>${name}</h3>
            <p class="figure">${complete === null ? "Never" : age(complete)}</p>
            ${destination && html`<p class="hint"><code>${destination}</code>${node && `, written by node ${nodeName(node)}`}</p>`}
            <p class="hint">
              ${complete !== null && `The last complete run started on ${date(complete)}. `}
              Last check: ${checked === null ? "never" : age(checked)}.
            </p>
            ${errors.map(
              ({ task, failed_ms: failed, cause }) => html`<p class="hint" key=${task}>
                <span class="tag warning">${task} failed</span> ${date(failed)}${cause && html`: <${WithCode} text=${cause} />`}
              </p>`,
            )}
            ${damage && html`<p class="hint">Note: <${WithCode} text=${damage} /></p>`}
          </section>`,
      )}
    </div>`;
}

/** The data of which no reachable node has an intact copy, if there is any. */
function Losses() {
  /** @type {{ objects: { bucket: string | null, key: string }[], corrupt: { description: string }[] } | null} */
  const report = useLoad(() => admin("GET", "/v1/lost"), [], LOSSES_POLL_SECONDS).value;
  const names = [
    ...(report?.corrupt ?? []).map(({ description }) => description),
    ...(report?.objects ?? []).map(({ bucket, key }) => (bucket ? `s3://${bucket}/${key}` : key)),
  ];
  if (names.length === 0) return null;
  return html`<section class="card">
    <h3>Data without an intact copy</h3>
    <${Names} names=${[...new Set(names)]} />
    <p class="hint">For the full list, and the affected versions of each key, run <code>trellis repair lost</code>.</p>
  </section>`;
}

/** @param {{ usage: Usage | null }} props */
const Totals = ({ usage }) => html`<section class="card">
  <h3>Stored data</h3>
  <p class="figure">${usage ? bytes(usage.bytes) : "–"}</p>
  <p class="hint">
    ${usage ? `${some(usage.buckets, "bucket")} with ${usage.content}.` : "The totals are not available."}
  </p>
</section>`;

/** The problems are those of the node, in its words. The console adds no advice, so that it never contradicts the CLI.
 * @param {{ status: Status, shown: ReturnType<typeof verdictOf> }} props
 */
function Verdict({ status, shown }) {
  const { state, problems } = status.overall;
  const protection = shown === VERDICTS[state] && status.protection;
  return html`<section class="card verdict ${shown.style}">
    <h2 role="status"><span aria-hidden="true">${shown.sign}</span> ${shown.title}</h2>
    <p class="hint">${shown.meaning} ${shown !== VERDICTS[state] && `The last known state was ${state}.`}</p>
    ${
      problems.length > 0 &&
      html`<ul>
        ${problems.map(
          ({ code, severity, summary, action }) => html`<li key=${summary}>
            <span class="tag ${severity === "warning" ? "warning" : "bad"}" title=${code}>${severity}</span>${" "}
            <${Message} text=${summary} /> ${action && html`<span class="hint action"><${Message} text=${action} /></span>`}
          </li>`,
        )}
      </ul>`
    }
    ${protection && html`<p class="hint"><strong>Tolerance:</strong> ${[protection.tolerance.summary, ...protection.notes].join(" ")}</p>`}
  </section>`;
}

/** The progress of erasure coding, or the data on the witness. @param {{ status: Status }} props */
const Conversion = ({ status: { shares } }) =>
  shares &&
  html`<p class="hint">
    <strong>${shares.witness ? "Witness:" : "Erasure coding"}</strong>
    ${shares.summary.map((line) => html` <${Message} text=${line} />`)}
  </p>`;

/** A message of the node, in which backticks enclose commands. @param {{ text: string }} props */
const WithCode = ({ text }) => text.split("`").map((part, index) => (index % 2 ? html`<code>${part}</code>` : part));

/** @param {{ text: string }} props */
const Message = ({ text }) => html`<${WithCode} text=${sentence(text)} />`;

/** The number of complete replicas of the partition that has the fewest. @param {{ status: Status }} props */
function Replication({ status }) {
  const { copies, layout, shares } = status;
  if (copies.state !== "full" && isIsolated(status)) {
    return html`<section class="card">
      <h3>Replication</h3>
      <p class="figure">Unknown</p>
      <p class="hint">This node cannot reach any other node.</p>
    </section>`;
  }
  const scope = shares?.witness ? "One of them is the witness." : "For every object.";
  const all = layout.replication_factor;
  const isVerifying = copies.worst_missing === 0 && copies.state === "lacking";
  const [done, of] = isVerifying
    ? [copies.partitions - copies.partitions_below, copies.partitions]
    : [Math.max(0, all - copies.worst_missing), all];
  const isMissing = !isVerifying && done < all;
  return html`<section class="card">
    <h3>Replication</h3>
    <p class="figure">${isVerifying ? `${percent(done, of)} verified` : `${done} of ${some(all, "replica")} in sync`}</p>
    <${Meter} label="Replicas in sync" used=${done} of=${of} isGood=${true} />
    <p class="hint">
      ${isMissing ? "For the worst-affected partition." : isVerifying ? "No data is known to be missing." : scope}
      ${isMissing && amount(copies.missing) && ` Missing at the last count: ${amount(copies.missing)}.`}
      ${copies.seconds_left ? ` About ${duration(copies.seconds_left)} left.` : ""}
    </p>
  </section>`;
}

/** How many bytes of objects fit until the disks of the first node are full. @param {Status} status @param {Layout} layout */
function diskLimit(status, layout) {
  const storage = layout.roles.filter(({ id }) => id !== layout.coding.witness);
  const limits = storage.map(({ id, partitions }) => {
    const disks = status.disks.find((node) => node.id === id)?.disks ?? [];
    const blocks = disks.filter(({ holds }) => holds === "blocks");
    const free = (blocks.length ? blocks : disks).reduce((sum, disk) => sum + (disk.free_bytes ?? 0), 0);
    return disks.length && partitions ? (free * layout.partitions) / partitions : Infinity;
  });
  return Math.min(...limits);
}

/** The space for objects, each counted once however many replicas it has.
 * @param {{ status: Status, layout: Layout, usage: Usage | null }} props
 */
function Capacity({ status, layout, usage }) {
  const usable = layout.usable_bytes;
  if (usage === null) {
    return html`<section class="card">
      <h3>Capacity</h3>
      <p class="figure">${bytes(usable)} usable</p>
      <p class="hint">The current usage is unknown.</p>
    </section>`;
  }
  // The capacity is stated for full copies. With a code k+m, a replica stores 1/k of a coded object.
  const k = Number.parseInt(layout.coding.erasure_code ?? "1", 10);
  const used = usage.bytes - usage.codedBytes + Math.ceil(usage.codedBytes / k);
  const [unused, limit] = [Math.max(0, usable - used), diskLimit(status, layout)];
  const available = Math.min(unused, limit);
  const { uploads } = status;
  return html`<section class="card">
    <h3>Capacity</h3>
    <p class="figure">${bytes(available)} available</p>
    <${Meter} label="Used capacity" used=${used} of=${used + available} />
    <p class="hint">
      Objects use ${bytes(used)} of ${bytes(usable)} usable capacity.
      ${limit < unused && " Free disk space limits the remainder."}
      ${k > 1 && ` For coded buckets, ${bytes(available * k)} is available.`}
      ${uploads?.unfinished ? ` Incomplete multipart uploads use ${bytes(uploads.bytes)}.` : ""}
    </p>
  </section>`;
}

/** @param {{ status: Status, layout: Layout | null }} props */
function Nodes({ status, layout }) {
  const members = status.nodes.filter(({ role }) => role !== "none");
  const connected = members.filter(isUp).length;
  const idle = status.nodes.filter((node) => node.role === "none" && isUp(node)).length;
  const { transition } = status.layout;
  const migration =
    transition.state === "waiting"
      ? `Data migration is waiting for ${some(transition.nodes.length, "unreachable node")}.`
      : layout && `Data migration is ${percent(layout.shares_synced, layout.shares)} complete.`;
  return html`<section class="card">
    <h3>Nodes</h3>
    <p class="figure">${connected} of ${members.length} connected</p>
    <${Meter} label="Connected nodes" used=${connected} of=${members.length} isGood=${true} />
    ${idle > 0 && html`<p class="hint">${some(idle, "other node")} without a role.</p>`}
    <p class="hint">${transition.state !== "done" && migration} <a href="#/cluster">View nodes, disks and layout</a></p>
  </section>`;
}
