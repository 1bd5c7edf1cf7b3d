// The object browser: search, sorting, previews, details, archives, and copying and moving.

import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import { writeFileSync } from "node:fs";

import { portray } from "./browser.mjs";
import { tools } from "./tools.mjs";

const ODD = "<b>a+b ü?#%2F.txt";
const SCRIPT = "<script>top.hasRun = true; alert(1)</script>";
const PDF = `%PDF-1.1
1 0 obj<</Type/Catalog/Pages 2 0 R>>endobj
2 0 obj<</Type/Pages/Kids[3 0 R]/Count 1>>endobj
3 0 obj<</Type/Page/Parent 2 0 R/MediaBox[0 0 300 200]>>endobj
trailer<</Root 1 0 R>>`;
const UNZIP = `import json, sys, zipfile
archive = zipfile.ZipFile(sys.argv[1])
print(json.dumps({name: archive.read(name).decode() for name in archive.namelist()}))`;

/** The contents of an archive, by path. @param {string} file @returns {Record<string, string>} */
const unzip = (file) => JSON.parse(execFileSync("python3", ["-c", UNZIP, file], { encoding: "utf8" }));

/** Records a short clip, so that the repository needs no media files. It runs in the browser.
 * @param {"video" | "audio"} kind @returns {Promise<number[]>}
 */
async function recordClip(kind) {
  const canvas = document.createElement("canvas");
  const painter = setInterval(() => canvas.getContext("2d").fillRect(0, 0, 99, 99), 20);
  const audio = new AudioContext();
  const [tone, output] = [audio.createOscillator(), audio.createMediaStreamDestination()];
  tone.connect(output);
  tone.start();
  const recorder = new MediaRecorder(kind === "video" ? canvas.captureStream() : output.stream);
  const chunks = [];
  recorder.ondataavailable = ({ data }) => {
    if (data.size && chunks.push(data) === 3 && recorder.state === "recording") recorder.stop();
  };
  recorder.start(50);
  await new Promise((done) => recorder.addEventListener("stop", done));
  clearInterval(painter);
  await audio.close();
  return [...new Uint8Array(await new Blob(chunks).arrayBuffer())];
}

