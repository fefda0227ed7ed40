/** The event `upgrade` of a server and of a client. Both exchange one head of HTTP/1.1 on a socket, and then hand the socket over. */
import type { EventEmitter } from "node:events";
import type { Exchange } from "../../core/exchange.ts";
import { host as node, type Pairs } from "../../core/host.ts";
import type { Destination, Source } from "../../core/pipes.ts";
import { type Callback, coded, unsupported, warnOnce } from "../../core/support.ts";
import { asBuffer } from "../buffer.ts";
import { net, Socket } from "../net.ts";
import { tls } from "../tls/index.ts";
import { Agent } from "./agent.ts";
import { agentOf, check, type Options } from "./client.ts";
import { clientAddress } from "./connection.ts";
import { IncomingMessage, RECEIVE } from "./incoming.ts";
import { OutgoingMessage, setAll, TRANSMIT } from "./outgoing.ts";
import { HEADER_BYTES_MAX } from "./server.ts";

/** With `listen`, the node sends a WebSocket as a call with this header. Its two bodies are the bytes of the connection. */
const STREAM_HEADER = "x-shoal-stream";

const HEAD_END = "\r\n\r\n";

const NO_LISTENER = `HTTP/1.1 400 Bad Request\r\nConnection: close${HEAD_END}The program has no listener for the event \`upgrade\`.\n`;

/** A socket lags if it has this many unsent bytes, and its last write has taken this long. */
const [LAG_BYTES, LAG_MS] = [64 << 10, 1000];

/** With less free memory, a socket that lags is closed. Otherwise its client would end the sandbox, and with it all other sockets. */
const SPARE_BYTES = 16 << 20;

class CallSocket extends Socket {
  #sentAt = 0;
  #source: Source;
  #writer: Destination | undefined;

  constructor(exchange: Exchange) {
    super({ allowHalfOpen: true });
    this.#source = exchange.body();
    this.#writer = exchange.respond(200, [], undefined);
    exchange.onClose = (error) => (error ? this.destroy() : this.push(null));
  }

  override _read(): void {
    const received = (bytes?: Uint8Array): void => {
      this.bytesRead += bytes?.length ?? 0;
      this._unrefTimer();
      this.push(bytes ? asBuffer(bytes) : null);
    };
    this.#source.next().then(received, () => this.destroy());
  }

  override _send(bytes: Uint8Array | undefined, done: Callback): void {
    this.bytesWritten += bytes?.length ?? 0;
    this._unrefTimer();
    this.#sentAt = performance.now();
    this.#writer?.write(bytes, done);
    if (!bytes) this.#writer = undefined;
  }

  override address(): object {
    return {};
  }

  override write(chunk: unknown, encoding?: unknown, done?: unknown): boolean {
    const lags = this.writableLength > LAG_BYTES && performance.now() - this.#sentAt > LAG_MS;
    // Unsent chunks are joined before they are sent.
    if (lags && !this.destroyed && !node.hasRoom(SPARE_BYTES + this.writableLength)) {
      warnOnce("a WebSocket was closed, because its client reads too slowly and the sandbox is short of memory");
      this.destroy();
    }
    return super.write(chunk, encoding as BufferEncoding, done as Callback);
  }

  override _destroy(error: Error | null, done: Callback): void {
    this.#source.close();
    // What was just written still goes out, as from the buffer of a kernel. An abort would count as a failure of the program.
    const unsent: { chunk: Buffer }[] = this.writableLength > LAG_BYTES ? [] : Object(this).writableBuffer;
    for (const { chunk } of unsent) this.#writer?.write(chunk);
    this._send(undefined, () => {});
    super._destroy(error, done);
  }
}

/** Calls `done` with the words of the first line, and with the bytes that follow the head. The socket is then as if never read. */
function readHead(socket: Socket, done: (words: string[], message: IncomingMessage, rest: Buffer) => void): void {
  let received = Buffer.alloc(0);
  const onData = (bytes: Buffer): void => {
    received = Buffer.concat([received, bytes]);
    const end = received.indexOf(HEAD_END);
    if (end < 0) {
      if (received.length > HEADER_BYTES_MAX) socket.destroy(coded("HPE_HEADER_OVERFLOW", "Parse Error: Header overflow"));
      return;
    }
    Object.assign(socket.off("data", onData), { readableFlowing: null });
    const [first, ...lines] = received.toString("latin1", 0, end).split("\r\n");
    const headers: Pairs = lines.map((line) => [line.split(":", 1)[0].toLowerCase(), line.slice(line.indexOf(":") + 1).trim()]);
    const message = Object.assign(new IncomingMessage(Object(socket)), { upgrade: true });
    message[RECEIVE](headers, undefined);
    done(first.split(" "), message, received.subarray(end + HEAD_END.length));
  };
  socket.on("data", onData);
}

