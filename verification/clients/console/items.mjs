// The K2V item browser of the console.

import assert from "node:assert/strict";
import { readFileSync } from "node:fs";

import { portray, signedIn } from "./browser.mjs";
import { tools } from "./tools.mjs";

const ODD = '<img src=x onerror=alert(1)> ../a+b&c?#%2F "ü"';
const BINARY = Buffer.from([0, 255, 128, 65]);

/** The checks, which run in order. `page` is signed in with an operator's key. */
export function itemChecks(browser, page, address, run) {
  const BUCKET = `items-${run}`;
  const { dialog, button, invoke, row } = tools(page, address);
  const rowCountIs = async (count) => {
    await page.waitForFunction((count) => document.querySelectorAll("tbody tr").length === count, count);
  };
  const insert = (items) => {
    const batch = items.map(([pk, sk, value]) => ({ pk, sk, v: value && Buffer.from(value).toString("base64") }));
    return invoke("./k2v.js", "call", "POST", BUCKET, {}, JSON.stringify(batch));
  };

  return {
    "browse K2V items: counts, pages, conflicts, tombstones and binary values": async () => {
      await invoke("./s3.js", "call", "PUT", `/${BUCKET}`);
      await page.goto(`${address}#/buckets/${BUCKET}/items`);
      await page.getByText("This bucket has no K2V items.").waitFor();
      await insert([
        ...Array.from({ length: 30 }, (_, index) => ["log", String(100 + index), `entry ${index}`]),
        [ODD, "binary", BINARY],
        [ODD, "removed", null],
        [ODD, ODD, ODD],
      ]);
      await insert([[ODD, ODD, "second"]]);
      await insert([[ODD, ODD, null]]);
      await button("Refresh").click();
      await rowCountIs(2);
      assert.deepEqual((await row(ODD).getByRole("cell").allTextContents()).slice(0, 3), ["2", "1", "3"]);
      await portray(page, "partition-keys");

      await page.getByRole("link", { name: "log", exact: true }).click();
      await rowCountIs(25);
      await button("Next").click();
      await rowCountIs(5);
      await page.getByLabel("Filter by prefix").fill("11");
      await rowCountIs(10);
      await row("entry 19").waitFor();

      await page.getByRole("link", { name: "Partition keys" }).click();
      await page.getByRole("link", { name: ODD }).click();
      await button("binary").waitFor();
      await rowCountIs(2);
      await page.getByRole("switch", { name: "Show deleted items" }).check();
      await row("removed").getByText("deleted").waitFor();
      await portray(page, "items");

      await button("binary").click();
      await dialog.getByText("00 ff 80 41").waitFor();
      await portray(page, "item-binary");
      await dialog.getByLabel("Format").selectOption("Base64");
      await dialog.getByText(BINARY.toString("base64")).waitFor();
      const [download] = await Promise.all([page.waitForEvent("download"), button("Download", dialog).click()]);
      assert.deepEqual(readFileSync(await download.path()), BINARY);
      await page.keyboard.press("Escape");

      await page.getByRole("switch", { name: "Only conflicts" }).check();
      await rowCountIs(1);
      await button(ODD).click();
      await dialog.getByText("tombstone").waitFor();
      assert.deepEqual((await dialog.locator("pre").allTextContents()).sort(), [ODD, "second"]);
      await portray(page, "item-conflict");
      await page.keyboard.press("Escape");
    },

    "K2V items require read permission": async () => {
      await page.goto(`${address}#/buckets/${BUCKET}/sharing`);
      const { key, secret } = await tools(page, address).shareWithApplication("item reader");
      await button("Done").click();
      const reader = await signedIn(browser, address, { key, secret });
      await reader.page.getByRole("link", { name: BUCKET }).click();
      await reader.page.getByRole("link", { name: "K2V items" }).click();
      await reader.page.getByRole("link", { name: "log", exact: true }).click();
      await reader.page.getByText("entry 0").waitFor();

      const PRIVATE = `private-${BUCKET}`;
      await invoke("./s3.js", "call", "PUT", `/${PRIVATE}`);
      const [response] = await Promise.all([
        reader.page.waitForResponse(new RegExp(`/k2v/${PRIVATE}`)),
        reader.page.goto(`${address}#/buckets/${PRIVATE}/items`),
      ]);
      assert.equal(response.status(), 403);
      await reader.page.getByRole("alert").waitFor();
      assert.deepEqual(reader.errors, []);
      await reader.page.context().close();
    },
  };
}
