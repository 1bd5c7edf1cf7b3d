// Chromium with the console in it.

import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import { mkdirSync } from "node:fs";
import { createRequire } from "node:module";
import { fileURLToPath } from "node:url";

import { chromium } from "playwright-core";

import { chromiumFlags, resolveHostInProcess } from "./https.mjs";

// Without these Chromium looks for its maker's servers at every start.
const FLAGS = ["--disable-quic", "--disable-background-networking", "--disable-component-update", "--disable-sync"];
const SIZES = { wide: { width: 1280, height: 800 }, narrow: { width: 360, height: 780 } };
/** Beside the packages, below `target`. */
const PICTURES = process.env.PICTURES ?? fileURLToPath(new URL("pictures", import.meta.url));
/** Rules that WCAG 2.2 AA has. */
const RULES = { runOnly: ["wcag2a", "wcag2aa", "wcag21a", "wcag21aa", "wcag22aa"] };

export async function open() {
  const find = (name) => execFileSync("sh", ["-c", `command -v ${name} || true`], { encoding: "utf8" }).trim();
  const program = process.env.CHROMIUM ?? ["chromium", "chromium-browser", "google-chrome"].map(find).find(Boolean);
  assert.ok(program, "Chromium is not installed (Debian: chromium)");
  // Playwright passes --no-sandbox unless it is told otherwise; only root needs that.
  const isRoot = process.getuid?.() === 0;
  resolveHostInProcess();
  return chromium.launch({ executablePath: program, args: [...FLAGS, ...chromiumFlags()], chromiumSandbox: !isRoot });
}

/** An empty tab with its own storage and cookies. What goes wrong in its scripts is in `errors`. */
export async function newTab(browser, address) {
  const context = await browser.newContext({ viewport: SIZES.wide, acceptDownloads: true });
  await context.grantPermissions(["clipboard-read", "clipboard-write"], { origin: new URL(address).origin });
  const page = await context.newPage();
  const errors = [];
  if (process.env.FILES) {
    // Pages as they are in the tree, for work on them without a build.
    await context.route(/\/console\//, async (route) => {
      const name = new URL(route.request().url()).pathname.split("/console/")[1] || "index.html";
      // The node generates this file.
      if (name === "repository.txt") return route.fallback();
      // The page keeps the node's headers, which include its Content-Security-Policy.
      const response = name === "index.html" ? await route.fetch() : undefined;
      return route.fulfill({ response, path: `${process.env.FILES}/${name}` });
    });
  }
  page.on("pageerror", (error) => errors.push(error.stack));
  page.on("console", (message) => {
    if (/Content.Security.Policy/i.test(message.text())) errors.push(message.text());
  });
  page.on("dialog", (dialog) => {
    errors.push(`a window opened: ${dialog.message()}`);
    void dialog.dismiss();
  });
  return { page, errors };
}

/** A new tab that is signed in with an access key. */
export async function signedIn(browser, address, { key, secret }) {
  const { page, errors } = await newTab(browser, address);
  await page.goto(address);
  await page.getByLabel("Access key").fill(key);
  await page.getByLabel("Secret key").fill(secret);
  await page.getByRole("button", { name: "Sign in", exact: true }).click();
  await page.getByRole("button", { name: "Sign out" }).waitFor();
  return { page, errors };
}

/** Keeps pictures of a page, wide and narrow, light and dark, and finds what keeps people out of it. */
export async function portray(page, name) {
  mkdirSync(PICTURES, { recursive: true });
  const found = [];
  for (const [size, viewport] of Object.entries(SIZES)) {
    await page.setViewportSize(viewport);
    for (const colorScheme of ["light", "dark"]) {
      await page.emulateMedia({ colorScheme });
      await page.screenshot({ path: `${PICTURES}/${name}-${size}-${colorScheme}.png`, fullPage: true });
      if (await page.evaluate(() => document.documentElement.scrollWidth > innerWidth)) found.push(`${size}: too wide`);
      // Each size and each scheme once.
      if ((size === "wide") === (colorScheme === "light")) found.push(...(await violations(page)));
    }
  }
  await page.emulateMedia({ colorScheme: "light" });
  await page.setViewportSize(SIZES.wide);
  assert.deepEqual(found, [], name);
}

async function violations(page) {
  const { source } = createRequire(import.meta.url)("axe-core");
  await page.evaluate(source);
  return page.evaluate(async (rules) => {
    const { violations } = await window.axe.run(document, rules);
    return violations.map(({ id, nodes }) => `${id}: ${nodes.map(({ html }) => html.slice(0, 120)).join("; ")}`);
  }, RULES);
}
