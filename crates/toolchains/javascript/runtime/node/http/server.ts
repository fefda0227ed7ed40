/** `http.Server`. `listen` opens no port: the server gets the requests of the component. */
import { EventEmitter } from "node:events";
import { STATUS_CODES } from "unenv/node/internal/http/constants";
import { type Exchange, hasNoBody } from "../../core/exchange.ts";
import { host, type Input, type Pairs } from "../../core/host.ts";
import { ownServers } from "../../core/own-port.ts";
import type { Source } from "../../core/pipes.ts";
import { type Callback, coded, define, takeCallback, unsupported, warnOnce } from "../../core/support.ts";
import { ignoreOptions, integer, requireOptionTypes, requireType } from "../arguments.ts";
import { asBuffer } from "../buffer.ts";
import { type Address, addressOf, Socket } from "../net.ts";
import { Connection, clientAddress } from "./connection.ts";
import { headerBytes, INTERRUPT, IncomingMessage, RECEIVE } from "./incoming.ts";
import { OutgoingMessage, requireUnsent, type Sink, setAll, setUnique, TRANSMIT } from "./outgoing.ts";

/** The limit of the gateway. */
export const HEADER_BYTES_MAX = 64 << 10;

/** What a server gets if it asks for any free port. */
const EPHEMERAL_PORT = 49_152;

/** The default of Node.js. */
const REQUEST_TIMEOUT_MS = 300_000;

const OF_THE_GATEWAY = "the gateway holds the connections; set limits on the route and in `resources`";
const CONNECTION_OPTIONS = ["connectionsCheckingInterval", "headersTimeout", "keepAliveInitialDelay", "keepAliveTimeout"];
const LIMITS = ["maxConnections", "maxHeadersCount", "maxRequestsPerSocket"];

const EXCHANGE = Symbol("exchange");
const OPTIONS = Symbol("options");
const PORT = Symbol("port");
const TRACKS_CONNECTIONS = Symbol("tracks connections");

interface Options {
  IncomingMessage?: typeof IncomingMessage;
  ServerResponse?: typeof ServerResponse;
  highWaterMark?: number;
  joinDuplicateHeaders?: boolean;
  maxHeaderSize?: number;
  rejectNonStandardBodyWrites?: boolean;
  requestTimeout?: number;
  uniqueHeaders?: string[];
}

export const listening: { server?: Server; onChange?(server: Server): void } = {};

export class ServerResponse extends OutgoingMessage {
  statusCode = 200;
  statusMessage: string | undefined;
  closed = false;
  req: IncomingMessage;
  [EXCHANGE]: Exchange | undefined;
  #sentStatus = 200;
  #ownSocket: Socket | undefined;

  constructor(request: IncomingMessage) {
    super();
    this.req = request;
    this.socket = request.socket as Connection;
  }

  writeHead(status: number, reason?: string | object, headers?: object): this {
    requireUnsent(this, "write");
    if (!(status >= 200 && status <= 999)) throw coded("ERR_HTTP_INVALID_STATUS_CODE", `Invalid status code: ${status}`, RangeError);
    const custom = typeof reason === "string" ? reason : this.statusMessage || undefined;
    if (custom && !host.isHeaderValue(`${custom}`)) throw coded("ERR_INVALID_CHAR", "Invalid character in statusMessage", TypeError);
    this.statusCode = this.#sentStatus = status | 0;
    this.statusMessage = custom ?? Reflect.get(STATUS_CODES, status) ?? "unknown";
    setAll(this, typeof reason === "string" ? headers : (headers ?? reason));
    this._header = `HTTP/1.1 ${status}`;
    return this;
  }

  /** The gateway does it. */
  writeContinue(done?: Callback): void {
    if (done) process.nextTick(done);
  }

  /** The host sends no interim response, and no client may depend on hints. */
  writeEarlyHints(_hints: object, done?: Callback): void {
    if (done) process.nextTick(done);
  }

  writeInformation(status: number, _headers?: object, done?: Callback): void {
    requireUnsent(this, "write");
    if (integer("statusCode", status, 100, 199) === 101)
      throw coded("ERR_HTTP_INVALID_STATUS_CODE", "Invalid status code: 101", RangeError);
    if (done) process.nextTick(done);
  }

