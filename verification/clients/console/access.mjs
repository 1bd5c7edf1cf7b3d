// The console's statements about access, compared with real requests.

import assert from "node:assert/strict";

import { portray, signedIn } from "./browser.mjs";
import { tools } from "./tools.mjs";

const BLOCK = ["BlockPublicAcls", "IgnorePublicAcls", "BlockPublicPolicy", "RestrictPublicBuckets"];
const BLOCKS = Array.from({ length: 2 ** BLOCK.length }, (_, bits) => BLOCK.filter((_, bit) => bits & (1 << bit)));
const ACLS = ["private", "object", "bucket", "disabled"];
/** The anonymous requests: an operation and an object key. Only `marked` can have a public ACL. */
const PROBES = [
  ["list", ""],
  ["read", "public/a"],
  ["read", "public-drafts/a"],
  ["read", "marked"],
];

/** The statement of each bucket policy. */
function policiesFor(bucket) {
  const read = { Effect: "Allow", Principal: "*", Action: "s3:GetObject", Resource: `arn:aws:s3:::${bucket}/*` };
  return {
    none: null,
    prefix: { ...read, Resource: `arn:aws:s3:::${bucket}/public/*` },
    network: { ...read, Condition: { IpAddress: { "aws:SourceIp": "127.0.0.1/32" } } },
    tls: { ...read, Effect: "Deny", Condition: { Bool: { "aws:SecureTransport": "false" } } },
  };
}

/** Runs in the page: renders the statements of the Sharing tab and of the website card, without the pages around them. */
async function renderStatements(bucket) {
  const { h, render } = await import("./vendor/preact.mjs");
  const { PublicAccess, WebsiteAccess } = await import("./pages/exposure.js");
  const textOf = (view) =>
    new Promise((resolve) => {
      const root = document.createElement("div");
      render(h(view, { bucket }), root);
      new MutationObserver(() => {
        const lines = [...root.querySelectorAll("h2, p, li")].map(({ textContent }) => textContent.trim());
        if (lines.length > 0 && !lines.includes("Checking…")) resolve(lines);
      }).observe(root, { childList: true, subtree: true, characterData: true });
    });
  return Promise.all([PublicAccess, WebsiteAccess].map(textOf));
}

/** Whether these lines tell a reader that a request succeeds, if it comes from 127.0.0.1 without TLS. */
function predicts(lines, [operation, key], policy) {
  return lines.some((line) => {
    if (line === "The website serves every object in this bucket.") return true;
    if (line.includes("has a public ACL, which applies unless the bucket policy denies")) {
      return line.includes(`, ${key},`) && policy !== "tls";
    }
    const [, operations, prefix = "", limit] = /^([a-z, ]+?)(?: under (\S+))?(?: \((.*?)\))?: /.exec(line) ?? [];
    if (!operations?.split(", ").includes(operation) || !key.startsWith(prefix)) return false;
    // The policies admit this address, and reject requests without TLS.
    if (limit) assert.match(limit, { network: /network address/, tls: /uses TLS/ }[policy] ?? /^$/, line);
    return !limit || policy === "network";
  });
}

/** The checks, which run in order.
 * @param {import("playwright-core").Browser} browser @param {import("playwright-core").Page} page Signed in as an operator.
 * @param {string} address @param {string} run
 */
