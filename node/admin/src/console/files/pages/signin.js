// An access key and its secret, kept for this tab.

import { signIn } from "../session.js";
import { html, Problem, useAction } from "../ui.js";

/** @param {{ onDone: () => void }} props */
export function SignIn({ onDone }) {
  const { isBusy, error, act } = useAction();
  const submit = (/** @type {SubmitEvent} */ event) => {
    event.preventDefault();
    const form = new FormData(/** @type {HTMLFormElement} */ (event.target));
    const text = (/** @type {string} */ name) => String(form.get(name)).trim();
    void act(async () => {
      await signIn(text("key"), text("secret"));
      onDone();
    });
  };
  return html`<main class="alone">
    <h1><img src="icon.svg" alt="" width="32" height="32" /> Trellis</h1>
    <form class="card" onSubmit=${submit}>
      <label>Access key <input name="key" required autofocus autocomplete="username" spellcheck="false" /></label>
      <label>Secret key <input name="secret" type="password" required autocomplete="current-password" /></label>
      <${Problem} error=${error} />
      <button class="primary" disabled=${isBusy}>Sign in</button>
      <p class="hint">
        Use any access key of the cluster. It is kept in this tab until you sign out, and the secret key is never sent.
      </p>
    </form>
    ${
      window.isSecureContext ||
      html`<p class="hint warning">
        This page was loaded without TLS, so it could have been modified in transit. On an untrusted network, use TLS or an SSH tunnel.
      </p>`
    }
  </main>`;
}
