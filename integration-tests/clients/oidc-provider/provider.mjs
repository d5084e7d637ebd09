// provider.mjs PORT KEY_STORE REDIRECT_URI EVENTS: an OpenID Connect provider at https://127.0.0.1:PORT, for one client.
//
// KEY_STORE is a PEM file with a key and its certificate. Each request for tokens adds a line of JSON to the file EVENTS.
// Any user name is accepted, without a password. Access tokens are JWTs. A refresh token is valid once, and its second use revokes
// the grant.
import { generateKeyPairSync, randomUUID } from "node:crypto";
import { appendFileSync, readFileSync } from "node:fs";
import { createServer } from "node:https";
import { text } from "node:stream/consumers";

import Provider, { errors } from "oidc-provider";

const [port, keyStore, redirectUri, events] = process.argv.slice(2);
const AUDIENCE = "urn:ottla:kafka";
// Only the access tokens of the first sign-on are short-lived, so that later steps do not depend on the speed of the machine.
const SHORT_LIFETIME_S = 14;
const LONG_LIFETIME_S = 3600;
const LOGIN_PAGE = `<!doctype html><title>Provider</title><link rel="icon" href="data:,">
  <form method="post"><label>User <input name="user"></label><button>Continue</button></form>`;

let signOnCount = 0;
const { privateKey } = generateKeyPairSync("rsa", { modulusLength: 2048 });
const provider = new Provider(`https://127.0.0.1:${port}`, {
  clients: [
    {
      client_id: "console",
      client_secret: "secret-of-the-console",
      grant_types: ["authorization_code", "refresh_token"],
      redirect_uris: [redirectUri],
    },
  ],
  claims: { profile: ["preferred_username"] },
  clockTolerance: 0,
  cookies: { keys: [randomUUID()] },
  features: {
    devInteractions: { enabled: false },
    resourceIndicators: {
      getResourceServerInfo(_context, resource) {
        if (resource !== AUDIENCE) throw new errors.InvalidTarget();
        return { scope: "", accessTokenFormat: "jwt" };
      },
    },
    revocation: { enabled: true },
  },
  findAccount: (_context, sub) => ({ accountId: sub, claims: () => ({ sub, preferred_username: sub }) }),
  // By default this requires the scope offline_access, and prompt=consent.
  issueRefreshToken: () => true,
  jwks: { keys: [privateKey.export({ format: "jwk" })] },
  pkce: { required: () => true },
  rotateRefreshToken: true,
  ttl: {
    AccessToken: () => (signOnCount > 1 ? LONG_LIFETIME_S : SHORT_LIFETIME_S),
    AuthorizationCode: LONG_LIFETIME_S,
    Grant: LONG_LIFETIME_S,
    IdToken: LONG_LIFETIME_S,
    Interaction: LONG_LIFETIME_S,
    RefreshToken: LONG_LIFETIME_S,
    Session: LONG_LIFETIME_S,
  },
});

/** @param {object} event */
function record(event) {
  appendFileSync(events, `${JSON.stringify(event)}\n`);
}

provider.on("authorization_code.consumed", () => signOnCount++);
provider.on("grant.success", ({ oidc, body }) => record({ grant_type: oidc.params?.grant_type, ...Object(body) }));
provider.on("grant.error", (_context, error) => record({ error: `${error.message}: ${error.error_detail}` }));
provider.on("server_error", (_context, error) => console.error(error));

// The login page. Logging in also gives consent.
provider.use(async (context, next) => {
  if (!context.path.startsWith("/interaction/")) return next();
  if (context.method === "GET") {
    context.body = LOGIN_PAGE;
    return;
  }
  const { params } = await provider.interactionDetails(context.req, context.res);
  const accountId = new URLSearchParams(await text(context.req)).get("user") ?? "";
  const grant = new provider.Grant({ accountId, clientId: String(params.client_id) });
  grant.addOIDCScope(String(params.scope));
  const result = { login: { accountId }, consent: { grantId: await grant.save() } };
  context.status = 303;
  context.redirect(await provider.interactionResult(context.req, context.res, result));
});

const pem = readFileSync(keyStore);
createServer({ key: pem, cert: pem }, provider.callback()).listen(Number(port), "127.0.0.1", () => console.log("listening"));
