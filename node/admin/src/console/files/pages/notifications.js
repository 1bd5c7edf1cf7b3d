// The destinations to which the cluster reports its problems.

import { POLL_SECONDS } from "../health.js";
import { admin, now, Refused } from "../session.js";
import { date, duration, some } from "../text.js";
import { FormDialog, html, Live, Name, useDialog, useLoad } from "../ui.js";
import { useState } from "../vendor/hooks.mjs";
import { EntityTable, pathOf, RemoveDialog, textOf } from "./entities.js";

/**
 * @typedef {{ name: string, kind: keyof typeof SERVICES, after_s: number | null,
 *   failure: { sender: string, error: string, attempts: number } | null }} Destination
 */

const SERVICES = {
  ntfy: { title: "ntfy", hint: "Enter https://ntfy.sh/TOPIC, or https://:TOKEN@HOST/TOPIC for a protected topic." },
  slack: { title: "Slack-compatible", hint: "Enter an incoming webhook. For Discord, append /slack to it." },
  json: { title: "JSON", hint: "Enter any address that accepts a POST request with JSON." },
  heartbeat: {
    title: "Heartbeat",
    hint: "Enter the ping address of Healthchecks or the push address of Uptime Kuma, and set its period to 10 minutes.",
  },
};

/** The node does not record tests, so this tab keeps a failure until a test succeeds. @param {string} name */
const failedTestItem = (name) => `trellis-failed-test:${name}`;

export function Notifications() {
  const destinations = useLoad(() => admin("GET", "/v1/notifications"), [], POLL_SECONDS);
  const { dialog, open, close } = useDialog();
  const [tested, setTested] = useState("");
  const show = (/** @type {object} */ next) => {
    setTested("");
    open(next);
  };
  const add = async (/** @type {FormData} */ form) => {
    const [kind, minutes] = [textOf(form, "kind"), textOf(form, "minutes")];
    const name = textOf(form, "name") || kind;
    const request = { kind, url: textOf(form, "url"), after_s: minutes ? Number(minutes) * 60 : null };
    await admin("POST", pathOf("notifications", name), request);
    sessionStorage.removeItem(failedTestItem(name));
    await destinations.reload();
    setTested(name);
  };
  const test = async () => {
    const item = failedTestItem(dialog.test);
    try {
      await admin("POST", `${pathOf("notifications", dialog.test)}/test`);
    } catch (error) {
      // Any other status is not a result of the test.
      if (error instanceof Refused && error.status === 424)
        sessionStorage.setItem(item, `${date(now())}: ${error.message}`);
      throw error;
    }
    sessionStorage.removeItem(item);
    setTested(dialog.test);
  };
  const remove = async () => {
    await admin("DELETE", pathOf("notifications", dialog.remove));
    await destinations.reload();
  };
  const row = (/** @type {Destination} */ { name, kind, after_s, failure }) => ({
    name,
    cells: [
      html`<${Name} text=${name} />`,
      SERVICES[kind].title,
      after_s ? `Problems that last ${duration(after_s)}` : "Heartbeats",
      html`<${Delivery} failure=${failure} failedTest=${sessionStorage.getItem(failedTestItem(name))} />`,
    ],
    actions: { Test: () => show({ test: name }), Delete: () => show({ remove: name }) },
  });
  return html`
    <h1>Notifications</h1>
    <${Live} sources=${[destinations]}>
      ${
        destinations.value &&
        html`<${EntityTable}
          intro="The cluster reports each problem that lasts, repeats it daily, and reports its end. Add a heartbeat to be alerted when all nodes are offline."
          noun="destination"
          columns=${["Destination", "Service", "Receives", "Delivery"]}
          rows=${destinations.value.map(row)}
          onNew=${() => show({ isAdding: true })}
        />`
      }
    <//>
    <p class="good" role="status">${tested && `✓ Sent a test to ${tested}.`}</p>
    ${dialog.isAdding && html`<${AddDialog} save=${add} onClose=${close} />`}
    ${
      dialog.test &&
      html`<${FormDialog} title="Test the destination ${dialog.test}" button="Send test" save=${test} onClose=${close}>
        <p>The node that serves this console sends the test.</p>
      <//>`
    }
    ${
      dialog.remove &&
      html`<${RemoveDialog} noun="destination" name=${dialog.remove} save=${remove} onClose=${close}>
        The cluster stops sending to it. To add it again, you need its URL.
      <//>`
    }
  `;
}

/** @param {{ failure: Destination["failure"], failedTest: string | null }} props */
const Delivery = ({ failure, failedTest }) => html`
  ${failure && html`<div><span class="bad">${some(failure.attempts, "attempt")} failed</span>, last on node <${Name} text=${failure.sender} />: ${failure.error}</div>`}
  ${failedTest && html`<div class="bad">${failedTest}</div>`}
  ${!failure && !failedTest && html`<span class="good">✓ No failure is known</span>`}
`;

/** @param {{ save: (form: FormData) => Promise<void>, onClose: () => void }} props */
function AddDialog({ save, onClose }) {
  const [kind, setKind] = useState(/** @type {Destination["kind"]} */ ("ntfy"));
  return html`<${FormDialog} title="New destination" button="Test and add" save=${save} onClose=${onClose}>
    <label>
      Service
      <select name="kind" autofocus value=${kind} onChange=${(/** @type {any} */ { target }) => setKind(target.value)}>
        ${Object.entries(SERVICES).map(([value, { title }]) => html`<option value=${value}>${title}</option>`)}
      </select>
    </label>
    <label>URL <input name="url" type="url" required autocomplete="off" spellcheck=${false} /></label>
    <p class="hint">${SERVICES[kind].hint} The URL is stored encrypted, and is not shown again.</p>
    <label>Name <input name="name" placeholder=${kind} maxlength="64" pattern=${"[\\w\\-]+"} title="Letters, digits, - and _" /></label>
    ${
      kind !== "heartbeat" &&
      html`<label>Minutes before a problem is reported <input name="minutes" type="number" min="1" max="1440" placeholder="5" /></label>`
    }
  <//>`;
}
