// Erasure coding and the witness, in the console of a healthy cluster of three nodes.

import { portray } from "./browser.mjs";
import { tools } from "./tools.mjs";

export async function checkCoding(page, address) {
  const { dialog, button, unfold } = tools(page, address);

  await page.goto(`${address}#/cluster`);
  await button("Edit…", page.locator("table.nodes")).last().click();
  await dialog.getByLabel("Witness").check();
  await button("Stage", dialog).click();
  await page.getByRole("term").filter({ hasText: "Witness" }).waitFor();
  await button("Discard").click();
  await page.getByText("No changes are staged.").waitFor();

  await button("Erasure code…").click();
  await dialog.getByRole("combobox").selectOption("2+1");
  await button("Stage", dialog).click();
  await page.getByText("2+1, for up to").waitFor();
  await button("Apply").click();
  await page.getByText("No changes are staged.").waitFor();

  await page.goto(`${address}#/buckets`);
  await button("New bucket").click();
  await page.getByLabel("Name").fill("coded");
  await button("Create").click();
  await page.getByText("This folder is empty.").waitFor();
  await page.getByRole("link", { name: "Settings", exact: true }).click();
  await unfold("Redundancy");
  await button("Use erasure coding…").click();
  await dialog.getByText("2 of its 3 nodes instead of 1").waitFor();
  await portray(page, "coding");
  await button("Convert", dialog).click();
  await page.getByText("Coded 2+1").waitFor();
  await page.getByRole("link", { name: "Overview", exact: true }).click();
  await page.getByText("1 bucket is coded").waitFor();
}
