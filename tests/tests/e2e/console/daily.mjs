// What a person does in the console every day: search, upload, download, restore, and look for a busy client.

import { execFileSync, spawn } from "node:child_process";
import { mkdirSync, writeFileSync } from "node:fs";
import { act, dfs, drive, fact, fill, findOne, go, is, open, please, reads, row, rows, safety, settings, violations, webhdfs } from "./browser.mjs";

const put = (path, body) => fetch(`${settings.base}/webhdfs/v1${path}?user.name=root&op=CREATE&namenoderpcaddress=test`, { method: "PUT", body });
const file = (name, text) => ({ name, mimeType: "text/plain", buffer: Buffer.from(text) });
const button = (page, name) => page.getByRole("button", { name, exact: true });

async function search(page) {
  await fill("/large", 5000);
  await put("/large/zz", "the largest");
  await go(page, "#/files/large");
  await page.getByText("1,000 of 5,001").waitFor();
  const more = page.locator('button:text-is("More")');
  await more.click();
  await page.getByText("2,000 of 5,001").waitFor();
  is(await page.evaluate(() => document.activeElement.textContent), "More", "the focus");
  await page.locator('a:text-is("entry-0001500")').click();
  await page.getByText("This file is empty.").waitFor();
  await page.goBack();
  await page.getByText("2,000 of 5,001").waitFor();
  await page.getByLabel("Order").selectOption("size");
  await reads(page.locator("tbody tr").first(), "zz");
  await findOne(page, "4321", "5,001");
  await violations(page, "a search");
}

async function busyClients(page) {
  const writers = ["idle", "busy"].map((name) => spawn(settings.dfs, ["append", "-", `/${name}`], { env: settings.environment, stdio: ["pipe", "ignore", "inherit"] }));
  writers[0].stdin.write("x");
  const feeding = setInterval(() => writers[1].stdin.write(Buffer.alloc(100000)), 100);
  await go(page, "#/clients");
  await reads(rows(page, "Clients").first().filter({ hasText: "append" }), /[KM]iB\/s/);
  await reads(rows(page, "Clients").filter({ hasText: "append" }).nth(1), /0 B\/s0 B\/s/);
  is(new Set(dfs("top", "--by", "client").match(/\(client \d+\)/g)).size >= 2, true, "clients of one host in dfs top");
  await violations(page, "clients");
  clearInterval(feeding);
  for (const writer of writers) writer.stdin.end();
}

async function restoreTheRest(page) {
  for (const name of ["a", "b", "sub/c"]) await put(`/project/${name}`, name);
  dfs("--user", "0", "rm", "-r", "/project");
  dfs("--user", "0", "trash", "restore", "/project/a");
  await go(page, "#/trash/project");
  await button(page, "Restore all …").click();
  await button(page.getByRole("dialog"), "Restore").click();
  await page.getByText("Nothing of yours is in the trash here.").waitFor();
  is(dfs("cat", "/project/a", "/project/b", "/project/sub/c"), "absub/c", "the restored files");
}

async function movedDirectory(page) {
  await go(page, "#/files/project/sub");
  await row(page, "c").first().waitFor();
  await webhdfs("PUT", "/project", "op=RENAME&destination=/moved");
  await page.getByText("This directory has been moved or deleted.").waitFor();
  is(await button(page, "Upload …").isVisible(), false, "Upload in a directory that has gone");
  // As if the dialog had been open meanwhile.
  await page.locator("input[type=file]").setInputFiles(file("late", "x"));
  await page.getByText(/^late: /).waitFor();
  is((await webhdfs("GET", "/project", "op=GETFILESTATUS")).status, 404, "the old directory");
}

