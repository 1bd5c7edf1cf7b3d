// A card that lists the rules of a bucket configuration, with buttons to add, edit and delete them.

import { ruleForm, rulesIn } from "../ruleset.js";
import { FormDialog, html, SettingCard, useDialog } from "../ui.js";

/** @typedef {{ rule?: Element, form: ReturnType<typeof ruleForm> & { onClose: () => void } }} EditorProps */

/** `summary` shows a `rule`, and `editor` is a dialog with EditorProps and `editorProps`.
 * @param {{ stored: import("../configuration.js").Document, set: import("../ruleset.js").RuleSet, title: string, hint: string,
 *   summary: (props: { rule: Element }) => any, editor: (props: any) => any, editorProps?: object, children?: any }} props
 */
export function RuleList({ stored, set, title, hint, summary, editor, editorProps, children }) {
  const rules = rulesIn(stored.text, set);
  const { dialog, open, close } = useDialog();
  const form = { ...ruleForm(stored, set, dialog.rule), onClose: close };
  return html`<${SettingCard} title=${title} isInUse=${rules.length > 0}>
    <p class="hint">${hint} ${rules.length === 0 && "This bucket has no rules."}</p>
    ${children}
    <ul class="rules">
      ${rules.map(
        (rule) => html`<li>
          <div class="push"><${summary} rule=${rule} /></div>
          <button type="button" class="quiet" onClick=${() => open({ edit: true, rule })}>Edit…</button>
          <button type="button" class="quiet" onClick=${() => open({ remove: true, rule })}>Delete…</button>
        </li>`,
      )}
    </ul>
    <button type="button" onClick=${() => open({ edit: true })}>Add rule…</button>
    ${dialog.edit && html`<${editor} ...${editorProps} rule=${dialog.rule} form=${form} />`}
    ${
      dialog.remove &&
      html`<${FormDialog} title="Delete this rule?" button="Delete rule" isDanger=${true} save=${() => form.save("")} onClose=${close}>
        <div class="part"><${summary} rule=${dialog.rule} /></div>
      <//>`
    }
  <//>`;
}
