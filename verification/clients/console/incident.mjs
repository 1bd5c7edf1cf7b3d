// What an operator does in a bucket of another key, and details of renaming, counting and the error graph.

import assert from "node:assert/strict";

import { portray, signedIn } from "./browser.mjs";
import { tools } from "./tools.mjs";

/** The checks, which run in order.
 * @param {import("playwright-core").Browser} browser @param {import("playwright-core").Page} page Signed in as an operator.
 * @param {string} address @param {string} run
 */
export function incidentChecks(browser, page, address, run) {
  const [FOREIGN, OWN] = [`foreign-${run}`, `own-${run}`];
  const { admin, dialog, closed, button, card, go, row, s3, unfold } = tools(page, address);
  const anonymousStatus = async (key) => (await fetch(`${process.env.AWS_ENDPOINT_URL}/${OWN}/${key}`)).status;
  /** The tab of the key that owns FOREIGN, with its tools. */
  let owner;

  return {
    "an operator sees every setting of another key's bucket": async () => {
      const { id, secret } = await admin("POST", "/v1/keys", { name: "tenant", creates_buckets: true });
      const tab = await signedIn(browser, address, { key: id, secret });
      owner = { ...tab, ...tools(tab.page, address), id };
      const set = (name, body, headers = {}) => owner.s3("PUT", FOREIGN, "", { query: { [name]: "" }, body, headers });
      const rule = (id) =>
        `<Rule><ID>${id}</ID><Filter/><Status>Enabled</Status><Expiration><Days>9</Days></Expiration></Rule>`;
      await owner.s3("PUT", FOREIGN);
      await owner.s3("PUT", FOREIGN, "file", { body: "first" });
      await set("lifecycle", `<LifecycleConfiguration>${rule("ransom")}${rule("kept")}</LifecycleConfiguration>`, {
        "x-amz-transition-default-minimum-object-size": "varies_by_storage_class",
      });
      await set("tagging", "<Tagging><TagSet><Tag><Key>team</Key><Value>red</Value></Tag></TagSet></Tagging>");
      const method =
        "<ApplyServerSideEncryptionByDefault><SSEAlgorithm>AES256</SSEAlgorithm></ApplyServerSideEncryptionByDefault>";
      await set(
        "encryption",
        `<ServerSideEncryptionConfiguration><Rule>${method}</Rule></ServerSideEncryptionConfiguration>`,
      );
      await owner.s3("DELETE", FOREIGN, "", { query: { publicAccessBlock: "" } });
      await set("acl", "", { "x-amz-acl": "authenticated-read" });

      await go(`/buckets/${FOREIGN}/settings`);
      await card("Lifecycle rules").getByText("ransom").waitFor();
      await card("Tags").getByText("red").waitFor();
      await card("Encryption").getByText("AES256").waitFor();
      await card("ACL and ownership").getByText("AuthenticatedUsers: READ").waitFor();
      const groups = await page.getByRole("heading", { level: 2 }).allTextContents();
      assert.deepEqual(groups, ["General", "Data protection", "Access", "Deletion"]);
      assert.equal(await page.locator("[role=group] section.card").count(), 17);
      await portray(page, "foreign-settings");
    },

    "an operator changes the settings that a file can declare": async () => {
      const setting = (name) => owner.s3("GET", FOREIGN, "", { query: { [name]: "" } });
      const rule = (text) => card("Lifecycle rules").getByRole("listitem").filter({ hasText: text });
      await button("Delete…", rule("ransom")).click();
      await button("Delete rule").click();
      await closed();
      await button("Edit…", rule("kept")).click();
      await dialog.getByLabel("Days until objects").fill("90");
      await button("Save", dialog).click();
      await dialog.getByText("0 of 1 object").waitFor();
      await button("Save and apply rule").click();
      await closed();
      const { text, headers } = await setting("lifecycle");
      assert.deepEqual(text.match(/(?<=<(ID|Days)>)[^<]*/g).sort(), ["90", "kept"]);
      assert.equal(headers["x-amz-transition-default-minimum-object-size"], "varies_by_storage_class");

      await unfold("CORS rules", "Website hosting", "Bucket policy", "Object Lock");
      await button("Add rule…", card("CORS rules")).click();
      await dialog.getByLabel("Allowed origins").fill("https://example.org");
      await button("Save", dialog).click();
      await closed();
      await button("Enable website").click();
      await button("Disable", card("Website hosting")).waitFor();
      await button("Add from a template…").click();
      await dialog.getByRole("combobox").selectOption("Read access for one key");
      await dialog.getByLabel("Access key").fill(owner.id);
      await button("Add to policy").click();
      await button("Save", card("Bucket policy")).click();
      await card("Bucket policy").getByText("✓ Saved").waitFor();
      await button("Enable Object Lock…").click();
      await button("Enable permanently").click();
      await closed();
      const expected = {
        cors: "example.org",
        website: "index.html",
        policy: owner.id,
        versioning: "Enabled",
        "object-lock": "Enabled",
      };
      for (const [name, part] of Object.entries(expected)) assert.ok((await setting(name)).text.includes(part), name);
    },

    "counts separate objects from versions, and an operator deletes all K2V items": async () => {
      for (const body of ["second", "third"]) await owner.s3("PUT", FOREIGN, "file", { body });
      const items = JSON.stringify(["a", "b", "c"].map((pk) => ({ pk, sk: "only", v: "YQ==" })));
      await owner.invoke("./k2v.js", "call", "POST", FOREIGN, {}, items);
      await go("/buckets");
      await row(FOREIGN).getByText("and 2 noncurrent versions, 3 K2V items").waitFor();
      await go(`/buckets/${FOREIGN}/settings`);
      await unfold("Delete K2V items");
      await button("Delete items…").click();
      await dialog.getByLabel("name of the bucket").fill(OWN);
      await button("Delete items", dialog).click();
      await dialog.getByRole("alert").getByText("to confirm").waitFor();
      await dialog.getByLabel("name of the bucket").fill(FOREIGN);
      await button("Delete items", dialog).click();
      await closed();
      await card("Usage and quota").getByText("1 object, 2 noncurrent versions", { exact: true }).waitFor();
    },

    "an owner disables a key of its bucket, and an operator disables the owner": async () => {
      await owner.admin("POST", `/v1/buckets/${FOREIGN}/keys`, {
        name: "helper",
        writes: false,
      });
      await owner.go(`/buckets/${FOREIGN}/sharing`);
      await owner.button("Disable…", row("helper", owner.page)).click();
      await owner.button("Disable", owner.dialog).click();
      await row("helper", owner.page).getByText("disabled", { exact: true }).waitFor();
      await owner.button("Enable", row("helper", owner.page)).click();
      await owner.button("Disable…", row("helper", owner.page)).waitFor();

      const presigned = await owner.invoke("./s3.js", "link", process.env.AWS_ENDPOINT_URL, FOREIGN, "file", 600);
      await go("/keys");
      await button("Disable…", row("tenant")).click();
      await button("Disable", dialog).click();
      await closed();
      await row("helper").getByText("disabled", { exact: true }).waitFor();
      assert.equal((await fetch(presigned)).status, 403);
      await button("Enable", row("tenant")).click();
      await button("Disable…", row("helper")).waitFor();
      assert.equal((await fetch(presigned)).status, 200);
      assert.deepEqual(owner.errors, []);
      await owner.page.context().close();
    },

    "renaming keeps the ACL, but not the public access that only the bucket grants": async () => {
      const rename = async (from, to) => {
        await button(from).click();
        await button("Rename…", dialog).click();
        await dialog.getByLabel("Name", { exact: true }).fill(to);
        await button("Rename", dialog).click();
        await closed();
        await button(to).waitFor();
      };
      const setPublic = (change) => admin("POST", `/v1/buckets/${OWN}/rights`, { key: "*", change });
      await s3("PUT", OWN);
      await admin("DELETE", `/v1/buckets/${OWN}/public-access-block`);
      await s3("PUT", OWN, "plain");
      const grants = {
        "x-amz-grant-read": 'uri="http://acs.amazonaws.com/groups/global/AllUsers"',
        "x-amz-grant-read-acp": `id="${owner.id}"`,
      };
      await s3("PUT", OWN, "shared", { headers: grants });
      const acl = async (key) => (await s3("GET", OWN, key, { query: { acl: "" } })).text;
      const before = await acl("shared");
      await setPublic("allow-read");
      await go(`/buckets/${OWN}`);
      await rename("plain", "plain-renamed");
      await rename("shared", "shared-renamed");
      // The permission is revoked, and the error names the object that is still public.
      await assert.rejects(setPublic("deny-all"), /shared-renamed/);
      assert.equal(await acl("shared-renamed"), before);
      assert.deepEqual([await anonymousStatus("shared-renamed"), await anonymousStatus("plain-renamed")], [200, 403]);
    },

    "browsing does not raise the error graph": async () => {
      await s3("PUT", OWN, "", {
        query: { versioning: "" },
        body: "<VersioningConfiguration><Status>Enabled</Status></VersioningConfiguration>",
      });
      const { end_ms: sinceMs, interval_ms: intervalMs } = await admin("GET", "/v1/traffic");
      const errorCount = async () => {
        const { start_ms: startMs, intervals } = await admin("GET", "/v1/traffic");
        const recent = intervals.slice(Math.floor((sinceMs - startMs) / intervalMs));
        return recent.reduce((sum, totals) => sum + totals.client_errors + totals.server_errors, 0);
      };
      const before = await errorCount();
      await go(`/buckets/${OWN}`);
      // The details of an object check anonymously whether it is public.
      await Promise.all([
        page.waitForResponse((response) => response.status() === 403),
        button("plain-renamed").click(),
      ]);
      await page.keyboard.press("Escape");
      const pages = [
        [`${OWN}/items`, "This bucket has no K2V items."],
        [`${OWN}/settings`, "Usage and quota"],
        [`${FOREIGN}/objects`, "no permissions"],
        [`${FOREIGN}/items`, "no permissions"],
        [`${FOREIGN}/settings`, "Lifecycle rules"],
      ];
      for (const [place, text] of pages) {
        await go(`/buckets/${place}`);
        await page.getByText(text).first().waitFor();
      }
      assert.equal(await errorCount(), before);
      await assert.rejects(s3("GET", OWN, "missing"));
      assert.equal(await errorCount(), before + 1);
    },
  };
}
