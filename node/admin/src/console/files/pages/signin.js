// The sign-in page: single sign-on, or an access key and its secret.

import { parseCredential } from "../input.js";
import { signIn } from "../session.js";
import { consoleUrl, listProviders, startSignIn } from "../sso.js";
import { html, Name, Problem, useAction, useLoad } from "../ui.js";

/** The providers load separately, so that their failure never delays sign-in with a key. @param {{ earlierError?: Error }} props */
function Providers({ earlierError }) {
  const { value: providers } = useLoad(listProviders, []);
  const { isBusy, isDone, error, act } = useAction();
  const shownError = isBusy || isDone ? null : (error ?? earlierError);
  if (!providers?.length) return html`<${Problem} error=${shownError} />`;
  const choice = (/** @type {import("../sso.js").ProviderChoice} */ { name, redirect_uris: addresses }) =>
    addresses.includes(consoleUrl())
      ? html`<button key=${name} type="button" class="primary" disabled=${isBusy} onClick=${() => act(() => startSignIn(name))}>
          Sign in with <${Name} text=${name} />
        </button>`
      : html`<p key=${name} class="hint">
          To sign in with <${Name} text=${name} />, open the console at <a class="name" href=${addresses[0]}>${addresses[0]}</a>.
        </p>`;
  return html`<section class="card providers" aria-label="Single sign-on">
      ${providers.map(choice)}
      <${Problem} error=${shownError} />
    </section>
    <p class="hint alternative">or use an access key</p>`;
}

/** @param {{ ssoError?: Error, onDone: () => void }} props */
export function SignIn({ ssoError, onDone }) {
  const { isBusy, error, act } = useAction();
  const submit = (/** @type {SubmitEvent} */ event) => {
    event.preventDefault();
    const form = new FormData(/** @type {HTMLFormElement} */ (event.target));
    void act(async () => {
      await signIn(parseCredential(String(form.get("key")), "access key"), String(form.get("secret")).trim());
      onDone();
    });
  };
  return html`<main class="alone">
    <h1><img src="icon.svg" alt="" width="32" height="32" /> Trellis</h1>
    <${Providers} earlierError=${ssoError} />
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