async function uploads(page) {
  await webhdfs("PUT", "/up", "op=MKDIRS");
  for (const name of ["f0", "f1", "f2"]) await put(`/up/${name}`, "old");
  await go(page, "#/files/up");
  await page.getByText("3 entries", { exact: true }).waitFor();
  await page.locator("input[type=file]").setInputFiles(Array.from({ length: 14 }, (_, index) => file(`f${index}`, "new")));
  await page.getByText("11 files uploaded").waitFor();
  is(await page.getByRole("dialog").count(), 1, "dialogs");
  await button(page, "Replace all").click();
  await page.getByText("3 files replaced").waitFor();
  is(dfs("cat", "/up/*"), "new".repeat(14), "the uploads");

  const tree = `${settings.work}/tree`;
  for (const name of ["deep/er", "empty"]) mkdirSync(`${tree}/${name}`, { recursive: true });
  for (const name of ["tree/top", "tree/deep/er/file", "loose"]) writeFileSync(`${settings.work}/${name}`, name);
  // The point lies beside the page's content.
  const drag = { x: 3, y: 890, data: { items: [], files: [tree, `${settings.work}/loose`], dragOperationsMask: 1 } };
  const session = await page.context().newCDPSession(page);
  for (const type of ["dragEnter", "dragOver", "drop"]) await session.send("Input.dispatchDragEvent", { type, ...drag });
  await page.getByText("3 files uploaded").waitFor();
  is(dfs("cat", "/up/loose"), "loose", "the dropped file");

  const [download] = await Promise.all([page.waitForEvent("download"), act(page, "tree", "Download as tar")]);
  mkdirSync(`${settings.work}/back`);
  execFileSync("tar", ["-C", `${settings.work}/back`, "-xf", await download.path()]);
  execFileSync("diff", ["-r", tree, `${settings.work}/back/tree`]);

  await go(page, "#/files/moved");
  const [chooser] = await Promise.all([page.waitForEvent("filechooser"), button(page, "Upload a directory …").click()]);
  await chooser.setFiles(tree);
  await page.getByText("2 files uploaded").waitFor();
  is(dfs("cat", "/moved/tree/deep/er/file"), "tree/deep/er/file", "the chosen directory");
}

async function inSnapshot(page) {
  await webhdfs("PUT", "/moved", "op=ALLOWSNAPSHOT");
  await webhdfs("PUT", "/moved", "op=CREATESNAPSHOT&snapshotname=one");
  await webhdfs("DELETE", "/moved/a", "op=DELETE");
  const offered = () => page.locator("main .bar-of-actions").first().getByRole("button").allTextContents();
  await go(page, "#/files/moved/.snapshot/one/sub");
  await page.getByText("1 entry", { exact: true }).waitFor();
  is((await offered()).join(), "Restore …,Download as tar", "the buttons of a directory");
  await go(page, "#/file/moved/.snapshot/one/a");
  await button(page, "Download").waitFor();
  is((await offered()).join(), "Download,Restore …", "the buttons of a file");
  await button(page, "Restore …").click();
  await button(page.getByRole("dialog"), "Restore").click();
  await page.getByRole("dialog").waitFor({ state: "detached" });
  is(dfs("cat", "/moved/a"), "a", "the restored file");
}

async function skipLink(page) {
  await page.goto("about:blank");
  await go(page, "#/files/moved");
  await safety(page, "safe");
  await page.keyboard.press("Tab");
  await page.keyboard.press("Enter");
  is(await page.evaluate(() => document.activeElement.id), "main", "the focus");
  await page.reload();
  await row(page, "sub/").waitFor();
}

async function previews(page) {
  await put("/large.jpg", Buffer.concat([Buffer.from([0xff, 0xd8, 0xff]), Buffer.alloc(5 << 20)]));
  await go(page, "#/file/large.jpg");
  await page.getByText("Only images of up to 4.00 MiB have a preview.").waitFor();
  const drawn = await page.evaluate(() => Object.assign(document.createElement("canvas"), { width: 7 }).toDataURL("image/webp"));
  await put("/small.webp", Buffer.from(drawn.split(",")[1], "base64"));
  await go(page, "#/file/small.webp");
  await page.waitForFunction(() => document.querySelector("img.preview")?.naturalWidth === 7);
}

