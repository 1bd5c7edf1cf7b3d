// The throughput of the links between nodes, the repairs that use them, and the limits on background traffic.

import { Form } from "../form.js";
import { called, POLL_SECONDS } from "../health.js";
import { admin } from "../session.js";
import { bitRate, bytes, duration } from "../text.js";
import { html, Name, useDialog, useLoad } from "../ui.js";

/**
 * @typedef {import("../form.js").Draft} Draft
 * @typedef {import("../health.js").Status} Status
 * @typedef {{ from: string, to: string, bytes_per_s: number | null }} Period
 * @typedef {{ bytes_per_s: number | null, schedule: Period[], utc_offset: string | null }} Limit
 * @typedef {{ id: string, sent_bytes_per_s: number, sent_bytes: number }} Link
 * @typedef {{ limits: { default: Limit | null, zones: Record<string, Limit> },
 *   nodes: { id: string, background_limit_bytes_per_s: number | null, links: Link[] | null }[] }} Report
 */

/** Bytes per second in one Mbit/s. */
const MBIT = 125_000;
/** The workers that copy data between nodes. @type {Record<string, string>} */
const COPIERS = { comparison: "Repair", migration: "Migration", sharding: "Shard move" };

const rate = (/** @type {number | null} */ limit) => (limit === null ? "unlimited" : bitRate(limit));

/** @param {Limit} limit */
function describe({ bytes_per_s: otherwise, schedule, utc_offset: offset }) {
  const periods = schedule.map(
    ({ from, to, bytes_per_s: limit }) => `${rate(limit)} from ${from} to ${to} UTC${offset}`,
  );
  return periods.length ? `${periods.join(", ")}, otherwise ${rate(otherwise)}` : rate(otherwise);
}

/** @param {{ layout: import("./cluster.js").Layout, status: Status | null }} props */
export function Bandwidth({ layout, status }) {
  const { value, error, reload } = useLoad(() => admin("GET", "/v1/bandwidth"), [], POLL_SECONDS);
  /** @type {Report | null} */
  const report = error ? null : value;
  const { dialog, open, close } = useDialog();
  const name = (/** @type {string} */ id) =>
    called(
      layout.nodes.find((node) => node.id === id),
      id,
    );
  const zones = [...layout.roles.map(({ zone }) => zone), ...Object.keys(report?.limits.zones ?? {})];
  return html`
    <h2 class="section">Bandwidth <span class="hint">between nodes in the last 20 seconds</span></h2>
    ${error && html`<p class="hint">Throughput and limits are not available: ${error.message}</p>`}
    ${
      report &&
      html`<div class="cards">
        <section class="card">
          <h3>Links</h3>
          <p class="hint">For client requests and background work together.</p>
          <${Links} report=${report} name=${name} />
        </section>
        <section class="card">
          <h3>Background traffic</h3>
          <${Transfers} status=${status} name=${name} />
          <${Limits} limits=${report.limits} zones=${[...new Set(zones)].sort()} open=${open} />
        </section>
      </div>`
    }
    ${dialog.limit && html`<${LimitDialog} ...${dialog.limit} reload=${reload} onClose=${close} />`}
  `;
}

/** @param {{ report: Report, name: (id: string) => string }} props */
const Links = ({ report, name }) => html`<div class="scroll"><table class="links">
  <thead><tr><th>From</th><th>To</th><th>Throughput</th><th>Since start</th></tr></thead>
  <tbody>
    ${report.nodes.flatMap(({ id, links }) =>
      (links ?? [null]).map(
        (link) => html`<tr key=${id + link?.id}>
          <th scope="row"><${Name} text=${name(id)} /></th>
          ${
            link
              ? html`<td data-label="To"><${Name} text=${name(link.id)} /></td>
                  <td data-label="Throughput">${bitRate(link.sent_bytes_per_s)}</td>
                  <td data-label="Since start">${bytes(link.sent_bytes)}</td>`
              : html`<td colspan="3" class="hint">not reported</td>`
          }
        </tr>`,
      ),
    )}
  </tbody>
</table></div>`;

/** @param {{ status: Status | null, name: (id: string) => string }} props */
function Transfers({ status, name }) {
  const running = (status?.work ?? []).flatMap(({ id, work }) =>
    work.filter(({ worker, bytes_per_s: speed }) => COPIERS[worker] && speed > 0).map((work) => ({ id, ...work })),
  );
  if (!running.length) return html`<p class="hint">No node is copying data.</p>`;
  return running.map(
    ({ id, worker, bytes_per_s: speed, seconds_left: left }) => html`<p key=${id + worker}>
      ${COPIERS[worker]} on <${Name} text=${name(id)} />: ${bitRate(speed)}, about ${duration(left)} left.
    </p>`,
  );
}

