// Locators and requests that several groups of checks use.

import assert from "node:assert/strict";
import { readFileSync } from "node:fs";

/** @typedef {import("playwright-core").Page} Page */

/** @param {Page} page A signed-in tab. @param {string} address The URL of the console. */
export function tools(page, address) {
  const dialog = page.getByRole("dialog");
  /** Calls a function of one of the console's own modules. @param {string} module @param {string} name */
  const invoke = (module, name, ...parameters) =>
    page.evaluate(
      async ([module, name, parameters]) => (await import(module))[name](...parameters),
      [module, name, parameters],
    );
  return {
    dialog,
    invoke,
    admin: (...request) => invoke("./session.js", "admin", ...request),
    row: (name, tab = page) => tab.getByRole("row").filter({ hasText: name }),
    closed: () => dialog.first().waitFor({ state: "detached" }),

    /** @param {string} name @param {Page | import("playwright-core").Locator} [within] */
    button: (name, within = page) => within.getByRole("button", { name, exact: true }),

    /** @param {string} name */
    card: (name) => page.locator("section").filter({ has: page.getByRole("heading", { name }) }),

    /** Opens cards of the settings that must be folded. @param {string[]} titles */
    async unfold(...titles) {
      for (const name of titles) await page.locator("details:not([open])").getByRole("heading", { name }).click();
    },

    /** Creates a key in the Sharing tab, and leaves the dialog with its secret open. @param {string} name */
    async shareWithApplication(name) {
      await page.getByRole("button", { name: "Share with someone" }).click();
      await dialog.getByRole("radio", { name: "an application" }).check();
      await dialog.getByLabel("Name of the application").fill(name);
      await dialog.getByRole("button", { name: "Share", exact: true }).click();
      return {
        key: await dialog.getByLabel("Access key").inputValue(),
        secret: await dialog.getByLabel("Secret key").inputValue(),
      };
    },

    /** Opens a page with fresh state, which is faster than reloading all scripts. @param {string} place */
    async go(place) {
      await page.goto(`${address}#/buckets`);
      await page.getByRole("heading", { name: "Buckets", exact: true }).waitFor();
      await page.goto(`${address}#${place}`);
    },

    /** Sends an S3 request with the console's own client.
     * @param {string} method @param {string} bucket @param {string} [key] @param {object} [options]
     * @returns {Promise<{ text: string, headers: Record<string, string> }>}
     */
    s3: (method, bucket, key = "", options = {}) =>
      page.evaluate(
        async ([method, bucket, key, options]) => {
          const { call, pathOf } = await import("./s3.js");
          const { text, headers } = await call(method, key ? pathOf(bucket, key) : `/${bucket}`, options);
          return { text, headers: Object.fromEntries(headers) };
        },
        [method, bucket, key, options],
      ),

    /** Reloads the console with changed scripts, until the next reload. A reload is slow, so checks should share one.
     * @param {Record<string, (source: string) => string>} changes By the name of the script.
     */
    async reloadWith(changes) {
      const { FILES } = process.env;
      for (const [name, change] of Object.entries(changes)) {
        const source = FILES ? readFileSync(`${FILES}/${name}`, "utf8") : await (await fetch(address + name)).text();
        const body = change(source);
        assert.notEqual(body, source, name);
        await page.route(address + name, (route) => route.fulfill({ body, contentType: "text/javascript" }), {
          times: 1,
        });
      }
      await page.reload();
    },
  };
}
