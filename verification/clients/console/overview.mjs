// Checks of pages that need a cluster of several nodes.

import assert from "node:assert/strict";

import { portray } from "./browser.mjs";
import { tools } from "./tools.mjs";

/** @typedef {import("playwright-core").Page} Page */

/** @param {Page} page The overview of a healthy cluster that has served no client. @param {string[]} endpoints S3 on each node. */
export async function checkTrafficAndMap(page, endpoints) {
  const { card } = tools(page, "");
  for (const endpoint of endpoints) assert.equal((await fetch(`${endpoint}/missing/key`)).status, 404);
  await page.reload();
  await card("Requests").getByText(`Total ${endpoints.length}`, { exact: true }).waitFor();
  await card("Errors").getByText(`Client (4xx) ${endpoints.length}`, { exact: true }).waitFor();
  await card("Latency")
    .getByText(/^Median [\d.]+ m?s$/)
    .waitFor();
  await card("Requests").getByRole("img").hover();
  await card("Requests").getByText("Total 0/s").waitFor();
  await page.getByText(/^Trellis \d+\.\d+/).hover();
  await page.locator(".zone", { hasText: "attic" }).getByText("this node").waitFor();
  assert.deepEqual(await page.locator(".node .name").allTextContents(), ["attic", "cellar", "office"]);
  await page
    .locator(".zone", { hasText: "office" })
    .getByText(/⇄ [\d.]+ m?s/)
    .waitFor();
  await checkLastBackup(page);
}

/** @param {Page} page The overview. */
async function checkLastBackup(page) {
  const { card } = tools(page, "");
  const started = Date.now() - 3 * 3600 * 1000;
  const none = {
    destination: null,
    node: null,
    complete_as_of_ms: null,
    checked_ms: null,
    old_damage: null,
    errors: [],
  };
  const errors = [{ task: "create", failed_ms: started, cause: "<b>unplugged</b>" }];
  await page.route("**/v1/status", async (route) => {
    const status = await (await route.fetch()).json();
    const nightly = { destination: "/mnt/usb", node: status.id, complete_as_of_ms: started, checked_ms: started };
    const backups = [
      { ...none, ...nightly, name: "nightly", old_damage: "a `pack` is missing" },
      { ...none, name: "weekly", errors },
    ];
    await route.fulfill({ json: { ...status, backups } });
  });
  await page.reload();
  await card("nightly").getByText("written by node attic").waitFor();
  await card("nightly").getByText("Note: a pack is missing").waitFor();
  await card("weekly").getByText("Never", { exact: true }).waitFor();
  await card("weekly").getByText("<b>unplugged</b>").waitFor();
  await page.unrouteAll({ behavior: "wait" });
  await page.reload();
  await card("Requests").waitFor();
}

/** @param {Page} page @param {string} address */
export async function checkWebsiteUrl(page, address) {
  const { go, s3 } = tools(page, address);
  await s3("PUT", "blog");
  await s3("PUT", "blog", "index.html", { body: "<h1>Welcome</h1>", headers: { "content-type": "text/html" } });
  const body =
    "<WebsiteConfiguration><IndexDocument><Suffix>index.html</Suffix></IndexDocument></WebsiteConfiguration>";
  await s3("PUT", "blog", "", { query: { website: "" }, body });
  const Statement = { Effect: "Allow", Principal: "*", Action: "s3:GetObject", Resource: "arn:aws:s3:::blog/*" };
  await s3("PUT", "blog", "", { query: { policy: "" }, body: JSON.stringify({ Statement }) });
  await go("/buckets/blog/settings");
  const link = page.getByRole("list", { name: "Website URLs" }).getByRole("link");
  const [site] = await Promise.all([page.context().waitForEvent("page"), link.click()]);
  await site.getByRole("heading", { name: "Welcome" }).waitFor();
  await site.close();
}

/** Reports the disks as full, checks the node table and the map, and returns to the overview.
 * @param {Page} page @param {string} address
 */
export async function checkFullDisk(page, address) {
  const { go } = tools(page, address);
  await page.route("**/v1/status", async (route) => {
    const json = await (await route.fetch()).json();
    const full = { state: "full", free_bytes: 0, folder: `/srv/${"long_name_".repeat(12)}` };
    for (const disk of json.disks.flatMap(({ disks }) => disks)) Object.assign(disk, full);
    const problem = { code: "disk-full", severity: "error", kind: "disk-full", action: "delete data" };
    json.overall.problems = json.disks.map(({ id }) => ({ ...problem, node: id, summary: `${id} is full` }));
    await route.fulfill({ json });
  });
  await go("/cluster");
  await page.getByText("full", { exact: true }).first().waitFor();
  assert.deepEqual(await page.locator(".nodes th > .name").allTextContents(), ["attic", "cellar", "office"]);
  assert.ok(
    await page
      .locator(".scroll")
      .first()
      .evaluate((table) => table.scrollWidth <= table.clientWidth),
  );
  await portray(page, "full-disk");
  await page.getByRole("link", { name: "Overview", exact: true }).click();
  await page.locator(".zone", { hasText: "attic" }).getByText("disk full").waitFor();
  await page.locator(".verdict", { hasText: /error .* is full.*Tolerance: \w/s }).waitFor();
  await page.unrouteAll({ behavior: "wait" });
}

