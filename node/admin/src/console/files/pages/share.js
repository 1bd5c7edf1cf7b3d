// Sharing a bucket. A person gets a quota, a key for only that bucket, and the settings for their S3 client. An application
// gets only such a key, and an existing key gets only the permission.

import { checkUnchanged } from "../form.js";
import { parseName, parseSize, Reading } from "../input.js";
import { isHere } from "../s3.js";
import { admin, Refused, who } from "../session.js";
import { bytes, sentence, shellQuoted } from "../text.js";
import { Copyable, CopyButton, FormDialog, html, Name, Problem, useLoad } from "../ui.js";
import { useState } from "../vendor/hooks.mjs";
import { BucketNameField, loadBucket } from "./buckets.js";
import { SecretDialog, SecretFrame } from "./secret.js";

/**
 * @typedef {import("../main.js").Me} Me
 * @typedef {import("../health.js").Status | null} Status
 * @typedef {{ key: import("./secret.js").KeySecret, bucket: string, writes: boolean, quota: number | null }} Share
 * @typedef {"person" | "application" | "existing"} Recipient
 */

/** @type {{ name: Recipient, label: string, hint: string, isForOperators?: boolean }[]} */
const RECIPIENTS = [
  {
    name: "person",
    label: "a person",
    hint: "Creates a key for only this bucket, and shows the settings for an S3 client on another machine.",
  },
  {
    name: "application",
    label: "an application",
    hint: "Creates a key for only this bucket. The bucket's quota does not change.",
  },
  {
    name: "existing",
    label: "an existing key",
    hint: "The key keeps its other permissions. The bucket's quota does not change.",
    isForOperators: true,
  },
];
const WILDCARDS = ["0.0.0.0", "[::]"];
const HTTPS_BY_ADDRESS = /^https:\/\/([\d.]+|\[.*\])(:|\/|$)/;
/** Addresses and names that the Internet does not route or resolve. */
const PRIVATE_HOST =
  /^((10\.\d+|192\.168|169\.254|172\.(1[6-9]|2\d|3[01])|100\.(6[4-9]|[7-9]\d|1[01]\d|12[0-7]))\.\d+\.\d+|\[f[c-e][\da-f]{2}:.*|[^.:]+|.*\.(local|lan|internal|home\.arpa))$/;

/** Whether the S3 server accepts connections only from its own machine. @param {Me} me */
const isLocalOnly = ({ s3 }) => Boolean(s3 && isHere(s3) && !WILDCARDS.includes(new URL(s3).hostname));

/** The S3 endpoint for other machines, or an empty text if none is known. @param {Me} me @param {Status} status */
export function remoteEndpoint(me, status) {
  if (!me.s3 || isLocalOnly(me)) return "";
  const { protocol, hostname, port } = new URL(me.s3);
  if (!WILDCARDS.includes(hostname)) return me.s3;
  // Through an SSH tunnel, the console is on localhost. The address at which other nodes reach this node may work instead.
  const peerHost = status?.nodes.find(({ state }) => state === "this-node")?.address?.replace(/:\d+$/, "");
  const urls = [location.hostname, peerHost].map((host) => host && parseEndpoint(`${protocol}//${host}:${port}`));
  // Certificates rarely cover an IP address, so clients would reject such a guess.
  return urls.find((url) => url && !HTTPS_BY_ADDRESS.test(url)) ?? "";
}

/** The normalised URL, or an empty text if another machine cannot use it as an endpoint. @param {string} text */
function parseEndpoint(text) {
  if (!/^\s*https?:\/\/[^\s@?#]+\s*$/i.test(text) || !URL.canParse(text) || isHere(text)) return "";
  return new URL(text).href.replace(/\/$/, "");
}

const LocalOnlyWarning = () => html`<p class="notice warning">
  <strong>Other machines cannot reach this node</strong>, because its S3 endpoint is on localhost. Enable HTTPS
  (docs/deploy/tls.md), set <code>s3.listen = "0.0.0.0:3900"</code> for a trusted network, or set <code>s3.public_url</code> behind
  a reverse proxy. Then restart the node.
</p>`;

/** The dialog describes each lost response itself, together with the steps before it. @param {string} path @param {object} [json] */
const post = (path, json) => admin("POST", path, json, { ifLost: "" });

/** Fails if the bucket exists, whose objects must not be shared by accident. @param {string} name @param {string} owner */
async function createBucket(name, owner) {
  try {
    await post("/v1/buckets", { name, owner });
  } catch (error) {
    if (!(error instanceof Refused && error.status === 409)) throw error;
    throw new Error(`The bucket ${name} already exists. Choose another name, or share it from its Sharing tab.`);
  }
}

/** Without `bucket`, the dialog creates one for a person, which requires an operator. `onChanged` is also called after a
 * failure.
 * @param {{ me: Me, status: Status, bucket?: import("./buckets.js").BucketDetails, onChanged: () => unknown,
 *   onClose: () => void }} props
 */
export function ShareDialog({ me, status, bucket, onChanged, onClose }) {
  const [recipient, setRecipient] = useState(/** @type {Recipient} */ ("person"));
  const [writes, setWrites] = useState(!bucket);
  const [created, setCreated] = useState("");
  const [share, setShare] = useState(/** @type {Share | null} */ (null));
  const [initialQuota, setInitialQuota] = useState(/** @type {number | null} */ (bucket?.quota.bytes ?? null));
  const shownQuota = initialQuota === null ? "" : bytes(initialQuota);
  const [typedQuota, setTypedQuota] = useState("");
  const isPerson = recipient === "person";
  const isExisting = recipient === "existing";
  const setsQuota = isPerson && me.operator && writes;

  /** The new quota, or null if the user has not changed it. @param {FormData} form */
  const quotaOf = async (form) => {
    const text = String(form.get("quota")).trim();
    if (text && text === shownQuota) return null;
    const quota = await parseSize(text, "quota");
    if (quota === 0) throw new Error("A quota of 0 would block all uploads. Enter a size such as 100 GiB.");
    return quota;
  };

  // The key comes last, so that it never exists without its quota. After a failure, the same form continues.
  const createKey = async (/** @type {FormData} */ form) => {
    const name = bucket?.name ?? String(form.get("bucket")).trim();
    const keyName = parseName(String(form.get("name")), `name of the ${recipient}`);
    const wanted = setsQuota ? await quotaOf(form) : null;
    const done = created ? [`The bucket ${name} was created.`] : [];
    let ifUnknown = `The bucket ${name} may have been created. If so, continue in its Sharing tab.`;
    let isKeyRequested = false;
    try {
      if (!bucket && !created) {
        await createBucket(name, me.id);
        setCreated(name);
        done.push(`The bucket ${name} was created.`);
      }
      ifUnknown = "";
      // Otherwise the key could publish objects on this cluster's domain through their ACLs.
      if (!bucket) await post(`/v1/buckets/${name}/public-access-block`);
      const { quota, usage } = await loadBucket(name);
      if (wanted !== null && wanted !== quota.bytes) {
        if (bucket) checkUnchanged([initialQuota], [quota.bytes], "quota");
        if (usage && wanted <= usage.bytes) {
          throw new Error(`The bucket already holds ${bytes(usage.bytes)}, so this quota would block all uploads.`);
        }
        ifUnknown = "The quota may have been set.";
        await post(`/v1/buckets/${name}/quota`, { ...quota, bytes: wanted });
        if (bucket) setInitialQuota(wanted);
      }
      if (wanted !== null) done.push(`The bucket's quota is ${bytes(wanted)}.`);
      ifUnknown = "A key may have been created, but its secret is lost. If the Sharing tab lists it, revoke it.";
      isKeyRequested = true;
      const key = await post(`/v1/buckets/${name}/keys`, { name: keyName, writes });
      setShare({ key, bucket: name, writes, quota: wanted ?? quota.bytes ?? null });
    } catch (error) {
      const isUnknown = error instanceof Refused && (error.status === 0 || error.status >= 500);
      const outcome = [...done, isUnknown && ifUnknown, !(isUnknown && isKeyRequested) && "No key was created."];
      throw new Error([sentence(/** @type {Error} */ (error).message), ...outcome].filter(Boolean).join(" "));
    } finally {
      void onChanged();
    }
  };

  const grant = (/** @type {FormData} */ form) => {
    const request = { key: String(form.get("key")), change: writes ? "allow-write" : "allow-read" };
    return admin("POST", `/v1/buckets/${bucket?.name}/rights`, request).finally(onChanged);
  };

  if (share) {
    return isPerson
      ? html`<${ClientSettings} me=${me} status=${status} share=${share} onClose=${onClose} />`
      : html`<${SecretDialog} me=${me} made=${share.key} bucket=${share.bucket} onClose=${onClose} />`;
  }
  return html`<${FormDialog} title="Share with someone" button="Share" save=${isExisting ? grant : createKey} staysOpen=${!isExisting} onClose=${onClose}>
    ${bucket && html`<${RecipientChoice} me=${me} recipient=${recipient} onChange=${setRecipient} />`}
    ${isPerson && isLocalOnly(me) && html`<${LocalOnlyWarning} />`}
    ${
      isExisting
        ? html`<${ExistingKeyField} bucket=${bucket} />`
        : html`<label>
            Name of the ${recipient}
            <input name="name" required autofocus maxlength="200" placeholder=${isPerson ? "Anna" : "photo-gallery"} />
          </label>`
    }
    ${
      bucket
        ? html`<fieldset>
            <legend>Permissions in ${bucket.name}</legend>
            <label><input type="radio" name="right" checked=${!writes} onChange=${() => setWrites(false)} /> read</label>
            <label><input type="radio" name="right" checked=${writes} onChange=${() => setWrites(true)} /> read, write and delete</label>
          </fieldset>`
        : html`<${BucketNameField} label="New bucket" field="bucket" readonly=${Boolean(created)} />`
    }
    ${
      setsQuota &&
      html`<label>Quota <input name="quota" required placeholder="100 GiB" defaultValue=${shownQuota} onInput=${(/** @type {any} */ { target }) => setTypedQuota(target.value)} /></label>
        <${Reading} as="size" text=${typedQuota} />
        <p class="hint">The quota limits the whole bucket, including your own uploads.</p>`
    }
    ${
      writes &&
      !me.operator &&
      html`<p class="notice ${shownQuota ? "" : "warning"}">
        ${shownQuota ? `The bucket's quota is ${shownQuota}.` : "The bucket has no size limit."} Only an operator can set a quota.
      </p>`
    }
    ${!bucket && html`<p class="hint">You own the new bucket and can read its objects. Public access to it is blocked. To share an existing bucket, open its Sharing tab.</p>`}
  <//>`;
}

/** @param {{ me: Me, recipient: Recipient, onChange: (recipient: Recipient) => void }} props */
const RecipientChoice = ({ me, recipient, onChange }) => html`<fieldset class="inline">
  <legend>Share with</legend>
  ${RECIPIENTS.filter(({ isForOperators }) => me.operator || !isForOperators).map(
    ({ name, label }) =>
      html`<label key=${name}><input type="radio" name="recipient" checked=${name === recipient} onChange=${() => onChange(name)} /> ${label}</label>`,
  )}
  <p class="hint">${RECIPIENTS.find(({ name }) => name === recipient)?.hint}</p>
</fieldset>`;

/** A choice among the keys that have no permission in the bucket. @param {{ bucket: import("./buckets.js").BucketDetails }} props */
function ExistingKeyField({ bucket }) {
  const { value, error } = useLoad(() => admin("GET", "/v1/keys"), []);
  /** @type {{ id: string, name: string, user?: string }[]} */
  const keys = value ?? [];
  const known = [bucket.owner, ...bucket.rights.map(({ key }) => key)];
  const others = keys.filter(({ id, user }) => !user && !known.includes(id));
  return html`<${Problem} error=${error} />
    <label>
      Access key
      <select name="key" required>
        <option value="">${value && others.length === 0 ? "There is no other key" : "Choose a key"}</option>
        ${others.map(({ id, name }) => html`<option key=${id} value=${id}>${name} ${id}</option>`)}
      </select>
    </label>`;
}

/** @param {{ me: Me, status: Status, share: Share, onClose: () => void }} props */
function ClientSettings({ me, status, share: { key, bucket, writes, quota }, onClose }) {
  const [text, setText] = useState(() => remoteEndpoint(me, status));
  const endpoint = parseEndpoint(text);
  const { region } = who();
  /** @type {[string, string][]} */
  const fields = [
    ["Bucket", bucket],
    ["Region", region],
    ["Access key", key.id],
    ["Secret key", key.secret],
  ];
  const all = [["S3 endpoint", endpoint], ...fields, ["Addressing", "path-style"]].map((field) => field.join(": "));
  const clients = {
    "AWS CLI": [
      `export AWS_ACCESS_KEY_ID=${shellQuoted(key.id)}`,
      `export AWS_SECRET_ACCESS_KEY=${shellQuoted(key.secret)}`,
      `export AWS_DEFAULT_REGION=${shellQuoted(region)}`,
      `aws --endpoint-url ${shellQuoted(endpoint)} s3 ls s3://${bucket}`,
    ],
    "rclone.conf": [
      `[${bucket}]`,
      "type = s3",
      "provider = Other",
      `endpoint = ${endpoint}`,
      `region = ${region}`,
      `access_key_id = ${key.id}`,
      `secret_access_key = ${key.secret}`,
    ],
  };
  return html`<${SecretFrame} title=${html`Settings for <${Name} text=${key.name} />`} copyText=${endpoint && all.join("\n")} onClose=${onClose}>
    <p>
      This key can ${writes ? "read, write and delete" : "read"} objects in <strong>${bucket}</strong>${writes && (quota === null ? ", with no size limit" : `, up to ${bytes(quota)}`)}.
    </p>
    <p class="notice warning">Copy the secret key now, and send it over a secure channel. It will not be shown again.</p>
    <label>
      S3 endpoint
      <input name="endpoint" value=${text} placeholder="https://s3.example.org" spellcheck="false" autocapitalize="off" onInput=${(/** @type {any} */ { target }) => setText(target.value)} />
    </label>
    <div role="status">
      ${isLocalOnly(me) && html`<${LocalOnlyWarning} />`}
      <${EndpointNotes} endpoint=${endpoint} />
    </div>
    ${fields.map(([label, value]) => html`<${Copyable} key=${label} label=${label} text=${value} />`)}
    ${
      endpoint &&
      Object.entries(clients).map(
        ([title, lines]) => html`<details key=${title} class="snippet">
          <summary>${title}</summary>
          <pre>${lines.join("\n")}</pre>
          <${CopyButton} label="Copy for ${title}" text=${`${lines.join("\n")}\n`} />
        </details>`,
      )
    }
  <//>`;
}

/** @param {{ endpoint: string }} props */
function EndpointNotes({ endpoint }) {
  if (!endpoint) {
    return html`<p class="problem">Enter the URL at which other machines reach S3. An address on localhost does not work for them.</p>`;
  }
  const { hostname, protocol } = new URL(endpoint);
  const notes = [
    PRIVATE_HOST.test(hostname) && "This address works only within your network or VPN.",
    protocol === "http:" && "Without HTTPS, objects are sent unencrypted.",
    protocol === "https:" && "The host name must match the certificate.",
    "The console cannot test whether a firewall or router blocks this address.",
  ];
  return html`<p class="hint">${notes.filter(Boolean).join(" ")}</p>`;
}
