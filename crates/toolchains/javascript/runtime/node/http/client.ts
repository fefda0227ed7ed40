/** `http.request`, over the HTTP client of the host. That keeps the connections and verifies certificates, so an agent has nothing to do. */
import { EventEmitter } from "node:events";
import { STATUS_CODES } from "unenv/node/internal/http/constants";
import { type Call, call, type ResponseParts } from "../../core/exchange.ts";
import type { Input, Pairs } from "../../core/host.ts";
import { Reader, type Writer } from "../../core/pipes.ts";
import { coded, refuseOptions, takeCallback, unsupported } from "../../core/support.ts";
import { abortError } from "../timers.ts";
import { Connection, IncomingMessage } from "./incoming.ts";
import { OutgoingMessage, setAll, TRANSMIT } from "./outgoing.ts";

/** Each would change where a request goes, or whom it trusts. */
const OF_THE_HOST = ["socketPath", "createConnection", "lookup", "ca", "cert", "pfx", "checkServerIdentity"];
const REMEDY = "the node makes the connections, by the rules of `egress`";

interface Options {
  protocol?: string;
  hostname?: string;
  host?: string;
  port?: number | string;
  path?: string;
  method?: string;
  auth?: string;
  headers?: object;
  timeout?: number;
  signal?: AbortSignal;
  agent?: Agent;
}

export class Agent extends EventEmitter {
  options: object;
  maxSockets = Infinity;
  sockets = {};
  freeSockets = {};
  requests = {};

  constructor(options: object = {}) {
    super();
    this.options = { ...options };
  }

  destroy(): void {}
}

function optionsOf(value: unknown): Options {
  if (typeof value !== "string" && !(value instanceof URL)) return value as Options;
  const { protocol, hostname, port, pathname, search, username, password } = new URL(value);
  return {
    protocol,
    hostname,
    port,
    path: pathname + search,
    auth: (username || password) && decodeURIComponent(`${username}:${password}`),
  };
}

export class ClientRequest extends OutgoingMessage {
  readonly method: string;
  readonly protocol: string;
  readonly host: string;
  readonly path: string;
  aborted = false;
  res: IncomingMessage | null = null;
  #origin: string;
  #call: Call | undefined;

  constructor(...values: unknown[]) {
    super();
    const listener = takeCallback(values);
    const options: Options = Object.assign({}, ...values.map(optionsOf));
    const { agent, auth, signal } = options;
    refuseOptions("an HTTP request", { ...agent?.options, ...options }, OF_THE_HOST, REMEDY);
    if (agent && ("connect" in agent || "proxy" in agent)) throw unsupported("an agent for a proxy", REMEDY);
    this.method = (options.method || "GET").toUpperCase();
    this.protocol = options.protocol || (values[0] as Options).protocol || "http:";
    this.host = options.hostname || options.host || "localhost";
    this.path = options.path || "/";
    if (!this.path.startsWith("/") || /[/@?#\\]/.test(`${this.host}${options.port}`))
      throw unsupported(`the target ${this.host} ${this.path}`, REMEDY);
    if (/[^!-\xff]/.test(this.path)) throw coded("ERR_UNESCAPED_CHARACTERS", "Request path contains unescaped characters", TypeError);
    this.#origin = `${this.protocol}//${/^[^[]*:.*:/.test(this.host) ? `[${this.host}]` : this.host}${options.port ? `:${options.port}` : ""}`;
    setAll(this, options.headers);
    if (auth && !this.hasHeader("authorization")) this.setHeader("authorization", `Basic ${Buffer.from(auth).toString("base64")}`);
    if (listener) this.once("response", listener);
    this.socket = new Connection((error) => this.#close(error)).setTimeout(options.timeout ?? 0);
    this.socket.on("timeout", () => [this, this.res].map((one) => one?.emit("timeout")));
    const abort = (): void => void this.destroy(abortError(signal));
    signal?.aborted ? abort() : signal?.addEventListener("abort", abort);
    this.once("close", () => signal?.removeEventListener("abort", abort));
    process.nextTick(() => this.destroyed || this.emit("socket", this.socket));
  }

  abort(): void {
    if (!this.aborted) process.nextTick(() => this.emit("abort"));
    this.aborted = true;
    this.destroy();
  }

  setNoDelay(): void {}
  setSocketKeepAlive(): void {}
  _implicitHeader(): void {
    this._header = `${this.method} ${this.path} HTTP/1.1`;
  }

  [TRANSMIT](headers: Pairs, whole: Input | undefined): Writer | undefined {
    if (this.hasHeader("upgrade")) throw unsupported("a WebSocket client");
    // The host would drop it.
    if (whole === undefined && /^(GET|HEAD)$/.test(this.method) && this.hasHeader("transfer-encoding"))
      throw unsupported(`a chunked body of ${this.method}`, "set Content-Length");
    if (whole?.length === 0 && /^(POST|PUT|PATCH)$/.test(this.method) && !this.hasHeader("content-length"))
      headers.push(["content-length", "0"]);
    const passed = headers.filter(([name]) => name !== "expect");
    this.#call = call(this.method, new URL(this.#origin).origin + this.path, passed, whole, (error, parts) =>
      error ? this.destroy(error) : this.#receive(parts),
    );
    return this.#call.writer;
  }

  /** The host has no interim responses, so a client that waits for one may send at once. */
  override on(name: string, listener: (...values: unknown[]) => void): this {
    if (name === "continue" && this.hasHeader("expect") && this.listenerCount(name) === 0) process.nextTick(() => this.emit(name));
    return super.on(name, listener);
  }

  #receive([statusCode, headers, body]: ResponseParts): void {
    if (this.destroyed) return;
    const head = { statusCode, statusMessage: Reflect.get(STATUS_CODES, statusCode) ?? "", req: this };
    this.res = Object.assign(new IncomingMessage(this.socket, headers, new Reader(body)), head);
    this.res.once("close", () => this.socket.destroy());
    this.socket._unrefTimer();
    if (!this.emit("response", this.res)) this.res.resume();
  }

  #close(error?: Error): void {
    this.destroyed = true;
    this.#call?.cancel();
    process.nextTick(() => {
      if (error || !this.res) this.emit("error", error ?? coded("ECONNRESET", "socket hang up"));
      this.res?.destroy(coded("ECONNRESET", "aborted"));
      this.emit("close");
    });
  }
}
