// Uses presigned S3 requests from a page of another origin, and prints what the page could see.
//
// node s3_upload.mjs SETTINGS: JSON with `chromium`, `modules`, the page's `port`, and the requests `put`, `get` and `post`.

import { once } from "node:events";
import { createServer } from "node:http";
import { createRequire } from "node:module";

const settings = JSON.parse(process.argv[2]);
const { chromium } = createRequire(`${settings.modules}/`)("playwright-core");

async function useBucket({ put, get, post }) {
  const attempt = (url, options, read) => fetch(url, options).then(read, () => "blocked");
  const submit = (size) => {
    const body = new FormData();
    for (const [name, value] of Object.entries(post.fields)) body.append(name, value);
    body.append("file", new File([new Uint8Array(size)], "größe.bin"));
    return attempt(post.url, { method: "POST", body }, (reply) => reply.status);
  };
  const upload = { method: "PUT", body: location.hostname, headers: { "Content-Type": "text/csv" } };
  return [
    await attempt(put, upload, (reply) => reply.headers.get("ETag")),
    await attempt(get, {}, (reply) => reply.text()),
    await submit(2_000_000),
    await submit(3_000_000),
  ];
}

const server = createServer((_, response) => response.end("<!doctype html><title>Upload</title>"));
await once(server.listen(settings.port, "127.0.0.1"), "listening");
const loopbackOnly = "--host-resolver-rules=MAP * ~NOTFOUND, EXCLUDE localhost, EXCLUDE 127.0.0.1";
const browser = await chromium.launch({ executablePath: settings.chromium, args: ["--no-sandbox", "--disable-gpu", loopbackOnly] });
try {
  const page = await browser.newPage({ ignoreHTTPSErrors: true });
  const seen = {};
  for (const host of ["127.0.0.1", "localhost"]) {
    await page.goto(`http://${host}:${settings.port}/`);
    seen[host] = await page.evaluate(useBucket, settings);
  }
  console.log(JSON.stringify(seen));
} finally {
  await browser.close();
  server.close();
}
