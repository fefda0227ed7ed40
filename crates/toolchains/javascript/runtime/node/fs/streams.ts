/** File streams. They are functions and not classes, because packages such as graceful-fs call them with `apply`. */
import { Readable, Writable } from "node:stream";
import { type AnyFunction, type Callback, define, refuseOptions } from "../../core/support.ts";
import { asBuffer } from "../buffer.ts";
import { type Options, optionsOf } from "./calls.ts";
import { BY_DESCRIPTOR, readBytes, writeBytes } from "./descriptors.ts";

export type StreamOptions = Options & { flags?: string; fd?: number | { fd: number }; start?: number; end?: number; autoClose?: boolean };

type FileStream = (Readable | Writable) & { path: unknown; fd: number | null; flags: string; mode?: number | string; start?: number };
type ReadStream = Readable & FileStream & { end: number; bytesRead: number };
type WriteStream = Writable & FileStream & { bytesWritten: number };

const HIGH_WATER_BYTES = 64 << 10;

function begin(stream: FileStream, base: unknown, name: unknown, options: StreamOptions & { flags: string }): void {
  const { fd = null, flags, mode, start, autoClose = true } = options;
  refuseOptions("a file stream", options, ["fs"], "create the stream with that file system's own function");
  Object.assign(stream, { path: name, fd: Object(fd).fd ?? fd, flags, mode, start });
  (base as AnyFunction).call(stream, { ...options, autoDestroy: autoClose });
}

function settle(done: Callback, work: () => void): void {
  try {
    work();
  } catch (error) {
    done(error as Error);
    return;
  }
  done();
}

const SHARED = {
  _construct(this: FileStream, done: Callback): void {
    const isGiven = this.fd !== null;
    settle(done, () => {
      this.fd ??= BY_DESCRIPTOR.open(this.path, this.flags, this.mode);
    });
    if (isGiven || this.fd === null) return;
    this.emit("open", this.fd);
    this.emit("ready");
  },
  _destroy(this: FileStream, error: Error | null, done: Callback): void {
    const descriptor = this.fd;
    this.fd = null;
    settle(
      (closing) => done(error ?? closing),
      () => descriptor !== null && BY_DESCRIPTOR.close(descriptor),
    );
  },
  get pending(): boolean {
    return Object(this).fd === null;
  },
};

export function ReadStream(this: ReadStream, name: unknown, given?: StreamOptions): Readable | undefined {
  if (!(this instanceof Readable)) return createReadStream(name, given);
  const options = optionsOf(given);
  Object.assign(this, { end: options.end ?? Infinity, bytesRead: 0 });
  begin(this, Readable, name, { highWaterMark: HIGH_WATER_BYTES, ...options, flags: options.flags ?? "r" } as never);
}

export function WriteStream(this: WriteStream, name: unknown, given?: StreamOptions): Writable | undefined {
  if (!(this instanceof Writable)) return createWriteStream(name, given);
  const options = optionsOf(given);
  this.bytesWritten = 0;
  begin(this, Writable, name, { ...options, flags: options.flags ?? "w", defaultEncoding: options.encoding ?? "utf8" } as never);
}

define(define(Object.setPrototypeOf(ReadStream.prototype, Readable.prototype), SHARED), {
  _read(this: ReadStream, size: number): void {
    const at = (this.start ?? 0) + this.bytesRead;
    const bytes = readBytes(this.fd as number, Math.min(size, this.end + 1 - at), this.start === undefined ? undefined : at);
    this.bytesRead += bytes.length;
    this.push(bytes.length > 0 ? asBuffer(bytes) : null);
  },
  close(this: ReadStream, done?: Callback): void {
    if (done) this.closed ? process.nextTick(done) : this.once("close", done);
    this.destroy();
  },
});

define(define(Object.setPrototypeOf(WriteStream.prototype, Writable.prototype), SHARED), {
  _write(this: WriteStream, bytes: Buffer, _encoding: string, done: Callback): void {
    settle(done, () => {
      this.bytesWritten += writeBytes(this.fd as number, bytes, this.start === undefined ? undefined : this.start + this.bytesWritten);
    });
  },
  close(this: WriteStream, done?: Callback): void {
    if (done) this.closed ? process.nextTick(done) : this.once("close", done);
    this.once("finish", () => this.destroy()).end();
  },
  destroySoon: Writable.prototype.end,
});

export const createReadStream = (name: unknown, options?: StreamOptions): Readable => Reflect.construct(ReadStream, [name, options]);
export const createWriteStream = (name: unknown, options?: StreamOptions): Writable => Reflect.construct(WriteStream, [name, options]);
