// Uses the console below a path prefix, and fails if a request leaves that prefix or is not served.

import assert from "node:assert";
import { readFileSync } from "node:fs";
import { createRequire } from "node:module";

const { base, chromium: executablePath, modules, work } = JSON.parse(process.argv[2]);
const { chromium } = createRequire(`${modules}/`)("playwright-core");
const browser = await chromium.launch({ executablePath, args: ["--disable-gpu"] });
const context = await browser.newContext({ ignoreHTTPSErrors: true, acceptDownloads: true });
await context.addInitScript("if (location.protocol === 'https:') localStorage.setItem('cairn.user', 'root')");
const page = await context.newPage();
page.setDefaultTimeout(120000);
const wrong = [];
page.on("pageerror", (error) => wrong.push(error.message));
page.on("response", (response) => {
  if (!response.url().startsWith(base) || response.status() >= 400) wrong.push(`${response.status()} ${response.url()}`);
});

await page.goto(base);
await page.getByText("Expiry is suspended in 1 directory").waitFor();
await page.screenshot({ path: `${work}/overview.png`, fullPage: true });
await page.goto(`${base}/#/files/browser`);
const content = "from the browser";
await page.locator("input[type=file]").first().setInputFiles({ name: "note", mimeType: "text/plain", buffer: Buffer.from(content) });
await page.getByRole("link", { name: "note", exact: true }).click();
const download = page.waitForEvent("download");
await page.getByText("Download", { exact: true }).click();
assert.equal(readFileSync(await (await download).path(), "utf8"), content);
await page.getByRole("link", { name: "API", exact: true }).click();
await page.getByText("/api/v1/files/append").first().waitFor();
await page.getByRole("link", { name: "Overview", exact: true }).click();
await page.getByRole("heading", { name: "Namenodes" }).waitFor();
await browser.close();
assert.deepEqual(wrong, []);
