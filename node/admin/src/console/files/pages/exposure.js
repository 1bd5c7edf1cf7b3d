// Every statement about public access. The server evaluates the rules, and this file only puts its results into words.

import { loadConfiguration } from "../configuration.js";
import { checkUnchanged } from "../form.js";
import { admin, Refused } from "../session.js";
import { FormDialog, html, ignoreRepeatedClick, Name, Problem, useAction, useDialog, useLoad } from "../ui.js";
import { useEffect, useState } from "../vendor/hooks.mjs";

/**
 * @typedef {import("./buckets.js").BucketSummary} BucketSummary
 * @typedef {{ operations: string[], prefix: string, partial: boolean, source: string, through_role: string | null,
 *   depends_on?: string[] }} Access
 * @typedef {{ public_through: string[], anonymous: Access[], public_access_block: string[] }} Openings
 * @typedef {Openings & { public_object: string | null, search_timed_out: boolean, is_fully_blocked: boolean,
 *   unblocked: Openings | null }} Exposure
 * @typedef {"public" | "private" | "unknown"} Verdict
 */

/** The node searches the ACLs of objects for up to 30 seconds. */
export const SEARCH_TIMEOUT_MS = 60_000;
/** @type {Record<string, string>} */
const CONDITIONS = {
  "aws:SourceIp": "the client's network address",
  "aws:SecureTransport": "whether the client uses TLS",
  "s3:TlsVersion": "the client's TLS version",
};
/** @type {Record<string, string>} */
const SETTINGS = {
  permission: "the read permission for everyone",
  policy: "the bucket policy",
  acl: "the bucket's ACL",
};

/** @param {string[]} keys Condition keys. */
export const describeConditions = (keys) => keys.map((key) => CONDITIONS[key] ?? key).join(" and ");

/** @param {Access} access */
export function describeAccess({ operations, prefix, partial, source, through_role: role, depends_on: keys }) {
  const some = keys ? ` (some requests, depending on ${describeConditions(keys)})` : " (some requests)";
  const limits = [prefix && ` under ${prefix}`, partial && some, role && ` as the role ${role}`];
  return `${operations.join(", ")}${limits.filter(Boolean).join("")}: ${source}`;
}

/** @param {string} bucket @returns {Promise<Exposure>} */
const loadExposure = (bucket) =>
  admin("GET", `/v1/buckets/${bucket}/exposure`, undefined, { timeoutMs: SEARCH_TIMEOUT_MS });

/** @param {Exposure} exposure */
const mayHavePublicObjects = (exposure) => exposure.public_object !== null || exposure.search_timed_out;

/** @param {Exposure} exposure */
const isPublic = (exposure) =>
  exposure.anonymous.length + exposure.public_through.length > 0 || exposure.public_object !== null;

/** Whether a request for the exposure searches the objects. This predicts its cost, and never its result.
 * @param {import("../configuration.js").Configuration} configuration
 */
export const searchesObjects = ({ ownership, public_access_block: block }) =>
  ownership !== "BucketOwnerEnforced" && !block.includes("IgnorePublicAcls");

/** What the server can tell about a bucket without searching its objects.
 * @param {string} bucket @param {boolean} isOperator @returns {Promise<Verdict>}
 */
async function loadVerdict(bucket, isOperator) {
  if (!searchesObjects(await loadConfiguration(bucket))) {
    const exposure = await loadExposure(bucket);
    if (isPublic(exposure)) return "public";
    return mayHavePublicObjects(exposure) ? "unknown" : "private";
  }
  // Only operators have a report that omits the search.
  if (!isOperator) return "unknown";
  /** @type {import("./sharing.js").BucketAccess} */
  const report = await admin("GET", `/v1/buckets/${bucket}/access`);
  if (report.public.length > 0) return "public";
  return report.public_acls ? "unknown" : "private";
}

/** Checks the buckets of a list one at a time, so that a long list does not delay the requests of the next page.
 * @param {BucketSummary[]} buckets @param {boolean} isOperator
 * @returns {(bucket: BucketSummary) => Verdict | undefined} Its result is undefined until the bucket is checked.
 */
