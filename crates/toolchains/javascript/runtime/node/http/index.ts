/** `node:http` and `node:https`. */
import { METHODS, STATUS_CODES } from "unenv/node/internal/http/constants";
import { refusing } from "../../core/support.ts";
import { callable, integer } from "../arguments.ts";
import { Agent, SecureAgent } from "./agent.ts";
import { ClientRequest, defaults } from "./client.ts";
import { IncomingMessage } from "./incoming.ts";
import { OutgoingMessage, validateHeaderName, validateHeaderValue } from "./outgoing.ts";
import { HEADER_BYTES_MAX, Server, ServerResponse } from "./server.ts";

function withClient<Module extends { globalAgent: Agent }>(module: Module): Module {
  const request = (...values: unknown[]): ClientRequest => new ClientRequest({ _defaultAgent: module.globalAgent }, ...values);
  return Object.assign(module, { request, get: (...values: unknown[]) => request(...values).end() });
}

export const http = Object.assign(withClient(defaults), {
  METHODS: [...new Set([...METHODS, "QUERY"])].sort(),
  STATUS_CODES,
  Agent: callable(Agent),
  ClientRequest,
  IncomingMessage,
  OutgoingMessage,
  Server: callable(Server),
  ServerResponse,
  validateHeaderName,
  validateHeaderValue,
  maxHeaderSize: HEADER_BYTES_MAX,
  createServer: (...values: unknown[]) => new Server(...values),
  // There are no parsers to keep.
  setMaxIdleHTTPParsers: (max: number) => void integer("max", max, 1),
});

export const https = withClient({
  ...refusing("https", "createServer Server", "use node:http; the gateway does TLS for a route"),
  Agent: callable(SecureAgent),
  globalAgent: new SecureAgent({ keepAlive: true }),
});
