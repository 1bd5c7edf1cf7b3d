// The dialogs that show a new secret key. It cannot be shown again, so only “Done” closes them without a question.

import { confirmed } from "../confirm.js";
import { endpointOf } from "../s3.js";
import { who } from "../session.js";
import { Copyable, CopyButton, Dialog, html, Name } from "../ui.js";
import { useLayoutEffect } from "../vendor/hooks.mjs";

/** @typedef {{ id: string, name: string, secret: string }} KeySecret */

let isShown = false;

export const showsSecret = () => isShown;

export const confirmDiscard = () =>
  confirmed({
    title: "Discard the secret key?",
    button: "Discard secret",
    body: html`<p>It <strong>cannot be shown again</strong>. Unless you have copied it, the key is unusable until you rotate it.</p>`,
  });

addEventListener("beforeunload", (event) => isShown && event.preventDefault());

/** @param {{ title: any, copyText: string, onClose: () => void, children?: any }} props */
export function SecretFrame({ title, copyText, onClose, children }) {
  useLayoutEffect(() => {
    isShown = true;
    return () => {
      isShown = false;
    };
  }, []);
  const done = () => {
    // `onClose` may leave the page before this component is removed.
    isShown = false;
    onClose();
  };
  const ask = async (/** @type {Event} */ { target }) => {
    // The browser has already closed the dialog after Escape.
    if (target instanceof HTMLDialogElement) target.showModal();
    if (await confirmDiscard()) done();
  };
  return html`<${Dialog} title=${title} onClose=${ask}>
    ${children}
    <footer>
      ${copyText && html`<${CopyButton} label="Copy all" text=${copyText} />`}
      <button type="button" class="primary" onClick=${done}>Done</button>
    </footer>
  <//>`;
}

/** @param {{ me: import("../main.js").Me, made: KeySecret, bucket?: string, onClose: () => void }} props */
export function SecretDialog({ me, made, bucket, onClose }) {
  const endpoint = endpointOf(me);
  const lines = [
    bucket && `Bucket: ${bucket}`,
    `S3 endpoint: ${endpoint}`,
    `Region: ${who().region}`,
    `Access key: ${made.id}`,
    `Secret key: ${made.secret}`,
    `Console: ${location.origin}${location.pathname}`,
  ];
  const title = html`Access key for <${Name} text=${made.name || made.id} />`;
  return html`<${SecretFrame} title=${title} copyText=${lines.filter(Boolean).join("\n")} onClose=${onClose}>
    <p class="notice warning">Copy the secret key now. It will not be shown again.</p>
    <${Copyable} label="Access key" text=${made.id} />
    <${Copyable} label="Secret key" text=${made.secret} />
    <${Copyable} label="S3 endpoint" text=${endpoint} />
  <//>`;
}
