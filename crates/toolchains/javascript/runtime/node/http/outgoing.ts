/** A response as a server writes it, or a request as a client does. The fields with an underscore are those that middleware reads. */
import { Stream } from "node:stream";
import { host, type Input, type Pairs } from "../../core/host.ts";
import type { Writer } from "../../core/pipes.ts";
import { type Callback, coded, takeCallback, unsupported } from "../../core/support.ts";
import { fieldName } from "../../web/headers.ts";
import { toBytes } from "../buffer.ts";
import type { Connection } from "./incoming.ts";

export type HeaderValue = string | number | (string | number)[];

/** Sends the head. Returns a writer if more may follow. */
export const TRANSMIT = Symbol("transmit");

export function validateHeaderName(name: unknown): void {
  if (typeof name !== "string" || !fieldName(name))
    throw coded("ERR_INVALID_HTTP_TOKEN", `Header name must be a valid HTTP token ["${name}"]`, TypeError);
}

export function validateHeaderValue(name: string, value: unknown): void {
  if (value === undefined) throw coded("ERR_HTTP_INVALID_HEADER_VALUE", `Invalid value "undefined" for header "${name}"`, TypeError);
  if (!host.isHeaderValue(`${value}`)) throw coded("ERR_INVALID_CHAR", `Invalid character in header content ["${name}"]`, TypeError);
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
  const flat = Array.isArray(headers[0]) ? headers.flat() : headers;
  for (let at = 0; at < flat.length; at += 2) message.removeHeader(flat[at]);
  for (let at = 0; at < flat.length; at += 2) message.appendHeader(flat[at], flat[at + 1]);
}

const keyOf = (name: string): string => fieldName(name) ?? name;

const input = (chunk: unknown, encoding: unknown): Input =>
  typeof chunk === "string" && !encoding ? chunk : toBytes(chunk, encoding as string);

function emitFinish(message: OutgoingMessage): void {
  if (message.destroyed) return;
  message.writableFinished = true;
  message.emit("finish");
}

export abstract class OutgoingMessage extends Stream {
  declare socket: Connection;
  writable = true;
  finished = false;
  destroyed = false;
  writableFinished = false;
  writableNeedDrain = false;
  writableLength = 0;
  writableHighWaterMark = 16 << 10;
  _header: string | null = null;
  #headers = new Map<string, HeaderValue>();
  #writer: Writer | undefined;
  #isTransmitted = false;

  abstract _implicitHeader(): void;
  abstract [TRANSMIT](headers: Pairs, whole: Input | undefined): Writer | undefined;

  get connection(): Connection {
    return this.socket;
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
  getHeaders(): object {
    return Object.setPrototypeOf(Object.fromEntries(this.#headers), null);
  }

  setHeader(name: string, value: HeaderValue): this {
    requireUnsent(this, "set");
    validateHeaderName(name);
    validateHeaderValue(name, value);
    this.#headers.set(keyOf(name), value);
    return this;
  }

  setHeaders(headers: Iterable<[string, HeaderValue]>): this {
    setAll(this, [...headers]);
    return this;
  }

  appendHeader(name: string, value: HeaderValue): this {
    const earlier = this.getHeader(name);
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
    return this.#write(input(chunk, rest[0]), done);
  }

  end(...values: unknown[]): this {
    const done = takeCallback(values);
    const last = values[0] ? input(values[0], values[1]) : "";
    if (done) this.writableFinished ? process.nextTick(done) : this.once("finish", done);
    if (this.finished) return this;
    if (!this.#isTransmitted) this.#transmit(last);
    else if (last.length > 0) this.#write(last);
    this.finished = true;
    this.#writer ? this.#writer.end(() => process.nextTick(emitFinish, this)) : process.nextTick(emitFinish, this);
    return this;
  }

  destroy(error?: Error): this {
    this.destroyed = true;
    this.socket.destroy(error);
    return this;
  }

  setTimeout(millis: number, listener?: () => void): this {
    this.socket.setTimeout(millis);
    return listener ? this.once("timeout", listener) : this;
  }

  addTrailers(): never {
    throw unsupported("addTrailers");
  }
  cork(): void {}
  uncork(): void {}

  #transmit(whole: Input | undefined): void {
    if (!this._header) this._implicitHeader();
    if (this.#isTransmitted || this.destroyed) return;
    const pairs: Pairs = [];
    this.#headers.forEach((value, name) => {
      if (Array.isArray(value)) for (const one of value) pairs.push([name, `${one}`]);
      else pairs.push([name, `${value}`]);
    });
    if (whole?.length && !this.#headers.has("content-length")) pairs.push(["content-length", `${host.byteLength(whole)}`]);
    this.#writer = this[TRANSMIT](pairs, whole);
    this.#isTransmitted = true;
  }

  #write(bytes: Input, done?: Callback): boolean {
    if (this.finished || this.destroyed) {
      const error = this.finished
        ? coded("ERR_STREAM_WRITE_AFTER_END", "write after end")
        : coded("ERR_STREAM_DESTROYED", "the stream is destroyed");
      process.nextTick(() => (done ? done(error) : this.destroyed || this.emit("error", error)));
      return false;
    }
    this.#transmit(undefined);
    const written: Callback = (error) => {
      this.writableLength -= bytes.length;
      this.socket._unrefTimer();
      done?.(error);
      if (error || this.writableLength > 0 || !this.writableNeedDrain) return;
      this.writableNeedDrain = false;
      this.emit("drain");
    };
    this.writableLength += bytes.length;
    // A program may use its buffer again at once.
    this.#writer ? this.#writer.write(typeof bytes === "string" ? bytes : new Uint8Array(bytes), written) : setImmediate(written);
    this.writableNeedDrain ||= this.writableLength >= this.writableHighWaterMark;
    return !this.writableNeedDrain;
  }
}
