// Single sign-on with OpenID Connect: the authorization code flow with PKCE. The node redeems the code, so the page connects to no
// other origin and never sees the provider's tokens.

import { exchange, fetchJson, jsonOf, keep, SIGNED_OUT, signingContext } from "./session.js";
import { sha256 } from "./vendor/sha256.mjs";

/**
 * @typedef {{ name: string, redirect_uris: string[] }} ProviderChoice
 * @typedef {{ name: string, issuer: string, authorization_endpoint: string, client_id: string, scopes: string[],
 *   sends_issuer: boolean }} Provider
 * @typedef {{ provider: Provider, state: string, nonce: string, verifier: string, hash: string }} Attempt `hash` is the page to
 *   return to.
 */

const ATTEMPT = "trellis-sign-in";
/** The start of the `state` of a renewal, whose response belongs to another window. */
const RENEWAL = "renewal.";
/** `window.opener` is not used, because it would let the provider's page navigate the console. */
const CHANNEL = "trellis-renewal";

/** The redirect URI of this console. */
export const consoleUrl = () => new URL(".", location.href).href;

/** @returns {Promise<ProviderChoice[]>} */
export const listProviders = () => fetchJson("/v1/sign-in");

/** @param {Iterable<number>} bytes */
const base64Url = (bytes) =>
  btoa(String.fromCharCode(...bytes))
    .replaceAll("+", "-")
    .replaceAll("/", "_")
    .replaceAll("=", "");

const randomText = () => base64Url(crypto.getRandomValues(new Uint8Array(32)));

/** @param {Provider} provider @param {string} statePrefix @returns {Attempt} */
const newAttempt = (provider, statePrefix) => ({
  provider,
  state: statePrefix + randomText(),
  nonce: randomText(),
  verifier: randomText(),
  hash: location.hash,
});

/** @param {Attempt} attempt */
function authorizationUrl({ provider, state, nonce, verifier }) {
  const url = new URL(provider.authorization_endpoint);
  const parameters = {
    response_type: "code",
    client_id: provider.client_id,
    redirect_uri: consoleUrl(),
    scope: provider.scopes.join(" "),
    state,
    nonce,
    code_challenge: base64Url(sha256.array(verifier)),
    code_challenge_method: "S256",
  };
  for (const [name, value] of Object.entries(parameters)) url.searchParams.set(name, value);
  return url;
}

/** Leaves the console for the sign-in page of a provider. @param {string} name */
export async function startSignIn(name) {
  const attempt = newAttempt(await fetchJson(`/v1/sign-in/${encodeURIComponent(name)}`), "");
  sessionStorage.setItem(ATTEMPT, JSON.stringify(attempt));
  const url = authorizationUrl(attempt);
  // The provider's own session outlives a sign-out, and would sign the next person in as the previous one.
  if (localStorage.getItem(SIGNED_OUT)) url.searchParams.set("prompt", "login");
  location.assign(url);
}

/** The provider's response, if the page was opened with one. It is removed from the address bar and the history. */
export function takeResponse() {
  const response = new URLSearchParams(location.search);
  if (!response.has("code") && !response.has("error")) return null;
  history.replaceState(null, "", location.pathname);
  return response;
}

/** Passes the response to a renewal on to the tab that waits for it, and returns whether it was one. @param {URLSearchParams} response */
export function forwardResponse(response) {
  const isRenewal = Boolean(response.get("state")?.startsWith(RENEWAL));
  if (isRenewal) new BroadcastChannel(CHANNEL).postMessage(response.toString());
  return isRenewal;
}

/** Completes the sign-in that this tab has started. @param {URLSearchParams} response */
export async function finishSignIn(response) {
  /** @type {Attempt | null} */
  const attempt = JSON.parse(sessionStorage.getItem(ATTEMPT) ?? "null");
  sessionStorage.removeItem(ATTEMPT);
  if (!attempt || attempt.state !== response.get("state")) {
    throw new Error("This response of the provider does not belong to a sign-in from this tab. Sign in again.");
  }
  history.replaceState(null, "", location.pathname + attempt.hash);
  keep(await redeem(attempt, response));
  localStorage.removeItem(SIGNED_OUT);
}

/** Signs the same user in again in a separate window, so that this page keeps its uploads. Browsers allow that only right after a
 * click. The result stays pending if the user closes the window.
 * @param {import("./session.js").Session} session
 */
export async function renew({ provider, subject, name }) {
  const attempt = newAttempt(provider, RENEWAL);
  const channel = new BroadcastChannel(CHANNEL);
  /** @type {URLSearchParams} */
  const response = await new Promise((resolve) => {
    channel.onmessage = ({ data }) => {
      const candidate = new URLSearchParams(data);
      if (candidate.get("state") === attempt.state) resolve(candidate);
    };
    open(authorizationUrl(attempt), "_blank", "popup,noopener,width=520,height=720");
  });
  channel.close();
  const credentials = await redeem(attempt, response);
  if (credentials.session.subject !== subject) {
    throw new Error(
      `You signed in as ${credentials.session.name}, but this tab belongs to ${name}. Sign out to change users.`,
    );
  }
  keep(credentials);
}

/** Has the node exchange the authorization code for temporary credentials. @param {Attempt} attempt @param {URLSearchParams} response */
async function redeem({ provider, nonce, verifier }, response) {
  // RFC 9207: the code of one provider must not be sent to another.
  const issuer = response.get("iss");
  if (issuer === null ? provider.sends_issuer : issuer !== provider.issuer) {
    throw new Error(`The response does not name the issuer ${provider.issuer}, so it was ignored. Sign in again.`);
  }
  if (response.has("error")) {
    const reason = [response.get("error"), response.get("error_description")].filter(Boolean).join(": ");
    throw new Error(`The provider ${provider.name} did not sign you in (${reason}).`);
  }
  const request = { provider: provider.name, code: response.get("code"), verifier, nonce, redirect_uri: consoleUrl() };
  const headers = { "content-type": "application/json" };
  const options = { method: "POST", headers, body: JSON.stringify(request), ifLost: "Sign in again." };
  const reply = await exchange("/v1/sign-in", options);
  const issued = jsonOf(reply, options);
  return {
    key: issued.access_key_id,
    secret: issued.secret_access_key,
    token: issued.session_token,
    ...signingContext(reply),
    session: { provider, subject: issued.subject, name: issued.name, expiresMs: issued.expires_ms },
  };
}
