/** `node:tls`: clients, over a new socket or over one that has spoken plain text before. */

import { type Handle, host } from "../core/host.ts";
import { preparation } from "../core/preload.ts";
import { type Callback, coded, type Failure, refuseOptions, refusing, takeCallback } from "../core/support.ts";
import { asBuffer } from "./buffer.ts";
import { digest } from "./crypto/hashes.ts";
import { type Address, addressOf, Socket } from "./net.ts";

type Certificate = { raw: Buffer; fingerprint256: string };

interface Options extends Address {
  socket?: Socket;
  servername?: string;
  ca?: unknown;
  cert?: unknown;
  key?: unknown;
  minVersion?: string;
  ALPNProtocols?: string[];
  rejectUnauthorized?: boolean;
  secureContext?: { context: Options };
  checkServerIdentity?(name: string, certificate: Certificate): Error | undefined;
}

const pem = (...parts: unknown[]): string => parts.flat().join("\n");

function checkServerIdentity(name: string, certificate: Certificate): Error | undefined {
  try {
    return void host.checkName(certificate.raw, name);
  } catch (error) {
    return error as Error;
  }
}

class TLSSocket extends Socket {
  readonly encrypted = true;
  readonly servername: string;
  authorized = false;
  authorizationError: string | null = null;
  alpnProtocol: string | false = false;
  #inner: Socket;
  #options: Options;
  #session: Handle<"tls">;
  #isAccepted = false;

  constructor(inner: Socket, given: Options) {
    super();
    const options = { ...given, ...given.secureContext?.context };
    refuseOptions("TLS", options, ["pfx", "passphrase", "crl", "pskCallback", "isServer"]);
    this.servername = options.servername || options.host || inner._host || "localhost";
    this.connecting = inner.connecting;
    this.#inner = inner;
    this.#options = options;
    this.#session = host.tls(this.servername, options.cert ? pem(options.cert, options.key) : undefined, options.ALPNProtocols ?? []);
    // The session has its keys even before `inner` connects.
    preparation?.track(`keeps a TLS session with ${this.servername}`, "connect on first use", () => !this.destroyed);
    inner.unpipe().removeAllListeners("data");
    inner.on("data", (records) => this.#receive(records)).resume();
    inner.on("end", () => this.#ended());
    inner.on("error", (error) => this.destroy(error));
    inner.on("timeout", () => this.emit("timeout"));
    inner.on("close", () => inner.readableEnded || this.destroy());
    inner.on("connect", () => Object.assign(this, { connecting: false }).emit("connect"));
    inner.write(host.tlsSend(this.#session, ""));
  }

  getPeerCertificate(): Partial<Certificate> {
    const raw = host.tlsPeer(this.#session)?.[0];
    return raw
      ? {
          raw: asBuffer(raw),
          fingerprint256: host
            .decode(digest("sha256", raw), "hex")
            .toUpperCase()
            .replace(/..(?!$)/g, "$&:"),
        }
      : {};
  }

  getProtocol(): string | undefined {
    return host.tlsPeer(this.#session)?.[1].replace("_", ".");
  }
  isSessionReused(): boolean {
    return false;
  }
  override ref(): this {
    this.#inner.ref();
    return this;
  }
  override unref(): this {
    this.#inner.unref();
    return this;
  }
  override _read(): void {
    this.#inner.resume();
  }

  override _send(bytes: Uint8Array | undefined, done: Callback): void {
    this._unrefTimer();
    if (!this.#isAccepted) this._sendAfter("secure", bytes, done);
    else if (bytes) this.#inner.write(host.tlsSend(this.#session, bytes), done);
    else if (this.#inner.writable) this.#inner.end(host.tlsSend(this.#session, undefined), () => done());
    else done();
  }

  override _destroy(error: Error | null, done: Callback): void {
    this.#inner.destroy();
    super._destroy(error, done);
  }

  #receive(records: Buffer): void {
    const wasAccepted = this.#isAccepted;
    const [plain, hasClosed] = this.#decrypt(records) ?? [];
    this._unrefTimer();
    if (this.#isAccepted && !wasAccepted) {
      this.emit("secureConnect");
      if (!this.destroyed) this.emit("secure");
    }
    if (plain?.length && !this.destroyed && !this.push(asBuffer(plain))) this.#inner.pause();
    if (hasClosed) this.#ended();
  }

  #decrypt(records: Buffer): [Uint8Array, boolean] | undefined {
    try {
      const received = host.tlsReceive(this.#session, records);
      if (!this.#isAccepted && host.tlsPeer(this.#session)) this.#accept();
      const reply = host.tlsSend(this.#session, "");
      if (reply.length > 0 && this.#inner.writable) this.#inner.write(reply);
      return received;
    } catch (error) {
      return void this.destroy(error as Error);
    }
  }

  /** Throws unless data may flow. */
  #accept(): void {
    const { ca, minVersion, rejectUnauthorized = process.env.NODE_TLS_REJECT_UNAUTHORIZED !== "0" } = this.#options;
    const extra = process.env.NODE_EXTRA_CA_CERTS;
    if (minVersion === "TLSv1.3" && this.getProtocol() !== minVersion) throw coded("EPROTO", `the server does not speak ${minVersion}`);
    try {
      host.checkChain(this.#session, pem(ca || (extra && asBuffer(host.readFile(extra, 0, Infinity)))), !ca);
      const mismatch = (this.#options.checkServerIdentity ?? checkServerIdentity)(
        this.servername,
        this.getPeerCertificate() as Certificate,
      );
      if (mismatch) throw mismatch;
      this.authorized = true;
    } catch (error) {
      if (rejectUnauthorized !== false) throw error;
      this.authorizationError = (error as Failure).code ?? `${error}`;
    }
    this.alpnProtocol = host.tlsPeer(this.#session)?.[2] ?? false;
    this.remoteAddress = this.#inner.remoteAddress;
    this.remotePort = this.#inner.remotePort;
    this.#isAccepted = true;
  }

  #ended(): void {
    if (!this.#isAccepted)
      this.destroy(coded("ECONNRESET", "Client network socket disconnected before secure TLS connection was established"));
    this.push(null);
    this.read(0);
  }
}

function connect(...values: unknown[]): TLSSocket {
  const listener = takeCallback(values);
  const options = addressOf<Options>(values);
  const socket = new TLSSocket(options.socket ?? new Socket().connect({ ...options, timeout: 0 }), options);
  if (options.timeout && !options.socket) socket.setTimeout(options.timeout);
  return listener ? socket.once("secureConnect", listener) : socket;
}

export const tls = {
  ...refusing("tls", "createServer Server", "the gateway does TLS for a route"),
  TLSSocket,
  connect,
  checkServerIdentity,
  createSecureContext: (context: Options = {}) => ({ context }),
};
