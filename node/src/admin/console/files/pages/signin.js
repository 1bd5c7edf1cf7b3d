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
        Any access key of the cluster. It stays in this tab and is forgotten when you sign out; the secret itself is never sent.
      </p>
    </form>
    ${
      window.isSecureContext ||
      html`<p class="hint warning">
        This page came without TLS, so somebody on the way could have changed it. On a network that you do not trust, use an ssh tunnel
        or TLS.
      </p>`
    }
  </main>`;
}
