/** A response as a server writes it, or a request as a client does. The fields with an underscore are those that middleware reads. */
import { Stream } from "node:stream";
import { host, type Input, type Pairs } from "../../core/host.ts";
import { type Callback, coded, define, takeCallback, unsupported } from "../../core/support.ts";
import { fieldName } from "../../web/headers.ts";
import { invalidType, invalidValue, requireType } from "../arguments.ts";
import { toBytes } from "../buffer.ts";
import type { Connection } from "./connection.ts";

export type HeaderValue = string | number | (string | number)[];

/** Takes a body. No bytes stand for its end. */
export interface Sink {
  write(bytes: Input | undefined, done?: Callback): void;
}

/** The names of the option `uniqueHeaders`. */
const UNIQUE = Symbol("unique");

/** Marks a streamed message from the tick after its end. */
const HAS_SETTLED = Symbol("has settled");

/** Sends the head. Returns a sink if more may follow. */
export const TRANSMIT = Symbol("transmit");

/** Returns the name in lower case. */
function checkedName(name: unknown, label = "Header name"): string {
  const key = typeof name === "string" && fieldName(name);
  if (key) return key;
  throw coded("ERR_INVALID_HTTP_TOKEN", `${label} must be a valid HTTP token ["${name}"]`, TypeError);
}

export function validateHeaderName(name: unknown, label?: string): void {
  checkedName(name, label);
}

export function validateHeaderValue(name: string, value: unknown): void {
  if (value === undefined) throw coded("ERR_HTTP_INVALID_HEADER_VALUE", `Invalid value "undefined" for header "${name}"`, TypeError);
  if (!host.isHeaderValue(`${value}`)) throw coded("ERR_INVALID_CHAR", `Invalid character in header content ["${name}"]`, TypeError);
}

export const isValidHeaderName = (name: unknown): boolean => typeof name === "string" && !!fieldName(name);

export function isValidHeaderValue(value: unknown, options?: { httpValidation?: string }): boolean {
  if (options?.httpValidation === "relaxed") throw unsupported("relaxed validation of headers", "the node sends only valid headers");
  return value !== undefined && typeof value !== "symbol" && host.isHeaderValue(`${value}`);
}

export function requireUnsent(message: OutgoingMessage, verb: string): void {
  if (message._header) throw coded("ERR_HTTP_HEADERS_SENT", `Cannot ${verb} headers after they are sent to the client`);
}

/** From an object, a list of pairs, or a flat list. */
export function setAll(message: OutgoingMessage, headers: object | null | undefined): void {
  if (!headers) return;
  if (!Array.isArray(headers)) {
    for (const name of Object.keys(headers)) message.setHeader(name, Reflect.get(headers, name));
    return;
  }
  const flat = Array.isArray(headers[0]) ? headers.flatMap((pair) => [pair[0], pair[1]]) : headers;
  if (flat.length % 2) throw invalidValue("headers", headers);
  for (let at = 0; at < flat.length; at += 2) message.removeHeader(flat[at]);
  for (let at = 0; at < flat.length; at += 2) message.appendHeader(flat[at], flat[at + 1]);
}

export function setUnique(message: OutgoingMessage, names: string[] | undefined): void {
  if (Array.isArray(names)) message[UNIQUE] = names.map(keyOf);
}

function keyOf(name: string): string {
  if (typeof name !== "string") requireType("name", name, "string");
  return fieldName(name) ?? name;
}

function input(chunk: unknown, encoding: unknown): Input {
  if (typeof chunk === "string") return encoding ? toBytes(chunk, encoding as string) : chunk;
  if (chunk instanceof Uint8Array) return chunk;
  if (chunk === null) throw coded("ERR_STREAM_NULL_VALUES", "May not write null values to stream", TypeError);
  throw invalidType("chunk", "of type string or an instance of Buffer or Uint8Array", chunk);
}

function emitFinish(message: OutgoingMessage): void {
  if (message.destroyed) return;
  message.writableFinished = true;
  message.emit("finish");
}

