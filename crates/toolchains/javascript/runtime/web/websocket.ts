/** The global `WebSocket`, a client. It has a socket of its own, and so needs a `tcp://` rule. */
import { concat, define, isBinary, view } from "../core/support.ts";
import { toBytes } from "../node/buffer.ts";
import { digest } from "../node/crypto/hashes.ts";
import { randomBytes } from "../node/crypto/random.ts";
import type { IncomingMessage } from "../node/http/incoming.ts";
import { UpgradeRequest } from "../node/http/upgrade.ts";
import type { Socket } from "../node/net.ts";
import { CloseEvent, ErrorEvent, Event, EventTarget, MessageEvent } from "./events.ts";
import { Blob, CONTENT, holding } from "./forms.ts";
import { frameOf, type Message, MessageReader, OPCODES, ProtocolError } from "./websocket-frames.ts";

const STATES = { CONNECTING: 0, OPEN: 1, CLOSING: 2, CLOSED: 3 };

/** From RFC 6455, section 1.3. */
const ACCEPT_SUFFIX = "258EAFA5-E914-47DA-95CA-C5AB0DC85B11";

const [NO_STATUS, ABNORMAL] = [1005, 1006];
const REASON_BYTES_MAX = 123;

/** How long a server may take to answer a close frame. The value is that of `ws`. */
const CLOSE_TIMEOUT_MS = 30_000;

/** Node.js also takes an object, which can have headers. */
type Protocols = string | Iterable<string>;
type Settings = { protocols?: Protocols; headers?: HeadersInit };

const syntaxError = (message: string): Error => new DOMException(message, "SyntaxError");

function addressOf(url: string | URL): URL {
  if (!URL.canParse(`${url}`)) throw syntaxError("Invalid URL");
  const address = new URL(new URL(url).href.replace(/^http/, "ws"));
  if (!["ws:", "wss:"].includes(address.protocol)) throw syntaxError(`Expected a ws: or wss: protocol, got ${address.protocol}`);
  if (address.href.includes("#")) throw syntaxError("Got fragment");
  return address;
}

