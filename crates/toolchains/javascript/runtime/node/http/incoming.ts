/** A request as a server gets it, or a response as a client does. */
import { EventEmitter } from "node:events";
import { Readable } from "node:stream";
import type { Pairs } from "../../core/host.ts";
import type { Source } from "../../core/pipes.ts";
import { type Callback, coded, define } from "../../core/support.ts";
import { asBuffer } from "../buffer.ts";

/** Of these only the first counts. */
const SINGLE = new Set(
  "age authorization content-length content-type etag expires from host if-modified-since if-unmodified-since last-modified location max-forwards referer retry-after server user-agent".split(
    " ",
  ),
);

/** Stands for the socket of one exchange. The real connection is the host's. */
export class Connection extends EventEmitter {
  destroyed = false;
  remoteAddress: string | undefined;
  encrypted: true | undefined;
  #abort: (error?: Error) => void;
  #idle: NodeJS.Timeout | undefined;

  constructor(abort: (error?: Error) => void) {
    super();
    this.#abort = abort;
  }

  get readable(): boolean {
    return !this.destroyed;
  }
  get writable(): boolean {
    return !this.destroyed;
  }

  address(): object {
    return {};
  }

  destroy(error?: Error): this {
    if (this.destroyed) return this;
    this.destroyed = true;
    this.setTimeout(0);
    this.#abort(error);
    process.nextTick(() => this.emit("close", !!error));
    return this;
  }

  setTimeout(millis: number, listener?: () => void): this {
    this.#idle?.close();
    this.#idle = millis > 0 ? setTimeout(() => this.emit("timeout"), millis).unref() : undefined;
    return listener ? this.once("timeout", listener) : this;
  }

  _unrefTimer(): void {
    this.#idle?.refresh();
  }
}

for (const name of ["setNoDelay", "setKeepAlive", "ref", "unref", "cork", "uncork"])
  define(Connection.prototype, {
    [name]() {
      return this;
    },
  });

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
  socket: Connection;
  #body: Source | undefined;

  constructor(socket: Connection, pairs: Pairs = [], body?: Source) {
    super();
    this.socket = socket;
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
      else if (!SINGLE.has(name)) headers[name] += (name === "cookie" ? "; " : ", ") + value;
    }
  }

  get headersDistinct(): Record<string, string[]> {
    const [all, raw] = [Object.create(null) as Record<string, string[]>, this.rawHeaders];
    for (let at = 0; at < raw.length; at += 2) all[raw[at]] = [...(all[raw[at]] ?? []), raw[at + 1]];
    return all;
  }

  get connection(): Connection {
    return this.socket;
  }

  setTimeout(millis: number, listener?: () => void): this {
    this.socket.setTimeout(millis);
    return listener ? this.on("timeout", listener) : this;
  }

  override _read(): void {
    const received = (bytes?: Uint8Array): void => {
      this.complete = !bytes;
      this.socket._unrefTimer();
      this.push(bytes ? asBuffer(bytes) : null);
    };
    if (this.#body) this.#body.next().then(received, (cause) => this.destroy(Object.assign(coded("ECONNRESET", "aborted"), { cause })));
    else received();
  }

  override _destroy(error: Error | null, done: Callback): void {
    if (!this.readableEnded) {
      this.aborted = true;
      this.emit("aborted");
      this.#body?.close();
      this.socket?.destroy();
    }
    done(this.listenerCount("error") > 0 ? error : null);
  }
}
