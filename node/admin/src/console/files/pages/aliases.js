// The additional names of a bucket.

import { admin } from "../session.js";
import { FormDialog, html, Problem, SettingCard, useAction, useDialog } from "../ui.js";

/** Only operators can change aliases.
 * @param {{ bucket: import("./buckets.js").BucketSummary, canEdit: boolean, reload: () => Promise<void> }} props
 */
export function Aliases({ bucket, canEdit, reload }) {
  const { dialog, open, close } = useDialog();
  const { isBusy, error, act } = useAction();
  const path = `/v1/buckets/${bucket.name}/aliases`;
  const add = (/** @type {SubmitEvent} */ event) => {
    event.preventDefault();
    const form = /** @type {HTMLFormElement} */ (event.target);
    void act(async () => {
      await admin("POST", path, { alias: String(new FormData(form).get("alias")).trim() });
      form.reset();
      await reload();
    });
  };
  return html`<${SettingCard} title="Aliases" isInUse=${bucket.aliases.length > 0} error=${error}>
    <p class="hint">An alias is another name for this bucket, such as the domain of its website.</p>
    <ul class="rules">
      ${bucket.aliases.map(
        (alias) => html`<li key=${alias}>
          <span class="push name">${alias}</span>
          ${canEdit && html`<button type="button" class="quiet" aria-label="Remove ${alias}" onClick=${() => open({ alias })}>Remove…</button>`}
        </li>`,
      )}
    </ul>
    ${
      canEdit
        ? html`<form onSubmit=${add}>
            <label>New alias <input name="alias" required placeholder="www.example.org" spellcheck="false" autocapitalize="off" /></label>
            <${Problem} error=${error} />
            <button disabled=${isBusy}>Add alias</button>
          </form>`
        : html`<p class="hint">Only an operator can add or remove aliases.</p>`
    }
    ${
      dialog.alias &&
      html`<${FormDialog} title="Remove ${dialog.alias}?" button="Remove" isDanger=${true} save=${() => admin("DELETE", `${path}/${dialog.alias}`).then(reload)} onClose=${close}>
        <p>Clients and links that use this name stop working. No objects are deleted.</p>
      <//>`
    }
  <//>`;
}
