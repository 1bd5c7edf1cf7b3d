// Many files and objects: uploading a folder again, and sorting a bucket that needs several rounds of listing.

import assert from "node:assert/strict";
import { createHash, randomBytes } from "node:crypto";
import { mkdirSync, writeFileSync } from "node:fs";

import { portray } from "./browser.mjs";
import { tools } from "./tools.mjs";

const MIB = 1 << 20;

/** @param {import("playwright-core").Page} page A signed-in tab. @param {string} address @param {string} run */
export function bulkChecks(page, address, run) {
  const BUCKET = `bulk-${run}`;
  const { s3, go, button } = tools(page, address);
  const panel = page.getByRole("region", { name: "Uploads" });
  const reports = (text) => panel.getByText(text, { exact: true }).waitFor({ timeout: 60_000 });
  const line = (name) => panel.getByRole("listitem").filter({ hasText: name });
  const content = async (name) => (await s3("GET", BUCKET, `album/${name}`)).text;
  const write = (files) => {
    for (const [name, body] of Object.entries(files)) writeFileSync(`album/${name}`, body);
  };
  /** Uploads the folder, runs `steps`, and returns the names of the files for which data was sent. */
  const upload = async (steps) => {
    const sent = new Set();
    const record = (request) =>
      request.method() === "PUT" && sent.add(new URL(request.url()).pathname.split("/").pop());
    page.on("request", record);
    await page.locator('input[aria-label="Upload folder"]').setInputFiles("album");
    await steps().finally(() => page.off("request", record));
    await button("Close", panel).click();
    await panel.waitFor({ state: "detached" });
    return [...sent].sort();
  };
  const large = randomBytes(33 * MIB);

  return {
    "the MD5 of files is right at the boundaries of blocks and slices": async () => {
      for (const size of [0, 1, 55, 56, 63, 64, 65, 4 * MIB - 1, 4 * MIB + 56]) {
        const digest = await page.evaluate(async (size) => {
          const { md5 } = await import("./md5.js");
          return [
            ...(await md5(new Blob([new Uint8Array(size).map((_, at) => at % 251)]), new AbortController().signal)),
          ];
        }, size);
        const expected = createHash("md5").update(new Uint8Array(size).map((_, at) => at % 251));
        assert.deepEqual(digest, [...expected.digest()], `${size} bytes`);
      }
    },

    "uploading a folder again sends only the new file": async () => {
      await s3("PUT", BUCKET);
      await go(`/buckets/${BUCKET}`);
      mkdirSync("album", { recursive: true });
      write({ "a.txt": "one", "b.txt": "two", "empty.txt": "", "large.bin": large });
      assert.equal((await upload(() => reports("4 files uploaded"))).length, 4);
      write({ "new.txt": "1" });
      const sent = await upload(async () => {
        await reports("1 file uploaded");
        await reports("4 unchanged files skipped.");
        await portray(page, "uploads-skipped");
      });
      assert.deepEqual(sent, ["new.txt"]);
    },

    "a changed file of the same size is skipped only on request": async () => {
      large[20 * MIB] ^= 1;
      write({ "a.txt": "ONE", "b.txt": "longer", "large.bin": large });
      const sent = await upload(async () => {
        await reports("3 files already exist.");
        await line("a.txt").getByText("Its content is different.").waitFor();
        await line("large.bin").getByText("Its content may be different.").waitFor();
        await reports("2 unchanged files skipped.");
        await portray(page, "uploads-changed");
        await button("Replace", line("a.txt")).click();
        await reports("2 files already exist.");
        await button("Skip all").click();
        await reports("1 file uploaded");
        await reports("2 files skipped at your request.");
      });
      assert.deepEqual(sent, ["a.txt"]);
      assert.deepEqual([await content("a.txt"), await content("b.txt")], ["ONE", "two"]);
    },

    "a file whose object cannot be read is not skipped, and an unchanged file can be uploaded anyway": async () => {
      await page.route(/album\/new\.txt$/, (route) =>
        route.request().method() === "HEAD" ? route.fulfill({ status: 403 }) : route.continue(),
      );
      const sent = await upload(async () => {
        await reports("3 files already exist.");
        await line("new.txt").getByText("Its content may be different.").waitFor();
        await reports("2 unchanged files skipped.");
        await button("Skip all").click();
        await button("Upload anyway").click();
        await line("empty.txt").getByText("Its content is the same.").waitFor();
        await button("Replace all").click();
        await reports("2 files uploaded");
      });
      assert.deepEqual(sent, ["a.txt", "empty.txt", "new.txt"]);
      await page.unroute(/album\/new\.txt$/);
    },

    "sorting covers 5,000 objects, and names its limit in a larger bucket": async () => {
      let total = 5000;
      // Storing this many objects would take longer than the rest of the suite. The last one is the largest.
      const listing = new RegExp(`/${BUCKET}\\?.*list-type=2`);
      await page.route(listing, (route) => {
        const start = Number(new URL(route.request().url()).searchParams.get("continuation-token"));
        const objects = Array.from({ length: 1000 }, (_, index) => start + index + 1).map(
          (n) =>
            `<Contents><Key>n${n}</Key><Size>${n}</Size><LastModified>2026-01-01T00:00:00Z</LastModified></Contents>`,
        );
        const next = `<IsTruncated>${start + 1000 < total}</IsTruncated><NextContinuationToken>${start + 1000}</NextContinuationToken>`;
        return route.fulfill({ body: `<ListBucketResult>${objects.join("")}${next}</ListBucketResult>` });
      });
      const first = (name) => page.locator("tbody th").first().getByText(name, { exact: true }).waitFor();
      const notice = (keys) =>
        page.getByText(`This list and its order cover only the first ${keys} keys.`, { exact: true });
      const sort = () => page.locator("th.size button").click();
      await go(`/buckets/${BUCKET}`);
      await notice("3,000").waitFor();
      await sort();
      await first("n5000");
      assert.equal(await page.getByText("cover only").count(), 0);

      await page.getByRole("searchbox").focus();
      for (let stop = 0; stop < 2; stop++) await page.keyboard.press("Tab");
      assert.equal(await page.locator(":focus").textContent(), "Next");
      await page.keyboard.press("Enter");
      await first("n4800");
      await page.keyboard.press("Enter");
      await first("n4600");

      total = 60_000;
      await go(`/buckets/${BUCKET}`);
      await sort();
      await notice("51,000").waitFor({ timeout: 60_000 });
      await first("n51000");
      await page.unroute(listing);
    },
  };
}
