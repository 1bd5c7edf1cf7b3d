// Destroying data takes a separate decision, objects are what the user gave, and unfinished work looks unfinished.

import assert from "node:assert/strict";
import { createHash, randomBytes } from "node:crypto";
import { mkdirSync, utimesSync, writeFileSync } from "node:fs";

import { portray } from "./browser.mjs";
import { tools } from "./tools.mjs";

const PART_BYTES = 16 << 20;

/** @param {import("playwright-core").Page} page A signed-in tab. @param {string} address @param {string} run */
export function dataChecks(page, address, run) {
  const BUCKET = `data-${run}`;
  const { dialog, closed, button, go, s3, invoke } = tools(page, address);
  const panel = page.getByRole("region", { name: "Uploads" });
  const open = (prefix) => go(`/buckets/${BUCKET}?prefix=${encodeURIComponent(prefix)}`);
  const put = (key, body, headers) => s3("PUT", BUCKET, key, { body, headers });
  const get = async (key) => (await s3("GET", BUCKET, key)).text;
  const keys = async (prefix) => (await invoke("./s3.js", "listAll", BUCKET, prefix, null)).items.map(({ key }) => key);
  const choose = (label, path) => page.locator(`input[aria-label="${label}"]`).setInputFiles(path);
  const onSelection = async (action, name) => {
    await page.getByRole("checkbox", { name, exact: true }).check();
    await button(action, page.getByRole("group", { name: "Selection" })).click();
  };
  const uploaded = async (files) => {
    await panel.getByText(`${files} uploaded`, { exact: true }).waitFor({ timeout: 60_000 });
    await button("Close", panel).click();
  };
  /** The second click of a double-click, which lands on a button that has appeared under the pointer. */
  const secondClick = async (target) => {
    await target.click({ trial: true });
    await page.mouse.down({ clickCount: 2 });
    await page.mouse.up({ clickCount: 2 });
  };
  /** A time on the node after all writes so far, and before all later ones, as a value of the restore's field. */
  const moment = async () => {
    const tick = async () => {
      await put("clock", "tick");
      const { text } = await s3("GET", BUCKET, "", { query: { versions: "", prefix: "clock" } });
      return Date.parse(text.match(/<LastModified>(.*?)</)[1]);
    };
    let ms = await tick();
    // A whole second would be ambiguous.
    while (ms % 1000 === 0) ms = await tick();
    while ((await tick()) === ms);
    return `${await invoke("./text.js", "localInput", ms)}${String((ms % 1000) / 1000).slice(1)}`;
  };
  const previewRestore = async (time) => {
    await button("Restore folder…").click();
    await dialog.getByLabel("Point in time").fill(time);
    await button("Preview").click();
  };

  return {
    "a double-click on Rename does not answer the question that follows": async () => {
      await s3("PUT", BUCKET);
      await Promise.all([put("pair/a", "a"), put("pair/b", "b")]);
      await open("pair/");
      await onSelection("Rename…", "a");
      await dialog.getByLabel("Name", { exact: true }).fill("b");
      // The button's state is recorded as it appears, because it changes soon after.
      const appearance = await page.evaluateHandle(() => {
        const { promise, resolve } = Promise.withResolvers();
        const observer = new MutationObserver(() => {
          const replace = document.querySelector("dialog .danger");
          if (!replace) return;
          observer.disconnect();
          queueMicrotask(() => resolve(replace.disabled));
        });
        observer.observe(document.body, { childList: true, subtree: true });
        return { isDisabled: promise };
      });
      await button("Rename", dialog).click();
      assert.equal(await appearance.evaluate(({ isDisabled }) => isDisabled), true);
      for (const name of ["Replace 1 object", "Skip"]) await secondClick(button(name, dialog));
      for (const text of [`${BUCKET}/pair/b`, "cannot be recovered"]) await dialog.getByText(text).waitFor();
      await button("Skip", dialog).click();
      await closed();
      assert.deepEqual([await get("pair/a"), await get("pair/b")], ["a", "b"]);
    },

    "a double-click on an upload's Replace replaces one object, and the question names the losses": async () => {
      const paths = ["site/a/index.html", "site/b/index.html", "site/c/index.html"];
      for (const path of paths) {
        await put(path, "old", { "x-amz-server-side-encryption": "AES256", "x-amz-tagging": "team=a" });
        mkdirSync(path.replace("/index.html", ""), { recursive: true });
        writeFileSync(path, "new");
      }
      await open("");
      await choose("Upload folder", "site");
      await panel.getByText("3 files already exist.").waitFor();
      const line = (path) => panel.getByRole("listitem").filter({ hasText: `${BUCKET}/${path}` });
      for (const path of paths) await line(path).getByText("drops its encryption setting and 1 tag").waitFor();
      await panel.getByText("cannot be recovered").waitFor();
      await button("Replace", line(paths[0])).click();
      await panel.getByText("1 of 3 files uploaded").waitFor();
      await secondClick(button("Replace", line(paths[1])));
      await put(paths[2], "concurrent");
      await button("Replace", line(paths[2])).click();
      await line(paths[2]).getByText("has changed since you were asked").waitFor();
      await button("Skip all").click();
      await uploaded("1 file");
      assert.deepEqual(await Promise.all(paths.map(get)), ["new", "old", "concurrent"]);
    },

    "an upload stores no Cache-Control, and a search finds it by its media type": async () => {
      await open("typed/");
      await choose("Upload files", { name: "page.html", mimeType: "text/html", buffer: Buffer.from("<p>") });
      await uploaded("1 file");
      assert.equal((await s3("HEAD", BUCKET, "typed/page.html")).headers["cache-control"], undefined);
      const { items } = await invoke("./s3.js", "find", BUCKET, "typed/", 'Content-Type = "text/html"', null);
      assert.equal(items.length, 1);
    },

    "a resumed upload reuses only the parts that the file still has": async () => {
      const body = randomBytes(2 * PART_BYTES + 1);
      const save = () => {
        writeFileSync("changed.bin", body);
        utimesSync("changed.bin", 1e9, 1e9);
      };
      const partOf = (request) => new URL(request.url()).searchParams.get("partNumber");
      save();
      await open("");
      const stored = ["1", "2"].map((part) => page.waitForResponse((response) => partOf(response) === part));
      await page.route(/partNumber=3/, async (route) => {
        await Promise.all(stored);
        await route.fulfill({ status: 403 });
      });
      await choose("Upload files", "changed.bin");
      await button("Resume", panel).waitFor({ timeout: 60_000 });
      await page.unroute(/partNumber=3/);

      body[PART_BYTES] ^= 1;
      save();
      await page.reload();
      const sent = [];
      const record = (request) => sent.push(partOf(request));
      page.on("request", record);
      await choose("Upload files", "changed.bin");
      await uploaded("1 file").finally(() => page.off("request", record));
      const response = await fetch(new URL(await invoke("./s3.js", "local", BUCKET, "changed.bin"), address));
      const sha256 = (bytes) => createHash("sha256").update(bytes).digest("hex");
      assert.equal(sha256(await response.bytes()), sha256(body));
      assert.deepEqual(sent.filter(Boolean).sort(), ["2", "3"]);
      assert.equal((await s3("HEAD", BUCKET, "changed.bin")).headers["cache-control"], undefined);
    },

    "a stopped rename says what remains, and continues after Stop, Escape and a reload": async () => {
      const names = Array.from({ length: 14 }, (_, index) => String(index).padStart(2, "0"));
      await Promise.all(names.map((name) => put(`work/old/${name}`, name)));
      /** Starts the rename, and calls `interrupt` while the first four copies are held back. */
      const interrupted = async (start, interrupt) => {
        const held = [];
        const { promise: isFull, resolve } = Promise.withResolvers();
        await page.route(/\/work\/new\//, (route) => held.push(route) === 4 && resolve(), { times: 4 });
        await start.click();
        await isFull;
        await interrupt(held);
      };
      const release = (held) => Promise.all(held.map((route) => route.fallback()));
      await open("work/");
      await onSelection("Rename…", "old/");
      await dialog.getByLabel("Name", { exact: true }).fill("new");
      await interrupted(button("Rename", dialog), (held) =>
        button("Stop")
          .click()
          .then(() => release(held)),
      );
      await dialog.getByText("4 of 14 objects renamed.").waitFor();
      await dialog.getByText("Stopped, with 10 objects not yet renamed").waitFor();
      await interrupted(button("Continue", dialog), async (held) => {
        // The dialog closes, and opens again once it has stopped the work.
        await page.evaluate(() => {
          window.escaped = new Promise((done) => document.querySelector("dialog").addEventListener("close", done));
        });
        await page.keyboard.press("Escape");
        await page.evaluate(() => window.escaped.then(() => {}));
        await release(held);
      });
      await dialog.getByText("Stopped, with 6 objects not yet renamed").waitFor();
      await interrupted(button("Continue", dialog), () => page.reload());
      const notice = page.getByRole("group", { name: "Unfinished work" });
      await notice.getByText("up to 6 objects not yet renamed").waitFor();
      await portray(page, "unfinished");
      await button("Continue", notice).click();
      await page.getByRole("link", { name: "old/" }).waitFor({ state: "detached" });
      await closed();
      assert.equal(await notice.count(), 0);
      assert.deepEqual(
        await keys("work/"),
        names.map((name) => `work/new/${name}`),
      );
    },

    "a stopped deletion says that objects remain, and continues": async () => {
      await Promise.all([put("drop/dir/file", "file"), put("drop/single", "single")]);
      await open("drop/");
      await page.getByRole("checkbox", { name: "single" }).check();
      await onSelection("Delete 2 items", "dir/");
      await page.route(
        /\?delete/,
        (route) =>
          button("Stop")
            .click()
            .then(() => route.fallback()),
        { times: 1 },
      );
      await button("Delete", dialog).click();
      await dialog.getByText("Stopped after 1 object.").waitFor();
      assert.deepEqual(await keys("drop/"), ["drop/dir/file"]);
      await button("Continue deleting").click();
      await closed();
      assert.deepEqual(await keys("drop/"), []);
    },

    "a folder that a search found is renamed whole, and its deletion says that only the marker goes": async () => {
      await Promise.all([put("found/dir/", ""), put("found/dir/file", "file")]);
      await open("found/");
      await page.getByLabel("Search scope").selectOption("subfolders");
      await page.getByRole("searchbox").fill("dir");
      await button("dir/file").waitFor();
      await onSelection("Rename…", "dir/");
      await dialog.getByLabel("Name", { exact: true }).fill("renamed");
      await button("Rename", dialog).click();
      await closed();
      assert.deepEqual(await keys("found/"), ["found/renamed/", "found/renamed/file"]);
      await page.getByRole("searchbox").fill("renamed");
      await onSelection("Delete 1 item", "renamed/");
      await dialog.getByText("the objects in the folder stay").waitFor();
      await button("Delete", dialog).click();
      await closed();
      assert.deepEqual(await keys("found/"), ["found/renamed/file"]);
    },

    "a restore to a time before versioning leaves an overwritten object alone": async () => {
      await put("early/file", "then");
      const time = await moment();
      await put("early/file", "later");
      await invoke("./versions.js", "setVersioning", BUCKET, "Enabled");
      await open("early/");
      await previewRestore(time);
      for (const text of ["There is nothing to restore.", "No history exists", "early/file"]) {
        await dialog.getByText(text).waitFor();
      }
    },

    "an undelete that cannot copy removes the delete marker only on request": async () => {
      await put("stuck/file", "content");
      await s3("DELETE", BUCKET, "stuck/file");
      await open("stuck/");
      await page.getByRole("switch", { name: "Show deleted objects" }).check();
      await button("Undelete file").click();
      // This is the response for an object with a customer-provided key.
      await page.route(/stuck\/file\?versionId=[0-9a-f]+$/, (route) => route.fulfill({ status: 400 }), { times: 1 });
      await button("Undelete", dialog).click();
      await dialog.getByText("SSE-C").waitFor();
      assert.deepEqual(await keys("stuck/"), []);
      await button("Remove delete markers").click();
      await closed();
      assert.equal(await get("stuck/file"), "content");
    },

    "undeleting a folder keeps its deletion in the history": async () => {
      const paths = ["undo/dir/a", "undo/dir/deep/b"];
      for (const path of paths) {
        await put(path, path);
        await s3("DELETE", BUCKET, path);
      }
      const time = await moment();
      await open("undo/");
      await page.getByRole("switch", { name: "Show deleted objects" }).check();
      await onSelection("Undelete…", "dir/");
      await dialog.getByText("The copy does not keep the version ID").waitFor();
      await button("Undelete", dialog).click();
      await closed();
      assert.deepEqual(await Promise.all(paths.map(get)), paths);
      await previewRestore(time);
      await button("Apply 2 changes").click();
      await dialog.getByText(/^Restored to/).waitFor();
      assert.deepEqual(await keys("undo/"), []);
      await go("/buckets");
    },
  };
}
