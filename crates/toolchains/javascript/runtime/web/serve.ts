/** Gives requests to a program that exports `fetch`. */
import type { Exchange } from "../core/exchange.ts";
import { host } from "../core/host.ts";
import { hold, release } from "../core/loop.ts";
import type { Source } from "../core/pipes.ts";
import { Body, isWhole } from "./body.ts";
import { AbortController, type AbortSignal } from "./events.ts";
import { unpacked } from "./fetch.ts";
import { FIELDS, listed, received } from "./headers.ts";
import { create, Request, Response, STATE } from "./messages.ts";

export interface FetchHandler {
  fetch(request: Request, env: NodeJS.ProcessEnv, context: typeof CONTEXT): Response | Promise<Response>;
}

const CONTEXT = Object.freeze({
  waitUntil(work: unknown): void {
    hold();
    Promise.resolve(work).catch(console.error).finally(release);
  },
});

export async function serveFetch(handler: FetchHandler, exchange: Exchange): Promise<void> {
  const { method, isSecure, authority, target, headers } = exchange.head;
  let controller: AbortController | undefined;
  let streamed: Source | undefined;
  const newSignal = (): AbortSignal => {
    controller ??= new AbortController();
    return controller.signal;
  };
  exchange.onClose = (error) => {
    if (!error) return;
    newSignal();
    controller?.abort();
    streamed?.close(error);
  };
  try {
    const url = host.normalizeUrl(`${isSecure ? "https" : "http"}://${authority}${target}`);
    const body = method === "GET" || method === "HEAD" ? undefined : new Body(exchange.body());
    const request = create(Request, { method, url, headers: received(headers), body, newSignal });
    streamed = answer(exchange, url ? await handler.fetch(request, process.env, CONTEXT) : new Response(null, { status: 400 }));
  } catch (error) {
    console.error(error);
    answer(exchange, new Response("Internal Server Error", { status: 500 }));
  }
}

/** Returns the body if it is still being sent. */
function answer(exchange: Exchange, response: Response): Source | undefined {
  if (!(response instanceof Response)) throw new TypeError("`fetch` of the program has returned no Response");
  const { status, headers, body } = response[STATE] ?? new Response(response.body, response)[STATE];
  const content = body?.take() ?? "";
  const hasLength = !!body && isWhole(content);
  const isUnpacked = unpacked.has(headers);
  let pairs = listed(headers);
  if (isUnpacked || (hasLength && headers[FIELDS].has("content-length")))
    pairs = pairs.filter((pair) => pair[0] !== "content-length" && !(isUnpacked && pair[0] === "content-encoding"));
  if (hasLength) pairs.push(["content-length", `${host.byteLength(content)}`]);
  const writer = exchange.respond(status, pairs, exchange.head.method === "HEAD" ? "" : isWhole(content) ? content : undefined);
  if (isWhole(content)) return undefined;
  if (writer) writer.pump(content).catch(console.error);
  else content.close();
  return content;
}
