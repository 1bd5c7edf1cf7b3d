// The frame of all pages: who is signed in, where one is, and what may be done there.

import { POLL_SECONDS, verdictOf } from "./health.js";
import { Bucket } from "./pages/bucket.js";
import { AllBuckets } from "./pages/buckets.js";
import { Cluster } from "./pages/cluster.js";
import { CredentialsDialog } from "./pages/credentials.js";
import { Identity } from "./pages/identity.js";
import { Keys } from "./pages/keys.js";
import { Manual } from "./pages/manual.js";
import { Notifications } from "./pages/notifications.js";
import { Overview } from "./pages/overview.js";
import { Renewal } from "./pages/renewal.js";
import { Replacement } from "./pages/replacement.js";
import { confirmDiscard, showsSecret } from "./pages/secret.js";
import { SignIn } from "./pages/signin.js";
import { Uploads } from "./pages/uploads.js";
import { admin, isSignedIn, signOut, who } from "./session.js";
import { finishSignIn, forwardResponse, takeResponse } from "./sso.js";
import { awaitsResult, html, Name, Problem, useLoad } from "./ui.js";
import { useEffect, useMemo, useRef, useState } from "./vendor/hooks.mjs";
import { render } from "./vendor/preact.mjs";

/**
 * @typedef {{ bucket: string, prefix: string, reads: boolean, writes: boolean }} MyFolder
 * @typedef {{ name: string, created_ms: number, owns: boolean, reads: boolean, writes: boolean, folders: MyFolder[] }} MyBucket
 * @typedef {{ id: string, name: string, operator: boolean, creates_buckets: boolean, ends_ms?: number, s3?: string,
 *   restricted?: boolean, buckets: MyBucket[] }} Me `restricted`: a policy closes the rest of the admin API.
 * @typedef {{ me: Me, path: string[], query: URLSearchParams, refreshMe: () => Promise<void>,
 *   status: import("./ui.js").Loaded<import("./health.js").Status> }} PageProps
 * @typedef {{ name: string, title: string, view: (props: any) => any, detail?: (props: any) => any,
 *   isFor: (me: Me) => boolean }} Section
 */

/** @type {Section[]} */
const SECTIONS = [
  { name: "overview", title: "Overview", view: Overview, isFor: (me) => me.operator },
  { name: "buckets", title: "Buckets", view: AllBuckets, detail: Bucket, isFor: () => true },
  { name: "keys", title: "Access keys", view: Keys, isFor: (me) => me.operator },
  { name: "identity", title: "Identity", view: Identity, isFor: (me) => me.operator },
  { name: "cluster", title: "Cluster", view: Cluster, detail: Replacement, isFor: (me) => me.operator },
  { name: "notifications", title: "Notifications", view: Notifications, isFor: (me) => me.operator },
];

/** The part of the address behind the `#`: `/buckets/photos?prefix=2026%2F`. */
function place() {
  const [path = "", query = ""] = location.hash.slice(1).split("?", 2);
  return { path: path.split("/").filter(Boolean), query: new URLSearchParams(query) };
}

function usePlace() {
  const [at, setAt] = useState(place);
  useEffect(() => {
    let shownUrl = location.href;
    const moved = async () => {
      if (awaitsResult() || (showsSecret() && !(await confirmDiscard()))) return history.pushState(null, "", shownUrl);
      shownUrl = location.href;
      setAt(place());
    };
    addEventListener("hashchange", moved);
    return () => removeEventListener("hashchange", moved);
  }, []);
  return at;
}

/** @returns {Promise<Me>} */
async function loadMe() {
  /** @type {Me & { folders?: MyFolder[] }} */
  const { folders = [], ...me } = await admin("GET", "/v1/me");
  const foldersIn = (/** @type {string} */ name) => folders.filter(({ bucket }) => bucket === name);
  return { ...me, buckets: me.buckets.map((bucket) => ({ ...bucket, folders: foldersIn(bucket.name) })) };
}

