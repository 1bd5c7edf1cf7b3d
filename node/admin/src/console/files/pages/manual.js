// The locations of the manual.

import { Dialog, html, useLoad } from "../ui.js";
import { useState } from "../vendor/hooks.mjs";

/** The address of the project's repository, which is empty if the build had none. */
async function loadRepository() {
  const response = await fetch("repository.txt");
  return response.ok ? response.text() : "";
}

/** @param {{ onClose: () => void }} props */
function ManualDialog({ onClose }) {
  const { value: repository } = useLoad(loadRepository, []);
  return html`<${Dialog} title="Manual" onClose=${onClose}>
    ${
      repository &&
      html`<p><a href="${repository}/blob/HEAD/docs/README.md" target="_blank" rel="noreferrer">Read the latest manual online</a></p>`
    }
    <p>
      The manual of this version starts at <code>docs/README.md</code> in the source code. The Debian package installs it in${" "}
      <code>/usr/share/doc/trellis</code>, and the archive in <code>/usr/local/share/doc/trellis</code>.
    </p>
  <//>`;
}

export function Manual() {
  const [isOpen, setOpen] = useState(false);
  return html`<button type="button" class="quiet" onClick=${() => setOpen(true)}>Manual</button>
    ${isOpen && html`<${ManualDialog} onClose=${() => setOpen(false)} />`}`;
}
