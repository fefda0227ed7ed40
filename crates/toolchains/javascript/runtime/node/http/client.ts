/** `http.request`, over the HTTP client of the host. */
import { STATUS_CODES } from "unenv/node/internal/http/constants";
import type { Call, ResponseParts } from "../../core/exchange.ts";
import type { Input, Pairs } from "../../core/host.ts";
import { call } from "../../core/own-port.ts";
import { type Callback, coded, define, refuseOptions, takeCallback, unsupported, warnOnce } from "../../core/support.ts";
import { TOKEN } from "../../web/headers.ts";
import { ignoreOptions, integer, invalidType, outOfRange, requireOptionTypes, requireType } from "../arguments.ts";
import { abortError } from "../timers.ts";
import { url } from "../url.ts";
import { Agent, ClientConnection, type ConnectionOptions, OF_THE_NODE } from "./agent.ts";
import type { Connection } from "./connection.ts";
import { headerBytes, IncomingMessage, RECEIVE } from "./incoming.ts";
import { OutgoingMessage, type Sink, setAll, setUnique, TRANSMIT } from "./outgoing.ts";

export interface Options extends ConnectionOptions {
  hostname?: string;
  defaultPort?: number;
  path?: string;
  method?: string;
  auth?: string;
  headers?: object;
  setHost?: boolean;
  signal?: AbortSignal;
  agent?: Agent | false;
  _defaultAgent?: Agent;
  maxHeaderSize?: number;
  joinDuplicateHeaders?: boolean;
  uniqueHeaders?: string[];
}

/** `node:http` itself, in which a program can replace `globalAgent`. */
export const defaults = { globalAgent: new Agent({ keepAlive: true }) };

function optionsOfOne(value: unknown): Options {
  if (typeof value === "string") return url.urlToHttpOptions(new URL(value)) as Options;
  return (value instanceof URL ? url.urlToHttpOptions(value) : value) as Options;
}

export function optionsOf(values: unknown[]): Options {
  return Object.assign({}, ...values.map(optionsOfOne));
}

export function agentOf({ agent, _defaultAgent: usual = defaults.globalAgent }: Options): Agent {
  const chosen = agent === false ? new (usual.constructor as typeof Agent)() : (agent ?? usual);
  if ("connect" in Object(chosen) || "proxy" in Object(chosen)) throw unsupported("an agent for a proxy", OF_THE_NODE);
  if (typeof chosen.addRequest !== "function") throw invalidType("options.agent", "one of Agent-like Object, undefined, or false", agent);
  return chosen;
}

export function check(options: Options): void {
  const { method, path, timeout, maxHeaderSize } = options;
  refuseOptions("an HTTP request", options, ["createConnection"], OF_THE_NODE);
  requireOptionTypes(options, ["insecureHTTPParser", "joinDuplicateHeaders"], "boolean");
  ignoreOptions("an HTTP request", options, ["insecureHTTPParser"], "the node parses responses strictly");
  for (const name of ["hostname", "host"] as const)
    if (typeof (options[name] ?? "") !== "string")
      throw invalidType(`options.${name}`, "of type string or one of undefined or null", options[name]);
  requireType("options.method", method ?? "", "string");
  if (method && !TOKEN.test(method)) throw coded("ERR_INVALID_HTTP_TOKEN", `Method must be a valid HTTP token ["${method}"]`, TypeError);
  if (path && /[^!-\xff]/.test(path)) throw coded("ERR_UNESCAPED_CHARACTERS", "Request path contains unescaped characters", TypeError);
  if (maxHeaderSize !== undefined) integer("maxHeaderSize", maxHeaderSize);
  if (timeout === undefined) return;
  requireType("timeout", timeout, "number");
  if (!(timeout >= 0 && timeout < Infinity)) throw outOfRange("timeout", "a non-negative finite number", timeout);
}

/** Takes the body of a request that waits for its agent. */
class Backlog implements Sink {
  #entries: [Input | undefined, Callback | undefined][] = [];
  #sink: Sink | undefined;

  write(bytes: Input | undefined, done?: Callback): void {
    this.#sink ? this.#sink.write(bytes, done) : this.#entries.push([bytes, done]);
  }