export class OutgoingMessage extends Stream {
  declare socket: Connection;
  declare strictContentLength: boolean;
  declare _closed: boolean;
  declare [UNIQUE]: string[] | undefined;
  writable = true;
  finished = false;
  destroyed = false;
  writableFinished = false;
  writableNeedDrain = false;
  writableLength = 0;
  writableHighWaterMark = 16 << 10;
  _header: string | null = null;
  #headers = new Map<string, HeaderValue>();
  /** The names as the program wrote them, where that is not in lower case. */
  #spellings: string[] = [];
  #sink: Sink | undefined;
  #sentBytes = 0;
  #isTransmitted = false;

  _implicitHeader(): void {
    throw coded("ERR_METHOD_NOT_IMPLEMENTED", "The _implicitHeader() method is not implemented");
  }

  [TRANSMIT](_headers: Pairs, _whole: Input | undefined): Sink | undefined {
    throw unsupported("sending an HTTP message that the program has constructed", "use the response that the server passes");
  }

  get connection(): Connection {
    return this.socket;
  }
  set connection(socket: Connection) {
    this.socket = socket;
  }
  get headersSent(): boolean {
    return !!this._header;
  }
  get writableEnded(): boolean {
    return this.finished;
  }
  getHeader(name: string): HeaderValue | undefined {
    return this.#headers.get(keyOf(name));
  }
  hasHeader(name: string): boolean {
    return this.#headers.has(keyOf(name));
  }
  getHeaderNames(): string[] {
    return [...this.#headers.keys()];
  }
  getRawHeaderNames(): string[] {
    return this.getHeaderNames().map((key) => this.#spellings.findLast((name) => name.toLowerCase() === key) ?? key);
  }
  getHeaders(): object {
    return Object.setPrototypeOf(Object.fromEntries(this.#headers), null);
  }

  setHeader(name: string, value: HeaderValue): this {
    requireUnsent(this, "set");
    const key = checkedName(name);
    validateHeaderValue(name, value);
    this.#headers.set(key, value);
    if (key !== name) this.#spellings.push(name);
    return this;
  }

  setHeaders(headers: Map<string, HeaderValue>): this {
    requireUnsent(this, "set");
    if (Array.isArray(headers) || typeof headers?.keys !== "function" || typeof headers.get !== "function")
      throw invalidType("headers", "an instance of Headers or Map", headers);
    setAll(this, [...headers]);
    return this;
  }

  appendHeader(name: string, value: HeaderValue): this {
    requireUnsent(this, "append");
    const earlier = this.#headers.get(checkedName(name));
    validateHeaderValue(name, value);
    return this.setHeader(name, earlier === undefined ? value : [earlier, value].flat());
  }

  removeHeader(name: string): void {
    requireUnsent(this, "remove");
    this.#headers.delete(keyOf(name));
  }

  flushHeaders(): void {
    this.#transmit(undefined);
  }

  write(chunk: unknown, ...rest: unknown[]): boolean {
    const done = takeCallback(rest);
    const bytes = input(chunk, rest[0]);
    if (this.strictContentLength) this.#checkLength(bytes, false);
    return this.#write(bytes, done);
  }

  end(...values: unknown[]): this {
    const done = takeCallback(values);
    const last = values[0] ? input(values[0], values[1]) : "";
    if (this.finished) return this.#endAgain(last, done);
    if (this.strictContentLength) this.#checkLength(last, true);
    if (done) this.once("finish", done);
    if (!this.#isTransmitted) this.#transmit(last);
    else if (last.length > 0) this.#write(last);
    this.finished = true;
    if (this.#sink) this.#endStreamed(this.#sink);
    else process.nextTick(emitFinish, this);
    return this;
  }

  destroy(error?: Error): this {
    this.destroyed = true;
    this.socket?.destroy(error);
    return this;
  }

  setTimeout(millis: number, listener?: () => void): this {
    this.socket?.setTimeout(millis);
    return listener ? this.on("timeout", listener) : this;
  }

  override pipe(): never {
    throw coded("ERR_STREAM_CANNOT_PIPE", "Cannot pipe, not readable");
  }

  addTrailers(): never {
    throw unsupported("addTrailers", "send the values as headers or in the body");
  }
  cork(): void {}
  uncork(): void {}

  #endStreamed(sink: Sink): void {
    sink.write(undefined, () => process.nextTick(emitFinish, this));
    process.nextTick(() => define(this, { [HAS_SETTLED]: true }));
  }

  /** Node.js emits the error only until the message closes, which is usually right after the tick in which it ended. */
  #refuseLateWrite(done?: Callback): void {
    const error = coded("ERR_STREAM_WRITE_AFTER_END", "write after end");
    const isSilent = this.writableFinished || HAS_SETTLED in this || (!!done && this.listenerCount("error") === 0);
    process.nextTick(() => [done?.(error), isSilent || this.destroyed || this.emit("error", error)]);
  }

  #endAgain(last: Input, done?: Callback): this {
    if (last.length > 0) {
      this.#refuseLateWrite(done ?? (() => {}));
    } else if (done && this.writableFinished) {
      done(coded("ERR_STREAM_ALREADY_FINISHED", "Cannot call end after a stream was finished"));
    } else if (done) {
      this.once("finish", done);
    }
    return this;
  }

  #checkLength(bytes: Input, isLast: boolean): void {
    const [total, declared] = [this.#sentBytes + host.byteLength(bytes), Number(this.getHeader("content-length"))];
    if (total > declared || (isLast && total < declared)) {
      const message = `Response body's content-length of ${total} byte(s) does not match the content-length of ${declared} byte(s) set in header`;
      throw coded("ERR_HTTP_CONTENT_LENGTH_MISMATCH", message);
    }
    this.#sentBytes = total;
  }

  #transmit(whole: Input | undefined): void {
    if (!this._header) this._implicitHeader();
    if (this.#isTransmitted || this.destroyed) return;
    const pairs: Pairs = [];
    this.#headers.forEach((value, name) => {
      if (!Array.isArray(value)) pairs.push([name, `${value}`]);
      else if (value.length > 1 && (name === "cookie" || this[UNIQUE]?.includes(name))) pairs.push([name, value.join("; ")]);
      else for (const one of value) pairs.push([name, `${one}`]);
    });
    if (whole?.length && !this.#headers.has("content-length")) pairs.push(["content-length", `${host.byteLength(whole)}`]);
    this.#sink = this[TRANSMIT](pairs, whole);
    this.#isTransmitted = true;
  }

  #write(bytes: Input, done?: Callback): boolean {
    if (this.finished || this.destroyed) {
      if (this.finished) this.#refuseLateWrite(done);
      else if (done) process.nextTick(done, coded("ERR_STREAM_DESTROYED", "Cannot call write after a stream was destroyed"));
      return false;
    }
    this.#transmit(undefined);
    const written: Callback = (error) => {
      this.writableLength -= bytes.length;
      this.socket?._unrefTimer();
      done?.(error);
      if (error || this.writableLength > 0 || !this.writableNeedDrain) return;
      this.writableNeedDrain = false;
      this.emit("drain");
    };
    this.writableLength += bytes.length;
    // A program may use its buffer again at once.
    this.#sink ? this.#sink.write(typeof bytes === "string" ? bytes : new Uint8Array(bytes), written) : setImmediate(written);
    this.writableNeedDrain ||= this.writableLength >= this.writableHighWaterMark;
    return !this.writableNeedDrain;
  }
}

// On the prototype, where they cost a request nothing. Streams recognize a message by those with an underscore.
define(OutgoingMessage.prototype, {
  strictContentLength: false,
  writableCorked: 0,
  writableObjectMode: false,
  _closed: false,
  _defaultKeepAlive: true,
  _removedConnection: false,
  _removedContLen: false,
});
