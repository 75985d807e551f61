// node issuer.mjs MODULES PORT: an OIDC issuer on loopback whose login form accepts any name.
// POST /mint signs the claims in its body, as an issuer for machines would.

import { generateKeyPairSync, randomUUID, sign } from "node:crypto";
import { createServer } from "node:http";
import { createRequire } from "node:module";
import { text } from "node:stream/consumers";

const [modules, port] = process.argv.slice(2);
const { default: Provider } = await import(createRequire(`${modules}/`).resolve("oidc-provider"));
const { privateKey } = generateKeyPairSync("rsa", { modulusLength: 2048 });
const kid = randomUUID();

const provider = new Provider(`http://127.0.0.1:${port}`, {
  jwks: { keys: [{ ...privateKey.export({ format: "jwk" }), kid }] },
  clients: [{
    client_id: "cairn",
    token_endpoint_auth_method: "none",
    grant_types: ["authorization_code", "refresh_token", "urn:ietf:params:oauth:grant-type:device_code"],
    redirect_uris: ["https://localhost/"],
  }],
  features: { deviceFlow: { enabled: true } },
});
// The cluster's ports are chosen later.
provider.Client.prototype.redirectUriAllowed = (uri) => /^https:\/\/localhost:\d+\/$/.test(uri);
const serve = provider.callback();

createServer(async (request, response) => {
  if (request.url !== "/mint") return serve(request, response);
  const parts = [JSON.stringify({ alg: "RS256", kid }), await text(request)];
  const message = parts.map((part) => Buffer.from(part).toString("base64url")).join(".");
  response.end(`${message}.${sign("sha256", Buffer.from(message), privateKey).toString("base64url")}`);
}).listen(port, "127.0.0.1");
