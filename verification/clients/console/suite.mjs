// The console in Chromium: what people do first, names that are awkward, uploads that are cut short, and a disk that dies.

import assert from "node:assert/strict";
import { randomBytes } from "node:crypto";
import { readFileSync, writeFileSync } from "node:fs";

import { accessChecks } from "./access.mjs";
import { open, portray, signedIn } from "./browser.mjs";
import { bulkChecks } from "./bulk.mjs";
import { causeChecks } from "./causes.mjs";
import { consistencyChecks } from "./consistency.mjs";
import { dataChecks } from "./data.mjs";
import { formChecks } from "./forms.mjs";
import { identityChecks } from "./identity.mjs";
import { incidentChecks } from "./incident.mjs";
import { itemChecks } from "./items.mjs";
import { notificationChecks } from "./notifications.mjs";
import { objectChecks } from "./objects.mjs";
import { loseAndReplace } from "./replace.mjs";
import { searchChecks } from "./search.mjs";
import { settingChecks } from "./settings.mjs";
import { sharingChecks } from "./sharing.mjs";
import { checkSources } from "./sources.mjs";
import { tools } from "./tools.mjs";
import { unusedChecks } from "./unused.mjs";
import { versionChecks } from "./versions.mjs";

const { CLIENTS, CONSOLE, TRELLIS, RUN, AWS_ACCESS_KEY_ID: key, AWS_SECRET_ACCESS_KEY: secret } = process.env;
const BUCKET = `console-${RUN}`;
const MIB = 1 << 20;
const NAMES = [
  "plain.txt",
  "a b+c&d=e.txt",
  "x#y?z%20%2F.txt",
  "<img src=x onerror=alert(1)>.txt",
  "\"quotes'`.txt",
  "line\nfeed.txt",
  "evil\u202egpj.exe",
  "über 🎄 日本語.txt",
];

if (!CONSOLE) {
  console.log("SKIPPED console: nobody said where it is (CONSOLE)");
  process.exit();
}
const browser = await open();
const { page, errors } = await signedIn(browser, CONSOLE, { key, secret });
const go = (place) => page.goto(`${CONSOLE}#${place}`);
const { dialog, button, row, shareWithApplication, unfold } = tools(page, CONSOLE);
const chooser = page.locator('input[type="file"][aria-label="Upload files"]');
const file = (name, body) => ({ name, mimeType: "text/plain", buffer: Buffer.from(body) });

const uploaded = (files) => page.getByText(`${files} uploaded`, { exact: true }).waitFor({ timeout: 60_000 });
const read = async (download) => readFileSync(await download.path());
const save = async (name, within) => {
  const [download] = await Promise.all([page.waitForEvent("download"), button(name, within).click()]);
  return read(download);
};

