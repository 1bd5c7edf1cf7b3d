// Giving a person, an application or an existing key access: "Share with someone", and the examples of policies.

import assert from "node:assert/strict";
import { execFile, execFileSync } from "node:child_process";
import { writeFileSync } from "node:fs";
import { promisify } from "node:util";

import { portray, signedIn } from "./browser.mjs";
import { CERTIFICATE, HTTPS_HOST, onLoopback, shownEndpoint, startTunnel } from "./https.mjs";
import { tools } from "./tools.mjs";

/** @param {import("playwright-core").Browser} browser @param {import("playwright-core").Page} page A signed-in tab.
 * @param {string} address @param {string} run
 */
export function sharingChecks(browser, page, address, run) {
  const [BUCKET, OTHER] = [`gift-${run}`, `private-${run}`];
  const PERSON = `<i>Bo</i> '$(id)' ${run}`;
  const { admin, s3, go, button, dialog, closed } = tools(page, address);
  const field = (name) => dialog.getByRole("textbox", { name });
  const fill = async (values) => {
    for (const [name, value] of Object.entries(values)) await field(name).fill(value);
  };
  const failsWith = async (text) => {
    await button("Share", dialog).click();
    await dialog.getByRole("alert").getByText(text).waitFor();
  };
  const share = async () => {
    await button("Share", dialog).click();
    return { key: await field("Access key").inputValue(), secret: await field("Secret key").inputValue() };
  };
  const done = () => button("Done", dialog).click().then(closed);
  /** Runs `steps` with the S3 client and the tab of another key. */
  const as = async (credentials, steps) => {
    const { page: tab, errors } = await signedIn(browser, address, credentials);
    await steps(tools(tab, address).s3, tab);
    assert.deepEqual(errors, []);
    await tab.context().close();
  };
  const openSharing = async (name) => {
    await go(`/buckets/${BUCKET}/sharing`);
    await button("Share with someone").click();
    await field("Name of the person").fill(name);
  };

  return {
    "share a new bucket: the key is limited to that bucket and to its quota": async () => {
      await s3("PUT", OTHER);
      await s3("PUT", OTHER, "diary", { body: "secret" });
      await go("/buckets");
      await button("Share with someone").click();
      await dialog.getByText("Other machines cannot reach this node").waitFor();
      await fill({ "Name of the person": PERSON, "New bucket": OTHER, Quota: "100" });
      await failsWith("a size with a unit");
      await fill({ "New bucket": BUCKET, Quota: "0" });
      await failsWith("A quota of 0 would block all uploads");
      await assert.rejects(admin("GET", `/v1/buckets/${BUCKET}`));
      await fill({ "New bucket": OTHER, Quota: "1 KiB" });
      await failsWith(`The bucket ${OTHER} already exists.`);
      const untouched = await admin("GET", `/v1/buckets/${OTHER}`);
      assert.deepEqual([untouched.rights, untouched.quota.bytes], [[], null]);

      await field("New bucket").fill(BUCKET);
      await portray(page, "share");
      const friend = await share();
      assert.equal(await dialog.getByRole("heading").textContent(), `Settings for ${PERSON}`);
      await dialog.getByText("Other machines cannot reach this node").waitFor();
      assert.equal(await field("S3 endpoint").inputValue(), "");
      assert.equal(await button("Copy all").count(), 0);
      await portray(page, "share-unreachable");
      await done();

      await as(friend, async (theirs, tab) => {
        await theirs("PUT", BUCKET, "small", { body: "x".repeat(1000) });
        await assert.rejects(theirs("PUT", BUCKET, "more", { body: "x".repeat(100) }), /quota/i);
        const asPublic = { body: "", headers: { "x-amz-acl": "public-read" } };
        await assert.rejects(theirs("PUT", BUCKET, "index.html", asPublic), /BlockPublicAcls/);
        await assert.rejects(theirs("GET", OTHER, "diary"), /Access Denied/i);
        await assert.rejects(theirs("GET", OTHER), /Access Denied/i);
        await assert.rejects(theirs("PUT", `second-${run}`), /Access Denied|create/i);
        await assert.rejects(
          tools(tab, address).admin("POST", `/v1/buckets/${BUCKET}/quota`, { bytes: null, objects: null }),
        );
      });
      assert.equal((await admin("GET", `/v1/buckets/${BUCKET}`)).quota.bytes, 1024);
      await page.reload();
      const row = page.getByRole("row").filter({ has: page.getByRole("link", { name: BUCKET, exact: true }) });
      await row.locator('[data-label="Quota"] .warning').getByText("97%", { exact: true }).waitFor();
    },

    "a share that fails halfway reports what exists, and can be continued": async () => {
      const name = `halfway-${run}`;
      const keys = async () => (await admin("GET", "/v1/keys")).filter((key) => key.name === name).length;
      const failOnce = (step, fail) => page.route(`**/v1/buckets/${name}/${step}`, fail, { times: 1 });
      await go("/buckets");
      await button("Share with someone").click();
      await fill({ "Name of the person": name, "New bucket": name, Quota: "2 GiB" });
      await failOnce("quota", (route) => route.abort());
      await failsWith(`The bucket ${name} was created. The quota may have been set. No key was created.`);
      assert.equal(await keys(), 0);
      // The outcome must be shown even if the user tries to leave.
      await failOnce("keys", async (route) => {
        await page.keyboard.press("Escape");
        await button("Cancel", dialog).click();
        await route.abort();
      });
      await failsWith("The bucket's quota is 2.0 GiB. A key may have been created, but its secret is lost.");
      await portray(page, "share-failed");
      await share();
      await done();
      assert.equal(await keys(), 1);
      assert.equal((await admin("GET", `/v1/buckets/${name}`)).quota.bytes, 2 * 2 ** 30);
    },

    "sharing an existing bucket keeps its object limit, and rejects a quota below its usage": async () => {
      await admin("POST", `/v1/buckets/${BUCKET}/quota`, { bytes: 5000, objects: 7 });
      await openSharing("reader");
      await as(await share(), async (theirs) => {
        await theirs("GET", BUCKET, "small");
        await assert.rejects(theirs("PUT", BUCKET, "more"), /Access Denied/i);
      });
      await done();
      await openSharing("writer");
      await dialog.getByLabel("read, write and delete").check();
      await field("Quota").fill("10 B");
      await failsWith("would block all uploads");
      await field("Quota").fill("1 MiB");
      await share();
      await done();
      assert.deepEqual((await admin("GET", `/v1/buckets/${BUCKET}`)).quota, { bytes: 2 ** 20, objects: 7 });
    },

    "one button also shares with an application and with an existing key, without changing the quota": async () => {
      const name = `recipients-${run}`;
      const recipient = (label) => dialog.getByRole("radio", { name: label }).check();
      await s3("PUT", name);
      const existing = await admin("POST", "/v1/keys", { name, creates_buckets: false });
      await go(`/buckets/${name}/sharing`);
      await button("Share with someone").click();
      assert.deepEqual(await page.locator("main .bar button").allTextContents(), ["Share with someone"]);
      await dialog.getByLabel("read, write and delete").check();
      await field("Quota").waitFor();
      await portray(page, "share-person");
      await recipient("an application");
      await field("Name of the application").fill("gallery");
      assert.equal(await field("Quota").count(), 0);
      const application = await share();
      assert.equal(await field("S3 endpoint").inputValue(), shownEndpoint(address));
      await done();

      await button("Share with someone").click();
      await recipient("an existing key");
      const keys = dialog.getByRole("combobox", { name: "Access key" });
      await keys.getByRole("option", { name }).waitFor({ state: "attached" });
      assert.equal(await keys.getByRole("option", { name: application.key }).count(), 0);
      assert.equal(await dialog.locator("form").evaluate((form) => form.checkValidity()), false);
      await keys.selectOption(existing.id);
      await portray(page, "share-existing");
      await button("Share", dialog).click();
      await closed();
      await page.getByRole("row", { name: existing.id }).waitFor();

      const { rights, quota, bucket_keys: bucketKeys } = await admin("GET", `/v1/buckets/${name}`);
      const granted = Object.fromEntries(rights.map(({ key, writes }) => [key, writes]));
      assert.deepEqual(granted, { [application.key]: true, [existing.id]: false });
      assert.deepEqual([quota.bytes, bucketKeys], [null, [application.key]]);
    },

    "an owner who is not an operator can share, and learns that the bucket has no quota": async () => {
      const name = `owner-${run}`;
      const { id, secret } = await admin("POST", "/v1/keys", { name, creates_buckets: true });
      await as({ key: id, secret }, async (theirs, tab) => {
        await theirs("PUT", name);
        await tab.goto(`${address}#/buckets/${name}/sharing`);
        await button("Share with someone", tab).click();
        await tab.getByLabel("Name of the person").fill("guest");
        assert.equal(await tab.getByRole("radio", { name: "an existing key" }).count(), 0);
        await tab.getByLabel("read, write and delete").check();
        await tab.getByText("Only an operator can set a quota.").waitFor();
        await button("Share", tab).click();
        await tab.getByText("with no size limit").waitFor();
      });
    },

    "the settings of a share never name localhost, and its commands quote the endpoint": async () => {
      const me = await admin("GET", "/v1/me");
      const shareAt = async (s3) => {
        await page.route("**/v1/me", (route) => route.fulfill({ json: { ...me, s3 } }));
        const loaded = page.waitForResponse("**/v1/me");
        await openSharing("remote");
        await loaded;
        const friend = await share();
        await dialog.getByText("Other machines cannot reach").waitFor({ state: "detached" });
        await page.unroute("**/v1/me");
        return friend;
      };
      // If the console is on localhost, as through an SSH tunnel, the node's address is unknown.
      const { key, secret } = await shareAt("http://0.0.0.0:3900");
      assert.equal(await field("S3 endpoint").inputValue(), HTTPS_HOST ? `http://${HTTPS_HOST}:3900` : "");
      for (const local of ["", "http://localhost:3900", "http://127.1:3900", "http://[::1]:3900", "nas:3900"]) {
        await field("S3 endpoint").fill(local);
        await dialog.getByText("Enter the URL at which other machines reach S3.").waitFor();
      }
      await field("S3 endpoint").fill("http://192.168.1.5:3900");
      await dialog.getByText("works only within your network").waitFor();
      const endpoint = "https://s3.example.org/a'b;$(id)";
      await field("S3 endpoint").fill(endpoint);
      await dialog.getByText("AWS CLI", { exact: true }).click();
      await dialog.getByText("rclone.conf", { exact: true }).click();
      const stub = `aws() { printf '%s\\n' "$AWS_ACCESS_KEY_ID" "$AWS_SECRET_ACCESS_KEY" "$@"; }`;
      const script = `${stub}\n${await dialog.locator("pre").first().textContent()}`;
      const words = execFileSync("sh", ["-c", script], { encoding: "utf8" }).trim().split("\n");
      assert.deepEqual(words, [key, secret, "--endpoint-url", endpoint, "s3", "ls", `s3://${BUCKET}`]);
      await portray(page, "share-settings");
      await done();

      const tunnelled = await browser.newPage();
      await tunnelled.goto(onLoopback(address));
      for (const [listen, address, expected] of [
        ["http://0.0.0.0:3900", "192.0.2.1:3901", "http://192.0.2.1:3900"],
        ["https://0.0.0.0:443", "192.0.2.1:3901", ""],
        ["https://0.0.0.0:443", "home.example.org:3901", "https://home.example.org"],
      ]) {
        const suggested = await tunnelled.evaluate(
          async (inputs) => (await import("./pages/share.js")).remoteEndpoint(...inputs),
          [{ s3: listen }, { nodes: [{ state: "this-node", address }] }],
        );
        assert.equal(suggested, expected);
      }
      await tunnelled.close();

      await shareAt("https://s3.example.org");
      await button("Copy all").click();
      await dialog.getByText("Copied").waitFor();
      assert.match(
        await page.evaluate(() => navigator.clipboard.readText()),
        /^S3 endpoint: https:\/\/s3.example.org\n/,
      );
      await done();
    },

    ...(HTTPS_HOST && {
      "rclone works over HTTPS with the settings that a share copies": async () => {
        const name = `rclone-${run}`;
        const endpoint = shownEndpoint(address);
        await go("/buckets");
        await button("Share with someone").click();
        await fill({ "Name of the person": name, "New bucket": name, Quota: "1 MiB" });
        await share();
        // The node listens only on the loopback interface, so the console suggests no endpoint.
        await field("S3 endpoint").fill(endpoint);
        await dialog.getByText("rclone.conf", { exact: true }).click();
        await Promise.all([dialog.getByText("Copied").waitFor(), button("Copy for rclone.conf").click()]);
        writeFileSync("rclone.conf", await page.evaluate(() => navigator.clipboard.readText()));
        await done();

        const tunnel = await startTunnel(new URL(endpoint).port);
        const env = { PATH: process.env.PATH, HOME: process.env.HOME, HTTPS_PROXY: tunnel.url };
        const options = ["--config", "rclone.conf", "--ca-cert", CERTIFICATE, "--retries", "1"];
        const rclone = async (...args) => (await promisify(execFile)("rclone", [...options, ...args], { env })).stdout;
        try {
          writeFileSync("gift.txt", "from rclone");
          await rclone("copy", "gift.txt", `${name}:${name}`);
          assert.equal((await s3("GET", name, "gift.txt")).text, "from rclone");
          assert.equal(await rclone("lsf", `${name}:${name}`), "gift.txt\n");
          assert.equal(await rclone("cat", `${name}:${name}/gift.txt`), "from rclone");
          await assert.rejects(rclone("lsf", `${name}:${OTHER}`), /AccessDenied/);
        } finally {
          tunnel.stop();
        }
      },
    }),

    "a policy example needs a bucket, and grants only the chosen prefix": async () => {
      const name = `example-${run}`;
      for (const key of ["a$/in", "ab/out", "a$-private/out"]) await s3("PUT", OTHER, key);
      await go("/identity");
      await button("New policy").click();
      await dialog.locator('input[name="name"]').fill(name);
      await dialog.getByLabel("Start from an example").selectOption("Read one bucket");
      assert.equal(await dialog.locator("form").evaluate((form) => form.checkValidity()), false);
      await dialog.getByRole("combobox", { name: "Bucket" }).selectOption(OTHER);
      await field("Prefix, such as").fill("a$/*");
      await dialog.getByText("Did you mean “a$/”?").waitFor();
      assert.equal(await dialog.locator("form").evaluate((form) => form.checkValidity()), false);
      await field("Prefix, such as").fill("a$/");
      await portray(page, "policy-example");
      await button("Save", dialog).click();
      await closed();

      const { id, secret } = await admin("POST", "/v1/keys", { name, creates_buckets: false });
      await admin("POST", `/v1/keys/${id}/policies`, { attach: [name] });
      await as({ key: id, secret }, async (theirs) => {
        await theirs("GET", OTHER, "a$/in");
        await theirs("GET", OTHER, "", { query: { "list-type": "2", prefix: "a$/" } });
        for (const key of ["ab/out", "a$-private/out", "diary", ""]) {
          await assert.rejects(theirs("GET", OTHER, key), /Access Denied/i, key);
        }
      });
      await admin("DELETE", `/v1/keys/${id}`);
      await admin("DELETE", `/v1/policies/${name}`);
    },
  };
}
