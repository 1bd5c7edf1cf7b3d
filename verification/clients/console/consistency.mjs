// Read modes and content-addressed buckets.

import assert from "node:assert/strict";
import { createHash } from "node:crypto";

import { tools } from "./tools.mjs";

/** The checks, which run in order. @param {import("playwright-core").Page} page @param {string} address @param {string} run */
export function consistencyChecks(page, address, run) {
  const { admin, dialog, button, card, go, s3, unfold } = tools(page, address);
  const details = (/** @type {string} */ bucket) => admin("GET", `/v1/buckets/${bucket}`);

  return {
    "set the read mode, and reset it": async () => {
      const bucket = `modes-${run}`;
      const form = card("Read mode");
      const save = async () => {
        await button("Save", form).click();
        await form.getByText("✓ Saved").waitFor();
        return (await details(bucket)).consistency;
      };
      await s3("PUT", bucket);
      const initial = (await details(bucket)).consistency;
      await go(`/buckets/${bucket}/settings`);
      await unfold("Read mode");
      await form.getByLabel("Mode of GET and HEAD").selectOption("bounded");
      await form.getByLabel("Staleness bound in seconds").fill("300");
      await form.getByLabel("Offline period").fill("36");
      await form.getByLabel("Unit of the period").selectOption("hours");
      await form.getByLabel("Also serve signed requests").check();
      await form.getByText("A revoked access key").waitFor();
      const bounded = { ...initial, mode: "bounded", max_stale_s: 300, offline_s: 129_600, offline_signed: true };
      assert.deepEqual(await save(), bounded);

      await go(`/buckets/${bucket}/settings`);
      assert.equal(await form.getByLabel("Offline period").inputValue(), "36");
      assert.deepEqual(await save(), bounded);
      await form.getByLabel("Mode of GET and HEAD").selectOption("linearizable");
      assert.deepEqual(await save(), initial);
      await s3("DELETE", bucket);
    },

    "create a content-addressed bucket, and upload a file under its hash": async () => {
      const bucket = `blobs-${run}`;
      await go("/buckets");
      await button("New bucket").click();
      await dialog.getByLabel("Name").fill(bucket);
      await dialog.getByLabel("Content-addressed").check();
      assert.ok(await dialog.getByLabel("Versioning").isDisabled());
      await button("Create", dialog).click();
      await page.getByText("This folder is empty.").waitFor();
      assert.deepEqual((await details(bucket)).content_addressing, { allow_delete: false });

      const buffer = Buffer.from("addressed by its content");
      const hash = createHash("sha256").update(buffer).digest("hex");
      const files = ["first.txt", "same.txt"].map((name) => ({ name, mimeType: "text/plain", buffer }));
      await page.locator('input[type="file"][aria-label="Upload files"]').setInputFiles(files);
      await page.getByText("2 files uploaded", { exact: true }).waitFor();
      await button(hash).waitFor();
      assert.equal((await s3("GET", bucket, hash)).text, buffer.toString());

      await page.getByRole("link", { name: "Settings" }).click();
      await card("Content addressing").getByText("Objects cannot be deleted.").waitFor();
      for (const absent of ["Versioning", "Empty bucket"]) assert.equal(await card(absent).count(), 0, absent);
    },
  };
}