export function accessChecks(browser, page, address, run) {
  const BUCKET = `access-${run}`;
  const DETAILS = `/v1/buckets/${BUCKET}`;
  const POLICIES = policiesFor(BUCKET);
  const { admin, dialog, closed, button, card, go, row, s3, unfold } = tools(page, address);
  const isAllowed = async (key) => {
    const { status } = await fetch(`${process.env.AWS_ENDPOINT_URL}/${BUCKET}/${key}`, { method: "HEAD" });
    assert.ok([200, 403].includes(status), `${key}: ${status}`);
    return status === 200;
  };
  const setBlock = (settings) => admin("POST", `${DETAILS}/public-access-block/settings`, { settings });
  const setPolicy = (Statement) =>
    admin("POST", `${DETAILS}/documents`, { policy: Statement ? JSON.stringify({ Statement }) : "" });
  const setPermission = (key, change) => admin("POST", `${DETAILS}/rights`, { key, change });
  const configure = async (hasPermission, acl, policy) => {
    const setAcl = (key, isPublic) =>
      s3("PUT", BUCKET, key, { query: { acl: "" }, headers: { "x-amz-acl": isPublic ? "public-read" : "private" } });
    const ownership = { ownershipControls: "" };
    await setBlock([]);
    await setPolicy(null);
    await s3("DELETE", BUCKET, "", { query: ownership });
    await setAcl("", false);
    await setAcl("marked", false);
    await setPermission("*", hasPermission ? "allow-read" : "deny-all");
    if (acl !== "private") await setAcl(acl === "bucket" ? "" : "marked", true);
    const enforced = "<Rule><ObjectOwnership>BucketOwnerEnforced</ObjectOwnership></Rule>";
    const body = `<OwnershipControls>${enforced}</OwnershipControls>`;
    if (acl === "disabled") await s3("PUT", BUCKET, "", { query: ownership, body });
    await setPolicy(POLICIES[policy]);
  };
  const compare = async (policy, block, state) => {
    const bucket = await setBlock(block);
    const [[sharing, website], ...real] = await Promise.all([
      page.evaluate(renderStatements, bucket),
      ...PROBES.map(([, key]) => isAllowed(key)),
    ]);
    const message = JSON.stringify({ ...state, policy, block, real, sharing, website });
    const predictions = (lines) => PROBES.map((probe) => predicts(lines, probe, policy));
    assert.deepEqual(predictions(sharing), real, message);
    assert.deepEqual(predictions(website).slice(1), real.slice(1), message);
    const says = (text) => [...sharing, ...website].some((line) => line.startsWith(text));
    const isOpen = real.includes(true);
    assert.equal(says("All public access is blocked"), block.length === BLOCK.length && !isOpen, message);
    if (isOpen) assert.ok(!says("Anonymous users cannot") && sharing[0] === "Public access public", message);
    if (real.slice(1).includes(true)) assert.ok(!says("The website serves no"), message);
  };

  return {
    "every statement about public access matches anonymous requests": async () => {
      await s3("PUT", BUCKET);
      for (const [, key] of PROBES.slice(1)) await s3("PUT", BUCKET, key, { body: key });
      await go("/buckets");
      for (const hasPermission of [false, true]) {
        for (const acl of ACLS) {
          for (const policy of Object.keys(POLICIES)) {
            await configure(hasPermission, acl, policy);
            for (const block of BLOCKS) await compare(policy, block, { hasPermission, acl });
          }
        }
      }
    },

    "the list of buckets tells readable ones from private ones, without searching objects": async () => {
      const { id, secret } = await admin("POST", "/v1/keys", { name: "lister", creates_buckets: true });
      const { page: tab, errors } = await signedIn(browser, address, { key: id, secret });
      const owner = tools(tab, address);
      const name = `listed-${run}`;
      const path = `/v1/buckets/${name}`;
      const block = (settings) => admin("POST", `${path}/public-access-block/settings`, { settings });
      const tagsIn = async (viewer) => {
        await viewer.goto(`${address}#/buckets/${name}`);
        await viewer.getByRole("heading", { name: "Buckets", exact: true }).waitFor({ state: "detached" });
        await viewer.goto(`${address}#/buckets`);
        const header = row(name, viewer).getByRole("rowheader");
        await header.filter({ hasNotText: "checking…" }).waitFor();
        return (await header.locator(".tag").allTextContents()).join();
      };
      const check = async (status, ...tags) => {
        assert.equal((await fetch(`${process.env.AWS_ENDPOINT_URL}/${name}/a`, { method: "HEAD" })).status, status);
        assert.deepEqual([await tagsIn(page), await tagsIn(tab)], tags);
      };
      await owner.s3("PUT", name);
      await owner.s3("PUT", name, "a", { body: "a" });
      await block(BLOCK);
      await check(403, "", "");
      const policy = JSON.stringify({ Statement: policiesFor(name).network });
      await admin("POST", `${path}/documents`, { policy });
      await check(200, "public", "public");

      await block([]);
      await owner.s3("DELETE", name, "", { query: { ownershipControls: "" } });
      const searches = [];
      const record = (request) =>
        new RegExp(`${path}/(exposure|access/objects)`).test(request.url()) && searches.push(request.url());
      for (const viewer of [page, tab]) viewer.on("request", record);
      await check(200, "public", "may be public");
      await admin("POST", `${path}/documents`, { policy: "" });
      await owner.s3("PUT", name, "a", { query: { acl: "" }, headers: { "x-amz-acl": "public-read" } });
      await check(200, "may be public", "may be public");
      await page.getByText("this list cannot tell").waitFor();
      page.off("request", record);
      assert.deepEqual([searches, errors], [[], []]);

      await owner.s3("DELETE", name, "a");
      await owner.s3("DELETE", name);
      await tab.context().close();
      await admin("DELETE", `/v1/keys/${id}`);
    },

    "the Sharing tab follows another client's change, and says when it cannot": async () => {
      await configure(false, "private", "prefix");
      await setBlock(BLOCK);
      await go(`/buckets/${BUCKET}/sharing`);
      const blocked = page.getByText("All public access is blocked.");
      await blocked.waitFor();
      await s3("DELETE", BUCKET, "", { query: { publicAccessBlock: "" } });
      assert.equal(await isAllowed("public/a"), true);
      await card("Public access").getByText("read under public/").waitFor();
      assert.equal(await blocked.count(), 0);

      // Neither a poll nor a new object repeats the search.
      const poll = `**${DETAILS}/configuration`;
      let searches = 0;
      const count = (request) => request.url().endsWith("/exposure") && searches++;
      page.on("request", count);
      await s3("PUT", BUCKET, "new", { body: "new" });
      for (const _ of [1, 2]) await page.waitForResponse(poll);
      await page.route(poll, (route) => route.abort());
      await page.locator(".stale").getByText("Anonymous users can:").waitFor();
      await page.unroute(poll);
      page.off("request", count);
      assert.equal(searches, 0);
    },

    "the pages name the access that remains, and what it depends on": async () => {
      await configure(true, "private", "network");
      await go(`/buckets/${BUCKET}/sharing`);
      const access = card("Public access");
      await button("Block all public access").click();
      await access.getByText("it does not cover this access").waitFor();
      await access.getByText("depending on the client's network address").waitFor();
      await portray(page, "blocked");
      await button("Make private").click();
      await access.getByRole("alert").getByText("its policy admits anonymous users").waitFor();
      await configure(true, "private", "none");
      await setBlock(BLOCK);
      await go(`/buckets/${BUCKET}/sharing`);
      await button("Unblock public access…").click();
      await dialog.getByText("read: the bucket is public").waitFor();
      assert.equal(await isAllowed("marked"), false);
      await button("Unblock", dialog).click();
      await access.getByText("Public access is partly blocked: BlockPublicAcls, IgnorePublicAcls.").waitFor();
      assert.equal(await isAllowed("marked"), true);
      await button("Make private").click();
      await access.getByText("Anonymous users cannot").waitFor();

      await go(`/buckets/${BUCKET}/settings`);
      await unfold("Bucket policy");
      await button("Add from a template…").click();
      await dialog.getByLabel("Key prefix").fill("public/");
      await button("Add to policy").click();
      await button("Save", card("Bucket policy")).click();
      await card("Bucket policy").getByText("✓ Saved").waitFor();
      assert.deepEqual([await isAllowed("public/a"), await isAllowed("public-drafts/a")], [true, false]);

      const twins = [];
      for (const _ of [1, 2])
        twins.push((await admin("POST", "/v1/keys", { name: BUCKET, creates_buckets: false })).id);
      for (const id of twins) await setPermission(id, "allow-read");
      await setPolicy(POLICIES.tls);
      await go(`/identity/check?key=${twins[0]}`);
      await page.getByLabel("Action").fill("s3:GetObject");
      await page.getByLabel("Resource").fill(`${BUCKET}/marked`);
      for (const [context, verdict] of Object.entries({
        "": "can depend on whether the client uses TLS",
        "aws:SecureTransport=false": "✕ Denied.",
        "aws:SecureTransport=true": "✓ Allowed.",
      })) {
        await page.getByLabel("Condition keys").fill(context);
        await button("Check").click();
        await page.getByRole("status").getByText(verdict).waitFor();
      }

      const home = { Effect: "Allow", Action: "s3:GetObject", Resource: `arn:aws:s3:::${BUCKET}/\${aws:username}/*` };
      const document = JSON.stringify({ Version: "2012-10-17", Statement: [home] });
      await admin("POST", `/v1/policies/${BUCKET}`, { document });
      await admin("POST", `/v1/keys/${twins[1]}/policies`, { attach: [BUCKET] });
      await go("/keys");
      await button("Policies…", row(twins[0])).click();
      await dialog.getByText(`a permission for all objects in ${BUCKET}`).waitFor();
      await dialog.getByLabel(BUCKET).check();
      await button("Save", dialog).click();
      await dialog.getByText("gives these keys the same folder").waitFor();
      await button("Use the name anyway").click();
      await closed();
      await row(twins[0]).getByRole("alert").getByText("the same aws:username").waitFor();

      await setPolicy(null);
      await admin("DELETE", `/v1/keys/${twins[1]}`);
      await go(`/buckets/${BUCKET}/sharing`);
      await row(twins[0]).waitFor();
      assert.equal(await row(twins[1]).count(), 0);
      await button("Revoke…", row(twins[0])).click();
      await button("Revoke", dialog).click();
      await page
        .getByRole("status")
        .getByText(new RegExp(`was revoked. It can still .*read under ${BUCKET}/`))
        .waitFor();
      assert.equal(await page.getByRole("alert").count(), 0);
      await admin("DELETE", `/v1/keys/${twins[0]}`);
      await admin("DELETE", `/v1/policies/${BUCKET}`);
    },
  };
}
