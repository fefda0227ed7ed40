/** `node:http` and `node:https`. */
import { METHODS, STATUS_CODES } from "unenv/node/internal/http/constants";
import { refusing } from "../../core/support.ts";
import { Agent, ClientRequest } from "./client.ts";
import { IncomingMessage } from "./incoming.ts";
import { OutgoingMessage, validateHeaderName, validateHeaderValue } from "./outgoing.ts";
import { Server, ServerResponse } from "./server.ts";

function client(protocol: string): object {
  const request = (...values: unknown[]): ClientRequest => new ClientRequest({ protocol }, ...values);
  return { Agent, globalAgent: new Agent(), request, get: (...values: unknown[]) => request(...values).end() };
}

export const http = {
  ...client("http:"),
  METHODS,
  STATUS_CODES,
  ClientRequest,
  IncomingMessage,
  OutgoingMessage,
  Server,
  ServerResponse,
  validateHeaderName,
  validateHeaderValue,
  maxHeaderSize: 64 << 10,
  createServer: (...values: unknown[]) => new Server(...values),
};

export const https = {
  ...client("https:"),
  ...refusing("https", "createServer Server", "use node:http; the gateway does TLS for a route"),
};
