// The destinations of notifications.

import assert from "node:assert/strict";
import { once } from "node:events";
import { createServer } from "node:http";

import { portray } from "./browser.mjs";
import { tools } from "./tools.mjs";

/** @param {import("playwright-core").Page} page @param {string} address @param {string} run */
export function notificationChecks(page, address, run) {
  const { dialog, closed, button, go } = tools(page, address);
  return {
    "add, test and delete a destination of notifications": async () => {
      const [name, titles] = [`phone-${run}`, []];
      let topic = "/secret-topic";
      const receiver = createServer((request, response) => {
        titles.push(request.headers["x-title"]);
        response.writeHead(request.url === topic ? 200 : 404).end();
      });
      await once(receiver.listen(0, "127.0.0.1").unref(), "listening");
      const add = async (path) => {
        await dialog.getByLabel("URL").fill(`http://127.0.0.1:${receiver.address().port}/${path}`);
        await button("Test and add").click();
      };
      await go("/notifications");
      await button("New destination").click();
      await dialog.getByLabel("Name").fill(name);
      await dialog.getByLabel("Minutes").fill("15");
      await add("mistyped");
      await dialog.getByRole("alert").getByText("404 Not Found").waitFor();
      await add("secret-topic");
      await closed();
      const row = page.getByRole("row").filter({ hasText: name });
      await row.getByText("Problems that last 15 min").waitFor();
      assert.ok(!(await page.content()).includes("secret-topic"));
      await portray(page, "notifications");

      await button(`Test ${name}`).click();
      await button("Send test").click();
      await closed();
      await page.getByText(`Sent a test to ${name}.`).waitFor();
      assert.deepEqual(titles, Array(3).fill("Trellis: test notification"));

      topic = "/moved";
      await button(`Test ${name}`).click();
      await button("Send test").click();
      await dialog.getByRole("alert").waitFor();
      await button("Cancel", dialog).click();
      await row.getByText("the test failed").waitFor();

      await button(`Delete ${name}`).click();
      await button("Delete", dialog).click();
      await row.waitFor({ state: "detached" });
      receiver.close();
    },
  };
}
