/** The event `upgrade` of a server and of a client. Both exchange one head of HTTP/1.1 on a socket, and then hand the socket over. */
import type { EventEmitter } from "node:events";
import type { Exchange } from "../../core/exchange.ts";
import type { Pairs } from "../../core/host.ts";
import type { Destination, Source } from "../../core/pipes.ts";
import { type Callback, coded } from "../../core/support.ts";
import { asBuffer } from "../buffer.ts";
import { net, Socket } from "../net.ts";
import { tls } from "../tls/index.ts";
import { check, type Options } from "./client.ts";
import { clientAddress } from "./connection.ts";
import { IncomingMessage, RECEIVE } from "./incoming.ts";
import { OutgoingMessage, setAll, TRANSMIT } from "./outgoing.ts";
import { HEADER_BYTES_MAX } from "./server.ts";

/** With `listen`, the node sends a WebSocket as a call with this header. Its two bodies are the bytes of the connection. */
const STREAM_HEADER = "x-shoal-stream";

const HEAD_END = "\r\n\r\n";

const NO_LISTENER = `HTTP/1.1 400 Bad Request\r\nConnection: close${HEAD_END}The program has no listener for the event \`upgrade\`.\n`;

class CallSocket extends Socket {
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
    this.#writer?.write(bytes, done);
  }

  override _destroy(error: Error | null, done: Callback): void {
    this.#source.close();
    // What was just written still goes out, as from the buffer of a kernel.
    setImmediate(() => this.#writer?.abort());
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
    Object.assign(socket, { server, remoteAddress, encrypted: exchange.head.isSecure || undefined });
    if (!server?.emit("upgrade", Object.assign(request, { method, url }), socket, rest)) socket.end(NO_LISTENER);
  });
}

export function wantsUpgrade({ headers }: Options): boolean {
  return Object.keys(headers ?? {}).some((name) => name.toLowerCase() === "upgrade");
}

/** A request with the header `Upgrade`. It needs a socket of its own, and so a `tcp://` rule. */
export class UpgradeRequest extends OutgoingMessage {
  readonly method: string;
  readonly path: string;
  aborted = false;
  #socket: Socket;

  constructor(options: Options, isSecure: boolean) {
    super();
    // `ws` passes a function that does the same as this class.
    check(Object.assign({}, options, { createConnection: undefined }));
    const [host, usualPort] = [options.hostname || options.host || "localhost", isSecure ? 443 : 80];
    const port = Number(options.port || usualPort);
    [this.method, this.path] = [(options.method || "GET").toUpperCase(), options.path || "/"];
    setAll(this, options.headers);
    const name = host.includes(":") ? `[${host}]` : host;
    if (!this.hasHeader("host")) this.setHeader("Host", port === usualPort ? name : `${name}:${port}`);
    if (options.auth && !this.hasHeader("authorization"))
      this.setHeader("Authorization", `Basic ${Buffer.from(options.auth).toString("base64")}`);
    this.#socket = (isSecure ? tls : net).connect({ ...options, host, port, path: undefined });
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