/** Checks that the console adds no advice to that of the node, and returns to the overview.
 * @param {Page} page The overview of a cluster that has no quorum, because nodes are unreachable. @param {string} address
 */
export async function checkOutageAdvice(page, address) {
  const json = await (await page.waitForResponse("**/v1/status")).json();
  const offline = json.nodes.find(({ state }) => state !== "this-node");
  const problem = { code: "node-unreachable", severity: "error", kind: "node-unreachable", node: offline.id };
  json.overall.problems = [
    { ...problem, summary: "node <b> is unreachable", action: "run `trellis status` on it" },
    { ...problem, summary: "a problem without an action", action: null },
  ];
  json.nodes.push({ ...offline, id: "ab".repeat(32), name: "spare", role: "none", state: "connected", zone: "" });
  await page.route("**/v1/status", (route) => route.fulfill({ json }));
  await page.getByText("1 other node without a role.").waitFor();
  const shown = await page.locator(".verdict li").allInnerTexts();
  assert.deepEqual(
    shown.map((text) => text.trim()),
    ["error Node <b> is unreachable.\nRun trellis status on it.", "error A problem without an action."],
  );
  assert.equal(await page.locator(".verdict + h2 + .zones").count(), 1, "the nodes follow the verdict");
  assert.doesNotMatch(await page.locator("main").textContent(), /layout (force|remove)/);

  await page.goto(`${address}#/cluster/replace/${offline.id}`);
  await page.getByText("cannot be replaced while the cluster is unavailable").waitFor();
  assert.doesNotMatch(await page.locator("main").textContent(), /layout (force|remove)/);
  await page.unrouteAll({ behavior: "wait" });
  await page.getByRole("link", { name: "Overview", exact: true }).click();
}

/** Sets and removes a scheduled limit, and returns to the overview. @param {Page} page @param {string} address */
export async function checkBandwidth(page, address) {
  const { go } = tools(page, address);
  await go("/cluster");
  await page
    .locator(".links")
    .getByText(/^[\d.]+ [kM]bit\/s$/)
    .first()
    .waitFor();
  const zone = page.locator(".limits tr", { hasText: "attic" });
  await zone.getByRole("button").click();
  await page.getByRole("button", { name: "Add daily period" }).click();
  await page.getByLabel("Mbit/s", { exact: true }).fill("2");
  await page.getByLabel("Offset from UTC").fill("+01:00");
  await portray(page, "bandwidth-limit");
  await page.getByRole("button", { name: "Save" }).click();
  await zone.getByText("2.0 Mbit/s from 07:00 to 23:00 UTC+01:00, otherwise unlimited").waitFor();
  await portray(page, "bandwidth");
  await zone.getByRole("button").click();
  await page.getByLabel("Remove this limit").check();
  await page.getByRole("button", { name: "Save" }).click();
  await zone.getByText("default", { exact: true }).waitFor();
  await page.getByRole("link", { name: "Overview", exact: true }).click();
}

/** Turns automatic re-replication on and off, and returns to the overview. @param {Page} page @param {string} address */
export async function checkHealing(page, address) {
  const { go } = tools(page, address);
  const save = async (/** @type {string} */ button, /** @type {string} */ label, /** @type {string} */ hours) => {
    await page.getByRole("button", { name: button }).click();
    await page.getByLabel(label).fill(hours);
    await page.getByRole("button", { name: /^(Save|Turn on)$/ }).click();
  };
  await go("/cluster");
  await save("Set period…", "Hours offline", "12");
  await page.getByText("On for nodes that are offline for 12 h").waitFor();
  await save("Hold…", "Hours from now", "2");
  await page.getByText("Suspended for another").waitFor();
  await page.route("**/v1/status", async (route) => {
    const json = await (await route.fetch()).json();
    const blocked = { guard: "zones", reason: "some partitions would span fewer zones" };
    json.healing.pending = [
      { id: json.nodes[1].id, change: "leave-out", seconds_left: 600, blocked },
      { id: json.nodes[2].id, change: "readmit", seconds_left: 7200, blocked: null },
    ];
    await route.fulfill({ json });
  });
  await page.getByText("cannot be left out (zones guard)").waitFor();
  await page.getByText("will be readmitted in 2 h").waitFor();
  await portray(page, "healing");
  await page.unrouteAll({ behavior: "wait" });
  await save("Set period…", "Hours offline", "0");
  await page.getByText("Off.", { exact: true }).waitFor();
  await page.getByRole("link", { name: "Overview", exact: true }).click();
}