/** The checks, which run in order. @param {import("playwright-core").Page} page @param {string} address @param {string} run */
export function objectChecks(page, address, run) {
  const [BUCKET, OTHER] = [`objects-${run}`, `other-${run}`];
  const { dialog, closed, button, go, s3, reloadWith, unfold } = tools(page, address);
  const open = (prefix = "") => go(`/buckets/${BUCKET}?prefix=${encodeURIComponent(prefix)}`);
  /** @param {Record<string, string>} objects @param {Record<string, string>} [headers] */
  const put = (objects, headers) =>
    Promise.all(Object.entries(objects).map(([key, body]) => s3("PUT", BUCKET, key, { body, headers })));
  /** All objects below a prefix, with their content. @param {string} prefix */
  const contents = async (prefix, bucket = BUCKET) => {
    const list = async ([bucket, prefix]) => (await (await import("./s3.js")).listAll(bucket, prefix, null)).items;
    const items = await page.evaluate(list, [bucket, prefix]);
    const read = async ({ key }) => [key.slice(prefix.length), (await s3("GET", bucket, key)).text];
    return Object.fromEntries(await Promise.all(items.map(read)));
  };
  /** Waits until the table has exactly these rows. @param {string[]} names */
  const shows = (...names) =>
    page.waitForFunction(
      (names) => [...document.querySelectorAll("tbody .name")].map((name) => name.textContent).join() === names.join(),
      names,
    );
  /** @param {string} action @param {string[]} names */
  const onSelection = async (action, ...names) => {
    for (const name of names) await page.getByRole("checkbox", { name, exact: true }).check();
    await button(action, page.getByRole("group", { name: "Selection" })).click();
  };
  /** @param {string} name @param {string} to */
  const rename = async (name, to) => {
    await onSelection("Rename…", name);
    await dialog.getByLabel("Name", { exact: true }).fill(to);
    await button("Rename", dialog).click();
  };
  /** @param {Record<string, [string, string | Buffer]>} files The content type and the content, by name. */
  const upload = async (files) => {
    const all = Object.entries(files).map(([name, [mimeType, body]]) => ({
      name,
      mimeType,
      buffer: Buffer.from(body),
    }));
    await page.locator('input[aria-label="Upload files"]').setInputFiles(all);
    for (const { name } of all) await button(name).waitFor();
  };
  /** @param {string} name @param {() => Promise<unknown>} check */
  const inPane = async (name, check) => {
    await button(name).click();
    await check();
    await page.keyboard.press("Escape");
    await closed();
  };

  return {
    "sort a folder, and search it regardless of case": async () => {
      for (const bucket of [BUCKET, OTHER]) await s3("PUT", bucket);
      await put({ "Report 10.txt": "1", "report 9.txt": "333", "alpha.zip": "22", "zoo/Old REPORT.md": "" });
      await open();
      await shows("zoo/", "alpha.zip", "report 9.txt", "Report 10.txt");
      await button("Size").click();
      await shows("zoo/", "report 9.txt", "alpha.zip", "Report 10.txt");
      await button("Name").click();
      await page.getByRole("searchbox").fill("EPORT");
      await shows("report 9.txt", "Report 10.txt");
      await page.getByLabel("Search scope").selectOption("subfolders");
      await shows("report 9.txt", "Report 10.txt", "zoo/Old REPORT.md");
      await page.getByLabel("Search scope").selectOption("prefix");
      await page.getByRole("searchbox").fill("Rep");
      await shows("Report 10.txt");
    },

    "uploaded text gets a charset, and is previewed in it": async () => {
      await open("text/");
      const files = {
        "utf8.txt": ["text/plain", "größer"],
        "utf16.csv": ["text/csv", Buffer.from("\ufeffgrößer\r\n", "utf16le")],
        "latin1.txt": ["text/plain", Buffer.from("größer", "latin1")],
      };
      await upload(files);
      const types = [];
      for (const name of Object.keys(files)) {
        types.push((await s3("HEAD", BUCKET, `text/${name}`)).headers["content-type"]);
        await inPane(name, () => dialog.getByText("größer", { exact: true }).waitFor());
      }
      assert.deepEqual(types, ["text/plain; charset=utf-8", "text/csv; charset=utf-16", "text/plain"]);
    },

    "preview a PDF, audio and video, and never run an object's scripts": async () => {
      await open("media/");
      await button("New folder").waitFor();
      // A user gesture permits audio.
      await page.getByRole("searchbox").click();
      await upload({
        "paper.pdf": ["application/pdf", PDF],
        "clip.webm": ["video/webm", await page.evaluate(recordClip, "video")],
        "tone.opus": ["audio/webm", await page.evaluate(recordClip, "audio")],
        "page.html": ["text/html", SCRIPT],
        "fake.pdf": ["application/octet-stream", SCRIPT],
        "image.svg": ["image/svg+xml", `<svg xmlns="http://www.w3.org/2000/svg" width="9" height="9">${SCRIPT}</svg>`],
      });
      const plays = (/** @type {string} */ tag) =>
        page.waitForFunction((tag) => document.querySelector(tag)?.readyState > 0, tag);
      await inPane("clip.webm", () => plays("video"));
      await inPane("tone.opus", () => plays("audio"));
      await inPane("page.html", () => dialog.getByText(SCRIPT).waitFor());
      await inPane("image.svg", () => page.waitForFunction(() => document.querySelector("img.preview")?.naturalWidth));
      for (const name of ["fake.pdf", "paper.pdf"]) {
        const response = page.waitForResponse(/response-content-type/);
        const viewer = page.waitForEvent("framenavigated", (frame) => frame.url().startsWith("chrome-extension:"));
        await inPane(name, () => viewer);
        const headers = (await response).headers();
        assert.equal(headers["content-type"], "application/pdf");
        assert.equal(headers["x-content-type-options"], "nosniff");
      }
      assert.equal(await page.evaluate(() => window.hasRun), undefined);
    },

    "the details pane shows the ETag, metadata, tags and encryption": async () => {
      const headers = {
        "x-amz-meta-author": "J\xc3\xbcrgen",
        "x-amz-tagging": "team=a%20b",
        "x-amz-server-side-encryption": "AES256",
      };
      const [{ headers: stored }] = await put({ [`from/${ODD}`]: "odd" }, headers);
      await open("from/");
      await inPane(ODD, async () => {
        for (const text of [stored.etag, "Jürgen", "a b", "SSE-S3"])
          await dialog.getByText(text, { exact: true }).waitFor();
        assert.equal(await dialog.getByLabel("Public URL").count(), 0);
      });
    },

    "rename an object, and replace another only after a confirmation": async () => {
      await put({ "from/taken": "old" });
      await open("from/");
      await rename(ODD, "taken");
      await dialog.getByText("already has 1 object").waitFor();
      assert.deepEqual(await contents("from/"), { [ODD]: "odd", taken: "old" });
      await portray(page, "conflict");
      // The confirmation applies only to the object that was there when it was requested.
      await put({ "from/taken": "newer" });
      await Promise.all([
        page.waitForResponse((response) => response.status() === 412),
        button("Replace 1 object").click(),
      ]);
      assert.deepEqual(await contents("from/"), { [ODD]: "odd", taken: "newer" });
      await button("Replace 1 object").click();
      await closed();
      assert.deepEqual(await contents("from/"), { taken: "odd" });
      const { headers } = await s3("HEAD", BUCKET, "from/taken");
      const kept = ["x-amz-meta-author", "x-amz-tagging-count", "x-amz-server-side-encryption"].map(
        (name) => headers[name],
      );
      assert.deepEqual(kept, ["J\xc3\xbcrgen", "1", "AES256"]);
    },

    "a move keeps an original that is overwritten meanwhile": async () => {
      await page.route("**/from/taken", async (route) => {
        if (route.request().method() === "DELETE") await put({ "from/taken": "concurrent" });
        await route.fallback();
      });
      await open("from/");
      await rename("taken", "renamed");
      await dialog.getByText("the original was kept").waitFor();
      await page.unroute("**/from/taken");
      assert.deepEqual(await contents("from/"), { renamed: "odd", taken: "concurrent" });
    },

    "a move keeps the original unless the node confirms the copy": async () => {
      await page.route("**/from/lost", (route) => route.fulfill({ body: " " }), { times: 1 });
      await open("from/");
      await rename("taken", "lost");
      await dialog.getByText("did not confirm the copy").waitFor();
      assert.deepEqual(await contents("from/"), { renamed: "odd", taken: "concurrent" });
    },

    "copy and move folders, but not into themselves": async () => {
      await put({ "from/empty/": "", "from/deep/er": "deep" });
      const before = await contents("from/");
      await open();
      await onSelection("Copy…", "from/", "alpha.zip");
      await dialog.getByLabel("Destination bucket").selectOption(OTHER);
      await dialog.getByLabel("Destination folder").fill("backup");
      await button("Copy", dialog).click();
      await closed();
      assert.deepEqual(await contents("backup/from/", OTHER), before);
      assert.equal((await s3("GET", OTHER, "backup/alpha.zip")).text, "22");

      await onSelection("Move…", "from/");
      for (const [folder, error] of [
        ["", "same as the source"],
        ["from/deep", "inside itself"],
      ]) {
        await dialog.getByLabel("Destination folder").fill(folder);
        await button("Move", dialog).click();
        await dialog.getByRole("alert").getByText(error).waitFor();
      }
      await dialog.getByLabel("Destination folder").fill("zoo/");
      await button("Move", dialog).click();
      await closed();
      assert.deepEqual([await contents("zoo/from/"), await contents("from/")], [before, {}]);
    },

    "renaming in a versioned bucket keeps the old version": async () => {
      const body = "<VersioningConfiguration><Status>Enabled</Status></VersioningConfiguration>";
      await s3("PUT", OTHER, "", { query: { versioning: "" }, body });
      await go(`/buckets/${OTHER}?prefix=backup%2F`);
      await rename("alpha.zip", "beta.zip");
      await shows("from/", "beta.zip");
      const { text } = await s3("GET", OTHER, "", { query: { versions: "", prefix: "backup/alpha" } });
      assert.deepEqual(text.match(/<(Version|DeleteMarker)>/g).sort(), ["<DeleteMarker>", "<Version>"]);
    },

    "download a selection as an archive whose paths are safe": async () => {
      await put({
        "zip/ü.txt": "1",
        "zip/d/": "",
        "zip/d/../../up": "2",
        "zip/d/x": "3",
        "zip/d/x/y": "4",
        "zip/no": "",
      });
      await put({ "zip/d/raw.gz": "stored bytes" }, { "content-encoding": "gzip" });
      await open("zip/");
      await onSelection("Download", "ü.txt", "d/");
      await dialog.getByText("6 objects").waitFor();
      const [download] = await Promise.all([page.waitForEvent("download"), button("Download", dialog).click()]);
      assert.equal(download.suggestedFilename(), "zip.zip");
      assert.deepEqual(unzip(await download.path()), {
        "ü.txt": "1",
        "d/": "",
        "d/_../_../up": "2",
        "d/raw.gz": "stored bytes",
        "d/x (2)": "3",
        "d/x/y": "4",
      });
    },

    "a multipart move neither overwrites an object nor drops annotations": async () => {
      await put({ "large/a": "a", "large/b": "b", "large/noted": "noted" });
      await s3("PUT", BUCKET, "large/noted", { query: { annotation: "", annotationName: "note" }, body: "text" });
      // In this check and the next two, lower limits stand in for large objects, archives and folders.
      await reloadWith({
        "copy.js": (source) => source.replace("5 * 2 ** 30", "0"),
        "pages/download.js": (source) => source.replace("2 ** 30", "1"),
        "listing.js": (source) => source.replace(/(ROUND_PAGES|PAGE_KEYS) = \d+/g, "$1 = 2"),
      });
      await open("large/");
      await rename("a", "b");
      await button("Skip").click();
      await rename("noted", "c");
      await dialog.getByText("would lose its annotations").waitFor();
      await button("Close", dialog.locator("footer")).click();
      await rename("a", "c");
      await closed();
      assert.deepEqual(await contents("large/"), { b: "b", c: "a", noted: "noted" });
    },

    "a large archive is streamed to a file, or rejected if the browser cannot do that": async () => {
      await open("zip/");
      await page.evaluate(() => {
        window.showSaveFilePicker = undefined;
      });
      await button("Download d/").click();
      await dialog.getByText("Select fewer objects").waitFor();
      assert.ok(await button("Download", dialog).isDisabled());
      await button("Cancel", dialog).click();

      // The native file dialog cannot be automated.
      const file = await page.evaluateHandle(async () => {
        const handle = await (await navigator.storage.getDirectory()).getFileHandle("d.zip", { create: true });
        window.showSaveFilePicker = async () => handle;
        return handle;
      });
      await button("Download d/").click();
      await button("Download", dialog).click();
      await closed();
      const saved = await file.evaluate(async (handle) => [
        ...new Uint8Array(await (await handle.getFile()).arrayBuffer()),
      ]);
      writeFileSync("streamed.zip", Buffer.from(saved));
      assert.equal(unzip("streamed.zip")["d/x/y"], "4");
    },

    "a partly scanned folder says so, and can be searched further": async () => {
      await open();
      await page.getByRole("searchbox").fill("text");
      await page.getByText("The search and its order cover only the first 4 keys").waitFor();
      await button("Search further").click();
      await shows("text/");
    },

    "an archive with an unreadable object fails": async () => {
      // Restores the normal limits.
      await page.reload();
      await open("zip/");
      await button("Download d/").click();
      await dialog.getByText("5 objects").waitFor();
      await s3("DELETE", BUCKET, "zip/d/x");
      await button("Download", dialog).click();
      await dialog.getByRole("alert").getByText("zip/d/x:").waitFor();
    },

    "empty a bucket after typing its name": async () => {
      await go(`/buckets/${BUCKET}/settings`);
      await unfold("Empty bucket");
      await button("Empty…").click();
      await dialog.getByText("cannot be recovered").waitFor();
      await dialog.getByLabel("name of the bucket").fill(OTHER);
      assert.ok(await button("Empty bucket", dialog).isDisabled());
      await dialog.getByLabel("name of the bucket").fill(BUCKET);
      await button("Empty bucket", dialog).click();
      await closed();
      assert.deepEqual(await contents(""), {});
    },
  };
}