/** The signed-in key and, for an operator, the status of the cluster. */
function useSession() {
  const { value: known, error, reload } = useLoad(loadMe, []);
  const mayBeOperator = known?.operator !== false;
  const load = async () => (mayBeOperator ? admin("GET", "/v1/status") : null);
  const status = useLoad(load, [mayBeOperator], mayBeOperator ? POLL_SECONDS : undefined);
  const isUnavailable = status.value?.overall.state === "unavailable";
  useEffect(() => {
    if (error && status.value && !isUnavailable) void reload();
  }, [status.value]);
  // The permissions of a key cannot be read without a quorum, but only an operator gets the status.
  const isAssumed = status.value && (error || isUnavailable);
  const assumed = () => ({ id: who().key, name: "", operator: true, creates_buckets: false, buckets: [] });
  /** @type {Me | null} */
  const me = useMemo(() => known ?? (isAssumed ? assumed() : null), [known, Boolean(isAssumed)]);
  return { me, error, reload, status };
}

/** The verdict, on every page. @param {{ status: PageProps["status"] }} props */
function Health({ status }) {
  const { sign, title, style } = verdictOf(status);
  return html`<a class="health ${style}" href="#/overview" aria-label="Cluster health: ${title}">${sign} ${title}</a>`;
}

function Console() {
  const { path, query } = usePlace();
  const { me, error, reload, status } = useSession();
  const [showsCredentials, showCredentials] = useState(false);
  const main = useRef(/** @type {HTMLElement | null} */ (null));
  const sections = me ? SECTIONS.filter(({ isFor }) => isFor(me)) : [];
  const section = sections.find(({ name }) => name === path[0]) ?? sections[0];
  const where = path.slice(1).join("/");
  useEffect(() => {
    document.title = [where, section?.title, "Trellis"].filter(Boolean).join(" · ");
    // Screen readers begin to read where the page changed.
    main.current?.focus({ preventScroll: true });
  }, [section?.name, where]);
  if (!me) return html`<main class="alone"><${Problem} error=${error} />${error && html`<${SignOut} />`}</main>`;
  // The address is taken: it says which page this is.
  const skip = (/** @type {Event} */ event) => {
    event.preventDefault();
    main.current?.focus();
  };
  // After a sign-out, this can be rendered once more before the page is replaced.
  const session = isSignedIn() ? who().session : undefined;
  const View = (path[1] && section?.detail) || section?.view;
  return html`
    <a class="skip" href="#main" onClick=${skip}>
      Skip to content
    </a>
    <header class="top">
      <a class="home" href="#/"><img src="icon.svg" alt="" width="24" height="24" /> Trellis</a>
      <nav aria-label="Pages">
        ${sections.map(
          ({ name, title }) =>
            html`<a key=${name} href="#/${name}" aria-current=${name === section?.name ? "page" : null}>${title}</a>`,
        )}
      </nav>
      ${(status.value || status.error) && me.operator && html`<${Health} status=${status} />`}
      <span class="me" title=${session ? `${session.subject} at ${session.provider.name}` : me.id}><${Name} text=${session?.name || me.name || me.id} /></span>
      ${session && html`<button type="button" class="quiet" onClick=${() => showCredentials(true)}>Credentials</button>`}
      <${Manual} />
      <${SignOut} />
    </header>
    ${session && showsCredentials && html`<${CredentialsDialog} me=${me} onClose=${() => showCredentials(false)} />`}
    <main ref=${main} tabindex="-1" id="main">
      <${View} key=${path[1]} me=${me} path=${path} query=${query} refreshMe=${reload} status=${status} />
    </main>
    <${Uploads} />
  `;
}

const SignOut = () => html`<button type="button" class="quiet" onClick=${signOut}>Sign out</button>`;

/** @param {{ error?: unknown }} props `error` is the reason why single sign-on has just failed. */
function App({ error }) {
  const [isIn, setIn] = useState(isSignedIn() && !error);
  if (!isIn) return html`<${SignIn} ssoError=${error} onDone=${() => setIn(true)} />`;
  return html`${who().session && html`<${Renewal} />`}<${Console} />`;
}

/** @param {string} text */
const showStatus = (text) => render(html`<main class="alone"><p role="status">${text}</p></main>`, document.body);

/** @param {unknown} [error] */
const showApp = (error) => render(html`<${App} error=${error} />`, document.body);

const response = takeResponse();
if (!response) {
  showApp();
} else if (forwardResponse(response)) {
  showStatus("You can close this window and return to the console.");
  close();
} else {
  showStatus("Signing in…");
  finishSignIn(response).then(() => showApp(), showApp);
}
