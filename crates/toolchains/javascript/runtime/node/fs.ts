/** `node:fs`: reads the `files` of the manifest, and writes only to the standard streams. */
import path from "node:path";
import { Readable } from "node:stream";
import { fileURLToPath } from "node:url";
import { host } from "../core/host.ts";
import { withCallback, within } from "../core/loop.ts";
import { printBytes } from "../core/output.ts";
import { type AnyFunction, type Callback, coded, define, type Failure, refusing, takeCallback } from "../core/support.ts";
import { asBuffer, encoded, toBytes } from "./buffer.ts";
import { PROMISIFIED } from "./timers.ts";

const WRITING = "appendFile chmod chown copyFile cp link mkdtemp rename rm rmdir symlink truncate unlink utimes writeFile".split(" ");
const constants = { F_OK: 0, X_OK: 1, W_OK: 2, R_OK: 4, O_RDONLY: 0, S_IFMT: 0o170000, S_IFREG: 0o100000, S_IFDIR: 0o40000 };
const descriptors = new Map<number, { path: string; position: number }>();
let lastDescriptor = 2;

type Options = {
  encoding?: BufferEncoding;
  start?: number;
  end?: number;
  fd?: number;
  withFileTypes?: boolean;
  recursive?: boolean;
  throwIfNoEntry?: boolean;
};

type Span = { offset?: number; length?: number; position?: number | null };

const optionsOf = (given?: Options | BufferEncoding | null): Options => (typeof given === "string" ? { encoding: given } : (given ?? {}));

function opened(descriptor: number): { path: string; position: number } {
  const file = descriptors.get(descriptor);
  if (!file) throw coded("EBADF", "EBADF: bad file descriptor");
  return file;
}

function locate(name: unknown): string {
  return typeof name === "number" ? opened(name).path : path.resolve(name instanceof URL ? fileURLToPath(name) : `${name}`);
}

function attempt<Result>(syscall: string, name: unknown, work: (path: string) => Result): Result {
  const path = locate(name);
  try {
    return work(path);
  } catch (error) {
    const { code = "EIO", message } = error as Failure;
    const hint = code === "ENOENT" ? " (a component has only the `files` of its manifest)" : "";
    throw Object.assign(coded(code, `${message}, ${syscall} '${path}'${hint}`), { syscall, path });
  }
}

function readOnly(name: unknown): never {
  throw coded("EROFS", `EROFS: read-only file system, '${name}' (keep data in a Store or a database)`);
}

class Stats {
  readonly size: number;
  readonly mode: number;
  readonly ino = 0;
  readonly nlink = 1;

  constructor(name: unknown) {
    const [isDirectory, size, modifiedMs] = attempt("stat", name, host.stat);
    this.size = size;
    this.mode = isDirectory ? constants.S_IFDIR | 0o555 : constants.S_IFREG | 0o444;
    for (const time of ["atime", "mtime", "ctime", "birthtime"])
      Object.assign(this, { [time]: new Date(modifiedMs), [`${time}Ms`]: modifiedMs });
  }

  isDirectory(): boolean {
    return (this.mode & constants.S_IFDIR) !== 0;
  }
  isFile(): boolean {
    return !this.isDirectory();
  }
}

for (const kind of ["SymbolicLink", "BlockDevice", "CharacterDevice", "FIFO", "Socket"])
  define(Stats.prototype, { [`is${kind}`]: () => false });

function existsSync(name: unknown): boolean {
  try {
    return !!host.stat(locate(name));
  } catch {
    return false;
  }
}

const stat = (name: unknown, options?: Options): Stats | undefined =>
  options?.throwIfNoEntry === false && !existsSync(name) ? undefined : new Stats(name);

function readdir(name: unknown, options?: Options): unknown[] {
  const root = locate(name);
  const found = attempt("scandir", root, host.readDirectory).sort();
  for (const entry of options?.recursive ? found : []) {
    if (new Stats(`${root}/${entry}`).isDirectory()) found.push(...readdir(`${root}/${entry}`).map((inner) => `${entry}/${inner}`));
  }
  const typed = (entry: string): object => {
    const parentPath = path.join(typeof name === "string" ? name : root, path.dirname(entry));
    return Object.assign(new Stats(`${root}/${entry}`), { name: path.basename(entry), parentPath, path: parentPath });
  };
  return options?.withFileTypes ? found.map(typed) : found;
}

