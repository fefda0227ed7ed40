/** `node:net`: connections to the hosts of `tcp://` rules. */

import { Duplex } from "node:stream";
import { type Bytes, type Handle, host, type Scope } from "../core/host.ts";
import { loop, operate, type Watcher, within } from "../core/loop.ts";
import { Writer } from "../core/pipes.ts";
import { preparation } from "../core/preload.ts";
import {
  type Callback,
  coded,
  concat,
  type Failure,
  refuseOptions,
  refusing,
  takeCallback,
  unsupported,
  warnOnce,
} from "../core/support.ts";
import { asBuffer } from "./buffer.ts";
import { addressesOf } from "./dns.ts";

export type Address = { host?: string; port?: number | string; family?: number | string; timeout?: number };
export type SocketOptions = { allowHalfOpen?: boolean; signal?: AbortSignal; highWaterMark?: number };
type Ends = [Handle<"reader">, Handle<"writer">];

/** Connect timeout for each address of a name but the last. Allows for one lost SYN, which is repeated after a second. */
const ADDRESS_TIMEOUT_MS = 1500;

const EVERY_ADDRESS = `the settings of autoSelectFamily have no effect in Shoal: each address is tried for ${ADDRESS_TIMEOUT_MS} ms`;

/** From `port, host, options` or `options`. */
export function addressOf<Options extends Address>(values: unknown[]): Options {
  const [port, name] = values.filter((value) => typeof value !== "object");
  const given = port === undefined ? {} : Number.isNaN(Number(port)) ? { path: port } : { port, host: name };
  return Object.assign(given, ...values.filter((value) => typeof value === "object"));
}

/** Reads a connection for as long as its stream takes data and the loop runs. */
class Receiver implements Watcher {
  #socket: Socket;
  #reader: Handle<"reader">;
  /** Without the request that opened the connection: a pool reads the answers for all requests from it. */
  #scope: Scope = { stores: host.scope()?.stores };
  #running: number | undefined;
  #isWanted = true;

  constructor(socket: Socket, reader: Handle<"reader">) {
    this.#socket = socket;
    this.#reader = reader;
    loop.watchers.add(this);
    this.wake();
  }

  hasRef(): boolean {
    return this.#socket.hasRef();
  }

  want(): void {
    this.#isWanted = true;
    this.wake();
  }

