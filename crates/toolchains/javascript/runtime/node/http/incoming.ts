/** A request as a server gets it, or a response as a client does. */
import { Readable } from "node:stream";
import type { Pairs } from "../../core/host.ts";
import type { Source } from "../../core/pipes.ts";
import { type Callback, coded, define } from "../../core/support.ts";
import { asBuffer } from "../buffer.ts";
import type { Connection } from "./connection.ts";

/** Of these only the first counts. */
const SINGLE = new Set(
  "age authorization content-length content-type etag expires from host if-modified-since if-unmodified-since last-modified location max-forwards proxy-authorization referer retry-after server user-agent".split(
    " ",
  ),
);

/** Gives a message its headers and its body. The constructor cannot, because that of a subclass passes on only the socket. */
export const RECEIVE = Symbol("receive");

/** Aborts the `signal` of a message. */
export const INTERRUPT = Symbol("interrupt");

const CONTROLLER = Symbol("controller");

/** The size that `maxHeaderSize` limits. */
export function headerBytes(pairs: Pairs): number {
  return pairs.reduce((sum, [name, value]) => sum + name.length + value.length, 0);
}

export class IncomingMessage extends Readable {
  httpVersion = "1.1";
  httpVersionMajor = 1;
  httpVersionMinor = 1;
  complete = false;
  aborted = false;
  method: string | null = null;
  url = "";
  headers: Record<string, string | string[]> = {};
  rawHeaders: string[] = [];
  trailers = {};
  /** Null once a stream function has destroyed a request: its response can still be sent. */
  socket: Connection | null;
  declare [CONTROLLER]: AbortController | undefined;
  #body: Source | undefined;

  constructor(socket: Connection, options?: { highWaterMark?: number }) {
    super(options);
    this.socket = socket;
  }

  [RECEIVE](pairs: Pairs, body: Source | undefined, joinsDuplicates?: boolean): void {
    this.#body = body;
    this.complete = !body;
    const { headers } = this;
    // Destructuring would create an iterator for each pair.
    for (let at = 0; at < pairs.length; at++) {
      const name = pairs[at][0];
      const value = pairs[at][1];
      this.rawHeaders.push(name, value);
      if (name === "set-cookie") headers[name] = [...(headers[name] ?? []), value];
      else if (typeof headers[name] !== "string") headers[name] = value;
      else if (joinsDuplicates || !SINGLE.has(name)) headers[name] += (name === "cookie" ? "; " : ", ") + value;
    }
  }

  get headersDistinct(): Record<string, string[]> {
    const [all, raw] = [Object.create(null) as Record<string, string[]>, this.rawHeaders];
    for (let at = 0; at < raw.length; at += 2) all[raw[at]] = [...(all[raw[at]] ?? []), raw[at + 1]];
    return all;
  }

  get signal(): AbortSignal {
    this[CONTROLLER] ??= new AbortController();
    return this[CONTROLLER].signal;
  }
  /** Middleware that is older than Node.js 26 adds its own signal. */
  set signal(value: AbortSignal) {
    Object.defineProperty(this, "signal", { value, writable: true, enumerable: true, configurable: true });
  }

  [INTERRUPT](): void {
    this[CONTROLLER] ??= new AbortController();
    this[CONTROLLER].abort();
  }

  get connection(): Connection | null {
    return this.socket;
  }
  set connection(socket: Connection | null) {
    this.socket = socket;
  }

  setTimeout(millis: number, listener?: () => void): this {
    this.socket?.setTimeout(millis);
    return listener ? this.on("timeout", listener) : this;
  }

  override _read(): void {
    const received = (bytes?: Uint8Array): void => {
      this.complete = !bytes;
      this.socket?._unrefTimer();
      this.push(bytes ? asBuffer(bytes) : null);
    };
    // A request that is complete before its first read has announced no body.
    const body = this.complete && this.#body?.hasEnded?.() ? undefined : this.#body;
    if (body) body.next().then(received, (cause) => this.destroy(Object.assign(coded("ECONNRESET", "aborted"), { cause })));
    else received();
  }

  override _destroy(error: Error | null, done: Callback): void {
    if (!this.readableEnded) {
      this.aborted = true;
      this.emit("aborted");
      this[INTERRUPT]();
      this.#body?.close();
      this.socket?.destroy();
    }
    // A listener may be added right after `destroy`.
    error ? process.nextTick(() => done(this.listenerCount("error") > 0 ? error : null)) : done(null);
  }
}

// By these, streams recognize the request of a server, and detach its socket before they destroy it.
define(IncomingMessage.prototype, {
  _consuming: false,
  _dumped: false,
  statusCode: null,
  statusMessage: null,
  rawTrailers: Object.freeze([]),
  trailersDistinct: Object.freeze({}),
});
