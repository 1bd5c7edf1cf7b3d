// The five rules that all pages share: an action does what it showed, input keeps its meaning, a result needs evidence, an error
// names its cause where the user has acted, and bytes and encryption settings survive.

import assert from "node:assert/strict";
import { randomBytes } from "node:crypto";
import { readFileSync } from "node:fs";
import { gzipSync } from "node:zlib";

import { signedIn } from "./browser.mjs";
import { tools } from "./tools.mjs";

const CHANGED = "The effect of this action has changed";

/** The checks. Each group has its own bucket, and runs in order.
 * @param {import("playwright-core").Browser} browser @param {import("playwright-core").Page} page Signed in as an operator.
 * @param {string} address @param {string} run
 */
export function causeChecks(browser, page, address, run) {
  const { admin, button, card, closed, dialog, go, invoke, reloadWith, row, s3, unfold } = tools(page, address);
  const panel = page.getByRole("region", { name: "Uploads" });
  const unfinished = page.getByRole("group", { name: "Unfinished work" });
  const alert = (text, within = page) => within.getByRole("alert").getByText(text).waitFor();
  const cancel = () => button("Cancel", dialog).click().then(closed);
  const fails = (label, text) =>
    button(label, dialog)
      .click()
      .then(() => alert(text, dialog));
  const upload = (name, body) =>
    page.locator('input[aria-label="Upload files"]').setInputFiles({ name, mimeType: "", buffer: Buffer.from(body) });
  const onSelection = async (action, name) => {
    await page.getByRole("checkbox", { name, exact: true }).check();
    await button(action, page.getByRole("group", { name: "Selection" })).click();
  };
  const rename = async (from, to) => {
    await onSelection("Rename…", from);
    await dialog.getByLabel("Name", { exact: true }).fill(to);
    await button("Rename", dialog).click();
  };
  /** Holds back the next request that matches. `arrived` resolves with its route. */
  const hold = async (pattern) => {
    const { promise: arrived, resolve } = Promise.withResolvers();
    await page.route(pattern, resolve, { times: 1 });
    return { arrived };
  };
  /** Creates a bucket, and returns the requests of another client to it. */
  const create = async (label, headers) => {
    const name = `${label}-${run}`;
    await s3("PUT", name, "", { headers });
    return {
      name,
      put: (key, body = key, headers = {}) => s3("PUT", name, key, { body, headers }),
      get: async (key, query) => (await s3("GET", name, key, { query })).text,
      set: (setting, body) => s3("PUT", name, "", { query: { [setting]: "" }, body }),
      keys: async (prefix) => (await invoke("./s3.js", "listAll", name, prefix, null)).items.map(({ key }) => key),
      setVersioning: (status) => invoke("./versions.js", "setVersioning", name, status),
      open: (place = "") => go(`/buckets/${name}${place}`),
    };
  };
  const createKey = (name) => admin("POST", "/v1/keys", { name: `${name}-${run}`, creates_buckets: false });

  return {
    "an action does what it showed: a hidden null version is replaced only after a question": async () => {
      const bucket = await create("null");
      await bucket.put("t.txt", "only copy");
      await bucket.setVersioning("Enabled");
      await s3("DELETE", bucket.name, "t.txt");
      await bucket.setVersioning("Suspended");
      await bucket.put("other");
      await bucket.open();
      await rename("other", "t.txt");
      await dialog.getByText("a version of a deleted object").waitFor();
      await button("Skip", dialog).click();
      // The question does not depend on the permission to read versions.
      const denial = { Effect: "Deny", Principal: "*", Action: "s3:GetObjectVersion" };
      await bucket.set(
        "policy",
        JSON.stringify({ Statement: [{ ...denial, Resource: `arn:aws:s3:::${bucket.name}/*` }] }),
      );
      assert.equal(await invoke("./versions.js", "hasNullVersion", bucket.name, "absent"), false);
      await upload("t.txt", "uploaded");
      await panel.getByText("can permanently replace an earlier version").waitFor();
      await s3("DELETE", bucket.name, "", { query: { policy: "" } });
      assert.equal(await bucket.get("t.txt", { versionId: "null" }), "only copy");
      await button("Replace", panel).click();
      await panel.getByText("1 file uploaded", { exact: true }).waitFor();
      await button("Close", panel).click();
      assert.equal(await bucket.get("t.txt"), "uploaded");

      await button("Restore folder…").click();
      await fails("Preview", "Enable it in the Settings tab");
      await cancel();
    },

    "an action does what it showed: it asks again if its effect has changed": async () => {
      const bucket = await create("shown");
      await bucket.setVersioning("Enabled");
      for (let version = 0; version < 6; version++) await bucket.put("history");
      const noncurrent =
        "<NoncurrentVersionExpiration><NewerNoncurrentVersions>1</NewerNoncurrentVersions></NoncurrentVersionExpiration>";
      await bucket.set(
        "lifecycle",
        `<LifecycleConfiguration><Rule><ID>few</ID><Filter/><Status>Disabled</Status>${noncurrent}</Rule></LifecycleConfiguration>`,
      );
      const rule = (host) =>
        `<CORSRule><AllowedOrigin>${host}</AllowedOrigin><AllowedMethod>GET</AllowedMethod></CORSRule>`;
      await bucket.set(
        "cors",
        `<CORSConfiguration>${["https://x", "https://a", "*", "https://a"].map(rule).join("")}</CORSConfiguration>`,
      );
      await bucket.open("/settings");
      await button("Edit…", card("CORS rules")).last().click();
      await dialog.getByLabel("Allowed origins").fill(" ");
      await fails("Save", "Enter at least one origin");
      await dialog.getByLabel("Allowed origins").fill("https://b");
      await button("Save", dialog).click().then(closed);
      const origins = (await bucket.get("", { cors: "" })).match(/(?<=<AllowedOrigin>)[^<]*/g);
      assert.deepEqual(origins, ["https://x", "https://a", "*", "https://b"]);

      await button("Edit…", card("Lifecycle rules")).click();
      await dialog.getByLabel("Enabled").check();
      await dialog.getByLabel("Days until objects").fill("30");
      await button("Save", dialog).click();
      const question = page.getByRole("dialog", { name: "Delete data automatically?" });
      await question.getByText(/0 of 1 object.*4 of 5 noncurrent versions/).waitFor();
      const scan = await hold(/versions=/);
      await button("Save and apply rule").click();
      const route = await scan.arrived;
      await button("Stop", question).click();
      await route.fallback();
      await alert("Stopped. Nothing was done.", question);
      await bucket.put("history");
      await button("Save and apply rule").click();
      await alert(CHANGED, question);
      await question.getByText("5 of 6 noncurrent versions").waitFor();
      await bucket.setVersioning("Suspended");
      await button("Save and apply rule").click();
      await alert(CHANGED, question);
      await question.getByText("Versioning is suspended").waitFor();
      await button("Cancel", question).click();
      await question.waitFor({ state: "detached" });
      await cancel();
      assert.match(await bucket.get("", { lifecycle: "" }), /Disabled/);

      await bucket.setVersioning("Enabled");
      await bucket.put("folder/first");
      await bucket.open("?prefix=folder%2F");
      await button("Restore folder…").click();
      await button("Preview").click();
      await button("Apply 1 change").waitFor();
      await bucket.put("folder/second");
      await fails("Apply 1 change", CHANGED);
      await button("Apply 2 changes").waitFor();
      await cancel();

      await onSelection("Delete 1 item", "first");
      await dialog.getByText("This can be undone").waitFor();
      await bucket.setVersioning("Suspended");
      await fails("Delete", CHANGED);
      await cancel();
      assert.deepEqual(await bucket.keys("folder/"), ["folder/first", "folder/second"]);
    },

    "an action does what it showed: a continued move omits new objects, and Cancel waits for the result": async () => {
      const bucket = await create("continued");
      await bucket.put("old/planned");
      await bucket.open();
      const copy = await hold(/\/new\/planned$/);
      await rename("old/", "new");
      await copy.arrived;
      await page.reload();
      await bucket.put("old/later");
      await button("Continue", unfinished).click();
      await dialog.getByText("1 object written since the start of this rename is not included").waitFor();
      await button("Close", dialog.locator("footer")).click();
      assert.deepEqual(await bucket.keys(""), ["new/planned", "old/later"]);

      const key = await createKey("rotated");
      await go("/keys");
      await button("Rotate…", row(key.id)).click();
      const rotation = await hold("**/secret");
      await button("Rotate secret").click();
      const route = await rotation.arrived;
      await button("Cancel", dialog).click();
      await dialog.getByText("cannot be cancelled").waitFor();
      await route.fallback();
      assert.notEqual(await dialog.getByLabel("Secret key").inputValue(), key.secret);
      await button("Done").click();
      await admin("DELETE", `/v1/keys/${key.id}`);
    },

    "input keeps its meaning, or is rejected with the right spelling": async () => {
      const bucket = await create("input");
      await bucket.put("important/file");
      await bucket.open("/settings");
      await unfold("Bucket policy", "Lifecycle rules", "Website hosting");
      await button("Add from a template…").click();
      await dialog.getByRole("combobox").selectOption("Deny deletion");
      for (const prefix of ["important/*", "important/ ", "/important/", "important"]) {
        await dialog.getByLabel("Key prefix").fill(prefix);
        await fails("Add to policy", new RegExp(`“${RegExp.escape(prefix)}” .* Did you mean “important/”`));
      }
      await dialog.getByLabel("Key prefix").fill("important/");
      await dialog.getByText("Matches the keys that start with “important/”.").waitFor();
      await button("Add to policy").click();
      await button("Save", card("Bucket policy")).click();
      await card("Bucket policy").getByText("✓ Saved").waitFor();
      await assert.rejects(s3("DELETE", bucket.name, "important/file"), /Access Denied/i);

      await button("Add rule…", card("Lifecycle rules")).click();
      for (const [label, text] of Object.entries({ "Rule name": "a", "Key prefix": "/a", "Days until objects": "9" })) {
        await dialog.getByLabel(label).fill(text);
      }
      await fails("Save", "starts with a slash");
      await cancel();
      await page.getByLabel("Error document").fill("/public/index.html");
      await button("Enable website").click();
      await alert("Did you mean “public/index.html”?");

      await bucket.put("file");
      await bucket.open();
      await rename("file", "folder/");
      await alert("ends in a slash", dialog);
      await cancel();
      await button("New folder").click();
      for (const [name, mistake] of [
        ["/", "starts with a slash"],
        ["..", "as a name"],
        [" ", "has a space"],
      ]) {
        await dialog.getByLabel("Name").fill(name);
        await fails("Create", mistake);
      }
      await cancel();

      const key = await createKey("limited");
      await go("/keys");
      await button("Rate limit…", row(key.id)).click();
      for (const text of ["0.2", "10 MB"]) {
        await dialog.getByLabel("Requests per second").fill(text);
        await fails("Save", "as a whole number");
      }
      await dialog.getByLabel("Requests per second").fill("");
      await dialog.getByLabel("Bandwidth").fill("10 Mb/s");
      await fails("Save", "such as 2Mbit/s");
      await dialog.getByLabel("Bandwidth").fill("10 Mbit/s");
      await dialog.getByText("Read as 1.1 MiB/s (10.0 Mbit/s).").waitFor();
      await button("Save", dialog).click().then(closed);
      assert.equal((await admin("GET", `/v1/keys/${key.id}`)).rate.bytes, 1_250_000);

      await button("New key").click();
      await dialog.getByLabel("Name").fill("  ");
      await fails("Create key", "Enter the name of the key.");
      await dialog.getByLabel("Name").fill(key.name);
      await button("Create key").click();
      const question = page.getByRole("dialog", { name: "Use the same name" });
      await button("Cancel", question).click();
      await question.waitFor({ state: "detached" });
      await cancel();
      await page.getByLabel("Filter keys").fill(key.name.toUpperCase());
      await page.locator("tbody tr").nth(1).waitFor({ state: "detached" });
      await row(key.id).waitFor();

      await go(`/identity/check?key=${key.id}`);
      await page.getByLabel("Resource").fill(`${bucket.name}/a`);
      for (const [action, context, valid] of [
        ["sts:Nonsense", "", "sts:AssumeRole"],
        ["s3:GetObject", "aws:SecureTransport=no", "true or false"],
      ]) {
        await page.getByLabel("Action").fill(action);
        await page.getByLabel("Condition keys").fill(context);
        await button("Check").click();
        await alert(valid);
      }
      await admin("DELETE", `/v1/keys/${key.id}`);
    },

    "a result needs evidence: an unreadable response is no success, and unfinished work leaves a notice": async () => {
      const locked = await create("held", { "x-amz-bucket-object-lock-enabled": "true" });
      for (const key of ["a\x01x", "b"]) await locked.put(key, "held", { "x-amz-object-lock-legal-hold": "ON" });
      await locked.open("/settings");
      await unfold("Empty bucket", "Delete bucket");
      await button("Empty…").click();
      await dialog.getByLabel("name of the bucket").fill(locked.name);
      await fails("Empty bucket", "2 versions could not be deleted");
      await page.route(/\?delete/, (route) => route.fulfill({ body: "<DeleteResult>" }), { times: 1 });
      await fails("Empty bucket", "The response is incomplete");
      assert.equal(await dialog.getByText(/versions? deleted/).count(), 0);
      await cancel();
      await button("Delete bucket…").click();
      await dialog.getByText("2 versions under a legal hold").waitFor();
      await fails("Delete", "until its retention ends and its legal hold is removed");
      await cancel();

      const bucket = await create("evidence");
      for (const key of ["doomed/file", "emptied/file", "single"]) await bucket.put(key);
      await bucket.open();
      await onSelection("Delete 1 item", "doomed/");
      const deletion = await hold(/\?delete/);
      await button("Delete", dialog).click();
      const route = await deletion.arrived;
      await page.goBack();
      await closed();
      await route.abort();
      await bucket.open();
      await unfinished.getByText("This deletion is unfinished").waitFor();
      await button("Continue", unfinished).click();
      await button("Delete", dialog).click().then(closed);
      assert.equal(await unfinished.count(), 0);

      await onSelection("Copy…", "emptied/");
      await s3("DELETE", bucket.name, "emptied/file");
      await dialog.getByLabel("Destination folder").fill("copies/");
      await fails("Copy", "Nothing was copied");
      await cancel();

      await bucket.put("single", "x".repeat(777));
      await button("single").click();
      await dialog.getByText("777 B", { exact: true }).waitFor();
      await page.keyboard.press("Escape");
      await closed();
      const copy = await hold(/\/renamed$/);
      await rename("single", "renamed");
      await copy.arrived;
      await page.reload();
      await unfinished.getByText("This rename is unfinished").waitFor();
      await button("Dismiss", unfinished).click();
    },

    "a result needs evidence: pages show the current state, and only the state that they know": async () => {
      const bucket = await create("current");
      const key = await createKey("guest");
      const { page: tab, errors } = await signedIn(browser, address, { key: key.id, secret: key.secret });
      await tab.getByText("You have no access to any bucket.").waitFor();
      await tab.goto(`${address}#/buckets/absent-${run}`);
      await tab.getByText("has no permissions").waitFor();
      await admin("POST", `/v1/buckets/${bucket.name}/rights`, { key: key.id, change: "allow-write" });
      await tab.goBack();
      await tab.getByRole("link", { name: bucket.name }).waitFor();
      assert.deepEqual(errors, []);
      await tab.context().close();

      await go(`/identity/check?key=${key.id}`);
      await page.getByLabel("Action").fill("s3:GetObject");
      await page.getByLabel("Resource").fill(`${bucket.name}/a`);
      const check = await hold("**/check");
      await button("Check").click();
      const route = await check.arrived;
      await page.getByLabel("Resource").fill(`${bucket.name}/b`);
      await route.fallback();
      await button("Check").click({ trial: true });
      assert.equal(await page.getByText("Allowed").count(), 0);

      await admin("POST", `/v1/keys/${key.id}/expiry`, { expires_ms: 1 });
      await bucket.open("/sharing");
      await row(key.id).getByText("expired").waitFor();
      await admin("DELETE", `/v1/keys/${key.id}`);

      await go("/cluster/replace/deadbeef");
      await page.getByText("is not part of the cluster").waitFor();
      assert.equal(await page.getByText("done", { exact: true }).count(), 0);
    },

    "an error appears where the user has acted, and names its cause": async () => {
      const key = await createKey("failing");
      await go("/keys");
      await page.route("**/rights", (route) => route.fulfill({ status: 409, json: { message: "not here" } }), {
        times: 1,
      });
      await row(key.id).getByRole("checkbox").click();
      await alert("not here", row(key.id));
      await button("Rotate…", row(key.id)).click();
      await page.route("**/secret", (route) => route.fetch().then(() => route.abort()), { times: 1 });
      await fails("Rotate secret", "The secret may have been rotated");
      await cancel();
      await admin("DELETE", `/v1/keys/${key.id}`);

      const bucket = await create("errors");
      await bucket.put("gone");
      await bucket.put("fake.txt", "not compressed", { "content-encoding": "gzip" });
      await bucket.open();
      await button("fake.txt").click();
      await alert("cannot be decoded as “gzip”", dialog);
      await page.keyboard.press("Escape");
      await s3("DELETE", bucket.name, "gone");
      await button("Download gone").click();
      await alert("The object no longer exists.", row("gone"));

      await bucket.open("/settings");
      await unfold("Encryption");
      await button("Enable encryption").click();
      await card("Encryption").getByText("✓ Saved").waitFor();
      await page.getByLabel("Encryption key").fill("default");
      await button("Disable…", card("Encryption")).click();
      await button("Disable", dialog).click();
      await card("Encryption").getByText("Has changes").waitFor({ state: "detached" });
      await button("Enable encryption").click();
      await card("Encryption").getByText("✓ Saved").waitFor();

      // A short time limit stands in for a node that hangs for long.
      await reloadWith({
        "s3.js": (source) => source.replace("signal });", "signal, timeoutMs: globalThis.timeoutMs });"),
      });
      await page.evaluate(() => Object.assign(globalThis, { timeoutMs: 1000 }) && null);
      await hold(/list-type=2/);
      await bucket.open();
      await alert("has not responded within");
      await page.evaluate(() => delete globalThis.timeoutMs);
      await button("Retry", page.getByRole("alert").last()).click();
      await button("fake.txt").waitFor();
    },

    "downloads keep the stored bytes, and copies their encryption settings": async () => {
      const bucket = await create("bytes");
      const text = `The start. ${randomBytes(100_000).toString("hex")}`;
      const compressed = gzipSync(text);
      await page.evaluate(
        async ([name, bytes]) => {
          const [{ authorize }, { who }] = [await import("./sign.js"), await import("./session.js")];
          const path = `/s3/${name}/log.txt`;
          const headers = authorize(who(), { method: "PUT", path, headers: { "content-encoding": "gzip" } });
          await fetch(path, { method: "PUT", headers, body: Uint8Array.fromBase64(bytes) });
        },
        [bucket.name, compressed.toString("base64")],
      );
      const encryption = {
        "x-amz-server-side-encryption": "aws:kms",
        "x-amz-server-side-encryption-context": btoa('{"team":"red"}'),
        "x-amz-server-side-encryption-bucket-key-enabled": "true",
      };
      await bucket.put("sealed", "sealed", encryption);
      await Promise.all([bucket.put("folder/", ""), bucket.put("folder/file")]);
      await bucket.open();
      const [download] = await Promise.all([page.waitForEvent("download"), button("Download log.txt").click()]);
      assert.ok(readFileSync(await download.path()).equals(compressed));
      await button("log.txt").click();
      await dialog.getByText("The start.").waitFor();
      await page.keyboard.press("Escape");
      await closed();

      await rename("sealed", "moved");
      await closed();
      const { headers } = await s3("HEAD", bucket.name, "moved");
      for (const [name, value] of Object.entries(encryption)) assert.equal(headers[name], value, name);

      await page.getByLabel("Search scope").selectOption("subfolders");
      await page.getByRole("searchbox").fill("folder");
      await button("folder/file").waitFor();
      await button("Download folder/").click();
      await dialog.getByText("2 objects").waitFor();
      await cancel();

      const method =
        "<ApplyServerSideEncryptionByDefault><SSEAlgorithm>AES256</SSEAlgorithm></ApplyServerSideEncryptionByDefault>";
      await bucket.set(
        "encryption",
        `<ServerSideEncryptionConfiguration><Rule>${method}</Rule></ServerSideEncryptionConfiguration>`,
      );
      await bucket.setVersioning("Enabled");
      for (const body of ["first", "second"]) await bucket.put("default", body);
      await bucket.open();
      await button("Versions of default").click();
      await button("Restore…").click();
      await dialog.getByText("It is private unless").waitFor();
      await button("Cancel", dialog).click();
      await button("Close", dialog.locator("footer")).click();
      for (const name of ["default", "moved"]) await upload(name, "changed");
      await panel.getByText("2 files already exist.").waitFor();
      await panel.getByRole("listitem").filter({ hasText: "moved" }).getByText("drops its encryption").waitFor();
      assert.equal(await panel.getByText("drops its encryption").count(), 1);
      await button("Skip all").click();
      await button("Close", panel).click();
    },
  };
}