const checks = {
  "types and style of its source": () => checkSources(CLIENTS),

  "make a bucket": async () => {
    await page.getByRole("link", { name: "Buckets" }).click();
    await button("New bucket").click();
    await page.getByLabel("Name").fill(BUCKET);
    await button("Create").click();
    await page.getByText("This folder is empty.").waitFor();
  },

  "drop a file": async () => {
    const transfer = await page.evaluateHandle(() => {
      const dropped = new DataTransfer();
      dropped.items.add(new File(["hello"], "first.txt", { type: "text/plain" }));
      return dropped;
    });
    const place = page.getByText("This folder is empty.");
    await place.dispatchEvent("dragover", { dataTransfer: transfer });
    await place.dispatchEvent("drop", { dataTransfer: transfer });
    await button("first.txt").waitFor();
  },

  "copy a link that works without a key": async () => {
    await button("Link to first.txt").click();
    // The confirmation is shown for only two seconds.
    await Promise.all([dialog.getByText("Copied").waitFor(), button("Copy", dialog).click()]);
    const link = await page.evaluate(() => navigator.clipboard.readText());
    const answer = await fetch(link);
    assert.equal(await answer.text(), "hello", link);
    await portray(page, "link");
    await button("Close", dialog.locator("footer")).click();
  },

  "make a key for a friend that sees this bucket alone": async () => {
    await page.getByRole("link", { name: "Sharing" }).click();
    const friend = await shareWithApplication("Anna <b>");
    await portray(page, "key");
    await button("Done").click();
    await row("Anna <b>").waitFor();
    const theirs = await signedIn(browser, CONSOLE, friend);
    await theirs.page.getByRole("link", { name: BUCKET }).click();
    await theirs.page.getByRole("button", { name: "first.txt", exact: true }).waitFor();
    for (const absent of ["Upload files", "New folder", "Delete"]) {
      assert.equal(await theirs.page.getByRole("button", { name: absent }).count(), 0, absent);
    }
    assert.deepEqual(await theirs.page.getByRole("navigation", { name: "Pages" }).getByRole("link").allTextContents(), [
      "Buckets",
    ]);
    await portray(theirs.page, "friend");
    assert.deepEqual(theirs.errors, []);
    await theirs.page.context().close();
  },

  "names stay text, and lead to their objects": async () => {
    await go(`/buckets/${BUCKET}?prefix=${encodeURIComponent("../odd//")}`);
    await page.getByText("This folder is empty.").waitFor();
    await chooser.setInputFiles(NAMES.map((name) => file(name, name)));
    await uploaded(`${NAMES.length} files`);
    for (const name of NAMES) {
      assert.equal((await save(`Download ${name}`)).toString(), name);
    }
    await portray(page, "objects");
    await page.getByLabel("Select all on this page").check();
    await button(`Delete ${NAMES.length} items`).click();
    await button("Delete", dialog).click();
    await page.getByText("This folder is empty.").waitFor();
  },

  "replace only what was meant": async () => {
    await go(`/buckets/${BUCKET}`);
    await button("first.txt").waitFor();
    await chooser.setInputFiles([file("first.txt", "again")]);
    await page.getByText("An object with this key already exists.").waitFor();
    assert.equal((await save("Download first.txt")).toString(), "hello");
    await button("Replace").click();
    await uploaded("1 file");
    assert.equal((await save("Download first.txt")).toString(), "again");
  },

  "look at an object": async () => {
    await go(`/buckets/${BUCKET}`);
    await button("first.txt").click();
    await dialog.getByText("again").waitFor();
    await portray(page, "object");
    await page.keyboard.press("Escape");
    await dialog.waitFor({ state: "detached" });
  },

  "go on with an upload that was cut short": async () => {
    const body = randomBytes(70 * MIB);
    writeFileSync("large.bin", body);
    const accepted = [];
    await page.route(/partNumber=/, async (route) => {
      if (accepted.length < 2) {
        accepted.push(route.request().response());
        return route.continue();
      }
      // A failed upload cancels the parts in flight, so those two must be stored first.
      await Promise.all(accepted);
      return route.abort();
    });
    await chooser.setInputFiles("large.bin");
    await page.getByText("The connection was lost.").waitFor({ timeout: 60_000 });
    await page.unroute(/partNumber=/);
    // In a new page the same file is known by its size and date.
    await page.reload();
    const sent = [];
    page.on("request", (request) => sent.push(new URL(request.url()).searchParams.get("partNumber")));
    await chooser.setInputFiles("large.bin");
    await uploaded("1 file");
    assert.equal(sent.filter(Boolean).length, Math.ceil(70 / 16) - 2, `parts that were sent: ${sent}`);
    assert.ok((await save("Download large.bin")).equals(body));
  },

  "encrypt new files": async () => {
    await go(`/buckets/${BUCKET}/settings`);
    await unfold("Encryption");
    await button("Enable encryption").click();
    const card = page.locator("section").filter({ has: page.getByRole("heading", { name: "Encryption" }) });
    await card.getByText("enabled", { exact: true }).waitFor();
    await go(`/buckets/${BUCKET}`);
    await chooser.setInputFiles([file("sealed.txt", "sealed")]);
    await uploaded("1 file");
    assert.equal((await save("Download sealed.txt")).toString(), "sealed");
  },

  "a website says what it publishes, and a public bucket says why": async () => {
    const policy = async (text) => {
      const card = page.locator("section").filter({ has: page.getByRole("heading", { name: "Bucket policy" }) });
      await card.getByRole("textbox").fill(text);
      await button("Save", card).click();
    };
    await go(`/buckets/${BUCKET}/settings`);
    await unfold("Website hosting", "Bucket policy");
    await button("Enable website").click();
    await page.getByText("✓ Saved").waitFor();
    const notice = page.getByRole("link", { name: "Make it public" });
    await notice.waitFor();
    await portray(page, "website");
    const grant = {
      Effect: "Allow",
      Principal: "*",
      Action: "s3:GetObject",
      Resource: `arn:aws:s3:::${BUCKET}/site/*`,
    };
    await policy(JSON.stringify({ Version: "2012-10-17", Statement: [grant] }));
    await notice.waitFor({ state: "detached" });

    await page.getByRole("link", { name: "Sharing" }).click();
    await page.locator("section").filter({ hasText: "Anonymous users can:" }).getByText("read under site/").waitFor();
    await button("Make private").click();
    await page.getByRole("alert").getByText("policy").waitFor();
    await portray(page, "public");
    await button("Block all public access").click();
    await page.getByText("All public access is blocked.").waitFor();
  },

  "say what the server says": async () => {
    await go(`/buckets/${BUCKET}/settings`);
    await unfold("Delete bucket");
    await button("Delete bucket…").click();
    await button("Delete", dialog).click();
    await dialog.getByRole("alert").getByText("not empty").waitFor();
    await button("Cancel", dialog).click();
  },

  ...objectChecks(page, CONSOLE, RUN),

  ...settingChecks(page, CONSOLE, RUN),

  ...versionChecks(browser, page, CONSOLE, RUN),

  ...searchChecks(page, CONSOLE, RUN),

  ...bulkChecks(page, CONSOLE, RUN),

  ...dataChecks(page, CONSOLE, RUN),

  ...sharingChecks(browser, page, CONSOLE, RUN),

  ...itemChecks(browser, page, CONSOLE, RUN),

  ...unusedChecks(browser, page, CONSOLE, RUN),

  ...consistencyChecks(page, CONSOLE, RUN),

  ...notificationChecks(page, CONSOLE, RUN),

  ...incidentChecks(browser, page, CONSOLE, RUN),

  ...formChecks(browser, page, CONSOLE, RUN),

  ...accessChecks(browser, page, CONSOLE, RUN),

  ...causeChecks(browser, page, CONSOLE, RUN),

  ...identityChecks(browser, page, CONSOLE, RUN),

  "every page, for every eye": async () => {
    const pages = {
      overview: ["/overview", "99th percentile"],
      buckets: ["/buckets", BUCKET],
      sharing: [`/buckets/${BUCKET}/sharing`, "Anna"],
      settings: [`/buckets/${BUCKET}/settings`, "Website hosting"],
      shards: [`/buckets/${BUCKET}/shards`, "start of the bucket"],
      keys: ["/keys", "Anna"],
      cluster: ["/cluster", "No data migration is in progress"],
    };
    for (const [name, [place, text]] of Object.entries(pages)) {
      await go(place);
      await page.getByText(text).first().waitFor();
      await portray(page, name);
    }
  },

  "the tabs fit a width of 360 px": async () => {
    const viewport = page.viewportSize();
    await page.setViewportSize({ width: 360, height: 780 });
    for (const [place, name] of [
      [`/buckets/${BUCKET}/shards`, "Bucket"],
      ["/identity/check", "Identity"],
    ]) {
      await go(place);
      const tabs = page.getByRole("navigation", { name, exact: true });
      await tabs.waitFor();
      const boxes = (nav) => [...nav.children].map((link) => link.getBoundingClientRect().toJSON());
      const [own, top] = [await tabs.evaluate(boxes), await page.locator(".top nav").evaluate(boxes)];
      assert.equal(new Set(own.map(({ y }) => y)).size, 1, `${name}: one row`);
      for (const { left, right } of [...own, ...top]) assert.ok(left >= 0 && right <= 360, `${name}: ${right}`);
    }
    await page.setViewportSize(viewport);
  },

  "find the manual, with and without the repository's address": async () => {
    for (const repository of ["", "https://example.org/trellis"]) {
      await page.route(`${CONSOLE}repository.txt`, (route) => route.fulfill({ body: repository }), { times: 1 });
      await Promise.all([page.waitForResponse(`${CONSOLE}repository.txt`), button("Manual").click()]);
      await dialog.getByText("/usr/share/doc/trellis").waitFor();
      const link = dialog.getByRole("link");
      if (repository) {
        assert.equal(await link.getAttribute("href"), `${repository}/blob/HEAD/docs/README.md`);
        await portray(page, "manual");
      } else {
        assert.equal(await link.count(), 0);
      }
      await button("Close", dialog).click();
    }
    assert.ok((await fetch(`${CONSOLE}repository.txt`)).ok);
  },

  "forget the key at sign-out": async () => {
    await button("Sign out").click();
    await button("Sign in").waitFor();
    assert.equal(await page.evaluate(() => sessionStorage.length + localStorage.length), 0);
    await portray(page, "sign-in");
    await page.getByLabel("Access key").fill(key);
    await page.getByLabel("Secret key").fill("wrong");
    await button("Sign in").click();
    await page.getByRole("alert").getByText("The secret key does not belong to this access key").waitFor();
    await page.getByLabel("Access key").fill(`\u200b${key}`);
    await button("Sign in").click();
    await page.getByRole("alert").getByText("invisible character U+200B").waitFor();
  },

  "scripts without errors": async () => assert.deepEqual(errors, []),

  "an outage, stale data, and the replacement of a failed node": () => loseAndReplace(browser, TRELLIS),
};