/** @param {{ limits: Report["limits"], zones: string[], open: (dialog: any) => void }} props */
function Limits({ limits, zones, open }) {
  const own = new Map(Object.entries(limits.zones));
  return html`<div class="scroll"><table class="limits">
    <thead><tr><th>Zone</th><th>Limit</th><th><span class="unseen">Actions</span></th></tr></thead>
    <tbody>
      ${[null, ...zones].map((zone) => {
        const limit = zone === null ? limits.default : own.get(zone);
        const unset = zone === null ? "as configured on each node" : "default";
        return html`<tr key=${zone}>
          <th scope="row">${zone === null ? "Default" : html`<${Name} text=${zone} />`}</th>
          <td data-label="Limit" class=${limit ? "" : "hint"}>${limit ? describe(limit) : unset}</td>
          <td class="actions">
            <button type="button" class="quiet" onClick=${() => open({ limit: { zone } })}>Set limit…</button>
          </td>
        </tr>`;
      })}
    </tbody>
  </table></div>`;
}

/** The browser's current offset from UTC, such as `+01:00`. */
function localOffset() {
  const minutes = -new Date().getTimezoneOffset();
  return (minutes < 0 ? "-" : "+") + new Date(Math.abs(minutes) * 60_000).toISOString().slice(11, 16);
}

/** @param {{ label: string }} props And the attributes of the field. */
const RateField = ({ label, ...input }) =>
  html`<label>${label} <input ...${input} type="number" min="0.08" step="any" placeholder="unlimited" /></label>`;

/** @param {number | null | undefined} bytesPerSecond */
const mbits = (bytesPerSecond) => (bytesPerSecond ? `${bytesPerSecond / MBIT}` : "");

/** @param {Period} period @param {number} index */
const periodFields = ({ from, to, bytes_per_s: limit }, index) => ({
  [`from-${index}`]: from,
  [`to-${index}`]: to,
  [`rate-${index}`]: mbits(limit),
});

/** @param {{ limit: Limit | null }} stored */
const fieldsOf = ({ limit }) => ({
  rate: mbits(limit?.bytes_per_s),
  periods: limit?.schedule.length ?? 0,
  ...Object.assign({}, ...(limit?.schedule ?? []).map(periodFields)),
  offset: limit?.utc_offset ?? localOffset(),
  remove: false,
  unlimited: false,
});

/** @param {Draft} draft @returns {Limit | null} */
function buildLimit({ stored, values }) {
  const read = (/** @type {string} */ name) => (values[name] ? Math.round(Number(values[name]) * MBIT) : null);
  const schedule = Array.from({ length: values.periods }, (_, index) => ({
    from: values[`from-${index}`],
    to: values[`to-${index}`],
    bytes_per_s: read(`rate-${index}`),
  }));
  const isEmpty = !stored.limit && !values.unlimited && !values.rate && schedule.length === 0;
  if (values.remove || isEmpty) return null;
  return { bytes_per_s: read("rate"), schedule, utc_offset: schedule.length ? values.offset : null };
}

/** @param {Draft} draft */
function Fields({ stored, values, field, checkbox, set }) {
  const { periods } = values;
  const add = () =>
    set({ periods: periods + 1, ...periodFields({ from: "07:00", to: "23:00", bytes_per_s: null }, periods) });
  return html`
    <p class="hint">
      Limits the data that a zone sends to other zones for repairs, migrations and shard moves. Client requests are never limited.
    </p>
    <${RateField} label=${periods ? "Limit at other times (Mbit/s)" : "Limit (Mbit/s)"} ...${field("rate")} />
    ${Array.from(
      { length: periods },
      (_, index) => html`<div class="period" key=${index}>
        <label>From <input ...${field(`from-${index}`)} required pattern="\\d\\d:\\d\\d" placeholder="HH:MM" /></label>
        <label>To <input ...${field(`to-${index}`)} required pattern="\\d\\d:\\d\\d" placeholder="HH:MM" /></label>
        <${RateField} label="Mbit/s" ...${field(`rate-${index}`)} />
      </div>`,
    )}
    ${
      periods > 0 &&
      html`<label>Offset from UTC <input ...${field("offset")} required /></label>
        <p class="hint">The offset does not follow daylight saving time.</p>`
    }
    <p>
      <button type="button" onClick=${add}>Add daily period</button>${" "}
      ${periods > 0 && html`<button type="button" class="quiet" onClick=${() => set({ periods: periods - 1 })}>Remove last period</button>`}
    </p>
    ${stored.limit && html`<label><input ...${checkbox("remove")} /> Remove this limit</label>`}
    ${!stored.limit && !values.rate && !periods && html`<label><input ...${checkbox("unlimited")} /> Unlimited, even if a limit would apply otherwise</label>`}
  `;
}

/** @param {{ zone: string | null, reload: () => Promise<void>, onClose: () => void }} props */
function LimitDialog({ zone, reload, onClose }) {
  const read = async () => {
    /** @type {Report} */
    const { limits } = await admin("GET", "/v1/bandwidth");
    return { limit: zone === null ? limits.default : (new Map(Object.entries(limits.zones)).get(zone) ?? null) };
  };
  return html`<${Form}
    title=${zone === null ? "Default limit" : `Limit of ${zone}`}
    noun="limit"
    read=${read}
    fields=${fieldsOf}
    build=${buildLimit}
    save=${(/** @type {Limit | null} */ limit) => admin("POST", "/v1/bandwidth", { zone, limit }).then(reload)}
    onClose=${onClose}
  >${Fields}<//>`;
}
