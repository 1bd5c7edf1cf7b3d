// The temporary credentials of a signed-in user, for an S3 client.

import { endpointOf } from "../s3.js";
import { secondsLeft, who } from "../session.js";
import { duration, shellQuoted } from "../text.js";
import { Copyable, CopyButton, Dialog, html } from "../ui.js";

/** @param {{ me: import("../main.js").Me, onClose: () => void }} props */
export function CredentialsDialog({ me, onClose }) {
  const { key, secret, token = "", region } = who();
  /** @type {[string, string, string][]} */
  const values = [
    ["Access key", "AWS_ACCESS_KEY_ID", key],
    ["Secret key", "AWS_SECRET_ACCESS_KEY", secret],
    ["Session token", "AWS_SESSION_TOKEN", token],
    ["S3 endpoint", "AWS_ENDPOINT_URL", endpointOf(me)],
    ["Region", "AWS_REGION", region],
  ];
  const script = values.map(([, variable, value]) => `export ${variable}=${shellQuoted(value)}\n`).join("");
  return html`<${Dialog} title="Temporary credentials" onClose=${onClose}>
    <p class="notice warning">These credentials have all your permissions. They work for another ${duration(secondsLeft())}, even if you sign out.</p>
    ${values.map(([label, , value]) => html`<${Copyable} key=${label} label=${label} text=${value} />`)}
    <footer>
      <${CopyButton} label="Copy for a shell" text=${script} />
      <button type="button" class="primary" onClick=${onClose}>Done</button>
    </footer>
  <//>`;
}
