// Bucket settings: lifecycle and CORS rules, aliases and policy templates.

import assert from "node:assert/strict";

import { tools } from "./tools.mjs";

/** The checks, which run in order. @param {import("playwright-core").Page} page @param {string} address @param {string} run */
export function settingChecks(page, address, run) {
  const BUCKET = `settings-${run}`;
  const S3 = process.env.AWS_ENDPOINT_URL;
  const key = { "Access key": process.env.AWS_ACCESS_KEY_ID };
  const { dialog, closed, button, card, go, s3, unfold } = tools(page, address);
  const setting = async (/** @type {string} */ name) => (await s3("GET", BUCKET, "", { query: { [name]: "" } })).text;
  const rule = (/** @type {string} */ text) => page.getByRole("listitem").filter({ hasText: text });
  /** @param {Record<string, string>} fields The values by label. */
  const fill = async (fields) => {
    for (const [label, value] of Object.entries(fields)) await dialog.getByLabel(label).fill(value);
  };
  /** @param {string} title @param {Record<string, string>} fields */
  const addTemplate = async (title, fields) => {
    await button("Add from a template…").click();
    await dialog.getByRole("combobox").selectOption(title);
    await fill(fields);
    await button("Add to policy").click();
    await closed();
  };
  const savePolicy = async () => {
    await button("Save", card("Bucket policy")).click();
    await card("Bucket policy").getByText("✓ Saved").waitFor();
  };
  const question = page.getByRole("dialog", { name: "Delete data automatically?" });
  const deletePolicy = () => s3("DELETE", BUCKET, "", { query: { policy: "" } });

  return {
    "lifecycle rules that delete data need a confirmation": async () => {
      await s3("PUT", BUCKET);
      for (const name of ["logs/a", "pub$/a b+ü", "public/a"]) await s3("PUT", BUCKET, name, { body: name });
      await go(`/buckets/${BUCKET}/settings`);
      await unfold("Lifecycle rules");
      await button("Add rule…", card("Lifecycle rules")).click();
      await fill({ "Rule name": "<b>logs", "Key prefix": "logs/", "Days until objects": "30" });
      await button("Save", dialog).click();
      await dialog.getByText("0 of 1 object").waitFor();
      await assert.rejects(setting("lifecycle"));
      await button("Cancel", question).click();
      await fill({ "Days until objects": "60" });
      await button("Save", dialog).click();
      await button("Save and apply rule").click();
      await closed();

      await button("Add rule…", card("Lifecycle rules")).click();
      await fill({ "Rule name": "uploads", "Days until incomplete": "2" });
      await dialog.getByLabel("Enabled").uncheck();
      await button("Save", dialog).click();
      await closed();
      assert.match(await setting("lifecycle"), /<Days>60<.*logs\/.*<DaysAfterInitiation>2<.*Disabled/);
      await button("Delete…", rule("<b>logs")).click();
      await button("Delete rule").click();
      await closed();
      assert.deepEqual((await setting("lifecycle")).match(/(?<=<ID>)[^<]*/g), ["uploads"]);
    },

    "the confirmation counts the objects that a rule would delete now": async () => {
      const expiration = "<Expiration><Date>2020-01-01T00:00:00Z</Date></Expiration>";
      const size = "<ObjectSizeGreaterThan>8</ObjectSizeGreaterThan>";
      const past = `<Rule><ID>past</ID><Filter><And><Prefix>pub</Prefix>${size}</And></Filter><Status>Disabled</Status>${expiration}</Rule>`;
      await s3("PUT", BUCKET, "", {
        query: { lifecycle: "" },
        body: `<LifecycleConfiguration>${past}</LifecycleConfiguration>`,
      });
      // The list still shows the rule that was replaced.
      await button("Edit…", rule("uploads")).click();
      await button("Save", dialog).click();
      await dialog.getByText("Another client has changed this rule").waitFor();
      await go(`/buckets/${BUCKET}/settings`);
      await button("Edit…", rule("past")).click();
      await dialog.getByLabel("Enabled").check();
      await button("Save", dialog).click();
      await dialog.getByText("1 of 2 objects").waitFor();
      await page.keyboard.press("Escape");
      await question.waitFor({ state: "detached" });
      await page.keyboard.press("Escape");
      await closed();
    },

    "a CORS rule allows a preflight request": async () => {
      const headers = { origin: "https://app.example.org", "access-control-request-method": "PUT" };
      const preflight = async () => (await fetch(`${S3}/${BUCKET}/x`, { method: "OPTIONS", headers })).status;
      await go(`/buckets/${BUCKET}/settings`);
      await unfold("CORS rules");
      await button("Add rule…", card("CORS rules")).click();
      await fill({ "Allowed origins": "app.example.org" });
      await button("Save", dialog).click();
      await dialog.getByRole("alert").getByText("is not an origin").waitFor();
      await fill({ "Allowed origins": "https://App.example.org/\nhttp://localhost:5173\n" });
      await button("Save", dialog).click();
      await closed();
      assert.equal(await preflight(), 403);
      await button("Edit…", rule("https://app.example.org, http://localhost:5173")).click();
      await dialog.getByLabel("PUT").check();
      await button("Save", dialog).click();
      await closed();
      assert.equal(await preflight(), 200);
    },

    "the website form discards neither routing rules nor a redirect": async () => {
      const website = card("Website hosting");
      const store = (/** @type {string} */ content) =>
        s3("PUT", BUCKET, "", {
          query: { website: "" },
          body: `<WebsiteConfiguration>${content}</WebsiteConfiguration>`,
        });
      const save = async () => {
        await button("Save", website).click();
        await website.getByText("✓ Saved").waitFor();
      };
      await store(
        "<RedirectAllRequestsTo><HostName>example.org</HostName><Protocol>https</Protocol></RedirectAllRequestsTo>",
      );
      await go(`/buckets/${BUCKET}/settings`);
      await website.getByLabel("Host name").fill("www.example.org");
      await save();
      assert.match(await setting("website"), /<HostName>www.example.org<.*<Protocol>https</);

      const routing = "<RoutingRule><Redirect><ReplaceKeyWith>a&amp;b</ReplaceKeyWith></Redirect></RoutingRule>";
      await store(`<IndexDocument><Suffix>i.html</Suffix></IndexDocument><RoutingRules>${routing}</RoutingRules>`);
      await button("Save", website).click();
      await website.getByText("Another client has changed").waitFor();
      await go(`/buckets/${BUCKET}/settings`);
      await website.getByLabel("Error document").fill("404.html");
      await save();
      await website.getByLabel("Redirect all requests").check();
      await website.getByLabel("Host name").fill("example.org");
      await button("Save", website).click();
      await dialog.getByText("1 routing rule").waitFor();
      await button("Cancel", dialog).click();
      const stored = await setting("website");
      for (const part of [routing, "404.html", "i.html"]) assert.ok(stored.includes(part), `${part} in ${stored}`);
      await button("Disable", website).click();
      await button("Disable", dialog).click();
      await button("Enable website").waitFor();
      await assert.rejects(setting("website"));
    },

    "add and remove an alias": async () => {
      const alias = `alias-${run}.example.org`;
      await go(`/buckets/${BUCKET}/settings`);
      await unfold("Aliases");
      await page.getByLabel("New alias").fill(alias);
      await button("Add alias").click();
      await button(`Remove ${alias}`).waitFor();
      assert.equal((await s3("GET", alias, "logs/a")).text, "logs/a");
      await button(`Remove ${alias}`).click();
      await button("Remove", dialog).click();
      await button(`Remove ${alias}`).waitFor({ state: "detached" });
      await assert.rejects(s3("GET", alias, "logs/a"));
    },

    "the node accepts every policy template": async () => {
      await go(`/buckets/${BUCKET}/settings`);
      await unfold("Bucket policy");
      await addTemplate("Public read and list", { "Key prefix": "a/" });
      await addTemplate("Read access for one key", key);
      await addTemplate("Upload access for one key", key);
      await addTemplate("Deny deletion", {});
      await addTemplate("Require TLS", {});
      await addTemplate("Restrict to networks", { "Allowed networks": "192.0.2.0/24, ::1/128" });
      try {
        await savePolicy();
        assert.equal(JSON.parse(await setting("policy")).Statement.length, 8);
      } finally {
        await deletePolicy();
      }
    },

    "the list of keys shows the buckets of each key, and collapses more than five": async () => {
      // The key also owns whatever earlier suites left, so only a lower bound on its buckets is known.
      for (let index = 0; index < 5; index++) await s3("PUT", `spare-${index}-${run}`);
      await go(`/buckets/${BUCKET}/settings`);
      await unfold("Bucket policy");
      await addTemplate("Read access for one key", key);
      try {
        await savePolicy();
        await go("/keys");
        const owned = page.locator("details").filter({ hasText: BUCKET });
        await owned.getByText(/^\d+ buckets$/).click();
        await rule(BUCKET).getByText("owner, named in policy").waitFor();
        await page.getByRole("row", { name: "Anna" }).getByRole("listitem").getByText(`console-${run} read`).waitFor();
      } finally {
        await deletePolicy();
      }
    },

    "an object that a template makes public has a permanent URL": async () => {
      await go(`/buckets/${BUCKET}/settings`);
      await unfold("Bucket policy");
      await addTemplate("Public read", { "Key prefix": "pub$/" });
      await savePolicy();
      await go(`/buckets/${BUCKET}?prefix=pub%24%2F`);
      await button("a b+ü").click();
      const url = await dialog.getByLabel("Public URL").inputValue();
      assert.deepEqual([new URL(url).search, await (await fetch(url)).text()], ["", "pub$/a b+ü"]);
      assert.equal((await fetch(`${S3}/${BUCKET}/public/a`)).status, 403);
      await page.keyboard.press("Escape");
    },
  };
}