  writeProcessing(done?: Callback): void {
    if (done) process.nextTick(done);
  }

  /** Frameworks route the request of `upgrade` with a response of their own, which may refuse the handshake. */
  assignSocket(socket: Socket): void {
    if (!(socket instanceof Socket)) throw unsupported("`assignSocket` without a socket", "use the response that the server passes");
    this.socket = Object(socket);
    this.#ownSocket = socket.once("close", () => this.emit("close"));
    this.emit("socket", socket);
  }

  detachSocket(): void {
    this.#ownSocket = undefined;
  }

  /** A request that has outlived its client ends here. */
  override end(...values: unknown[]): this {
    super.end(...values);
    if (this.closed) this[EXCHANGE]?.abort();
    return this;
  }

  override _implicitHeader(): void {
    this.writeHead(this.statusCode);
  }

  override [TRANSMIT](headers: Pairs, whole: Input | undefined): Sink | undefined {
    const status = this.#sentStatus;
    const exchange = this[EXCHANGE];
    if (this.#ownSocket) return respondOn(this.#ownSocket, `${this._header} ${this.statusMessage}`, headers, whole);
    if (!exchange) return super[TRANSMIT](headers, whole);
    if (!hasNoBody(status)) return exchange.respond(status, headers, exchange.head.method === "HEAD" ? "" : whole);
    const withoutLength = headers.filter(([name]) => name !== "content-length");
    return exchange.respond(status, withoutLength, "");
  }
}

/** The end of the connection is the end of the body. */
function respondOn(socket: Socket, statusLine: string, headers: Pairs, whole: Input | undefined): Sink {
  const fields = headers.filter(([name]) => name !== "connection" && name !== "transfer-encoding").map((pair) => pair.join(": "));
  socket.write([statusLine, ...fields, "connection: close", "\r\n"].join("\r\n"), "latin1");
  if (whole?.length) socket.write(whole);
  return { write: (bytes, done) => void (bytes === undefined ? socket.end(done) : socket.write(bytes, done)) };
}

// By this, streams recognize a response.
define(ServerResponse.prototype, { _sent100: false });

/** For `rejectNonStandardBodyWrites`. */
function rejectBody(response: ServerResponse): void {
  for (const name of ["write", "end"] as const) {
    const method = (...values: unknown[]): unknown => {
      const hasChunk = name === "write" || (values[0] && typeof values[0] !== "function");
      if (hasChunk && (response.req.method === "HEAD" || response.statusCode === 204 || response.statusCode === 304))
        throw coded("ERR_HTTP_BODY_NOT_ALLOWED", "Adding content for this request method or response status is not allowed.");
      return Object.getPrototypeOf(response)[name].apply(response, values);
    };
    define(response, { [name]: method });
  }
}

function checkedOptions(options: Options): Options {
  requireType("options", options, "object");
  requireOptionTypes(
    options,
    ["insecureHTTPParser", "joinDuplicateHeaders", "rejectNonStandardBodyWrites", "requireHostHeader"],
    "boolean",
  );
  requireOptionTypes(options, [...CONNECTION_OPTIONS, "requestTimeout"], "number");
  ignoreOptions("an HTTP server", options, [...CONNECTION_OPTIONS, "insecureHTTPParser"], OF_THE_GATEWAY);
  if (integer("maxHeaderSize", options.maxHeaderSize ?? 0) > HEADER_BYTES_MAX)
    ignoreOptions("an HTTP server", options, ["maxHeaderSize"], "the gateway accepts at most 64 KiB");
  return { ...options };
}

/** It has no private fields, so that a constructor function can inherit from it. */
export class Server extends EventEmitter {
  listening = false;
  timeout = 0;
  requestTimeout = REQUEST_TIMEOUT_MS;
  [OPTIONS]: Options | undefined;
  [PORT] = 0;
  [TRACKS_CONNECTIONS] = false;

  constructor(...values: unknown[]) {
    super();
    const listener = takeCallback(values);
    if ((values[0] ?? undefined) !== undefined) this[OPTIONS] = checkedOptions(values[0] as Options);
    this.requestTimeout = this[OPTIONS]?.requestTimeout ?? REQUEST_TIMEOUT_MS;
    if (listener) this.on("request", listener);
    this.on("newListener", noteListener);
  }

