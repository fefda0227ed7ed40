/** Arguments, errors and results that the functions of `node:fs` share. */
import path from "node:path";
import { fileURLToPath } from "node:url";
import { coded, define, type Failure } from "../../core/support.ts";
import { encoded } from "../buffer.ts";
import { abortError } from "../timers.ts";
import { PACKED, READ_ONLY } from "./changes.ts";
import { ERRORS, type Inode, S_IFDIR, S_IFREG } from "./inodes.ts";
import { placeOf } from "./mounts.ts";
import { isTemporary } from "./tree.ts";

export type Options = {
  encoding?: BufferEncoding;
  flag?: string | number;
  mode?: number | string;
  bigint?: boolean;
  force?: boolean;
  withFileTypes?: boolean;
  recursive?: boolean;
  throwIfNoEntry?: boolean;
  signal?: AbortSignal;
};

export const constants = {
  ...{ F_OK: 0, X_OK: 1, W_OK: 2, R_OK: 4, COPYFILE_EXCL: 1, S_IFMT: 0o170000, S_IFREG, S_IFDIR, UV_DIRENT_FILE: 1, UV_DIRENT_DIR: 2 },
  ...{ O_RDONLY: 0, O_WRONLY: 1, O_RDWR: 2, O_CREAT: 0o100, O_EXCL: 0o200, O_TRUNC: 0o1000, O_APPEND: 0o2000 },
  // Without links and devices, these flags change nothing.
  ...{ O_NOCTTY: 0o400, O_NONBLOCK: 0o4000, O_DSYNC: 0o10000, O_NOFOLLOW: 0o400000, O_SYNC: 0o4010000, COPYFILE_FICLONE: 2 },
  ...{ S_IFLNK: 0o120000, S_IFSOCK: 0o140000, S_IFBLK: 0o60000, S_IFCHR: 0o20000, S_IFIFO: 0o10000 },
  ...{ S_IRWXU: 0o700, S_IRUSR: 0o400, S_IWUSR: 0o200, S_IXUSR: 0o100, S_IRWXG: 0o70, S_IRGRP: 0o40, S_IWGRP: 0o20, S_IXGRP: 0o10 },
  ...{ S_IRWXO: 0o7, S_IROTH: 0o4, S_IWOTH: 0o2, S_IXOTH: 0o1 },
};

export function optionsOf<Kind extends Options>(given?: Kind | BufferEncoding | null): Kind {
  return (typeof given === "string" ? { encoding: given } : (given ?? {})) as Kind;
}

/** A name that a function returns, in the encoding that the program has asked for. */
export function nameIn(given: Options | BufferEncoding | null | undefined, name: string): string | Buffer {
  const { encoding } = optionsOf(given);
  return encoding ? encoded(Buffer.from(name), encoding) : name;
}

/** Each call finishes at once, so only a signal that has already fired can abort it. */
export function checkSignal({ signal }: Options): void {
  if (signal?.aborted) throw abortError(signal);
}

export const modeOf = (mode: number | string): number => (typeof mode === "string" ? Number.parseInt(mode, 8) : mode) & 0o7777;

export function locate(name: unknown): string {
  if (typeof name !== "string" && !(name instanceof URL) && !(name instanceof Uint8Array))
    throw coded("ERR_INVALID_ARG_TYPE", 'The "path" argument must be of type string or an instance of Buffer or URL', TypeError);
  const text = name instanceof URL ? fileURLToPath(name) : `${typeof name === "string" ? name : Buffer.from(name)}`;
  if (text.includes("\0")) throw coded("ERR_INVALID_ARG_VALUE", "The argument 'path' must not contain null bytes", TypeError);
  return path.resolve(text);
}

function hint(code: string, file: string | undefined): string {
  const isMounted = !!file && !!placeOf(file);
  if (code === "ENOENT" && file && !isMounted && !isTemporary(file)) return " (a component has only the `files` of its manifest)";
  if (code === "ENOSPC") return isMounted ? " (the Volume has reached its `maxBytes`)" : " (/tmp counts toward `resources.memory`)";
  return code === "EROFS" ? ` (${isMounted ? PACKED : READ_ONLY})` : "";
}

/** Gives a failure of `work` the form that it has in Node.js, which names the `file` of a call but not the file behind a descriptor. */
export function described<Result>(syscall: string, file: string | undefined, work: () => Result, affected = file): Result {
  try {
    return work();
  } catch (error) {
    const { code = "", message } = error as Failure;
    if (!Object.hasOwn(ERRORS, code) || Object(error).syscall) throw error;
    const details = { errno: -ERRORS[code as keyof typeof ERRORS][0], syscall, ...(file && { path: file }) };
    throw Object.assign(coded(code, `${message}, ${syscall}${file ? ` '${file}'` : ""}${hint(code, affected)}`), details);
  }
}

export function attempt<Result>(syscall: string, name: unknown, work: (file: string) => Result): Result {
  const file = locate(name);
  return described(syscall, file, () => work(file));
}

export class Stats {
  readonly dev: number;
  readonly ino: number;
  readonly nlink: number;
  readonly size: number;
  readonly mode: number;
  declare readonly mtimeMs: number;

  constructor({ isDirectory, dev = 0, ino, nlink, size, mode, modifiedMs, accessedMs = modifiedMs }: Inode) {
    this.dev = dev;
    this.ino = ino;
    this.nlink = nlink;
    this.size = size;
    this.mode = (isDirectory ? S_IFDIR : S_IFREG) | mode;
    for (const [time, millis] of Object.entries({ atime: accessedMs, mtime: modifiedMs, ctime: modifiedMs, birthtime: modifiedMs }))
      Object.assign(this, { [time]: new Date(millis), [`${time}Ms`]: millis });
  }

  isDirectory(): boolean {
    return (Number(this.mode) & S_IFDIR) !== 0;
  }
  isFile(): boolean {
    return (Number(this.mode) & S_IFREG) !== 0;
  }
}

export class Dirent {
  readonly name: string | Buffer;
  readonly parentPath: string;
  /** The name of `parentPath` before Node.js 24. */
  readonly path: string;
  #type: number;

  constructor(name: string | Buffer, type: number, parentPath: string) {
    [this.name, this.parentPath, this.path, this.#type] = [name, parentPath, parentPath, type];
  }

  isDirectory(): boolean {
    return this.#type === constants.UV_DIRENT_DIR;
  }
  isFile(): boolean {
    return this.#type === constants.UV_DIRENT_FILE;
  }
}

for (const kind of ["SymbolicLink", "BlockDevice", "CharacterDevice", "FIFO", "Socket"])
  for (const { prototype } of [Stats, Dirent]) define(prototype, { [`is${kind}`]: () => false });

export function statsOf(inode: Inode, options?: Options): Stats {
  const stats = new Stats(inode);
  for (const [name, value] of options?.bigint ? Object.entries(stats) : []) {
    if (typeof value === "number") Reflect.set(stats, name, BigInt(Math.trunc(value)));
    if (name.endsWith("Ms")) Reflect.set(stats, name.replace("Ms", "Ns"), BigInt(Math.trunc(value)) * 1_000_000n);
  }
  return stats;
}
