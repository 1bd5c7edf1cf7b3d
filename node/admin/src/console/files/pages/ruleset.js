// A card that lists the rules of a bucket configuration, with buttons to add, edit and delete them.

import { loadRules, saveRule } from "../ruleset.js";
import { FormDialog, html, Problem, useDialog, useLoad } from "../ui.js";

/** @typedef {{ bucket: string, rule?: Element, save: (xml: string) => Promise<void>, onClose: () => void }} EditorProps */

/** `summary` shows a `rule`, and `editor` is a dialog with EditorProps.
 * @param {{ bucket: string, set: import("../ruleset.js").RuleSet, title: string, hint: string,
 *   summary: (props: { rule: Element }) => any, editor: (props: any) => any, isVersioned?: boolean }} props
 */
export function RuleList({ bucket, set, title, hint, summary, editor, isVersioned }) {
  const { value, error, reload } = useLoad(() => loadRules(bucket, set), [bucket]);
  const { dialog, open, close } = useDialog();
  const save = (/** @type {string} */ xml) => saveRule(bucket, set, dialog.rule, xml).then(reload);
  return html`<section class="card whole">
    <div class="row">
      <h2>${title}</h2>
      <span class="push"></span>
      <button type="button" disabled=${!value} onClick=${() => open({ edit: true })}>Add rule…</button>
    </div>
    <p class="hint">${hint} ${value?.rules.length === 0 && "This bucket has no rules."}</p>
    <${Problem} error=${error} />
    <ul class="rules">
      ${value?.rules.map(
        (rule) => html`<li>
          <div class="push"><${summary} rule=${rule} /></div>
          <button type="button" class="quiet" onClick=${() => open({ edit: true, rule })}>Edit…</button>
          <button type="button" class="quiet" onClick=${() => open({ remove: true, rule })}>Delete…</button>
        </li>`,
      )}
    </ul>
    ${dialog.edit && html`<${editor} bucket=${bucket} rule=${dialog.rule} isVersioned=${isVersioned} save=${save} onClose=${close} />`}
    ${
      dialog.remove &&
      html`<${FormDialog} title="Delete this rule?" button="Delete rule" isDanger=${true} save=${() => save("")} onClose=${close}>
        <div class="part"><${summary} rule=${dialog.rule} /></div>
      <//>`
    }
  </section>`;
}
