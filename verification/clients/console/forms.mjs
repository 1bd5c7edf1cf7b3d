// Forms change only what the user has changed, and ask before a change that locks the user out or loses a secret.

import assert from "node:assert/strict";

import { signedIn } from "./browser.mjs";
import { tools } from "./tools.mjs";

const TAG = "<Tag><Key>a</Key><Value>b</Value></Tag>";
/** Bucket settings with every optional element that the server accepts. */
const documentsFor = (bucket) => ({
  encryption: `<ServerSideEncryptionConfiguration><Rule>
    <ApplyServerSideEncryptionByDefault><SSEAlgorithm>aws:kms</SSEAlgorithm></ApplyServerSideEncryptionByDefault>
    <BucketKeyEnabled>true</BucketKeyEnabled>
    <BlockedEncryptionTypes><EncryptionType>SSE-C</EncryptionType></BlockedEncryptionTypes>
  </Rule></ServerSideEncryptionConfiguration>`,
  cors: `<CORSConfiguration><CORSRule>
    <ID>app</ID><AllowedOrigin>example.org</AllowedOrigin><AllowedOrigin>https://App.example.org:443</AllowedOrigin>
    <AllowedMethod>PUT</AllowedMethod><AllowedMethod>GET</AllowedMethod><AllowedHeader>X-Custom-*</AllowedHeader>
    <ExposeHeader>ETag</ExposeHeader><MaxAgeSeconds>0</MaxAgeSeconds>
  </CORSRule></CORSConfiguration>`,
  lifecycle: `<LifecycleConfiguration><Rule>
    <ID> filtered </ID><Status>Enabled</Status>
    <Filter><And><Prefix>a&#10;b</Prefix>${TAG}<ObjectSizeGreaterThan>1</ObjectSizeGreaterThan><ObjectSizeLessThan>9</ObjectSizeLessThan></And></Filter>
    <Expiration><Date>2099-01-01T00:00:00Z</Date></Expiration>
    <Transition><Date>2098-01-01T00:00:00Z</Date><StorageClass>GLACIER</StorageClass></Transition>
    <NoncurrentVersionTransition><NoncurrentDays>40</NoncurrentDays><StorageClass>GLACIER</StorageClass></NoncurrentVersionTransition>
    <NoncurrentVersionExpiration><NoncurrentDays>90</NoncurrentDays><NewerNoncurrentVersions>2</NewerNoncurrentVersions></NoncurrentVersionExpiration>
  </Rule><Rule>
    <ID>markers</ID><Status>Disabled</Status><Filter/>
    <Expiration><ExpiredObjectDeleteMarker>true</ExpiredObjectDeleteMarker></Expiration>
    <AbortIncompleteMultipartUpload><DaysAfterInitiation>3</DaysAfterInitiation></AbortIncompleteMultipartUpload>
  </Rule></LifecycleConfiguration>`,
  website: `<WebsiteConfiguration>
    <IndexDocument><Suffix>i.html</Suffix></IndexDocument><ErrorDocument><Key>not found.html</Key></ErrorDocument>
    <RoutingRules><RoutingRule>
      <Condition><KeyPrefixEquals>a/</KeyPrefixEquals><HttpErrorCodeReturnedEquals>404</HttpErrorCodeReturnedEquals></Condition>
      <Redirect><HostName>example.org</HostName><Protocol>https</Protocol><HttpRedirectCode>302</HttpRedirectCode><ReplaceKeyPrefixWith>b/</ReplaceKeyPrefixWith></Redirect>
    </RoutingRule></RoutingRules>
  </WebsiteConfiguration>`,
  "object-lock": `<ObjectLockConfiguration><ObjectLockEnabled>Enabled</ObjectLockEnabled>
    <Rule><DefaultRetention><Mode>GOVERNANCE</Mode><Years>1</Years></DefaultRetention></Rule>
  </ObjectLockConfiguration>`,
  policy: `{"Version":"2012-10-17","Id":"kept","Statement":{"Sid":"few","Effect":"Deny","Principal":"*","Action":"s3:ListBucket",
    "Resource":"arn:aws:s3:::${bucket}","Condition":{"NumericGreaterThan":{"s3:max-keys":5000}}}}`,
});

