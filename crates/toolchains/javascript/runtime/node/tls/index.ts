/** `node:tls`: clients, over a new socket or over one that has spoken plain text before. */

import { type Handle, host, type Input } from "../../core/host.ts";
import { preparation } from "../../core/preload.ts";
import { type Callback, coded, define, type Failure, refuseOptions, refusing, takeCallback, view } from "../../core/support.ts";
import { ignoreOptions, integer, requireOptionTypes, requireType } from "../arguments.ts";
import { asBuffer } from "../buffer.ts";
import { type PeerCertificate, X509Certificate } from "../crypto/certificates.ts";
import { toPem } from "../crypto/der.ts";
import { type Address, addressOf, Socket, type SocketOptions } from "../net.ts";
import { type ContextOptions, defaults, GROUPS, SecureContext, SUITES, type Suite } from "./context.ts";
import { checkServerIdentity } from "./identity.ts";
import { Peer } from "./peer.ts";

interface Options extends Address, ContextOptions, SocketOptions {
  socket?: Socket;
  servername?: string;
  ALPNProtocols?: string[] | ArrayBufferView;
  rejectUnauthorized?: boolean;
  secureContext?: SecureContext;
  checkServerIdentity?(name: string, certificate: PeerCertificate): Error | undefined;
}

/** From a list, or from bytes in which each name follows its length. */
function protocolsOf(given: Options["ALPNProtocols"]): Input[] {
  if (!ArrayBuffer.isView(given)) return Array.isArray(given) ? given : [];
  const [bytes, names] = [view(given), [] as Input[]];
  for (let at = 0; at < bytes.length; at += bytes[at] + 1) names.push(bytes.subarray(at + 1, at + 1 + bytes[at]));
  return names;
}

class TLSSocket extends Socket {
  readonly encrypted = true;
  servername: string;
  authorized = false;
  authorizationError: string | null = null;
  alpnProtocol: string | false | null = null;
  #inner: Socket;
  #options: Options;
  #context: SecureContext;
  #session: Handle<"tls"> | undefined;
  /** Set when data may flow. */
  #peer: Peer | undefined;
  #suite: Suite | undefined;

