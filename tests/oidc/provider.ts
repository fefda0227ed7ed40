// An OpenID provider on a free loopback port, for the tests of `shoal login`. Prints its URL. Accepts any user and password.

import { once } from "node:events";
import { createServer } from "node:http";
import type { AddressInfo } from "node:net";
import Provider from "oidc-provider";

const server = createServer().listen(0, "127.0.0.1");
await once(server, "listening");
const issuer = `http://127.0.0.1:${(server.address() as AddressInfo).port}`;
console.log(issuer);
console.info = console.error;

const provider = new Provider(issuer, {
  clients: [
    {
      client_id: "shoal",
      token_endpoint_auth_method: "none",
      grant_types: ["urn:ietf:params:oauth:grant-type:device_code", "refresh_token"],
      response_types: [],
      redirect_uris: [],
    },
  ],
  features: { deviceFlow: { enabled: true } },
  // The ID tokens have no `at_hash`, so Shoal cannot use UserInfo.
  conformIdTokenClaims: false,
  claims: { openid: ["sub", "jti"], email: ["email", "email_verified"], groups: ["groups"] },
  findAccount: (_context: unknown, sub: string) => ({
    accountId: sub,
    // Without `jti`, two ID tokens of the same second are equal, and Shoal accepts each token only once.
    claims: () => ({
      sub,
      jti: crypto.randomUUID(),
      email: `${sub}@acme.example`,
      email_verified: true,
      groups: ["everyone", "developers"],
    }),
  }),
});

const handle = provider.callback();
server.on("request", (request, response) => {
  // The built-in pages would load a font from the internet.
  response.setHeader("content-security-policy", "default-src 'self' 'unsafe-inline'");
  handle(request, response);
});