/** Removes the dialogs, intercepted routes and tabs of a failed check, so that the next one does not fail as well. */
async function recover() {
  await page.unrouteAll({ behavior: "ignoreErrors" });
  for (const context of browser.contexts()) if (context !== page.context()) await context.close();
  await page.evaluate(() => {
    // A dialog with a new secret reopens unless it is closed with its button.
    for (const done of document.querySelectorAll("dialog button")) if (done.textContent === "Done") done.click();
    for (const open of document.querySelectorAll("dialog")) open.close();
  });
}

page.setDefaultTimeout(30_000);
// The first checks cover the source, an upload and a download.
const selected = Object.entries(checks).filter(
  ([name], index) => !process.env.BRIEF || index < 4 || name === "scripts without errors",
);
for (const [name, check] of selected) {
  try {
    await check();
    console.log(`PASS console: ${name}`);
  } catch (error) {
    const alerts = await page.getByRole("alert").allTextContents();
    const details = [...alerts.map((text) => `The page shows: ${text}`), String(error.stack).slice(0, 1500)];
    console.log(`FAIL console: ${name}\n    ${details.join("\n").replaceAll("\n", "\n    ")}`);
    await page.screenshot({ path: `failed-${name.replace(/\W+/g, "-")}.png` }).catch(() => {});
    await recover();
  }
}
await browser.close();