export function isStream({ head }: Exchange): boolean {
  return head.method === "POST" && head.headers.some((pair) => pair[0] === STREAM_HEADER);
}

export function serveUpgrade(server: EventEmitter | undefined, exchange: Exchange): void {
  const socket = new CallSocket(exchange);
  readHead(socket, ([method, url], request, rest) => {
    const remoteAddress = clientAddress(exchange.head, request.headers);
    Object.assign(socket, { server, remoteAddress, remotePort: 0, encrypted: exchange.head.isSecure || undefined });
    if (!server?.emit("upgrade", Object.assign(request, { method, url }), socket, rest)) socket.end(NO_LISTENER);
  });
}

export function wantsUpgrade({ headers }: Options): boolean {
  return Object.keys(headers ?? {}).some((name) => name.toLowerCase() === "upgrade");
}

/** As in Node.js, the options of an agent take precedence, and `createConnection` applies only without an agent. */
function connect(options: Options & { host: string; port: number }, isSecure: boolean): Socket {
  const agent = options.agent ? agentOf(options) : undefined;
  if (agent && (["addRequest", "createSocket", "createConnection"] as const).some((name) => agent[name] !== Agent.prototype[name]))
    throw unsupported("an agent that opens or filters the connection of a WebSocket", "pass `createConnection` instead");
  const own: unknown = agent ? undefined : Reflect.get(options, "createConnection");
  const settings = { ...options, ...agent?.options, host: options.host, port: options.port, path: undefined };
  return typeof own === "function" ? own(settings) : (isSecure ? tls : net).connect(settings);
}

/** A request with the header `Upgrade`. It needs a socket of its own, and so a `tcp://` rule. */
export class UpgradeRequest extends OutgoingMessage {
  readonly method: string;
  readonly path: string;
  aborted = false;
  #socket: Socket;

  constructor(options: Options, isSecure: boolean) {
    super();
    check(Object.assign({}, options, { createConnection: undefined }));
    const [host, usualPort] = [options.hostname || options.host || "localhost", isSecure ? 443 : 80];
    const port = Number(options.port || usualPort);
    [this.method, this.path] = [(options.method || "GET").toUpperCase(), options.path || "/"];
    setAll(this, options.headers);
    const name = host.includes(":") ? `[${host}]` : host;
    if (!this.hasHeader("host")) this.setHeader("Host", port === usualPort ? name : `${name}:${port}`);
    if (options.auth && !this.hasHeader("authorization"))
      this.setHeader("Authorization", `Basic ${Buffer.from(options.auth).toString("base64")}`);
    this.#socket = connect({ ...options, host, port }, isSecure);
    this.socket = Object(this.#socket);
    this.#awaitResponse(this.#socket);
  }

  abort(): void {
    this.aborted = true;
    this.destroy();
  }

  override _implicitHeader(): void {
    this._header = `${this.method} ${this.path} HTTP/1.1`;
  }

  override [TRANSMIT](headers: Pairs): undefined {
    this.#socket.write([this._header, ...headers.map((pair) => pair.join(": "))].join("\r\n") + HEAD_END, "latin1");
  }

  #awaitResponse(socket: Socket): void {
    const listeners = Object.entries({
      timeout: () => this.emit("timeout"),
      end: () => socket.destroy(coded("ECONNRESET", "socket hang up")),
      error: (error: Error) => this.emit("error", error),
      close: () => this.emit("close"),
    });
    for (const [name, listener] of listeners) socket.on(name, listener);
    readHead(socket, ([, status, ...reason], response, rest) => {
      Object.assign(response, { statusCode: Number(status), statusMessage: reason.join(" "), req: this });
      if (status === "101" && this.listenerCount("upgrade") > 0) {
        for (const [name, listener] of listeners) socket.off(name, listener);
        this.emit("upgrade", response, socket, rest);
        this.emit("close");
      } else {
        this.emit("response", response);
        socket.destroy();
      }
    });
  }
}
