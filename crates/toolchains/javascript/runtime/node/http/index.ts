/** `node:http` and `node:https`. */
import { METHODS, STATUS_CODES } from "unenv/node/internal/http/constants";
import { refusing, takeCallback } from "../../core/support.ts";
import { callable, integer } from "../arguments.ts";
import { Agent, SecureAgent } from "./agent.ts";
import { ClientRequest, defaults, optionsOf } from "./client.ts";
import { IncomingMessage } from "./incoming.ts";
import { isValidHeaderName, isValidHeaderValue, OutgoingMessage, validateHeaderName, validateHeaderValue } from "./outgoing.ts";
import { HEADER_BYTES_MAX, Server, ServerResponse } from "./server.ts";
import { UpgradeRequest, wantsUpgrade } from "./upgrade.ts";

function withClient<Module extends { globalAgent: Agent }>(isSecure: boolean, module: Module): Module {
  const request = (...values: unknown[]): OutgoingMessage => {
    const listener = takeCallback(values);
    const options = optionsOf([{ _defaultAgent: module.globalAgent }, ...values]);
    const created = wantsUpgrade(options) ? new UpgradeRequest(options, isSecure) : new ClientRequest(options);
    return listener ? created.once("response", listener) : created;
  };
  return Object.assign(module, { request, get: (...values: unknown[]) => request(...values).end() });
}

export const http = Object.assign(withClient(false, defaults), {
  METHODS: [...new Set([...METHODS, "QUERY"])].sort(),
  STATUS_CODES,
  Agent: callable(Agent),
  ClientRequest,
  IncomingMessage,
  OutgoingMessage,
  Server: callable(Server),
  ServerResponse,
  isValidHeaderName,
  isValidHeaderValue,
  validateHeaderName,
  validateHeaderValue,
  maxHeaderSize: HEADER_BYTES_MAX,
  createServer: (...values: unknown[]) => new Server(...values),
  // There are no parsers to keep.
  setMaxIdleHTTPParsers: (max: number) => void integer("max", max, 1),
});

export const https = withClient(true, {
  ...refusing("https", "createServer Server", "use node:http; the gateway does TLS for a route"),
  Agent: callable(SecureAgent),
  globalAgent: new SecureAgent({ keepAlive: true }),
});
