/** Stands for the socket of one exchange. The real connection is the host's. */
import { EventEmitter } from "node:events";
import type { RequestHead } from "../../core/exchange.ts";
import { host } from "../../core/host.ts";
import { type Callback, define, takeCallback, unsupported } from "../../core/support.ts";
import type { ServerResponse } from "./server.ts";

type Abortable = { abort(error?: Error): void };

/** The gateway has appended its peer. Loopback in its place would pass checks for local callers. */
export function clientAddress(head: RequestHead, headers: Record<string, unknown>): string {
  const forwarded = head.isLocal ? "127.0.0.1" : `${headers["x-forwarded-for"] ?? "0.0.0.0"}`;
  return forwarded.slice(forwarded.lastIndexOf(",") + 1).trim();
}

export class Connection extends EventEmitter {
  destroyed = false;
  remoteAddress: string | undefined;
  encrypted: true | undefined;
  declare timeout: number | undefined;
  /** These two are set for the request of a server. */
  declare server: EventEmitter | undefined;
  declare _httpMessage: ServerResponse | undefined;
  #carried: Abortable;
  #idle: NodeJS.Timeout | undefined;

  constructor(carried: Abortable) {
    super();
    this.#carried = carried;
  }

  get readable(): boolean {
    return !this.destroyed;
  }
  get writable(): boolean {
    return !this.destroyed;
  }
  get readyState(): string {
    return this.destroyed ? "closed" : "open";
  }
  get remoteFamily(): string | undefined {
    return this.remoteAddress && `IPv${host.addressFamily(this.remoteAddress)}`;
  }

  address(): object {
    return {};
  }

  /** It fails this exchange instead of throwing, which would end the sandbox and the other requests in it. */
  write(chunk: unknown, ...rest: unknown[]): boolean {
    const done = takeCallback<Callback>(rest);
    const error = Object(chunk).length ? unsupported("writing to the socket of an HTTP message", "write to the message") : undefined;
    if (error) this.destroy(error);
    if (done) process.nextTick(done, error);
    return !error;
  }

  /** A response that lacks nothing is delivered, and any other is broken off. */
  end(...values: unknown[]): this {
    const done = takeCallback<Callback>(values);
    if (done) this.once("close", () => done());
    if (!this.write(values[0] ?? "") || this.destroyed) return this;
    const response = this._httpMessage;
    if (response?.headersSent && !response.finished && response.hasHeader("content-length")) response.end();
    if (!response?.finished || response.closed) return this.destroy();
    response.once("close", () => this.destroy());
    return this;
  }

  destroySoon(): void {
    this.end();
  }

  destroy(error?: Error): this {
    if (this.destroyed) return this;
    this.destroyed = true;
    this.setTimeout(0);
    this.#carried.abort(error);
    process.nextTick(() => this.emit("close", !!error));
    return this;
  }

  /** The client has left, and the request continues. Parsers skip the body of a destroyed socket, so an unread body keeps it open. */
  leave(): void {
    this.#carried = { abort() {} };
    const request = this._httpMessage?.req;
    if (request?.complete && request.readableLength === 0) this.destroy();
  }

  resetAndDestroy(): this {
    return this.destroy();
  }

  setTimeout(millis: number, listener?: () => void): this {
    this.#idle?.close();
    if (millis > 0 || this.#idle) {
      this.timeout = millis;
      this.#idle = millis > 0 && !this.destroyed ? setTimeout(() => this.#timedOut(), millis).unref() : undefined;
    }
    if (listener) millis > 0 ? this.once("timeout", listener) : this.off("timeout", listener);
    return this;
  }

  _unrefTimer(): void {
    this.#idle?.refresh();
  }

  #timedOut(): void {
    const response = this._httpMessage;
    const isHandled = [response?.req, response, this.server].map((one) => one?.emit("timeout", this)).includes(true);
    if (response && !isHandled) this.destroy();
    this.emit("timeout");
  }
}

define(Connection.prototype, { connecting: false, pending: false });

// A body is read only when its message asks for it, so there is nothing to pause.
for (const name of ["setNoDelay", "setKeepAlive", "ref", "unref", "cork", "uncork", "pause", "resume"])
  define(Connection.prototype, {
    [name]() {
      return this;
    },
  });
