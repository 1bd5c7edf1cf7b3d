// Features that a bucket does not use: their tabs are hidden, and their settings are folded.

import assert from "node:assert/strict";

import { portray, signedIn } from "./browser.mjs";
import { tools } from "./tools.mjs";

const BASIC_TABS = ["Objects", "Sharing", "Settings"];

/** The checks, which run in order.
 * @param {import("playwright-core").Browser} browser @param {import("playwright-core").Page} page Signed in as an operator.
 * @param {string} address @param {string} run
 */
export function unusedChecks(browser, page, address, run) {
  const BUCKET = `unused-${run}`;
  const DETAILS = `**/v1/buckets/${BUCKET}`;
  const { admin, button, card, go, invoke, s3, unfold } = tools(page, address);
  const links = (tab = page) => tab.getByRole("navigation", { name: "Bucket", exact: true }).getByRole("link");
  const link = (name, tab = page) => links(tab).filter({ hasText: name });
  /** The tabs of the bucket, once the response that selects them has been rendered. */
  const tabsAfter = async (request, tab = page) => {
    await tools(tab, address).go("/buckets");
    const [response] = await Promise.all([tab.waitForResponse(request), tab.goto(`${address}#/buckets/${BUCKET}`)]);
    await response.finished();
    await tab.getByText("This folder is empty.").waitFor();
    await tab.evaluate(() => new Promise((done) => requestAnimationFrame(() => requestAnimationFrame(done))));
    return links(tab).allTextContents();
  };
  const changeDetails = (changes) =>
    page.route(DETAILS, async (route) =>
      route.fulfill({ json: { ...(await (await route.fetch()).json()), ...changes } }),
    );
  const openCards = async () => (await page.locator("details[open] h3").allTextContents()).map((text) => text.trim());

  return {
    "the K2V and Shards tabs are hidden in a new bucket, but work by their URLs": async () => {
      await s3("PUT", BUCKET);
      const requests = [];
      const record = (request) => requests.push(request.url());
      page.on("request", record);
      assert.deepEqual(await tabsAfter(DETAILS), BASIC_TABS);
      page.off("request", record);
      assert.doesNotMatch(requests.join("\n"), /\/k2v\/|\/shards$/m);

      for (const [place, title, text] of [
        ["items", "K2V items", "This bucket has no K2V items."],
        ["shards", "Shards", "start of the bucket"],
      ]) {
        await go(`/buckets/${BUCKET}/${place}`);
        await page.getByText(text).waitFor();
        assert.deepEqual(await links().allTextContents(), [...BASIC_TABS, title]);
        assert.equal(await link(title).getAttribute("aria-current"), "page");
      }
    },

    "the K2V tab appears with the first item, also for a key that cannot read the bucket's counters": async () => {
      const { id, secret } = await admin("POST", `/v1/buckets/${BUCKET}/keys`, { name: "viewer", writes: false });
      const reader = await signedIn(browser, address, { key: id, secret });
      const failed = [];
      reader.page.on("response", (response) => response.status() >= 400 && failed.push(response.url()));
      const index = new RegExp(`/k2v/${BUCKET}\\?limit=1$`);
      assert.deepEqual(await tabsAfter(index, reader.page), ["Objects"]);

      await invoke("./k2v.js", "call", "POST", BUCKET, {}, JSON.stringify([{ pk: "a", sk: "b", v: "YQ==" }]));
      await link("Sharing").click();
      await link("K2V items").waitFor();
      assert.deepEqual(await tabsAfter(index, reader.page), ["Objects", "K2V items"]);
      assert.deepEqual([failed, reader.errors], [[], []]);
      await reader.page.context().close();
    },

    "the tabs of a sharded bucket whose counters are unknown": async () => {
      // A bucket cannot be split while every node stores all partitions.
      await changeDetails({ is_sharded: true, counts: null });
      assert.deepEqual(await tabsAfter(/\/k2v\//), [...BASIC_TABS, "K2V items", "Shards"]);
      await portray(page, "all-tabs");
      await page.route(/\/k2v\//, (route) => route.fulfill({ status: 503, json: { message: "no quorum" } }));
      assert.deepEqual(await tabsAfter(/\/k2v\//), [...BASIC_TABS, "Shards"]);
      await page.unrouteAll({ behavior: "wait" });
    },

    "unused settings are folded, and open with the keyboard": async () => {
      await go(`/buckets/${BUCKET}/settings`);
      await card("Encryption").waitFor();
      assert.deepEqual(await openCards(), ["Usage and quota"]);
      await portray(page, "settings-folded");
      await button("Data protection").press("Enter");
      await page.keyboard.press("Tab");
      await page.keyboard.press("Enter");
      await page.keyboard.press("Tab");
      await page.keyboard.press("Enter");
      await card("Versioning").getByText("enabled", { exact: true }).waitFor();
    },

    "a setting that is in use is open, and stays open when it is removed": async () => {
      const alias = `alias-of-${BUCKET}`;
      await admin("POST", `/v1/buckets/${BUCKET}/aliases`, { alias });
      await admin("POST", `/v1/buckets/${BUCKET}/consistency`, { mode: "linearizable", per_request: true });
      await admin("POST", `/v1/buckets/${BUCKET}/public-access-block`);
      await go(`/buckets/${BUCKET}/settings`);
      await button(`Remove ${alias}`).click();
      await button("Remove").click();
      await page.getByText(alias, { exact: true }).waitFor({ state: "detached" });
      const expected = ["Usage and quota", "Aliases", "Read mode", "Versioning enabled", "ACL and ownership"];
      assert.deepEqual(await openCards(), expected);
    },

    "a folded setting opens when it has an error": async () => {
      await page.route(/\?encryption/, (route) => route.fulfill({ status: 503, json: { message: "not loaded" } }));
      await go(`/buckets/${BUCKET}/settings`);
      await card("Encryption").getByRole("alert").getByText("not loaded").waitFor();

      await page.route("**/aliases", async (route) => {
        await card("Aliases").getByRole("heading").click();
        await button("Add alias").waitFor({ state: "hidden" });
        await route.fulfill({ status: 503, json: { message: "not saved" } });
      });
      await unfold("Aliases");
      await page.getByLabel("New alias").fill("late");
      await button("Add alias").click();
      await card("Aliases").getByRole("alert").getByText("not saved").waitFor();
      await page.unrouteAll({ behavior: "wait" });
    },
  };
}
