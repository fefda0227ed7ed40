/** `http.Server`. `listen` opens no port: the server gets the requests of the component. */
import { EventEmitter } from "node:events";
import { STATUS_CODES } from "unenv/node/internal/http/constants";
import { type Exchange, hasNoBody } from "../../core/exchange.ts";
import type { Input, Pairs } from "../../core/host.ts";
import type { Source, Writer } from "../../core/pipes.ts";
import { type Callback, coded, takeCallback, unsupported } from "../../core/support.ts";
import { asBuffer } from "../buffer.ts";
import { addressOf } from "../net.ts";
import { Connection, IncomingMessage } from "./incoming.ts";
import { OutgoingMessage, requireUnsent, setAll, TRANSMIT } from "./outgoing.ts";

export const listening: { server?: Server; onChange?(server: Server): void } = {};

export class ServerResponse extends OutgoingMessage {
  statusCode = 200;
  statusMessage: string | undefined;
  closed = false;
  req: IncomingMessage;
  #exchange: Exchange;
  #sentStatus = 200;

  constructor(request: IncomingMessage, exchange: Exchange) {
    super();
    this.req = request;
    this.socket = request.socket;
    this.#exchange = exchange;
  }

  writeHead(status: number, reason?: string | object, headers?: object): this {
    requireUnsent(this, "write");
    if (!(status >= 200 && status <= 999)) throw coded("ERR_HTTP_INVALID_STATUS_CODE", `Invalid status code: ${status}`, RangeError);
    this.statusCode = this.#sentStatus = status | 0;
    this.statusMessage = typeof reason === "string" ? reason : (this.statusMessage ?? Reflect.get(STATUS_CODES, status));
    setAll(this, typeof reason === "string" ? headers : (headers ?? reason));
    this._header = `HTTP/1.1 ${status}`;
    return this;
  }

  /** The gateway does it. */
  writeContinue(): void {}

  /** The host sends no interim response, and no client may depend on hints. */
  writeEarlyHints(_hints: object, done?: Callback): void {
    if (done) process.nextTick(done);
  }

  _implicitHeader(): void {
    this.writeHead(this.statusCode);
  }

  [TRANSMIT](headers: Pairs, whole: Input | undefined): Writer | undefined {
    const status = this.#sentStatus;
    if (hasNoBody(status))
      return this.#exchange.respond(
        status,
        headers.filter(([name]) => name !== "content-length"),
        "",
      );
    return this.#exchange.respond(status, headers, this.#exchange.head.method === "HEAD" ? "" : whole);
  }
}

export class Server extends EventEmitter {
  listening = false;
  timeout = 0;
  #port = 0;

  constructor(...values: unknown[]) {
    super();
    const listener = takeCallback(values);
    if (listener) this.on("request", listener);
    this.on(
      "newListener",
      (name) => name === "upgrade" && process.emitWarning(unsupported("the event `upgrade`", "set `websocket: true` on the route").message),
    );
  }

  listen(...values: unknown[]): this {
    const listener = takeCallback(values);
    const { PORT } = process.env;
    this.#port = Number(addressOf(values).port ?? 0);
    if (PORT && this.#port && this.#port !== Number(PORT)) {
      process.emitWarning(`the server on port ${this.#port} gets no requests, because PORT is ${PORT}`);
    } else if (listening.server?.listening && listening.server.#port !== this.#port) {
      throw unsupported("a second server", "set PORT in `env` to the port of the one that gets the requests");
    } else if (!listening.server?.listening) {
      listening.server = this;
      // Not before the program has had its turn to add listeners.
      setImmediate(() => listening.onChange?.(this));
    }
    this.listening = true;
    process.nextTick(() => this.emit("listening"));
    return listener ? this.once("listening", listener) : this;
  }

  close(done?: Callback): this {
    this.listening = false;
    process.nextTick(() => this.emit("close"));
    return done ? this.once("close", done) : this;
  }

  setTimeout(millis: number, listener?: () => void): this {
    this.timeout = millis;
    return listener ? this.on("timeout", listener) : this;
  }

  address(): object | null {
    return this.listening ? { address: "::", family: "IPv6", port: this.#port } : null;
  }
  ref(): this {
    return this;
  }
  unref(): this {
    return this;
  }
  closeAllConnections(): void {}
  closeIdleConnections(): void {}
}

export function serveNode(server: Server, exchange: Exchange): void {
  const { method, headers } = exchange.head;
  const length = headers.find((pair) => pair[0] === "content-length")?.[1];
  if (length !== undefined || method === "GET" || method === "HEAD") {
    emitRequest(server, exchange, Number(length) > 0 ? exchange.body() : undefined);
    return;
  }
  // Parsers skip a body that no header announces, and the host does not pass that one on.
  const body = exchange.body();
  const begin = (first?: Uint8Array): void => {
    if (first) headers.push(["transfer-encoding", "chunked"]);
    emitRequest(server, exchange, first && body, first);
  };
  body.next().then(begin, () => exchange.abort());
}

function emitRequest(server: Server, exchange: Exchange, body: Source | undefined, first?: Uint8Array): void {
  const socket = new Connection(() => exchange.abort());
  const request = new IncomingMessage(socket, exchange.head.headers, body);
  const response = new ServerResponse(request, exchange);
  request.method = exchange.head.method;
  request.url = exchange.head.target;
  if (first) request.push(asBuffer(first));
  // The gateway has appended its peer. Loopback in its place would pass checks for local callers.
  const forwarded = `${request.headers["x-forwarded-for"] ?? "0.0.0.0"}`;
  socket.remoteAddress = forwarded.slice(forwarded.lastIndexOf(",") + 1).trim();
  socket.encrypted = exchange.head.isSecure || undefined;
  socket.on("timeout", () => [request, response, server].map((one) => one.emit("timeout", socket)).includes(true) || socket.destroy());
  if (server.timeout) socket.setTimeout(server.timeout);
  const close = (): void => {
    response.destroyed = response.closed = true;
    socket.setTimeout(0);
    process.nextTick(() => response.emit("close"));
  };
  exchange.onClose = (error) => {
    if (error) {
      request.destroy(coded("ECONNRESET", "aborted"));
      socket.destroy();
    } else if (request.readableFlowing === null && request.eventNames().length > 0) {
      request.resume();
    }
    error || response.writableFinished ? close() : response.once("finish", close);
  };
  server.emit("request", request, response);
}
