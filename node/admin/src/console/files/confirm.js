// The question before an action that destroys data or access.

import { FormDialog, html } from "./ui.js";
import { render } from "./vendor/preact.mjs";

/** Asks in front of the page and of any open dialog. Returns false if the user cancels, or leaves the page.
 * @param {{ title: any, button: string, body: any }} question
 * @returns {Promise<boolean>}
 */
export async function confirmed({ title, button, body }) {
  const root = document.body.appendChild(document.createElement("div"));
  const closed = new AbortController();
  const answer = await new Promise((resolve) => {
    const accept = async () => resolve(true);
    const decline = () => resolve(false);
    addEventListener("hashchange", decline, { signal: closed.signal });
    render(
      html`<${FormDialog} ...${{ title, button }} isDanger=${true} save=${accept} onClose=${decline}>${body}<//>`,
      root,
    );
  });
  closed.abort();
  render(null, root);
  root.remove();
  return answer;
}

/** Whether the objects that an action deletes, replaces or expires can be recovered.
 * @param {{ status: string | null | undefined }} props The bucket's versioning state as S3 reports it: `Enabled`, `Suspended`
 *   or empty. It is null or undefined if the key may not read it.
 */
export function Recovery({ status }) {
  if (status === "Enabled") {
    return html`<p class="notice">This can be undone: versioning is enabled, so the current content is kept as a noncurrent version.</p>`;
  }
  if (status === "Suspended") {
    return html`<p class="notice warning">
      Versioning is suspended. Only versions that were written while it was enabled are kept. Any other content${" "}
      <strong>cannot be recovered</strong>.
    </p>`;
  }
  if (status === "") {
    return html`<p class="notice warning">The bucket has no versioning, so the current content <strong>cannot be recovered</strong>.</p>`;
  }
  return html`<p class="notice warning">
    The current content <strong>cannot be recovered</strong> unless the bucket has versioning, which you may not check.
  </p>`;
}