  listen(...values: unknown[]): this {
    const listener = takeCallback(values);
    const { port: given, signal } = addressOf<Address & { signal?: AbortSignal }>(values);
    const [port, wanted] = [Number(given ?? 0), process.env.PORT];
    if (this.listening) throw coded("ERR_SERVER_ALREADY_LISTEN", "Listen method has been called more than once without closing.");
    if (wanted && port && port !== Number(wanted)) {
      process.emitWarning(`the server on port ${port} gets no requests, because PORT is ${wanted}`);
    } else if (listening.server?.listening && listening.server[PORT] !== port) {
      throw unsupported("a second server", "set PORT in `env` to the port of the one that gets the requests");
    } else if (!listening.server?.listening) {
      listening.server = this;
      // Not before the program has had its turn to add listeners and to set limits.
      setImmediate(() => {
        ignoreOptions("an HTTP server", this, LIMITS, OF_THE_GATEWAY);
        listening.onChange?.(this);
      });
    } else {
      warnOnce("a second server on the same port, or on port 0, gets no requests; a sandbox has only one server");
    }
    this[PORT] = port;
    this.listening = true;
    signal?.addEventListener("abort", () => this.close());
    process.nextTick(() => this.emit("listening"));
    return listener ? this.once("listening", listener) : this;
  }

  close(done?: Callback): this {
    const error = this.listening ? [] : [coded("ERR_SERVER_NOT_RUNNING", "Server is not running.")];
    this.listening = false;
    process.nextTick(() => this.emit("close"));
    return typeof done === "function" ? this.once("close", () => done(...error)) : this;
  }

  setTimeout(millis: number, listener?: () => void): this {
    this.timeout = millis;
    return listener ? this.on("timeout", listener) : this;
  }

  getConnections(done: Callback): this {
    process.nextTick(done, unsupported("counting the connections of a server", "the gateway holds them, and has metrics for them"));
    return this;
  }

