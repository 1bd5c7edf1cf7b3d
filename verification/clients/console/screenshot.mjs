// Saves a picture of the overview page, for the script `screenshot`. The arguments are the console's URL and the file.

import { open, signedIn } from "./browser.mjs";

const [address, path] = process.argv.slice(2);
const { AWS_ACCESS_KEY_ID: key, AWS_SECRET_ACCESS_KEY: secret } = process.env;
const browser = await open();
try {
  const { page } = await signedIn(browser, address, { key, secret });
  // Usage is counted in the background.
  for (const text of ["3 buckets with 36 objects", "3 of 3 replicas in sync", "No problem is known"]) {
    await page.getByText(text).waitFor({ timeout: 180_000 });
  }
  const lastCard = await page.locator("section.card", { hasText: "View nodes, disks and layout" }).boundingBox();
  const clip = { x: 0, y: 0, width: page.viewportSize().width, height: Math.ceil(lastCard.y + lastCard.height) + 16 };
  await page.screenshot({ path, clip, fullPage: true });
} finally {
  await browser.close();
}