/** The checks, which run in order.
 * @param {import("playwright-core").Browser} browser @param {import("playwright-core").Page} page Signed in as an operator.
 * @param {string} address @param {string} run
 */
export function formChecks(browser, page, address, run) {
  const NAME = `forms-${run}`;
  const DETAILS = `/v1/buckets/${NAME}`;
  const DOCUMENTS = documentsFor(NAME);
  const { admin, dialog, closed, button, card, go, row, s3 } = tools(page, address);
  const setting = async (name) => (await s3("GET", NAME, "", { query: { [name]: "" } })).text;
  const policyOf = (Effect) => JSON.stringify({ Statement: [{ Effect, Action: "s3:GetObject", Resource: "*" }] });
  const saveCard = async (title) => {
    await button("Save", card(title)).click();
    await card(title).getByText("✓ Saved").waitFor();
  };
  const saveDialog = (label = "Save") => button(label, dialog).click().then(closed);
  const fails = async (within, message, label = "Save") => {
    await button(label, within).click();
    await within.getByRole("alert").getByText(message).waitFor();
  };
  const cancel = () => button("Cancel", dialog).click().then(closed);
  let key;

  return {
    "saving every form untouched changes nothing": async () => {
      await s3("PUT", NAME, "", { headers: { "x-amz-bucket-object-lock-enabled": "true" } });
      for (const [name, body] of Object.entries(DOCUMENTS)) await s3("PUT", NAME, "", { query: { [name]: "" }, body });
      await s3("PUT", NAME, "record", { body: "record" });
      await admin("POST", `${DETAILS}/quota`, { bytes: 123_456_789, objects: 0 });
      const bounds = { max_stale_s: 7, offline_s: 3601, offline_signed: true };
      await admin("POST", `${DETAILS}/consistency`, { mode: "bounded", ...bounds });
      key = await admin("POST", "/v1/keys", { name: NAME, creates_buckets: false });
      await admin("POST", `/v1/policies/${NAME}`, { document: policyOf("Allow") });
      await admin("POST", `/v1/groups/${NAME}`, { policies: [NAME] });
      await admin("POST", `/v1/keys/${key.id}/policies`, { attach: [NAME], inline: { own: policyOf("Allow") } });
      await admin("POST", `/v1/keys/${key.id}/end`, { after_s: 86_400 });
      await admin("POST", `/v1/keys/${key.id}/rate`, { requests: 100, bytes: 1_234_567 });
      const trust = { Statement: [{ Effect: "Allow", Principal: { AWS: key.id }, Action: "sts:AssumeRole" }] };
      const role = { name: `role-${run}`, trust_policy: JSON.stringify(trust), max_duration_s: 1000, groups: [NAME] };
      await admin("POST", "/v1/roles", role);
      const jwk = { kty: "OKP", crv: "Ed25519", kid: "1", x: "11qYAYKxCrfVS_7TyWQHOg7hcvPapiMlrwIaaPcHURo" };
      const settings = {
        issuer: "https://forms.invalid",
        audiences: ["a b"],
        keys: { keys: [jwk] },
        claims: ["email"],
      };
      await admin("POST", "/v1/providers", { name: NAME, settings: { ...settings, default_role: role.name } });
      // The form shows neither the milliseconds of this date nor the seconds of the healing period.
      const retention = "<Mode>GOVERNANCE</Mode><RetainUntilDate>2099-01-01T00:00:00.123Z</RetainUntilDate>";
      const ofRetention = { query: { retention: "" } };
      await s3("PUT", NAME, "record", { ...ofRetention, body: `<Retention>${retention}</Retention>` });
      const healingPeriod = async () => (await admin("GET", "/v1/status")).healing.after_s;
      const originalPeriod = await healingPeriod();
      await admin("POST", "/v1/layout/healing", { after_s: 100_001 });
      const paths = [DETAILS, "/v1/keys", "/v1/policies", "/v1/groups", "/v1/roles", "/v1/providers"];
      const state = () =>
        Promise.all([
          ...Object.keys(DOCUMENTS).map(setting),
          ...paths.map((path) => admin("GET", path)),
          admin("GET", "/v1/layout").then(({ staged }) => staged),
          admin("GET", "/v1/bandwidth").then(({ limits }) => limits),
          s3("GET", NAME, "record", ofRetention).then(({ text }) => text),
          healingPeriod(),
        ]);
      const before = await state();

      await go(`/buckets/${NAME}/settings`);
      await card("Encryption").getByText("Customer-provided keys (SSE-C) are rejected.").waitFor();
      const cards = ["Usage and quota", "Read mode", "Object Lock", "Encryption", "Website hosting", "Bucket policy"];
      assert.equal(await button("Save").count(), cards.length);
      for (const title of cards) await saveCard(title);
      const editors = await button("Edit…").all();
      assert.equal(editors.length, 3);
      for (const editor of editors) await editor.click().then(() => saveDialog());
      await go(`/buckets/${NAME}`);
      await button("Versions of record").click();
      await button("Lock…").click();
      assert.ok(await button("Save retention").isDisabled());
      await dialog.locator("form").evaluate((form) => form.requestSubmit());
      await dialog.getByText("✓ Saved").waitFor();
      await button("Back").click();
      await button("Close", dialog.locator("footer")).click().then(closed);
      await go("/keys");
      for (const name of ["Policies…", "Expiry…", "Rate limit…"]) {
        await button(name, row(key.id).first()).click();
        await saveDialog();
      }
      for (const [tab, name] of Object.entries({ policies: NAME, groups: NAME, roles: role.name, providers: NAME })) {
        await page.goto(`${address}#/identity/${tab}`);
        await page.locator(`[aria-current][href$="${tab}"]`).waitFor();
        await button(`Edit ${name}`).click();
        await saveDialog();
      }
      await go("/cluster");
      for (const [opener, label] of [
        [button("Edit…", page.locator("table.nodes")), "Stage"],
        [button("Edit replication…"), "Stage"],
        [button("Erasure code…"), "Stage"],
        [button("Set limit…"), "Save"],
        [button("Set period…"), "Save"],
      ]) {
        await opener.first().click();
        await saveDialog(label);
      }
      assert.deepEqual(await state(), before);
      await admin("POST", "/v1/layout/healing", { after_s: originalPeriod });
    },

    "the editor of a lifecycle rule shows its expiry date": async () => {
      await go(`/buckets/${NAME}/settings`);
      await button("Edit…", card("Lifecycle rules")).first().click();
      await dialog.getByText("This rule deletes objects from 2099-01-01 on.").waitFor();
      await cancel();
    },

    "a form changes only the edited field, and notices another client's change": async () => {
      await go(`/buckets/${NAME}/settings`);
      const encryption = card("Encryption");
      await encryption.getByLabel("Encryption key").fill("missing");
      await fails(encryption, "The key 'missing' does not exist");
      await encryption.getByLabel("Encryption key").fill("default");
      await saveCard("Encryption");
      assert.match(await setting("encryption"), /aws:kms<.*>default<.*<BucketKeyEnabled>true<.*SSE-C/);

      const quota = card("Usage and quota");
      const size = quota.getByLabel("Maximum size");
      await quota.getByLabel("Maximum number").fill("5");
      // Saving another card refreshes the page.
      await card("Website hosting").getByLabel("Index document").fill("j.html");
      await saveCard("Website hosting");
      await saveCard("Usage and quota");
      assert.deepEqual((await admin("GET", DETAILS)).quota, { bytes: 123_456_789, objects: 5 });
      for (const [text, message] of Object.entries({ 100: "with a unit", "99999 PB": "too large" })) {
        await size.fill(text);
        await fails(quota, message);
        assert.equal(await quota.getByText("Saved").count(), 0);
      }
      for (const [text, shown, stored] of [
        ["0", "0 B", 0],
        ["", "", null],
      ]) {
        await size.fill(text);
        await saveCard("Usage and quota");
        assert.deepEqual([await size.inputValue(), (await admin("GET", DETAILS)).quota.bytes], [shown, stored]);
      }
      await size.fill("1 GiB");
      await admin("POST", `${DETAILS}/quota`, { objects: 6 });
      await fails(quota, "Another client has changed this quota");

      const lock = card("Object Lock");
      await saveCard("Object Lock");
      await lock.getByLabel("Retention mode").selectOption("COMPLIANCE");
      await button("Save", lock).click();
      await cancel();
      assert.equal(await lock.getByText("Saved").count(), 0);

      const [cors, lifecycle] = [await setting("cors"), await setting("lifecycle")];
      await button("Edit…", card("CORS rules")).click();
      await dialog.getByLabel("Allowed origins").fill("example.org\nhttps://App.example.org:443\nhttps://b.org");
      await saveDialog();
      assert.equal((await setting("cors")).replace("<AllowedOrigin>https://b.org</AllowedOrigin>", ""), cors);
      await button("Edit…", card("Lifecycle rules")).first().click();
      await dialog.getByLabel("Enabled").uncheck();
      await saveDialog();
      assert.equal(await setting("lifecycle"), lifecycle.replace("Enabled", "Disabled"));
      await button("Edit…", card("Lifecycle rules")).last().click();
      await dialog.getByLabel("Days until objects").fill("5");
      await fails(dialog, "Add a separate rule");
      await cancel();

      await go("/keys");
      await button("Rate limit…", row(key.id).first()).click();
      await dialog.getByLabel("Requests per second").fill("2500");
      await page.waitForResponse("**/v1/status");
      await saveDialog();
      assert.deepEqual((await admin("GET", `/v1/keys/${key.id}`)).rate, { requests: 2500, bytes: 1_234_567 });

      await go("/identity");
      await button("New policy").click();
      await dialog.getByLabel("Name").fill(`dup-${run}`);
      await dialog.locator("textarea").fill(policyOf("Allow"));
      await admin("POST", `/v1/policies/dup-${run}`, { document: policyOf("Deny") });
      await fails(dialog, "already in use");
      await cancel();

      await admin("POST", `${DETAILS}/rights`, { key: key.id, change: "allow-read" });
      await go(`/buckets/${NAME}/sharing`);
      const reader = card("Effective access")
        .getByRole("listitem")
        .filter({ hasText: `${NAME} can list` });
      await reader.waitFor();
      // The next poll would remove the row, so it waits until the permission is chosen.
      const chosen = Promise.withResolvers();
      await page.route(`**${DETAILS}/configuration`, (route) => chosen.promise.then(() => route.fallback()), {
        times: 1,
      });
      await admin("POST", `${DETAILS}/rights`, { key: key.id, change: "deny-all" });
      await row(key.id).getByRole("combobox").selectOption("allow-write");
      chosen.resolve(null);
      await page.getByRole("alert").getByText("Another client has changed this permission").waitFor();
      assert.deepEqual((await admin("GET", DETAILS)).rights, []);
      assert.equal(await row(key.id).count(), 0);
      await reader.waitFor({ state: "detached" });

      await go("/cluster");
      const editNode = () => button("Edit…", page.locator("table.nodes")).first().click();
      await editNode();
      await dialog.getByLabel("Zone").fill("moved");
      await saveDialog("Stage");
      await editNode();
      await dialog.getByLabel("Capacity").fill("20");
      await fails(dialog, "with a unit", "Stage");
      await dialog.getByLabel("Capacity").fill("20 GiB");
      await saveDialog("Stage");
      const { nodes } = (await admin("GET", "/v1/layout")).staged;
      await admin("DELETE", "/v1/layout/staged");
      assert.deepEqual(
        nodes.map(({ zone, role }) => [zone, role.capacity_bytes]),
        [["moved", 20 * 2 ** 30]],
      );
    },

    "an operator is asked before a lockout, and before a new secret is discarded": async () => {
      await go("/keys");
      await button("Delete…", row(`role-${run}`).filter({ has: page.locator(".tag", { hasText: "role" }) })).click();
      await dialog.getByText(`Users of the provider ${NAME}`).waitFor();
      await cancel();
      for (const path of [`providers/${NAME}`, `roles/role-${run}`, `keys/${key.id}`, `groups/${NAME}`]) {
        await admin("DELETE", `/v1/${path}`);
      }

      const { id, secret } = await admin("POST", "/v1/keys", {
        name: "second",
        creates_buckets: false,
        operator: true,
      });
      const { page: tab, errors } = await signedIn(browser, address, { key: id, secret });
      const question = (name) => tab.getByRole("dialog", { name });
      const decline = async (name) => {
        await button("Cancel", question(name)).click();
        await question(name).waitFor({ state: "detached" });
      };
      await tab.getByRole("link", { name: "Access keys" }).click();
      for (const [name, edit] of Object.entries({
        Policies: () => tab.getByLabel(`dup-${run}`).check(),
        Expiry: () => tab.getByRole("combobox").selectOption("in an hour"),
      })) {
        await button(`${name}…`, row(id, tab)).click();
        await edit();
        await button("Save", tab).click();
        await decline("Lock yourself out?");
        await decline(name);
      }
      const { policies = [], ends_ms: endsMs } = await admin("GET", `/v1/keys/${id}`);
      assert.deepEqual([policies, endsMs], [[], undefined]);

      await button("Rotate…", row(id, tab)).click();
      await button("Rotate secret", tab).click();
      await question("Access key for").waitFor();
      const rotated = await tab.getByLabel("Secret key").inputValue();
      for (const leave of [() => tab.keyboard.press("Escape"), () => tab.evaluate(() => history.back())]) {
        await leave();
        await decline("Discard the secret key?");
        assert.equal(await question("Access key for").getByLabel("Secret key").inputValue(), rotated);
      }
      const [copy] = await Promise.all([tab.waitForEvent("popup"), tab.evaluate(() => void open(location.href))]);
      await button("Sign out", copy).waitFor();
      await button("Done", tab).click();
      for (const each of [tab, copy]) await button("Sign in", each).waitFor();

      await admin("POST", `/v1/keys/${id}/disable`);
      await tab.getByLabel("Access key").fill(id);
      await tab.getByLabel("Secret key").fill(rotated);
      await fails(tab, "disabled", "Sign in");
      assert.deepEqual(errors, []);
      await tab.context().close();
      for (const path of [`keys/${id}`, `policies/${NAME}`, `policies/dup-${run}`])
        await admin("DELETE", `/v1/${path}`);
    },

    "a user's access key signs in as that user, and has no settings of its own": async () => {
      const name = `user <b>${run}`;
      const user = await admin("POST", "/v1/keys", { name, operator: true, has_secret: false });
      const { id, secret } = await admin("POST", "/v1/keys", { name: "", user: user.id });
      const { page: tab, errors } = await signedIn(browser, address, { key: id, secret });
      await tab.getByRole("link", { name: "Access keys" }).click();
      await row(id, tab).getByText(`key of ${name}`).waitFor();
      await row(user.id, tab).getByText("no secret").waitFor();
      const actions = (key) => row(key, tab).getByRole("button").allTextContents();
      assert.deepEqual(await actions(id), ["Expiry…", "Rotate…"]);
      assert.deepEqual(await actions(user.id), ["Policies…", "Expiry…", "Rate limit…"]);
      assert.deepEqual(errors, []);
      await tab.context().close();
      await admin("DELETE", `/v1/keys/${user.id}`);
    },
  };
}