  address(): object | null {
    return this.listening ? { address: "::", family: "IPv6", port: this[PORT] || EPHEMERAL_PORT } : null;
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

ownServers.on = (port) => {
  const { server } = listening;
  return server?.listening && (server[PORT] || EPHEMERAL_PORT) === port ? (exchange) => serveNode(server, exchange) : undefined;
};

function noteListener(this: Server, name: string): void {
  if (name === "connection") this[TRACKS_CONNECTIONS] = true;
  if (name === "upgrade" && !process.env.PORT) warnOnce("the event `upgrade` needs `listen: {port: PORT}` in the manifest");
  if (name === "connect") warnOnce("the event `connect` is not available in Shoal: the gateway refuses CONNECT requests");
}

/** The body of a GET without a length or a type. It is nearly always empty, and only a read can tell, so it is opened when the program reads. */
class UnannouncedBody implements Source {
  #exchange: Exchange;
  #source: Source | undefined;

  constructor(exchange: Exchange) {
    this.#exchange = exchange;
  }

  /** Programs rely on `end` and `close` of a GET request coming before the reactions of promises. */
  hasEnded(): boolean {
    if (this.#source) return false;
    if (this.#exchange.isOpen) this.#source = this.#exchange.body();
    return !this.#source || !!this.#source.hasEnded?.();
  }

  async next(): ReturnType<Source["next"]> {
    return this.#source?.next();
  }

  close(reason?: unknown): void {
    this.#source?.close(reason);
  }
}

export function serveNode(server: Server, exchange: Exchange): void {
  const { method, headers } = exchange.head;
  const length = headers.find((pair) => pair[0] === "content-length")?.[1];
  // Parsers read only a body that has a type, so other GET requests need not wait for a read.
  if (length !== undefined || ((method === "GET" || method === "HEAD") && !headers.some((pair) => pair[0] === "content-type"))) {
    emitRequest(server, exchange, length === undefined ? new UnannouncedBody(exchange) : Number(length) > 0 ? exchange.body() : undefined);
    return;
  }
  // Parsers skip a body that no header announces, and the host does not pass that one on.
  const body = exchange.body();
  const expired = (): void => void exchange.respond(408, [], "");
  const [arrivedAt, timer] = [host.now(), server.requestTimeout > 0 ? setTimeout(expired, server.requestTimeout).unref() : undefined];
  exchange.onClose = () => timer?.close();
  const begin = (first?: Uint8Array): void => {
    timer?.close();
    if (!exchange.isOpen) return;
    if (first && !headers.some((pair) => pair[0] === "transfer-encoding")) headers.push(["transfer-encoding", "chunked"]);
    emitRequest(server, exchange, first && body, first, host.now() - arrivedAt);
  };
  body.next().then(begin, () => exchange.abort());
}

function emitRequest(server: Server, exchange: Exchange, body: Source | undefined, first?: Uint8Array, waitedMs = 0): void {
  const { head } = exchange;
  const options = server[OPTIONS];
  const socket = new Connection(exchange);
  const request = options ? customRequest(options, socket) : new IncomingMessage(socket);
  request[RECEIVE](head.headers, body, options?.joinDuplicateHeaders);
  request.method = head.method;
  request.url = head.target;
  const response = options ? customResponse(options, request) : new ServerResponse(request);
  response[EXCHANGE] = exchange;
  if (first) request.push(asBuffer(first));
  else if (body instanceof UnannouncedBody) request.complete = true;
  socket.remoteAddress = clientAddress(head, request.headers);
  socket.encrypted = head.isSecure || undefined;
  socket.server = server;
  socket._httpMessage = response;
  if (server.timeout) socket.setTimeout(server.timeout);
  const upload = request.complete || !(server.requestTimeout > 0) ? undefined : limitUpload(response, server.requestTimeout - waitedMs);
  const close = (): void => {
    upload?.close();
    if (response.closed) return;
    response.destroyed = response.closed = response._closed = true;
    socket.setTimeout(0);
    process.nextTick(() => response.emit("close"));
  };
  exchange.onLeave = () => {
    socket.leave();
    close();
  };
  exchange.onClose = (error) => {
    if (error) {
      request[INTERRUPT]();
      request.destroy(coded("ECONNRESET", "aborted"));
      socket.destroy();
    } else if (request.readableFlowing === null && request.eventNames().length > 0) {
      request.resume();
    }
    error || response.writableFinished ? close() : response.once("finish", close);
  };
  if (options || server[TRACKS_CONNECTIONS] || request.headers.expect) dispatch(server, request, response, head.headers);
  else server.emit("request", request, response);
}

/** `requestTimeout`: a request that has not arrived completely gets 408, and its connection is closed. */
function limitUpload(response: ServerResponse, millis: number): NodeJS.Timeout {
  const { req: request, socket } = response;
  const refuse = (): void => {
    if (request.complete || response.finished || response.closed) return;
    const error = coded("ERR_HTTP_REQUEST_TIMEOUT", "Request timeout");
    const exchange = response[EXCHANGE] as Exchange;
    if (!response.headersSent) exchange.respond(408, [], "");
    response.destroyed = true;
    socket.server?.emit("clientError", error, socket.destroy(error));
  };
  return setTimeout(() => {
    // Node.js would have received a short body before the program reads it.
    request.read(0);
    setTimeout(refuse, millis / 2).unref();
  }, millis / 2).unref();
}

function customRequest({ IncomingMessage: Kind = IncomingMessage, highWaterMark }: Options, socket: Connection): IncomingMessage {
  return new Kind(socket, { highWaterMark });
}

function customResponse(options: Options, request: IncomingMessage): ServerResponse {
  const response = new (options.ServerResponse ?? ServerResponse)(request);
  setUnique(response, options.uniqueHeaders);
  if (options.highWaterMark) response.writableHighWaterMark = options.highWaterMark;
  if (options.rejectNonStandardBodyWrites) rejectBody(response);
  return response;
}

/** The uncommon steps before `request`. A program that tracks or refuses connections sees one for each request. */
function dispatch(server: Server, request: IncomingMessage, response: ServerResponse, headers: Pairs): void {
  const { socket } = response;
  if (server.emit("connection", socket)) response.once("close", () => socket.destroy());
  if (socket.destroyed) return;
  if (headerBytes(headers) > (server[OPTIONS]?.maxHeaderSize || Infinity)) response.writeHead(431).end();
  else if (!request.headers.expect || !server.emit("checkContinue", request, response)) server.emit("request", request, response);
}