  constructor(given?: Socket, options: Options = {}) {
    const inner = given ?? new Socket({ allowHalfOpen: options.allowHalfOpen });
    super({ ...options, allowHalfOpen: given ? given.allowHalfOpen : options.allowHalfOpen });
    refuseOptions("TLS", options, ["isServer"], "the gateway does TLS for a route");
    refuseOptions("TLS", options, ["pskCallback", "requestOCSP", "onread"], "omit the option");
    ignoreOptions("TLS", options, ["enableTrace"], "the TLS library has no trace");
    if (options.secureContext && !(options.secureContext instanceof SecureContext))
      throw coded("ERR_TLS_INVALID_CONTEXT", "context must be a SecureContext", TypeError);
    this.servername = options.servername || options.host || inner._host || "localhost";
    this.connecting = !!inner.connecting;
    this.#inner = inner;
    this.#options = options;
    this.#context = options.secureContext ?? new SecureContext(options);
    inner.unpipe().removeAllListeners("data");
    inner.on("data", (records) => this.#receive(records)).resume();
    inner.on("end", () => this.#ended());
    inner.on("error", (error) => this.destroy(error));
    inner.on("timeout", () => this.emit("timeout"));
    inner.on("close", () => inner.readableEnded || this.destroy());
    inner.on("lookup", (...found) => this.emit("lookup", ...found));
    inner.on("connect", () => this.#connected().emit("connect"));
    this.#connected();
  }

  /** Begins the handshake, under the name that Node.js has for that. */
  _start(): Handle<"tls"> {
    if (this.#session) return this.#session;
    const { identity, suites, groups } = this.#context;
    const ids = (all: { id: number }[]): number[] => all.map(({ id }) => id);
    this.#session = host.tls(this.servername, identity, protocolsOf(this.#options.ALPNProtocols), ids(suites), ids(groups));
    // The session has its keys even before `inner` connects.
    preparation?.track(`keeps a TLS session with ${this.servername}`, "connect on first use", () => !this.destroyed);
    this.#inner.write(host.tlsSend(this.#session, ""));
    return this.#session;
  }

  /** `http2-wrapper`, which `got` imports, reads this while it loads. */
  get _handle(): object | null {
    return this.destroyed ? null : { _parentWrap: this.#inner };
  }

  override connect(...values: unknown[]): this {
    const listener = takeCallback(values);
    this.#inner.connect(...values);
    this.servername = this.#options.servername || this.#inner._host || this.servername;
    this.connecting = true;
    this._start();
    return listener ? this.once("connect", listener) : this;
  }

  getPeerCertificate(isDetailed?: boolean): PeerCertificate {
    return (isDetailed ? this.#peer?.detailed() : this.#peer?.own().toLegacyObject()) ?? {};
  }
  getPeerX509Certificate(): X509Certificate | undefined {
    return this.#peer?.chain()[0];
  }
  getCertificate(): PeerCertificate {
    return this.getX509Certificate()?.toLegacyObject() ?? {};
  }
  getX509Certificate(): X509Certificate | undefined {
    return this.#context.identity ? new X509Certificate(this.#context.identity) : undefined;
  }
  getProtocol(): string | null {
    return this.#suite?.version ?? null;
  }
  getCipher(): object | undefined {
    return this.#suite && { name: this.#suite.name, standardName: this.#suite.standardName, version: this.#suite.version };
  }

  getEphemeralKeyInfo(): object {
    const group = GROUPS.find(({ id }) => this.#session && id === host.tlsPeer(this.#session)?.[2]);
    return group ? { type: "ECDH", name: group.names[0], size: group.bits } : {};
  }

  exportKeyingMaterial(length: number, label: string, context?: Uint8Array): Buffer {
    requireType("label", label, "string");
    if (!this.#peer) throw coded("ERR_TLS_INVALID_STATE", "TLS socket connection must be securely established");
    return asBuffer(host.tlsExport(this._start(), integer("length", length, 1), label, context && view(context)));
  }

  /** Sessions are never resumed or renegotiated. */
  isSessionReused(): boolean {
    return false;
  }
  getSession(): void {}
  getTLSTicket(): void {}
  setSession(): void {}
  disableRenegotiation(): void {}
  /** False reports that the size is unchanged. */
  setMaxSendFragment(): boolean {
    return false;
  }

  override ref(): this {
    this.#inner.ref?.();
    return this;
  }
  override unref(): this {
    this.#inner.unref?.();
    return this;
  }
  override _read(): void {
    this.#inner.resume();
  }

  override _send(bytes: Uint8Array | undefined, done: Callback): void {
    const session = this._start();
    this._unrefTimer();
    if (this.#peer) this.bytesWritten += bytes?.length ?? 0;
    if (!this.#peer) this._sendAfter("secure", bytes, done);
    else if (bytes) this.#inner.write(host.tlsSend(session, bytes), done);
    else if (this.#inner.writable) this.#inner.end(host.tlsSend(session, undefined), () => done());
    else done();
  }

  override _destroy(error: Error | null, done: Callback): void {
    this.#inner.destroy();
    super._destroy(error, done);
  }

  #connected(): this {
    const { connecting = false, remoteAddress, remotePort, remoteFamily } = this.#inner;
    return Object.assign(this, { connecting, remoteAddress, remotePort, remoteFamily });
  }

  #receive(records: Buffer): void {
    const wasAccepted = !!this.#peer;
    const [plain, hasClosed] = this.#decrypt(records) ?? [];
    this._unrefTimer();
    if (this.#peer && !wasAccepted && !this.destroyed) {
      this.emit("secureConnect");
      if (!this.destroyed) this.emit("secure");
    }
    this.bytesRead += plain?.length ?? 0;
    if (plain?.length && !this.destroyed && !this.push(asBuffer(plain))) this.#inner.pause();
    if (hasClosed) this.#ended();
  }

  #decrypt(records: Buffer): [Uint8Array, boolean] | undefined {
    try {
      const session = this._start();
      const received = host.tlsReceive(session, records);
      const handshake = !this.#peer && host.tlsPeer(session);
      if (handshake) this.#accept(handshake);
      const reply = host.tlsSend(session, "");
      if (reply.length > 0 && this.#inner.writable) this.#inner.write(reply);
      return received;
    } catch (error) {
      return void this.destroy(error as Error);
    }
  }

  /** Throws unless data may flow. */
  #accept([presented, suite, , protocol]: NonNullable<ReturnType<typeof host.tlsPeer>>): void {
    const { rejectUnauthorized = process.env.NODE_TLS_REJECT_UNAUTHORIZED !== "0" } = this.#options;
    const [peer, check] = [new Peer(presented, this.#context), this.#options.checkServerIdentity ?? tls.checkServerIdentity];
    try {
      const own = check === checkServerIdentity ? peer.own().toLegacyObject() : peer.detailed();
      peer.verify(this._start(), own);
      const mismatch = check(this.servername, own);
      if (mismatch) throw mismatch;
      this.authorized = true;
    } catch (error) {
      this.authorizationError = (error as Failure).code ?? (error as Failure).message;
      if (rejectUnauthorized !== false) throw error;
    }
    this.alpnProtocol = protocol ?? false;
    this.#suite = SUITES.find(({ id }) => id === suite);
    this.#peer = peer;
  }

  #ended(): void {
    if (!this.#peer) this.destroy(coded("ECONNRESET", "Client network socket disconnected before secure TLS connection was established"));
    this.push(null);
    this.read(0);
  }
}

define(TLSSocket.prototype, refusing("TLSSocket", "enableTrace getFinished getPeerFinished getSharedSigalgs renegotiate setKeyCert"));
define(TLSSocket.prototype, refusing("TLSSocket", "setServername", "give the option `servername`"));

function connect(...values: unknown[]): TLSSocket {
  const listener = takeCallback(values);
  const options = addressOf<Options>(values);
  if (options.checkServerIdentity !== null) requireOptionTypes(options, ["checkServerIdentity"], "function");
  const socket = new TLSSocket(options.socket, options);
  if (options.socket) socket._start();
  else socket.connect({ ...options, timeout: 0 }).setTimeout(options.timeout ?? 0);
  return listener ? socket.once("secureConnect", listener) : socket;
}

let roots: readonly string[] | undefined;

export const tls = Object.assign(defaults, {
  ...refusing("tls", "createServer Server createSecurePair", "the gateway does TLS for a route"),
  SecureContext,
  TLSSocket,
  connect,
  checkServerIdentity,
  createSecureContext: (options?: ContextOptions | null) => new SecureContext(options ?? {}),
  getCiphers: () => SUITES.map(({ name }) => name.toLowerCase()).sort(),
});

Object.defineProperty(tls, "rootCertificates", {
  enumerable: true,
  get() {
    roots ??= Object.freeze(host.rootCertificates().map((der) => toPem(der, "CERTIFICATE").trimEnd()));
    return roots;
  },
});