export function useVerdicts(buckets, isOperator) {
  const [verdicts, setVerdicts] = useState(/** @type {Map<BucketSummary, Verdict>} */ (new Map()));
  useEffect(() => {
    let isCurrent = true;
    const checkAll = async () => {
      const found = new Map();
      for (const bucket of buckets.filter(({ public_through: causes }) => causes.length === 0)) {
        found.set(bucket, await loadVerdict(bucket.name, isOperator).catch(() => "unknown"));
        if (!isCurrent) return;
        setVerdicts(new Map(found));
      }
    };
    void checkAll();
    return () => {
      isCurrent = false;
    };
  }, [buckets, isOperator]);
  return (bucket) => (bucket.public_through.length > 0 ? "public" : verdicts.get(bucket));
}

/** @param {{ verdict: Verdict | undefined }} props */
export function PublicTag({ verdict }) {
  if (!verdict) return html` <span class="hint">checking…</span>`;
  if (verdict === "unknown") return html` <span class="tag">may be public</span>`;
  return verdict === "public" && html` <span class="tag warning">public</span>`;
}

/** @param {{ lead: string, all: Access[] }} props */
const AccessList = ({ lead, all }) =>
  all.length > 0 &&
  html`<p>${lead}</p>
    <ul>${all.map((access) => html`<li><${Name} text=${describeAccess(access)} /></li>`)}</ul>`;

/** @param {{ exposure: Exposure }} props */
function PublicObjects({ exposure: { public_object: key, search_timed_out: hasTimedOut } }) {
  if (hasTimedOut) return html`<p>The bucket has too many objects to check all their ACLs, so some may be public.</p>`;
  return (
    key !== null &&
    html`<p>At least one object, <${Name} text=${key} />, has a public ACL, which applies unless the bucket policy denies the request.</p>`
  );
}

/** @param {{ openings: Openings }} props */
const PublicSettings = ({ openings: { public_through: causes } }) =>
  causes.length > 0 &&
  html`<p>Settings that are open to everyone, or to every access key: ${causes.map((cause) => SETTINGS[cause] ?? cause).join(", ")}.</p>`;

/** @param {{ exposure: Exposure }} props */
function Statements({ exposure }) {
  const { anonymous, public_access_block: block, is_fully_blocked: isBlocked } = exposure;
  const isClosed = anonymous.length === 0 && !mayHavePublicObjects(exposure);
  if (isClosed && isBlocked) return html`<p>All public access is blocked.</p>`;
  return html`
    ${isClosed && html`<p>Anonymous users cannot list, read, write or delete objects.</p>`}
    <${AccessList} lead="Anonymous users can:" all=${anonymous} />
    <${PublicObjects} exposure=${exposure} />
    <${PublicSettings} openings=${exposure} />
    ${
      isBlocked
        ? html`<p class="notice warning">
            The public access block is on, but it does not cover this access. To end it, change the bucket policy in the Settings tab.
          </p>`
        : block.length > 0 && html`<p class="hint">Public access is partly blocked: ${block.join(", ")}.</p>`
    }
  `;
}

