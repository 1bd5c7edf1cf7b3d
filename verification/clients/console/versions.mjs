// Versioning, Object Lock and point-in-time restore in the console.

import assert from "node:assert/strict";
import { readFileSync } from "node:fs";

import { portray, signedIn } from "./browser.mjs";
import { tools } from "./tools.mjs";

const ODD = "<img src=x onerror=alert(1)> a+b&c?versionId=%2F ü.txt";

/** The checks, which run in order. `page` is signed in with a key that can create buckets. */
export function versionChecks(browser, page, address, run) {
  const [BUCKET, LOCKED] = [`versions-${run}`, `locked-${run}`];
  const { dialog, closed, button, card, s3, reloadWith, shareWithApplication, unfold } = tools(page, address);
  const version = (index) => dialog.locator("tbody tr").nth(index);
  const go = (place) => tools(page, address).go(`/buckets/${place}`);
  const showDeleted = (tab = page) => tab.getByRole("switch", { name: "Show deleted objects" }).check();
  const historyHas = async (count) => {
    await version(count - 1).waitFor();
    await version(count).waitFor({ state: "detached" });
  };

  const put = (key, body, headers) => s3("PUT", BUCKET, key, { body, headers });
  const get = async (key) => (await s3("GET", BUCKET, key)).text;
  const setting = async (bucket, name) => (await s3("GET", bucket, "", { query: { [name]: "" } })).text;
  const versionCount = async (bucket, prefix) => {
    const { text } = await s3("GET", bucket, "", { query: { versions: "", prefix } });
    return text.split("<VersionId>").length - 1;
  };
  /** Clicks a button, and waits for the response to the request that it sends. */
  const submit = (target, method = "POST") =>
    Promise.all([page.waitForResponse((response) => response.request().method() === method), target.click()]);
  const create = async (name, option) => {
    await go("");
    await button("New bucket").click();
    await dialog.getByLabel("Name").fill(name);
    await dialog.getByLabel(option).check();
  };
  /** The value of a `datetime-local` field, in the shortest form, which Playwright requires. */
  const localTime = (ms) =>
    page.evaluate(async (ms) => (await import("./text.js")).localInput(ms).replace(/:00$/, ""), ms);
  const exactLocalTime = async (ms) => {
    if (ms % 1000 === 0) return localTime(ms);
    const seconds = await page.evaluate(async (ms) => (await import("./text.js")).localInput(ms), ms);
    return `${seconds}${String((ms % 1000) / 1000).slice(1)}`;
  };

  return {
    "create a versioned bucket, then preview, download and restore a version": async () => {
      await create(BUCKET, /^\s*Versioning/);
      await button("Create").click();
      await page.getByRole("switch").waitFor();
      await put(ODD, "first", { "content-type": "text/plain", "x-amz-server-side-encryption": "AES256" });
      await put(ODD, "second");
      await put(`${ODD}.bak`, "another key with the same prefix");
      await page.reload();
      await button(`Versions of ${ODD}`).click();
      await historyHas(2);
      const [download] = await Promise.all([page.waitForEvent("download"), button("Download", version(1)).click()]);
      assert.equal(readFileSync(await download.path(), "utf8"), "first");
      await version(1).getByRole("button").first().click();
      await dialog.getByText("first", { exact: true }).waitFor();
      await button("Back").click();
      await button("Restore…", version(1)).click();
      await button("Restore", dialog).click();
      await historyHas(3);
      const { text, headers } = await s3("GET", BUCKET, ODD);
      assert.deepEqual([text, headers["x-amz-server-side-encryption"]], ["first", "AES256"]);
    },

    "restore a version above the CopyObject limit in parts": async () => {
      const content = `${"x".repeat(5 << 20)}end`;
      const metadata = {
        "content-type": "text/x-large",
        "cache-control": "max-age=5",
        "x-amz-meta-note": "a  \xc3\xbc",
      };
      await put("large", content, { ...metadata, "x-amz-tagging": "a%20b=c%2Bd" });
      const before = (await s3("HEAD", BUCKET, "large")).headers;
      await put("large", "overwritten");
      // A lower limit stands in for an object of more than 5 GiB.
      await reloadWith({
        "copy.js": (source) => source.replace("5 * 2 ** 30", "1").replace("256 * 2 ** 20", "5 * 2 ** 20"),
      });
      await go(BUCKET);
      await button("Versions of large").click();
      await button("Restore…", version(1)).click();
      await button("Restore", dialog).click();
      await historyHas(3);
      const { text, headers } = await s3("GET", BUCKET, "large");
      assert.ok(text === content, "the content differs");
      assert.match(headers.etag, /-2"$/);
      for (const name of Object.keys(metadata)) assert.equal(headers[name], before[name], name);
      const tags = await s3("GET", BUCKET, "large", { query: { tagging: "" } });
      assert.match(tags.text, /<Key>a b<\/Key><Value>c\+d<\/Value>/);
    },

    "delete an object, find it, and undelete it": async () => {
      await put("gone/file", "content");
      await go(BUCKET);
      await page.getByRole("checkbox", { name: ODD, exact: true }).check();
      await page.getByRole("checkbox", { name: "gone/" }).check();
      await button("Delete 2 items").click();
      await dialog.getByText("This can be undone").waitFor();
      await button("Delete", dialog).click();
      await closed();
      await button(ODD).waitFor({ state: "detached" });
      // Undeleting must look past both delete markers, and keep them.
      await s3("DELETE", BUCKET, ODD);
      await showDeleted();
      await page.getByRole("row", { name: "gone/" }).getByText("deleted").waitFor();
      await portray(page, "deleted");
      const before = await versionCount(BUCKET, ODD);
      await button(`Undelete ${ODD}`).click();
      await button("Undelete", dialog).click();
      await button(`Download ${ODD}`).waitFor();
      assert.equal(await get(ODD), "first");
      assert.equal(await versionCount(BUCKET, ODD), before + 1);
    },

    "page through a history, and delete versions permanently": async () => {
      await put("many", "oldest");
      await Promise.all(Array.from({ length: 20 }, () => put("many", "newer")));
      await put("many-more", "kept");
      await go(BUCKET);
      await button("Versions of many").click();
      await historyHas(20);
      await button("Next", dialog).click();
      await historyHas(1);
      await button("Delete…", dialog).click();
      await dialog.getByText("This cannot be undone.").waitFor();
      await button("Delete permanently").click();
      await historyHas(20);
      assert.equal(await button("Next", dialog).count(), 0);
      await page.keyboard.press("Escape");
      await closed();

      // Short pages split the versions of a key across responses.
      await reloadWith({ "versions.js": (source) => source.replace(/"max-keys": "\d+"/g, '"max-keys": "7"') });
      await go(BUCKET);
      await showDeleted();
      for (const name of ["gone/", "many"]) await page.getByRole("checkbox", { name, exact: true }).check();
      await button("Delete 2 items").click();
      await dialog.getByLabel("Delete all versions permanently").check();
      await button("Delete permanently").click();
      await closed();
      assert.deepEqual([await versionCount(BUCKET, "many"), await versionCount(BUCKET, "gone/")], [1, 0]);
    },

    "a read-only key sees versions but no actions": async () => {
      await s3("DELETE", BUCKET, "many-more");
      await go(`${BUCKET}/sharing`);
      const { key, secret } = await shareWithApplication("reader");
      await button("Done").click();
      const { page: tab, errors } = await signedIn(browser, address, { key, secret });
      await tab.getByRole("link", { name: BUCKET }).click();
      await showDeleted(tab);
      await button("Versions of many-more", tab).click();
      await button("Download", tab.getByRole("dialog")).waitFor();
      assert.equal(await tab.locator("button", { hasText: /delete|restore/i }).count(), 0);
      assert.deepEqual(errors, []);
      await tab.context().close();
    },

    "a writer undeletes, but never by replacing a null version": async () => {
      const bucket = `undelete-${run}`;
      const setStatus = (status) =>
        s3("PUT", bucket, "", {
          query: { versioning: "" },
          body: `<VersioningConfiguration><Status>${status}</Status></VersioningConfiguration>`,
        });
      await s3("PUT", bucket);
      await s3("PUT", bucket, "old", { body: "null version" });
      await setStatus("Enabled");
      for (const name of ["old", "new"]) {
        await s3("PUT", bucket, name, { body: name });
        await s3("DELETE", bucket, name);
      }
      await setStatus("Suspended");
      await page.reload();
      await go(`${bucket}/sharing`);
      const credentials = await shareWithApplication("writer");
      await button("Done").click();
      await submit({ click: () => page.getByLabel(/^Permissions of .*writer/).selectOption("allow-write") });
      const { page: tab } = await signedIn(browser, address, credentials);
      await tab.getByRole("link", { name: bucket }).click();
      await showDeleted(tab);
      await button("Undelete new", tab).click();
      await button("Undelete", tab).click();
      await button("Download new", tab).waitFor();
      await button("Undelete old", tab).click();
      await button("Undelete", tab).click();
      await tab.getByRole("dialog").getByText("versioning is suspended").waitFor();
      assert.equal(await button("Remove delete markers", tab).count(), 0);
      assert.equal((await s3("GET", bucket, "old", { query: { versionId: "null" } })).text, "null version");
      await tab.context().close();

      await go(bucket);
      await showDeleted();
      await button("Undelete old").click();
      await dialog.getByText("permanently erases the deletion").waitFor();
      await button("Remove delete markers").click();
      await closed();
      assert.deepEqual([(await s3("GET", bucket, "old")).text, await versionCount(bucket, "old")], ["old", 2]);
    },

    "the settings warn about a Deny that a version ID bypasses": async () => {
      const Statement = {
        Effect: "Deny",
        Principal: "*",
        Action: "s3:DeleteObject",
        Resource: `arn:aws:s3:::${BUCKET}/*`,
      };
      const warning = (name) => card(name).getByText("but not s3:DeleteObjectVersion");
      const save = async (text) => {
        await page.getByRole("textbox", { name: "Bucket policy" }).fill(text);
        await button("Save", card("Bucket policy")).click();
      };
      await go(`${BUCKET}/settings`);
      await unfold("Bucket policy");
      await save(JSON.stringify({ Statement }));
      for (const name of ["Bucket policy", "Versioning"]) await warning(name).waitFor();
      const policy = JSON.stringify({ Id: 0, Statement }).replace('"Id":0', '"Id":2024.10');
      await s3("PUT", BUCKET, "", { query: { policy: "" }, body: policy });
      await page.reload();
      assert.match(await page.getByRole("textbox", { name: "Bucket policy" }).inputValue(), /"Id": 2024\.10,/);
      await save("");
      await warning("Bucket policy").waitFor({ state: "detached" });
    },

    "restore a folder to a point in time": async () => {
      for (const name of ["changed", "deleted", "same"]) await put(`docs/${name}`, "before");
      const tick = async () => {
        await put("clock", "tick");
        const { text } = await s3("GET", BUCKET, "", { query: { versions: "", prefix: "clock" } });
        return Date.parse(text.match(/<LastModified>(.*?)</)[1]);
      };
      // The later writes usually fall within the same second, but must have a later millisecond.
      let moment = await tick();
      // A whole second would be ambiguous.
      while (moment % 1000 === 0) moment = await tick();
      while ((await tick()) === moment);
      for (const key of ["docs/changed", "docs/<b>new", "docs-outside"]) await put(key, "after");
      await s3("DELETE", BUCKET, "docs/deleted");
      await go(`${BUCKET}?prefix=docs%2F`);
      await button("Restore folder…").click();
      await dialog.getByLabel("Point in time").fill(await localTime(moment + 3_600_000));
      await button("Preview").click();
      await dialog.getByRole("alert").getByText("future").waitFor();
      await dialog.getByLabel("Point in time").fill(await exactLocalTime(moment));
      await button("Preview").click();
      await dialog.getByText("docs/<b>new").waitFor();
      await portray(page, "restore");
      assert.equal(await get("docs/changed"), "after");
      await button("Apply 3 changes").click();
      await dialog.getByText(/^Restored to .*3 objects changed/).waitFor();
      const contents = await Promise.all(["docs/changed", "docs/deleted", "docs-outside"].map(get));
      assert.deepEqual(contents, ["before", "before", "after"]);
      await assert.rejects(get("docs/<b>new"));
    },

    "lifecycle forms keep the rules and actions that they do not show": async () => {
      const transition = "<Transition><Days>30</Days><StorageClass>GLACIER</StorageClass></Transition>";
      const noncurrent =
        "<NoncurrentVersionExpiration><NoncurrentDays>9</NoncurrentDays></NoncurrentVersionExpiration>";
      const rule = (id, actions) => `<Rule><ID>${id}</ID><Filter/><Status>Enabled</Status>${actions}</Rule>`;
      const minimumSize = "x-amz-transition-default-minimum-object-size";
      await s3("PUT", BUCKET, "", {
        query: { lifecycle: "" },
        headers: { [minimumSize]: "varies_by_storage_class" },
        body: `<LifecycleConfiguration>${rule("other", noncurrent)}${rule("console-expiration", transition)}</LifecycleConfiguration>`,
      });
      await go(`${BUCKET}/settings`);
      await button(
        "Edit…",
        card("Lifecycle rules").getByRole("listitem").filter({ hasText: "console-expiration" }),
      ).click();
      assert.equal(await dialog.getByLabel("Days until objects").inputValue(), "");
      await dialog.getByLabel("Days until objects").fill("400");
      await dialog.getByLabel("Days until noncurrent").fill("14");
      await dialog.getByLabel("versions to keep").fill("3");
      await button("Save", dialog).click();
      await button("Save and apply rule").click();
      await closed();
      await button("Add rule…", card("Lifecycle rules")).click();
      await dialog.getByLabel("Rule name").fill("markers");
      await dialog.getByLabel("Remove delete markers").check();
      await button("Save", dialog).click();
      await closed();
      const { text, headers } = await s3("GET", BUCKET, "", { query: { lifecycle: "" } });
      const added = ["<Days>400<", "<NoncurrentDays>14<", "<NewerNoncurrentVersions>3<", "DeleteMarker>true<"];
      for (const part of [transition, noncurrent, ...added]) assert.ok(text.includes(part), `${part} in ${text}`);
      assert.equal(headers[minimumSize], "varies_by_storage_class");
    },

    "suspend versioning, enable Object Lock, and set a default retention": async () => {
      await go(`${BUCKET}/settings`);
      await button("Suspend…").click();
      await button("Suspend", dialog).click();
      await card("Versioning").getByText("suspended", { exact: true }).waitFor();
      await unfold("Object Lock");
      await button("Enable Object Lock…").click();
      await button("Enable permanently").click();
      const lock = card("Object Lock");
      await lock.getByLabel("Retention mode").selectOption("COMPLIANCE");
      await lock.getByLabel("Period").fill("2");
      await lock.getByLabel("Unit").selectOption("Years");
      await button("Save", lock).click();
      await dialog.getByText("locked for 2 years").waitFor();
      await button("Cancel", dialog).click();
      assert.doesNotMatch(await setting(BUCKET, "object-lock"), /COMPLIANCE/);
      await lock.getByLabel("Retention mode").selectOption("GOVERNANCE");
      await submit(button("Save", lock));
      assert.match(await setting(BUCKET, "object-lock"), /<Mode>GOVERNANCE<\/Mode><Years>2</);
      await page.reload();
      assert.equal(await lock.getByLabel("Unit").inputValue(), "Years");
      await portray(page, "versioning");
    },

    "emptying a bucket deletes all versions, but not locked ones": async () => {
      await put("locked", "under the default retention");
      await go(`${BUCKET}/settings`);
      await unfold("Empty bucket");
      await button("Empty…").click();
      await dialog.getByText(/^1 version in governance mode, until \d/).waitFor();
      await dialog.getByLabel("name of the bucket").fill(BUCKET);
      await button("Empty bucket", dialog).click();
      await dialog.getByRole("alert").getByText("1 version could not be deleted").waitFor();
      assert.equal(await versionCount(BUCKET, ""), 1);
      await dialog.getByLabel("Bypass governance retention").check();
      await button("Empty bucket", dialog).click();
      await closed();
      assert.equal(await versionCount(BUCKET, ""), 0);
    },

    "locks prevent deletion until they are removed or bypassed": async () => {
      await create(LOCKED, /^\s*Object Lock/);
      await dialog.getByText("cannot be disabled").waitFor();
      await button("Create").click();
      await page.getByRole("switch").waitFor();
      for (const body of ["old", "new"]) await s3("PUT", LOCKED, "record", { body });
      await s3("DELETE", LOCKED, "record");
      await showDeleted();
      await button("Versions of record").click();
      await historyHas(3);
      await portray(page, "history");
      await button("Lock…", version(2)).click();
      await button("Place legal hold").click();
      await button("Remove legal hold").waitFor();
      await dialog.getByLabel("Retention mode").selectOption("GOVERNANCE");
      await button("Save retention").click();
      await dialog.getByText("Governance mode until").waitFor();
      await dialog.getByLabel("Retain until").fill(await localTime(Date.now() + 3_600_000));
      assert.ok(await button("Save retention").isDisabled());
      await dialog.getByLabel("Bypass governance retention").check();
      await button("Save retention").click();
      await dialog.getByText("Saved").waitFor();
      await button("Back").click();
      await button("Close", dialog.locator("footer")).click();

      // The delete marker stays, or else the locked version would become current.
      await page.getByRole("checkbox", { name: "record" }).check();
      await button("Delete 1 item").click();
      await dialog.getByText("1 version under a legal hold").waitFor();
      await dialog.getByLabel("Bypass governance retention").check();
      await button("Delete permanently").click();
      await dialog.getByRole("alert").getByText("1 version could not be deleted").waitFor();
      await button("Cancel", dialog).click();
      await button("Versions of record").click();
      await historyHas(2);
      await version(0).getByText("delete marker").waitFor();

      await button("Lock…", version(1)).click();
      await button("Remove legal hold").click();
      await button("Place legal hold").waitFor();
      await button("Back").click();
      await button("Delete…", version(1)).click();
      await button("Delete permanently").click();
      await dialog.getByRole("alert").getByText(/lock/i).waitFor();
      await dialog.getByLabel("Bypass governance retention").check();
      await button("Delete permanently").click();
      await historyHas(1);
      await button("Undelete", dialog).click();
      await dialog.getByText("The newest version is copied").waitFor();
      await button("Undelete", dialog).click();
      await dialog.getByText("none of its versions is left").waitFor();
    },

    "compliance retention needs a confirmation": async () => {
      await s3("PUT", LOCKED, "record", { body: "final" });
      await go(LOCKED);
      await button("Versions of record").click();
      await button("Lock…", version(0)).click();
      await dialog.getByLabel("Retention mode").selectOption("COMPLIANCE");
      await dialog.getByLabel("Retain until").fill(await localTime(Date.now() + 600_000));
      assert.equal(await dialog.locator("form").evaluate((form) => form.checkValidity()), false);
      await portray(page, "retention");
      await dialog.getByLabel("I understand").check();
      await button("Save retention").click();
      await dialog.getByText("Compliance retention can only be extended.").waitFor();
      await go("");
    },
  };
}