async function failures(page) {
  await go(page, "#/files/");
  await button(page, "New directory …").click();
  await page.getByLabel("Name of the directory").fill("moved");
  await page.keyboard.press("Enter");
  await reads(page.getByRole("dialog").getByRole("alert"), "moved already exists.");
  await page.keyboard.press("Escape");

  await webhdfs("PUT", "/large.jpg", "op=SETPERMISSION&permission=600");
  const visitor = await open({}, "");
  await go(visitor, "#/files/");
  await act(visitor, "large.jpg", "Download");
  await visitor.getByText(/large.jpg cannot be downloaded: .*denied/).waitFor();
  await visitor.route(/api\/v1\/files/, () => {});
  await go(visitor, "#/files/up");
  await visitor.getByText("Waiting for the cluster.").waitFor();
  await visitor.context().close();
}

async function apiPage(page) {
  await go(page, "#/");
  const tabs = () => page.getByRole("navigation", { name: "Pages" }).getByRole("link").allTextContents();
  const expected = (await tabs()).join();
  for (const theme of ["auto", "light"]) await button(page, `Theme: ${theme}`).click();
  await page.getByRole("link", { name: "API" }).click();
  await page.getByText("/api/v1/transactions").waitFor();
  is((await tabs()).join(), expected, "the tabs");
  is(await page.evaluate(() => document.documentElement.dataset.theme), "dark", "the theme");
  is((await page.locator("main").textContent()).includes("`"), false, "a backtick");
  await button(page, "Theme: dark").click();
}

async function onPhone() {
  const phone = await open({ viewport: { width: 360, height: 740 }, hasTouch: true });
  const pages = { "": "Namenodes", "#/clients": "Slow requests", "#/files/up": "16 entries", "#/file/up/f0": "with 3 replicas", "#/space/": "Stored once",
    "#/trash/": "/moved/a", "#/snapshots/moved": "one", "#/keys": "Keys", "api/v1/": "Documents" };
  for (const [hash, text] of Object.entries(pages)) {
    await go(phone, hash);
    await phone.locator("main").getByText(text).first().waitFor();
    const cut = await phone.evaluate(() => [document.documentElement, ...document.querySelectorAll("main [role=region]:has(table)")]
      .filter((it) => it.scrollWidth > it.clientWidth).map((it) => it.ariaLabel ?? "the page"));
    is(cut.join(), "", `what is cut off at ${hash}`);
    await violations(phone, `phone ${hash}`);
  }
  await phone.context().close();
}

async function usedSpace(page) {
  await please("kill");
  await go(page, "#/");
  await page.getByRole("region", { name: "Datanodes" }).getByText("DEAD").waitFor();
  // The figure may still change between two looks.
  for (let looks = 0; ; looks += 1) {
    await go(page, "#/");
    const used = await fact(page, "Used").textContent();
    await go(page, "#/space/");
    await page.getByText("Stored once").waitFor();
    if (await fact(page, "Used").last().textContent() === used) return;
    is(looks < 20, true, "one figure for the used space");
  }
}

async function deadGateway(page) {
  await page.setViewportSize({ width: 1200, height: 500 });
  await page.getByRole("link", { name: "Overview" }).click();
  await row(page, "leader").waitFor();
  await page.mouse.wheel(0, 900);
  await please("kill the gateway");
  await page.getByText("This gateway does not answer").waitFor();
  const { y, height } = await page.locator("#safety").boundingBox();
  is(y >= 0 && y + height <= 500, true, "the warning is in view");
  is(await page.locator("main").evaluate((it) => getComputedStyle(it).filter), "grayscale(1)", "the mark of stale tables");
  await page.locator("#safety a").first().click();
  await page.locator("#live", { hasText: "live" }).waitFor();
  is(page.url().startsWith(settings.base), false, "the same console");
}

await drive(async () => {
  const page = await open({ colorScheme: "light" });
  for (const step of [search, busyClients, restoreTheRest, movedDirectory, uploads, inSnapshot, skipLink, previews, failures, apiPage, onPhone, usedSpace, deadGateway]) await step(page);
});
