// The pages for policies, groups, roles and providers, and single sign-on with what they have configured.

import assert from "node:assert/strict";
import { randomBytes } from "node:crypto";
import { readFileSync, writeFileSync } from "node:fs";

import { newTab, portray, signedIn } from "./browser.mjs";
import { CLIENT, startProvider } from "./provider.mjs";
import { tools } from "./tools.mjs";

const POLICY = "home <i>";

/** The checks, which run in order.
 * @param {import("playwright-core").Browser} browser @param {import("playwright-core").Page} page Signed in as an operator.
 * @param {string} address @param {string} run
 */
export function identityChecks(browser, page, address, run) {
  const BUCKET = `home-${run}`;
  const { admin, dialog, closed, button, go, row, s3 } = tools(page, address);
  const field = (label) => dialog.getByLabel(label, { exact: true });
  const tab = (name) => page.getByRole("navigation", { name: "Identity" }).getByRole("link", { name }).click();
  const submit = async (name = "Save") => {
    await button(name, dialog).click();
    await closed();
  };
  /** The provider, an access key with a policy, and the tab of the provider's users with its tools. */
  let provider, key, user;

  const logIn = async (name, window = user.page) => {
    await window.getByLabel("User").fill(name);
    await button("Continue", window).click();
  };
  const upload = (files) => user.page.locator('input[aria-label="Upload files"]').setInputFiles(files);
  const advanceClock = (minutes) =>
    user.page.evaluate((minutes) => {
      const before = Date.now;
      Date.now = () => before() + minutes * 60_000;
    }, minutes);
  /** Holds back the user's uploads that match, until the returned function is called. Resolves once `count` have arrived. */
  const hold = async (pattern, count, start) => {
    let [missing, arrive, release] = [count];
    const arrival = new Promise((resolve) => {
      arrive = resolve;
    });
    const permission = new Promise((resolve) => {
      release = resolve;
    });
    await user.page.route(pattern, async (route) => {
      if (route.request().method() !== "PUT") return route.continue();
      if (--missing === 0) arrive();
      await permission;
      await route.continue();
    });
    await start();
    await arrival;
    return release;
  };
  const expiry = () => user.page.getByRole("dialog", { name: "Your session is no longer valid" });

  return {
    "create a policy and a group, and see the parser's errors": async () => {
      await s3("PUT", BUCKET);
      await s3("PUT", BUCKET, "shared/plan.txt", { body: "plan" });
      await go("/identity");
      await button("New policy").click();
      await field("Name").fill(POLICY);
      await dialog.getByLabel("Start from an example").selectOption("A folder for each key or user");
      const editor = dialog.locator("textarea");
      await dialog.getByRole("combobox", { name: "Bucket" }).selectOption(BUCKET);
      const home = await editor.inputValue();
      await editor.fill(home.replace("StringLike", "String<b>Like"));
      await button("Save", dialog).click();
      await dialog
        .getByRole("alert")
        .getByText(/Statement 1.*String<b>Like/)
        .waitFor();
      await portray(page, "policy");
      await editor.fill(home.replace("s3:PutObject", "s3:Put<b>Object"));
      await submit();
      await row(POLICY)
        .getByText(/s3:Put<b>Object.*no effect/)
        .waitFor();
      await button(`Edit ${POLICY}`).click();
      await editor.fill(home);
      await submit();

      await button("New policy").click();
      await field("Name").fill(POLICY);
      await editor.fill(home.replaceAll(`\${aws:username}`, "shared"));
      await button("Save", dialog).click();
      await dialog.getByText("This name is already in use.").waitFor();
      await field("Name").fill("shared");
      await submit();

      await tab("Groups");
      await button("New group").click();
      await field("Name").fill("editors");
      await field("shared").check();
      await submit();
      await row("editors").getByText("shared").waitFor();
    },

    "add a key to a group, and check its access": async () => {
      key = await admin("POST", "/v1/keys", { name: "editor", creates_buckets: false });
      await go("/keys");
      await button("Policies…", row(key.id)).click();
      await field("editors").check();
      await submit();
      await row(key.id).getByText("Groups: editors").waitFor();
      const rule = /write.* under shared\/: .* of the group "editors"/;
      await row(key.id).getByText(rule).waitFor();
      await go(`/buckets/${BUCKET}/sharing`);
      await page.locator("section").filter({ hasText: "Effective access" }).getByText(rule).waitFor();

      await go(`/identity/check?key=${key.id}`);
      await page.getByLabel("Action").fill("s3:PutObject");
      for (const [path, decision] of [
        ["private/file", /Denied/],
        ["shared/file", /Allowed.*"shared"/],
      ]) {
        await page.getByLabel("Resource").fill(`${BUCKET}/${path}`);
        await button("Check").click();
        await page.getByRole("status").filter({ hasText: decision }).waitFor();
      }

      await tab("Policies");
      await button("Delete shared").click();
      await button("Delete", dialog).click();
      await dialog.getByRole("alert").getByText("editors").waitFor();
      await button("Cancel", dialog).click();
    },

    "add a provider and its role": async () => {
      provider = await startProvider(address);
      await tab("Providers");
      await button("New provider").click();
      const values = {
        Name: "example",
        "Issuer URL": provider.issuer,
        "Default role": "people",
        "Client ID": CLIENT.id,
        "Client secret": CLIENT.secret,
      };
      for (const [label, value] of Object.entries(values)) await field(label).fill(value);
      await submit();
      // An edit keeps the secret, which the form does not have.
      await button("Edit example").click();
      await dialog.getByLabel("Group mapping").fill("staff=editors");
      await dialog.getByLabel("Role mapping").fill("cn=it=admins");
      await portray(page, "provider");
      await submit();
      assert.deepEqual((await admin("GET", "/v1/providers/example")).settings.roles, [["cn=it", "admins"]]);

      await tab("Roles");
      await button("New role").click();
      await field("Name").fill("people");
      await dialog.getByLabel("Start from an example").selectOption("Every user of example");
      await field(POLICY).check();
      await dialog.getByLabel("Operator:").check();
      await button("Save", dialog).click();
      await dialog.getByRole("alert").getByText("become an operator").waitFor();
      await dialog.getByLabel("Operator:").uncheck();
      await submit();

      await tab("Providers");
      await button("Test example").click();
      await dialog.getByLabel("Token").fill("not.a.token");
      await button("Test", dialog).click();
      await dialog.getByRole("status").getByText("✕").waitFor();
      await page.keyboard.press("Escape");
      await closed();
    },

    "sign-in reports a cancellation, and ignores a response with another state or issuer": async () => {
      user = await newTab(browser, address);
      Object.assign(user, tools(user.page, address));
      await user.page.goto(address);
      await user.button("Sign in with example").click();
      await user.button("Cancel").click();
      await user.page.getByRole("alert").getByText("<b>cancelled</b>").waitFor();
      await portray(user.page, "single-sign-on");

      const redemptions = [];
      user.page.on("request", (request) => request.url().endsWith("/v1/sign-in") && redemptions.push(request.method()));
      for (const [changes, message] of [
        [{ state: "other" }, "does not belong to a sign-in from this tab"],
        [{ iss: "http://localhost" }, "does not name the issuer"],
      ]) {
        const [request] = await Promise.all([
          user.page.waitForRequest(/state=/),
          user.button("Sign in with example").click(),
        ]);
        await user.button("Cancel").waitFor();
        const state = new URL(request.url()).searchParams.get("state");
        await user.page.goto(
          `${address}?${new URLSearchParams({ code: "code", state, iss: provider.issuer, ...changes })}`,
        );
        await user.page.getByRole("alert").getByText(message).waitFor();
        assert.equal(user.page.url(), address);
      }
      assert.ok(!redemptions.includes("POST"));
    },

    "a user of a provider works in their own folder, and shares a link that ends with the session": async () => {
      await user.page.goto(`${address}#/buckets/${BUCKET}`);
      await user.button("Sign in with example").click();
      await logIn("anna");
      await user.page.getByRole("heading", { name: "Your folders" }).waitFor();
      assert.equal(user.page.url(), `${address}#/buckets/${BUCKET}`);
      await user.page.getByText("Anna <b>").waitFor();
      await user.page.getByRole("link", { name: "shared/" }).click();
      await user.button("plan.txt").waitFor();
      await user.page.getByRole("link", { name: "Buckets" }).first().click();
      await user.page.getByRole("link", { name: "anna/" }).waitFor();
      await user.page.getByRole("link", { name: "anna/" }).click();
      await user.page.getByText("This folder is empty.").waitFor();
      await upload([{ name: "note.txt", mimeType: "text/plain", buffer: Buffer.from("a private note") }]);
      await user.button("note.txt").click();
      await user.dialog.getByText("a private note").waitFor();
      await user.button("Link", user.dialog).click();
      await user.dialog.getByText("stops working when your current session expires").waitFor();
      const link = new URL(await user.dialog.getByLabel("Presigned URL").inputValue());
      assert.ok(Number(link.searchParams.get("X-Amz-Expires")) <= 3600, link.href);
      assert.equal(await (await fetch(link)).text(), "a private note");
      await user.page.keyboard.press("Escape");
      await user.closed();
    },

    "a user copies temporary credentials for a client": async () => {
      await user.button("Credentials").click();
      const { key, secret, token } = await user.invoke("./session.js", "who");
      for (const [label, value] of Object.entries({
        "Access key": key,
        "Secret key": secret,
        "Session token": token,
      })) {
        assert.equal(await user.dialog.getByLabel(label).inputValue(), value);
      }
      await portray(user.page, "credentials");
      await user.button("Done", user.dialog).click();
      await user.closed();
    },

    "uploads continue after their session has expired or was revoked": async () => {
      const files = [..."abcdef"].map((name) => ({ name: `queued-${name}`, mimeType: "", buffer: Buffer.from(name) }));
      let release = await hold(/\/queued-/, 4, () => upload(files));
      await advanceClock(57);
      await user.page.getByText("Your session expires in").waitFor();
      await advanceClock(4);
      release();
      await user.page.getByText("4 of 6 files uploaded").waitFor();
      await expiry().waitFor();
      await portray(user.page, "expired");
      // The provider still knows the user, so its window closes without a question.
      await user.button("Sign in again").click();
      await user.page.getByText("6 files uploaded", { exact: true }).waitFor();

      const buffer = randomBytes(33 << 20);
      writeFileSync("large.bin", buffer);
      release = await hold(/partNumber=3/, 1, () => upload("large.bin"));
      await tab("Roles");
      await button("Revoke people").click();
      await submit("Revoke sessions");
      release();
      await expiry().waitFor();
      for (const name of ["otto", "anna"]) {
        await user.page.context().clearCookies();
        const [window] = await Promise.all([
          user.page.context().waitForEvent("page"),
          user.button("Sign in again").click(),
        ]);
        await Promise.all([window.waitForEvent("close"), logIn(name, window)]);
        if (name === "otto") await expiry().getByText("this tab belongs to Anna <b>").waitFor();
      }
      const [download] = await Promise.all([
        user.page.waitForEvent("download"),
        user.button("Download large.bin").click(),
      ]);
      assert.ok(readFileSync(await download.path()).equals(buffer));
    },

    "after a sign-out, the next user must log in, and gets only their own folder": async () => {
      await user.button("Sign out").click();
      await user.button("Sign in with example").waitFor();
      assert.equal(await user.page.evaluate(() => sessionStorage.length), 0);
      await user.button("Sign in with example").click();
      await logIn("otto");
      await user.page.getByRole("link", { name: BUCKET }).click();
      await user.page.getByRole("navigation", { name: "Folders" }).getByText("otto").waitFor();
      await user.page.getByText("This folder is empty.").waitFor();
      await assert.rejects(user.s3("GET", BUCKET, "example:anna/note.txt"), /Access Denied/i);
    },

    "keys and sessions work while the provider is down, and deleting the provider ends its sessions": async () => {
      provider.stop();
      await user.s3("PUT", BUCKET, "example:otto/file");
      const editor = await signedIn(browser, address, { key: key.id, secret: key.secret });
      await editor.page.getByRole("link", { name: BUCKET }).click();
      await button("plan.txt", editor.page).waitFor();

      await tab("Providers");
      await button("Delete example").click();
      await submit("Delete");
      await user.page.reload();
      await expiry().waitFor();
      assert.deepEqual([...user.errors, ...editor.errors], []);
      await Promise.all([user, editor].map(({ page }) => page.context().close()));
    },
  };
}