const BY_PATH = {
  ...Object.fromEntries(WRITING.map((name) => [name, readOnly])),
  stat,
  lstat: stat,
  mkdir(name: unknown, options?: Options): void {
    if (!existsSync(name)) readOnly(name);
    if (!options?.recursive || stat(name)?.isFile()) throw coded("EEXIST", `EEXIST: file already exists, mkdir '${name}'`);
  },
  readdir,
  readFile: (name: unknown, options?: Options) =>
    encoded(
      attempt("open", name, (path) => host.readFile(path, 0, Infinity)),
      optionsOf(options).encoding,
    ),
  realpath: (name: unknown) => stat(name) && locate(name),
  access: (name: unknown, mode = 0) => void (stat(name) && mode & constants.W_OK && readOnly(name)),
};

const BY_DESCRIPTOR = {
  open(name: unknown, flags: unknown = "r"): number {
    if (flags !== "r" && flags !== constants.O_RDONLY) readOnly(name);
    attempt("open", name, host.stat);
    descriptors.set(++lastDescriptor, { path: locate(name), position: 0 });
    return lastDescriptor;
  },
  read(descriptor: number, target: Uint8Array, start?: number | Span, count?: number, from?: number | null): number {
    const span = typeof start === "object" ? { ...start } : { offset: start, length: count, position: from };
    const { offset = 0, length = target.length - offset, position = null } = span;
    const [file, isNext] = [opened(descriptor), position === null || position < 0];
    const bytes = host.readFile(file.path, isNext ? file.position : Number(position), length);
    target.set(bytes, offset);
    if (isNext) file.position += bytes.length;
    return bytes.length;
  },
  write(descriptor: number, data: string | Uint8Array, offset = 0, length = Infinity): number {
    const bytes = typeof data === "string" ? toBytes(data) : data.subarray(offset, offset + length);
    printBytes(descriptor === 1 || descriptor === 2 ? descriptor : readOnly(descriptor), bytes);
    return bytes.length;
  },
  close: (descriptor: number) => void descriptors.delete(descriptor),
  fstat: stat,
  fsync() {},
};

class ReadStream extends Readable {
  readonly path: unknown;
  readonly start: number | undefined;
  readonly end: number;
  bytesRead = 0;

  constructor(name: unknown, given?: Options) {
    const options = optionsOf(given);
    super({ highWaterMark: 64 << 10, ...options });
    this.path = options.fd ?? name;
    this.start = options.start;
    this.end = options.end ?? Infinity;
  }

  override _construct(done: Callback): void {
    attempt("open", this.path, host.stat);
    done();
    this.emit("open");
    this.emit("ready");
  }

  override _read(size: number): void {
    const at = (this.start ?? 0) + this.bytesRead;
    const bytes = attempt("read", this.path, (path) => host.readFile(path, at, Math.min(size, this.end + 1 - at)));
    this.bytesRead += bytes.length;
    this.push(bytes.length > 0 ? asBuffer(bytes) : null);
  }

  close(): void {
    this.destroy();
  }
}

export const fsPromises: Record<string, unknown> = { constants, ...refusing("fs.promises", "open opendir watch") };

export const fs: Record<string, unknown> = {
  ...refusing("fs", "watch watchFile opendir opendirSync readlink readlinkSync"),
  constants,
  promises: fsPromises,
  Stats,
  ReadStream,
  existsSync,
  exists: Object.assign((name: unknown, done: AnyFunction) => process.nextTick(done, existsSync(name)), {
    [PROMISIFIED]: async (name: unknown) => existsSync(name),
  }),
  createReadStream: (name: unknown, options?: Options) => new ReadStream(name, options),
  createWriteStream: readOnly,
};

for (const [name, work] of Object.entries({ ...BY_PATH, ...BY_DESCRIPTOR })) {
  Object.assign(fs, { [name]: withCallback(work), [`${name}Sync`]: work });
  if (name in BY_PATH) fsPromises[name] = async (...values: unknown[]) => (work as AnyFunction)(...values);
}

// An asynchronous logger, such as pino, writes the line of one request in the callback of another request.
fs.write = withCallback((...values) => within(undefined, () => (BY_DESCRIPTOR.write as AnyFunction)(...values)));

for (const name of ["realpath", "realpathSync"]) define(fs[name] as AnyFunction, { native: fs[name] });

// These two give back the buffer as well.
for (const [name, field] of Object.entries({ read: "bytesRead", write: "bytesWritten" })) {
  const [later, now] = [fs[name], fs[`${name}Sync`]] as AnyFunction[];
  const withBuffer = (...values: unknown[]): void => {
    const done = takeCallback<AnyFunction>(values);
    later(...values, (error: unknown, count = 0) => done?.(error, count, values[1]));
  };
  fs[name] = define(withBuffer, { [PROMISIFIED]: async (...values: unknown[]) => ({ [field]: now(...values), buffer: values[1] }) });
}
