/** `fetch`, over the HTTP client of the host. */
import { STATUS_CODES } from "unenv/node/internal/http/constants";
import { Codec, FLUSH } from "../core/codec.ts";
import { hasNoBody, type ResponseParts } from "../core/exchange.ts";
import { type Bytes, host } from "../core/host.ts";
import { call } from "../core/own-port.ts";
import type { Source } from "../core/pipes.ts";
import { refuseOptions, unsupported } from "../core/support.ts";
import { Body, isWhole, type Whole } from "./body.ts";
import type { AbortSignal } from "./events.ts";
import { type Headers, listed, received } from "./headers.ts";
import { create, REDIRECTS, Request, type RequestOptions, Response, STATE } from "./messages.ts";

const REDIRECTS_MAX = 20;
const DEFAULT_HEADERS = Object.entries({ accept: "*/*", "user-agent": "node" });

/** The headers of responses whose body `fetch` has unpacked. Their length and encoding do not describe it. */
export const unpacked = new WeakSet<Headers>();

interface Attempt {
  url: URL;
  method: string;
  headers: Headers;
  content: Whole | Source;
  signal: AbortSignal | null | undefined;
}

export async function fetch(input: unknown, options?: RequestOptions): Promise<Response> {
  refuseOptions("fetch", options, ["dispatcher", "integrity"]);
  const request = new Request(input, options);
  const { method, headers, body, signal, cache, redirect = "follow" } = request[STATE];
  for (const [name, value] of DEFAULT_HEADERS) if (!headers.has(name)) headers.set(name, value);
  if (cache === "no-cache" && !headers.has("cache-control")) headers.set("cache-control", "max-age=0");
  if (cache === "no-store" || cache === "reload")
    for (const name of ["cache-control", "pragma"]) if (!headers.has(name)) headers.set(name, "no-cache");
  if (headers.has("accept-encoding") && headers.get("accept-encoding") !== "identity") headers.set("accept-encoding", "gzip, deflate");
  const attempt: Attempt = { url: new URL(request.url), method, headers, content: body?.take() ?? "", signal };
  try {
    if (attempt.url.protocol === "data:") return fromData(request.url);
    for (let redirects = 0; redirects <= REDIRECTS_MAX; redirects++) {
      const [status, pairs, reader] = await send(attempt);
      const fields = received(pairs);
      const location = REDIRECTS.includes(status) && redirect !== "manual" ? fields.get("location") : null;
      if (location === null) return responseTo(attempt, status, fields, reader, redirects > 0);
      reader.close();
      if (redirect === "error") throw new Error("unexpected redirect");
      follow(attempt, status, new URL(host.decode(host.encode(location, "latin1"), "utf8"), attempt.url));
    }
    throw new Error("redirect count exceeded");
  } catch (cause) {
    throw signal?.aborted ? signal.reason : new TypeError("fetch failed", { cause });
  }
}

function send({ url, method, headers, content, signal }: Attempt): Promise<ResponseParts> {
  if (signal?.aborted) throw signal.reason;
  if (!/^https?:$/.test(url.protocol)) throw new Error("unknown scheme");
  const whole = isWhole(content) ? content : undefined;
  if (whole?.length || (whole !== undefined && /^(POST|PUT|PATCH)$/.test(method))) headers.set("content-length", host.byteLength(whole));
  return new Promise((resolve, reject) => {
    const { writer, cancel } = call(method, url.origin + url.pathname + url.search, listed(headers), whole, (error, response) => {
      signal?.removeEventListener("abort", cancel);
      error ? reject(error) : resolve(response);
    });
    signal?.addEventListener("abort", cancel);
    writer?.pump(content as Source).catch(reject);
  });
}

function follow(attempt: Attempt, status: number, next: URL): void {
  const dropped = next.origin === attempt.url.origin ? [] : ["authorization", "cookie"];
  if (status !== 303 && !isWhole(attempt.content)) throw new Error("a body that is a stream cannot follow a redirect");
  if (status === 303 ? attempt.method !== "HEAD" : status < 303 && attempt.method === "POST") {
    Object.assign(attempt, { method: "GET", content: "" });
    dropped.push("content-encoding", "content-language", "content-length", "content-location", "content-type");
  }
  for (const name of dropped) attempt.headers.delete(name);
  attempt.url = next;
}

function responseTo({ url, method, signal }: Attempt, status: number, headers: Headers, reader: Source, redirected: boolean): Response {
  const head = {
    status,
    statusText: Reflect.get(STATUS_CODES, status) ?? "",
    headers,
    url: url.href.split("#")[0],
    type: "basic",
    redirected,
  };
  if (method === "HEAD" || hasNoBody(status)) return create(Response, head);
  let source = signal ? abortable(reader, signal) : reader;
  for (const encoding of headers.get("content-encoding")?.toLowerCase().split(/ *, */) ?? []) {
    if (encoding === "br") throw unsupported("a response in Brotli");
    if (!/^(x-gzip|gzip|deflate)$/.test(encoding)) continue;
    source = unpacking(source);
    unpacked.add(headers);
  }
  return create(Response, { ...head, body: new Body(terminating(source, signal)) });
}

/** Libraries know a fault of the network, which is worth another try, by this error. */
function terminating(source: Source, signal: Attempt["signal"]): Source {
  const fail = (cause: unknown): never => {
    throw signal?.aborted ? signal.reason : new TypeError("terminated", { cause });
  };
  return { next: () => source.next().catch(fail), close: (reason) => source.close(reason) };
}

/** Listens only during a read, so that a lasting signal keeps no connection open. */
function abortable(source: Source, signal: AbortSignal): Source {
  const abort = (): void => source.close(signal.reason);
  return {
    next() {
      if (signal.aborted) abort();
      signal.addEventListener("abort", abort);
      return source.next().finally(() => signal.removeEventListener("abort", abort));
    },
    close: (reason) => source.close(reason),
  };
}

function unpacking(source: Source): Source {
  async function* pieces(): AsyncGenerator<Bytes, undefined> {
    const codec = new Codec("any");
    for (let packed = await source.next(); packed; packed = await source.next()) yield* codec.run(packed, FLUSH.none);
  }
  const all = pieces();
  return { next: async () => (await all.next()).value, close: (reason) => source.close(reason) };
}

function fromData(url: string): Response {
  const [, type, base64, data] = /^data:([^,]*?)(;base64)?,([^#]*)/i.exec(url) ?? [];
  const text = data.replace(/%([\da-f]{2})/gi, (_, hex) => String.fromCharCode(Number.parseInt(hex, 16)));
  return new Response(host.encode(text, base64 ? "base64" : "latin1"), {
    statusText: "OK",
    headers: { "content-type": type || "text/plain;charset=US-ASCII" },
  });
}