/** @param {{ bucket: BucketSummary, isSearched?: boolean, reload: () => Promise<void> }} props */
export function PublicAccess({ bucket, isSearched, reload }) {
  const path = `/v1/buckets/${bucket.name}`;
  const { value: exposure, error: unknown } = useLoad(() => loadExposure(bucket.name), [bucket]);
  const { dialog, open, close } = useDialog();
  const { isBusy, error, act } = useAction();
  const setPermission = (/** @type {string} */ change) => admin("POST", `${path}/rights`, { key: "*", change });
  const makePrivate = async () => {
    await setPermission("deny-all").catch((error) => {
      if (!(error instanceof Refused && error.status === 409)) throw error;
      throw new Error(
        "The bucket is not private yet, because of its policy or an ACL. Remove the causes above, or choose “Block all public access”.",
      );
    });
    // The server does not count a policy for specific networks as public.
    if ((await loadExposure(bucket.name)).anonymous.length > 0) {
      throw new Error(
        "The bucket is not private yet, because its policy admits anonymous users. Change it in the Settings tab.",
      );
    }
  };
  const unblock = async () => {
    checkUnchanged(dialog.unblocked, (await loadExposure(bucket.name)).unblocked, "bucket");
    await admin("POST", `${path}/public-access-block/settings`, { settings: dialog.unblocked.public_access_block });
    await reload();
  };
  // A request to make the bucket private removes the read permission even if it fails for another cause.
  const button = (/** @type {string} */ label, /** @type {() => Promise<void>} */ action) =>
    html`<button type="button" disabled=${isBusy} onClick=${() => act(() => action().finally(reload))}>${label}</button>`;
  const isOpen = exposure && isPublic(exposure);
  const isRestricted = bucket.blocks_public_access;
  // The block only overrides the read permission for everyone, which would apply again without it.
  const hasBlockedPermission = exposure?.unblocked?.public_through.includes("permission");
  return html`<section class="card public" onClickCapture=${ignoreRepeatedClick}>
    <h2>Public access ${isOpen && html`<span class="tag warning">public</span>`}</h2>
    <div role="status">${exposure ? html`<${Statements} exposure=${exposure} />` : !unknown && html`<p class="hint">Checking…</p>`}</div>
    ${isSearched && html`<p class="hint">The ACLs of objects are checked only when you open this tab or a setting changes.</p>`}
    <${Problem} error=${error ?? unknown} />
    <div class="row">
      ${(!isRestricted || hasBlockedPermission) && button("Make private", makePrivate)}
      ${!isRestricted && !bucket.public_through.includes("permission") && button("Make public", () => setPermission("allow-read"))}
      ${!exposure?.is_fully_blocked && button("Block all public access", () => admin("POST", `${path}/public-access-block`))}
      ${exposure?.unblocked && html`<button type="button" onClick=${() => open({ unblocked: exposure.unblocked })}>Unblock public access…</button>`}
    </div>
    <p class="hint">
      “Make public” lets anyone read an object by its key, but not list the bucket. “Make private” revokes that permission.
      Blocking also overrides public ACLs and policies, except for a policy that is limited to specific networks.
    </p>
    ${dialog.unblocked && html`<${UnblockDialog} unblocked=${dialog.unblocked} save=${unblock} onClose=${close} />`}
  </section>`;
}

/** @param {{ unblocked: Openings, save: () => Promise<void>, onClose: () => void }} props */
function UnblockDialog({ unblocked, save, onClose }) {
  const { anonymous, public_through: causes, public_access_block: block } = unblocked;
  const publishes = anonymous.length + causes.length > 0;
  return html`<${FormDialog} title="Unblock public access?" button="Unblock" isDanger=${publishes} save=${save} onClose=${onClose}>
    ${!publishes && html`<p>This publishes nothing now. It lets you make the bucket public, or save a public policy.</p>`}
    <${AccessList} lead="As soon as you unblock it, anonymous users can:" all=${anonymous} />
    <${PublicSettings} openings=${unblocked} />
    ${block.length > 0 && html`<p class="hint">The block keeps its settings for ACLs: ${block.join(", ")}. The owner can remove them with an S3 client.</p>`}
  <//>`;
}

/** The objects that the website of a bucket serves. @param {{ bucket: BucketSummary }} props */
export function WebsiteAccess({ bucket }) {
  const { value: exposure, error } = useLoad(() => loadExposure(bucket.name), [bucket]);
  if (!exposure) return html`<${Problem} error=${error} />`;
  const reads = exposure.anonymous
    .filter(({ operations }) => operations.includes("read"))
    .map((access) => ({ ...access, operations: ["read"] }));
  if (reads.some(({ prefix, partial }) => !prefix && !partial)) {
    return html`<p class="notice">The website serves every object in this bucket.</p>`;
  }
  if (reads.length === 0 && !mayHavePublicObjects(exposure)) {
    return html`<p class="notice">
      The website serves no objects, because anonymous users cannot read any. <a href="#/buckets/${bucket.name}/sharing">Make it public</a>
    </p>`;
  }
  return html`<${AccessList} lead="The website serves the objects that anonymous users can:" all=${reads} />
    <${PublicObjects} exposure=${exposure} />`;
}