  wake(): void {
    if (this.#running !== undefined || !this.#isWanted || loop.isResting || !loop.watchers.has(this)) return;
    const read = (): number =>
      operate<Bytes | undefined>(
        (id) => host.read(id, this.#reader),
        (error, bytes) => this.#received(error, bytes),
        false,
      );
    this.#running = within(this.#scope, read);
  }

  rest(): void {
    if (this.#running !== undefined) host.cancel(this.#running);
  }

  close(): void {
    loop.watchers.delete(this);
    this.rest();
    host.closeReader(this.#reader);
  }

  #received(error: Failure | undefined, bytes: Bytes | undefined): void {
    const socket = this.#socket;
    this.#running = undefined;
    loop.hasNews = true;
    if (error) socket.destroy(error);
    if (!bytes || socket.destroyed) {
      this.close();
      socket.push(null);
      socket.read(0);
    } else if (bytes.length > 0) {
      socket.bytesRead += bytes.length;
      socket._unrefTimer();
      this.#isWanted = false;
      this.#isWanted = socket.push(asBuffer(bytes)) || this.#isWanted;
    }
    this.wake();
  }
}

export class Socket extends Duplex {
  connecting = false;
  bytesRead = 0;
  bytesWritten = 0;
  timeout: number | undefined;
  remoteAddress: string | undefined;
  remotePort: number | undefined;
  remoteFamily: string | undefined;
  _host: string | undefined;
  #receiver: Receiver | undefined;
  #writer: Writer | undefined;
  #attempt: number | undefined;
  #idle: NodeJS.Timeout | undefined;
  #hasRef = true;

  constructor(options?: SocketOptions) {
    super({ allowHalfOpen: !!options?.allowHalfOpen, signal: options?.signal, highWaterMark: options?.highWaterMark, emitClose: false });
    refuseOptions("a socket", options, ["fd", "onread"], "connect to a host and a port, and listen for `data`");
  }

  get pending(): boolean {
    return this.remoteAddress === undefined;
  }
  get readyState(): string {
    return this.connecting ? "opening" : this.readable ? (this.writable ? "open" : "readOnly") : this.writable ? "writeOnly" : "closed";
  }

  connect(...values: unknown[]): this {
    const listener = takeCallback(values);
    const options = addressOf(values);
    refuseOptions(
      "a socket",
      options,
      ["path", "localAddress", "localPort", "lookup", "onread", "blockList"],
      "connect to a host and a port",
    );
    if (!(Number(options.port) > 0 && Number(options.port) < 65536))
      throw coded("ERR_SOCKET_BAD_PORT", `Port should be > 0 and < 65536. Received ${options.port}`, RangeError);
    if (listener) this.once("connect", listener);
    if (this.destroyed) Object(this)._undestroy();
    if (options.timeout) this.setTimeout(options.timeout);
    this.connecting = true;
    this._host = options.host || "localhost";
    preparation?.track(`keeps a connection to ${this._host}:${options.port}`, "connect on first use", () => !this.destroyed);
    const name = this._host;
    const resolved = (all: string[]): void => {
      // A listener may refuse an address by destroying the socket.
      if (!host.addressFamily(name)) for (const address of all) this.emit("lookup", null, address, host.addressFamily(address), name);
      this.#dial(all, Number(options.port));
    };
    addressesOf(name, Number(`${options.family}`.replace("IPv", "")) || 0).then(resolved, (error) => this.destroy(error));
    return this;
  }

  #dial([address, ...others]: string[], port: number): void {
    if (this.destroyed) return;
    const done = (error: Failure | undefined, ends: Ends): void => {
      clearTimeout(timer);
      this.#attempt = undefined;
      if (error && others.length > 0) this.#dial(others, port);
      else if (error)
        this.destroy(
          Object.assign(coded(error.code ?? "EIO", `connect ${address}:${port}: ${error.message}`), { syscall: "connect", address, port }),
        );
      else if (!this.destroyed) this.#open(ends, address, port);
    };
    const attempt = operate((id) => host.connect(id, address, port), done);
    const timer = others.length > 0 ? setTimeout(() => host.cancel(attempt), ADDRESS_TIMEOUT_MS) : undefined;
    this.#attempt = attempt;
  }

  #open([reader, writer]: Ends, remoteAddress: string, remotePort: number): void {
    this.#writer = new Writer(writer);
    this.#receiver = new Receiver(this, reader);
    Object.assign(this, { connecting: false, remoteAddress, remotePort, remoteFamily: `IPv${host.addressFamily(remoteAddress)}` });
    this._unrefTimer();
    this.emit("connect");
    this.emit("ready");
  }

  setTimeout(millis: number, listener?: () => void): this {
    clearTimeout(this.#idle);
    this.timeout = millis;
    this.#idle = millis > 0 && !this.destroyed ? setTimeout(() => this.emit("timeout"), millis).unref() : undefined;
    if (listener) millis > 0 ? this.once("timeout", listener) : this.off("timeout", listener);
    return this;
  }

  /** Both are always on. */
  setNoDelay(): this {
    return this;
  }
  setKeepAlive(): this {
    return this;
  }
  hasRef(): boolean {
    return this.#hasRef;
  }
  ref(): this {
    this.#hasRef = true;
    return this;
  }
  unref(): this {
    this.#hasRef = false;
    return this;
  }
  address(): object {
    throw unsupported("the local address of a socket");
  }
  resetAndDestroy(): never {
    throw unsupported("`resetAndDestroy` of a socket", "use `destroy`");
  }
  destroySoon(): void {
    this.end(() => this.destroy());
  }

  /** Notes activity, under the name that Node.js has for that. */
  _unrefTimer(): void {
    this.#idle?.refresh();
  }

  override _read(): void {
    this.#receiver?.want();
  }
  override _write(chunk: Buffer, _encoding: string, done: Callback): void {
    this._send(chunk, done);
  }
  override _writev(all: { chunk: Buffer }[], done: Callback): void {
    const chunks: Buffer[] = [];
    for (let at = 0; at < all.length; at++) chunks[at] = all[at].chunk;
    this._send(concat(chunks), done);
  }
  override _final(done: Callback): void {
    this._send(undefined, done);
  }

  /** No bytes stand for the end. */
  _send(bytes: Uint8Array | undefined, done: Callback): void {
    if (this.connecting) {
      this._sendAfter("connect", bytes, done);
    } else if (this.#writer) {
      this.bytesWritten += bytes?.length ?? 0;
      this._unrefTimer();
      this.#writer.write(bytes, done);
    } else {
      done(bytes && coded("ERR_SOCKET_CLOSED", "Socket is closed"));
    }
  }

  _sendAfter(event: string, bytes: Uint8Array | undefined, done: Callback): void {
    const fail = (): void => done(coded("ERR_SOCKET_CLOSED_BEFORE_CONNECTION", "Socket closed before the connection was established"));
    this.once("close", fail).once(event, () => this.off("close", fail)._send(bytes, done));
  }

  override _destroy(error: Error | null, done: Callback): void {
    clearTimeout(this.#idle);
    if (this.#attempt !== undefined) host.cancel(this.#attempt);
    this.connecting = false;
    loop.hasNews = true;
    this.#receiver?.close();
    // What was just written still goes out, as from the buffer of a kernel.
    const writer = this.#writer;
    setImmediate(() => {
      writer?.abort();
      this.emit("close", !!error);
    });
    done(error);
  }
}

const connect = (...values: unknown[]): Socket => new Socket(Object(values[0])).connect(...values);
const isIP = (text: unknown): number => host.addressFamily(`${text}`.toWellFormed().replace(/(?<=:.*)%[\w.:-]+$/, ""));

export const net = {
  ...refusing("net", "createServer Server", "a component serves HTTP only"),
  ...refusing("net", "BlockList SocketAddress", "restrict connections with `egress`"),
  Socket,
  Stream: Socket,
  connect,
  createConnection: connect,
  getDefaultAutoSelectFamily: () => true,
  getDefaultAutoSelectFamilyAttemptTimeout: () => ADDRESS_TIMEOUT_MS,
  setDefaultAutoSelectFamily: (isOn: boolean) => void (isOn || warnOnce(EVERY_ADDRESS)),
  setDefaultAutoSelectFamilyAttemptTimeout: () => warnOnce(EVERY_ADDRESS),
  isIP,
  isIPv4: (text: unknown) => isIP(text) === 4,
  isIPv6: (text: unknown) => isIP(text) === 6,
};