function namesOf(protocols: Protocols): string[] {
  const names = typeof protocols === "string" ? [protocols] : Array.from(protocols, String);
  const isRepeated = new Set(names.map((name) => name.toLowerCase())).size < names.length;
  if (isRepeated || !names.every((name) => /^[\w!#$%&'*+.^`|~-]+$/.test(name))) throw syntaxError("Invalid Sec-WebSocket-Protocol value");
  return names;
}

function textOf(bytes: Uint8Array): string {
  try {
    return new TextDecoder("utf-8", { fatal: true, ignoreBOM: true }).decode(bytes);
  } catch {
    throw new ProtocolError("Received invalid UTF-8.", 1007);
  }
}

const closePayload = (code: number, reason = ""): Uint8Array => concat([Uint8Array.of(code >> 8, code), reason]);

export class WebSocket extends EventTarget {
  readonly url: string;
  readonly extensions = "";
  protocol = "";
  readyState = STATES.CONNECTING;
  bufferedAmount = 0;
  binaryType = "blob";
  #request: UpgradeRequest;
  #socket: Socket | undefined;
  #closeTimer: NodeJS.Timeout | undefined;

  constructor(url: string | URL, options?: Protocols | Settings) {
    super();
    const isObject = typeof options === "object" && !!options && !(Symbol.iterator in options);
    const { protocols, headers } = (isObject ? options : { protocols: options }) as Settings;
    const [address, names, key] = [addressOf(url), namesOf(protocols ?? []), randomBytes(16).toString("base64")];
    this.url = address.href;
    const fields = Object.fromEntries(new Headers(headers));
    Object.assign(fields, { connection: "Upgrade", upgrade: "websocket", "sec-websocket-key": key, "sec-websocket-version": "13" });
    if (names.length > 0) fields["sec-websocket-protocol"] = names.join(", ");
    const target = { host: address.hostname.replace(/^\[|\]$/g, ""), port: address.port, path: address.pathname + address.search };
    this.#request = new UpgradeRequest({ ...target, headers: fields }, address.protocol === "wss:");
    this.#request.on("error", (error) => this.#fail(error));
    this.#request.on("response", ({ statusCode }) => this.#fail(new Error(`Received the status ${statusCode} instead of 101.`)));
    this.#request.on("upgrade", (response: IncomingMessage, socket: Socket, rest: Buffer) => {
      const protocol = `${response.headers["sec-websocket-protocol"] ?? ""}`;
      const isAccepted = response.headers["sec-websocket-accept"] === Buffer.from(digest("sha1", key + ACCEPT_SUFFIX)).toString("base64");
      const isAsOffered = (protocol ? names.includes(protocol) : names.length === 0) && !response.headers["sec-websocket-extensions"];
      socket.on("error", (error) => this.#fail(error));
      const isUpgrade = `${response.headers.upgrade}`.toLowerCase() === "websocket";
      if (isUpgrade && isAccepted && isAsOffered) this.#open(socket, protocol, rest);
      else this.#fail(new Error("Received a handshake with a wrong key, protocol or extension."));
    });
    this.#request.end();
  }

  send(data: unknown): void {
    if (this.readyState === STATES.CONNECTING) throw new DOMException("Sent before connected.", "InvalidStateError");
    if (this.readyState !== STATES.OPEN) return;
    const binary = data instanceof Blob ? data[CONTENT] : isBinary(data) ? view(data) : undefined;
    const payload = binary ?? toBytes(`${data}`);
    const { length } = payload;
    this.bufferedAmount += length;
    this.#socket?.write(frameOf(binary ? OPCODES.binary : OPCODES.text, payload), () => {
      this.bufferedAmount -= length;
    });
  }

  close(code?: number, reason = ""): void {
    if (code !== undefined && code !== 1000 && !(code >= 3000 && code < 5000)) throw new DOMException("invalid code", "InvalidAccessError");
    if (Buffer.byteLength(`${reason}`) > REASON_BYTES_MAX) throw syntaxError(`Reason must be at most ${REASON_BYTES_MAX} bytes`);
    if (this.readyState === STATES.CONNECTING) {
      this.readyState = STATES.CLOSING;
      this.#request.destroy(new Error("Connection was closed before it was established."));
    } else if (this.readyState === STATES.OPEN) {
      this.#sendClose(code === undefined && !reason ? new Uint8Array() : closePayload(code ?? 1000, `${reason}`));
      this.#closeTimer = setTimeout(() => this.#finish(ABNORMAL), CLOSE_TIMEOUT_MS).unref();
    }
  }

  #open(socket: Socket, protocol: string, rest: Buffer): void {
    const reader = new MessageReader();
    const onData = (chunk: Buffer): void => {
      try {
        if (this.readyState !== STATES.CLOSED) for (const message of reader.read(chunk)) this.#receive(message);
      } catch (error) {
        if (!(error instanceof ProtocolError)) throw error;
        this.#sendClose(closePayload(error.closeCode));
        this.#fail(error);
      }
    };
    [this.#socket, this.protocol, this.readyState] = [socket, protocol, STATES.OPEN];
    this.dispatchEvent(new Event("open"));
    // A program that awaits `open` adds its listener for messages afterwards.
    setImmediate(() => {
      onData(rest);
      const onClose = (): void => this.#fail(new Error("The connection has ended without a close frame."));
      socket.on("data", onData).on("close", onClose);
      if (socket.destroyed) onClose();
    });
  }

  #receive({ opcode, payload }: Message): void {
    if (opcode === OPCODES.close) {
      const code = payload.length === 0 ? NO_STATUS : payload[0] * 256 + payload[1];
      const isValid = (code >= 1000 && code < 1004) || (code > ABNORMAL && code < 1015) || (code >= 3000 && code < 5000);
      if (payload.length > 0 && !isValid) throw new ProtocolError("Received an invalid close code.");
      const reason = textOf(payload.subarray(2));
      this.#sendClose(payload.subarray(0, 2));
      this.#finish(code, reason);
    } else if (this.readyState === STATES.OPEN && opcode === OPCODES.ping) {
      this.#socket?.write(frameOf(OPCODES.pong, payload));
    } else if (this.readyState === STATES.OPEN && opcode !== OPCODES.pong) {
      const binary = (): object => (this.binaryType === "arraybuffer" ? payload.buffer : holding(new Blob(), payload));
      this.dispatchEvent(new MessageEvent("message", { data: opcode === OPCODES.text ? textOf(payload) : binary() }));
    }
  }

  #sendClose(payload: Uint8Array): void {
    if (this.readyState !== STATES.OPEN) return;
    this.readyState = STATES.CLOSING;
    this.#socket?.write(frameOf(OPCODES.close, payload));
  }

  #fail(error: Error): void {
    this.#finish(ABNORMAL, "", error);
  }

  #finish(code: number, reason = "", error?: Error): void {
    if (this.readyState === STATES.CLOSED) return;
    this.readyState = STATES.CLOSED;
    clearTimeout(this.#closeTimer);
    if (this.#socket && (code !== ABNORMAL || error instanceof ProtocolError)) this.#socket.end(() => this.#request.destroy());
    else this.#request.destroy();
    if (error) this.dispatchEvent(new ErrorEvent("error", { error, message: error.message }));
    this.dispatchEvent(new CloseEvent("close", { code, reason, wasClean: code !== ABNORMAL }));
  }
}

define(WebSocket, STATES);
define(WebSocket.prototype, STATES);

for (const type of ["open", "message", "error", "close"]) {
  const handlers = new WeakMap<WebSocket, unknown>();
  function callHandler(this: WebSocket, event: unknown): void {
    const handler = handlers.get(this);
    if (typeof handler === "function") handler.call(this, event);
  }
  Object.defineProperty(WebSocket.prototype, `on${type}`, {
    configurable: true,
    get(this: WebSocket) {
      return handlers.get(this) ?? null;
    },
    set(this: WebSocket, handler: unknown) {
      if (!handlers.has(this)) this.addEventListener(type, callHandler);
      handlers.set(this, handler);
    },
  });
}
