/** `node:fs/promises`. */
import { Readable } from "node:stream";
import { type AnyFunction, define, type Failure } from "../../core/support.ts";
import { createInterface } from "../readline.ts";
import { checkSignal, constants, type Options, optionsOf } from "./calls.ts";
import { BY_DESCRIPTOR, writeBytes } from "./descriptors.ts";
import { BY_PATH } from "./paths.ts";
import { createReadStream, createWriteStream, type StreamOptions } from "./streams.ts";
import { watchChanges } from "./watchers.ts";

const READ_BYTES = 16 << 10;

class FileHandle {
  fd: number;

  constructor(descriptor: number) {
    this.fd = descriptor;
  }

  async read(given?: Uint8Array | { buffer?: Uint8Array }, ...rest: unknown[]): Promise<object> {
    const buffer = (ArrayBuffer.isView(given) ? given : (given?.buffer ?? Buffer.alloc(READ_BYTES))) as Uint8Array;
    return { bytesRead: BY_DESCRIPTOR.read(this.fd, buffer, ...(buffer === given ? rest : [given])), buffer };
  }

  async write(buffer: unknown, ...rest: unknown[]): Promise<object> {
    return { bytesWritten: BY_DESCRIPTOR.write(this.fd, buffer, ...rest), buffer };
  }

  async writev(buffers: Uint8Array[], position?: number): Promise<object> {
    return { bytesWritten: BY_DESCRIPTOR.writev(this.fd, buffers, position), buffers };
  }

  async readv(buffers: Uint8Array[], position?: number): Promise<object> {
    return { bytesRead: BY_DESCRIPTOR.readv(this.fd, buffers, position), buffers };
  }

  readLines(options?: StreamOptions): object {
    return createInterface(this.createReadStream(options) as Readable);
  }

  readableWebStream(): object {
    return Readable.toWeb(this.createReadStream({ autoClose: false }) as Readable);
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.close();
  }

  createReadStream(options?: StreamOptions): object {
    return createReadStream(undefined, { ...options, fd: this.fd });
  }

  createWriteStream(options?: StreamOptions): object {
    return createWriteStream(undefined, { ...options, fd: this.fd });
  }

  async close(): Promise<void> {
    try {
      BY_DESCRIPTOR.close(this.fd);
    } catch (error) {
      // A stream of this handle has closed the descriptor.
      if ((error as Failure).code !== "EBADF") throw error;
    }
    this.fd = -1;
  }
}

/** Unlike the other forms of `writeFile`, this form accepts streams and iterables. */
const writing = (flag: string) => async (name: unknown, data: unknown, given?: Options) => {
  const options = { flag, ...optionsOf(given) };
  const isWhole = typeof data !== "object" || ArrayBuffer.isView(data);
  if (isWhole) return BY_PATH.writeFile(name, data, options);
  const descriptor = name instanceof FileHandle ? name.fd : BY_DESCRIPTOR.open(name, options.flag, options.mode);
  try {
    for await (const part of data as AsyncIterable<string>) {
      checkSignal(options);
      writeBytes(descriptor, Buffer.from(part, options.encoding));
    }
  } finally {
    if (!(name instanceof FileHandle)) BY_DESCRIPTOR.close(descriptor);
  }
};

/** The entries of a directory, as they were when it was opened. */
export class Dir {
  readonly path: unknown;
  #entries: unknown[];

  constructor(name: unknown, options?: Options) {
    this.path = name;
    this.#entries = BY_PATH.readdir(name, { ...options, withFileTypes: true }).reverse();
  }

  readSync(): unknown {
    return this.#entries.pop() ?? null;
  }
  read(done?: AnyFunction): unknown {
    return done ? process.nextTick(done, null, this.readSync()) : Promise.resolve(this.readSync());
  }
  closeSync(): void {}
  close(done?: AnyFunction): unknown {
    return done ? process.nextTick(done, null) : Promise.resolve();
  }

  async *[Symbol.asyncIterator](): AsyncGenerator<unknown> {
    while (this.#entries.length > 0) yield this.readSync();
  }
}

export const opendir = (name: unknown, options?: Options): Dir => new Dir(name, options);

const promised = Object.entries({ ...BY_PATH, opendir }).map(([name, work]) => [
  name,
  async (...values: unknown[]) => (work as AnyFunction)(...values),
]);

export const fsPromises: Record<string, unknown> = {
  ...Object.fromEntries(promised),
  constants,
  writeFile: writing("w"),
  appendFile: writing("a"),
  watch: watchChanges,
  open: async (...values: Parameters<typeof BY_DESCRIPTOR.open>) => new FileHandle(BY_DESCRIPTOR.open(...values)),
};

for (const name of "appendFile readFile writeFile chmod chown datasync stat sync truncate utimes".split(" ")) {
  const byDescriptor: AnyFunction | undefined = Reflect.get(BY_DESCRIPTOR, `f${name}`);
  define(FileHandle.prototype, {
    async [name](...values: unknown[]) {
      return byDescriptor ? byDescriptor(this.fd, ...values) : (fsPromises[name] as AnyFunction)(this, ...values);
    },
  });
}