  drainTo(sink: Sink): void {
    this.#sink = sink;
    for (const [bytes, done] of this.#entries.splice(0)) sink.write(bytes, done);
  }
}

export class ClientRequest extends OutgoingMessage {
  readonly agent: Agent;
  readonly method: string;
  readonly protocol: string;
  readonly host: string;
  readonly path: string;
  timeout: number | undefined;
  aborted = false;
  res: IncomingMessage | null = null;
  #options: Options;
  #origin: string;
  #call: Call | undefined;
  /** Sends the request once its agent has room for it. */
  #waiting: (() => void) | undefined;
  #hasAnnouncedSocket = false;
  #isClosed = false;

  constructor(...values: unknown[]) {
    super();
    const listener = takeCallback(values);
    const options = optionsOf(values);
    const { auth, signal, _defaultAgent: usual = defaults.globalAgent } = options;
    check(options);
    this.#options = options;
    this.agent = agentOf(options);
    this.method = (options.method || "GET").toUpperCase();
    this.protocol = options.protocol || usual.protocol;
    this.host = options.hostname || options.host || "localhost";
    this.path = `${options.path || "/"}`;
    this.timeout = options.timeout;
    const [expected, port] = [this.agent.protocol || usual.protocol, options.port || options.defaultPort || this.agent.defaultPort || 80];
    if (this.protocol !== expected)
      throw coded("ERR_INVALID_PROTOCOL", `Protocol "${this.protocol}" not supported. Expected "${expected}"`, TypeError);
    if (this.method === "CONNECT" || !this.path.startsWith("/") || /[/@?#\\]/.test(`${this.host}${port}`))
      throw unsupported("a request through a proxy, or for a target that is not a path", OF_THE_NODE);
    const name = /^[^[]*:.*:/.test(this.host) ? `[${this.host}]` : this.host;
    this.#origin = `${this.protocol}//${name}:${port}`;
    setUnique(this, options.uniqueHeaders);
    setAll(this, options.headers);
    if (!this.getHeader("host") && (options.setHost ?? true))
      this.setHeader("Host", Number(port) === (this.protocol === "https:" ? 443 : 80) ? name : `${name}:${port}`);
    if (auth && !this.hasHeader("authorization")) this.setHeader("Authorization", `Basic ${Buffer.from(auth).toString("base64")}`);
    if (listener) this.once("response", listener);
    this.agent.addRequest(this, { ...options, host: this.host, port });
    if (!signal) return;
    const abort = (): void => void this.destroy(abortError(signal));
    signal.aborted ? abort() : signal.addEventListener("abort", abort);
    this.once("close", () => signal.removeEventListener("abort", abort));
  }

  /** The agent calls it. */
  onSocket(socket: Connection): void {
    // An agent that listens for the addresses of a name wants to refuse some.
    const isOwn = socket instanceof ClientConnection && socket.listenerCount("lookup") === 0;
    if (!isOwn) this.destroy(unsupported("an agent that opens or filters connections", OF_THE_NODE));
    if (this.destroyed || socket.destroyed) {
      socket.destroy();
      this.destroy();
      return;
    }
    this.socket = this.timeout === undefined ? socket : socket.setTimeout(this.timeout);
    socket.once(ClientConnection.ABORTED, (error) => this.#close(error));
    socket.on("timeout", () => {
      this.emit("timeout");
      this.res?.emit("timeout");
    });
    process.nextTick(() => this.#announce(socket));
  }

  abort(): void {
    if (!this.aborted) process.nextTick(() => this.emit("abort"));
    this.aborted = true;
    this.destroy();
  }

  override destroy(error?: Error): this {
    this.socket ? this.socket.destroy(error) : this.#close(error);
    return this;
  }

  override setTimeout(millis: number, listener?: () => void): this {
    requireType("msecs", millis, "number");
    this.timeout = millis;
    this.socket?.setTimeout(millis);
    return listener ? this.once("timeout", listener) : this;
  }

  clearTimeout(listener?: () => void): void {
    this.setTimeout(0, listener);
  }
  setNoDelay(): void {}
  setSocketKeepAlive(): void {}
  override _implicitHeader(): void {
    this._header = `${this.method} ${this.path} HTTP/1.1`;
  }

  override [TRANSMIT](headers: Pairs, whole: Input | undefined): Sink | undefined {
    if (this.hasHeader("upgrade")) throw unsupported("setting `Upgrade` on a request that exists", "pass it in the option `headers`");
    // The host would drop it.
    if (whole === undefined && /^(GET|HEAD)$/.test(this.method) && this.hasHeader("transfer-encoding"))
      throw unsupported(`a chunked body of ${this.method}`, "set Content-Length");
    if (whole?.length === 0 && /^(POST|PUT|PATCH)$/.test(this.method) && !this.hasHeader("content-length"))
      headers.push(["content-length", "0"]);
    const { origin, hostname } = new URL(this.#origin);
    // The node sends the host of the URL, which may be another site of the same server. For `next`, it restores the client's host.
    if (this.hasHeader("host") && hostname !== "next.internal" && URL.parse(`http://${this.getHeader("host")}`)?.hostname !== hostname) {
      this.destroy(unsupported("a `Host` header other than the host of the URL", "remove the header; for http-proxy, set `changeOrigin`"));
      return undefined;
    }
    const passed = headers.filter(([name]) => name !== "expect");
    const kept = typeof whole === "object" ? new Uint8Array(whole) : whole;
    const backlog = whole === undefined ? new Backlog() : undefined;
    const send = (): void => {
      const done = (error: Error | undefined, parts: ResponseParts): unknown => (error ? this.destroy(error) : this.#receive(parts));
      this.#call = call(this.method, origin + this.path, passed, kept, done);
      if (this.#call.writer) backlog?.drainTo(this.#call.writer);
    };
    if (this.#hasAnnouncedSocket) send();
    else this.#waiting = send;
    return backlog;
  }

  /** The host has no interim responses, so a client that waits for one may send at once. */
  override on(name: string, listener: (...values: unknown[]) => void): this {
    if (name === "continue" && this.hasHeader("expect") && this.listenerCount(name) === 0) process.nextTick(() => this.emit(name));
    return super.on(name, listener);
  }

  /** Nothing is sent before the listeners have run, since they may refuse the connection, as one that pins a certificate does. */
  #announce(socket: Connection): void {
    if (this.destroyed) return;
    this.emit("socket", socket);
    if (socket.listenerCount("lookup") > 0) warnOnce(`the socket of an HTTP request emits no \`lookup\` in Shoal: ${OF_THE_NODE}`);
    try {
      for (const name of socket.encrypted ? ["connect", "secureConnect"] : ["connect"]) socket.emit(name);
      this.#hasAnnouncedSocket = true;
      if (!this.destroyed) this.#waiting?.();
    } catch (error) {
      this.destroy(error as Error);
    }
    this.#waiting = undefined;
  }

  #receive([statusCode, headers, reader]: ResponseParts): void {
    const { maxHeaderSize, joinDuplicateHeaders } = this.#options;
    if (maxHeaderSize && headerBytes(headers) > maxHeaderSize) this.destroy(coded("HPE_HEADER_OVERFLOW", "Parse Error: Header overflow"));
    if (this.destroyed) {
      reader.close();
      return;
    }
    const head = { statusCode, statusMessage: Reflect.get(STATUS_CODES, statusCode) ?? "", req: this };
    this.res = Object.assign(new IncomingMessage(this.socket), head);
    this.res[RECEIVE](headers, reader, joinDuplicateHeaders);
    this.res.once("close", () => this.socket.destroy());
    this.socket._unrefTimer();
    if (!this.emit("response", this.res)) this.res.resume();
  }

  #close(error?: Error): void {
    if (this.#isClosed) return;
    this.#isClosed = this.destroyed = true;
    this.#call?.cancel();
    // As in Node.js, it is no error to abort a request that has no socket yet.
    const isQuiet = this.res || (this.aborted && !this.#hasAnnouncedSocket);
    process.nextTick(() => {
      if (error || !isQuiet) this.emit("error", error ?? coded("ECONNRESET", "socket hang up"));
      this.res?.destroy(coded("ECONNRESET", "aborted"));
      this._closed = true;
      this.emit("close");
    });
  }
}

// By `upgradeOrConnect`, streams tell a response from the request of a server.
define(ClientRequest.prototype, { upgradeOrConnect: false, reusedSocket: false, socket: null });
