/** Files and directories. Those in memory count toward the limit of the sandbox. */
import { type Bytes, host } from "../../core/host.ts";
import { coded, type Failure } from "../../core/support.ts";

export const S_IFREG = 0o100000;
export const S_IFDIR = 0o40000;

const CHUNK_BYTES = 64 << 10;

/** A write must leave this much memory, so that the program can handle ENOSPC. */
const SPARE_BYTES = 2 << 20;

export const ERRORS = {
  EPERM: [1, "operation not permitted"],
  ENOENT: [2, "no such file or directory"],
  EIO: [5, "i/o error"],
  EBADF: [9, "bad file descriptor"],
  EBUSY: [16, "resource busy or locked"],
  EEXIST: [17, "file already exists"],
  EXDEV: [18, "cross-device link not permitted"],
  ENOTDIR: [20, "not a directory"],
  EISDIR: [21, "illegal operation on a directory"],
  EINVAL: [22, "invalid argument"],
  EFBIG: [27, "file too large"],
  ENOSPC: [28, "no space left on device"],
  EROFS: [30, "read-only file system"],
  ENAMETOOLONG: [36, "name too long"],
  ENOTEMPTY: [39, "directory not empty"],
} as const;

export const failure = (code: keyof typeof ERRORS): Failure => coded(code, `${code}: ${ERRORS[code][1]}`);

export interface Inode {
  readonly isDirectory: boolean;
  readonly isWritable?: boolean;
  /** 0 if it is absent. */
  readonly dev?: number;
  readonly ino: number;
  readonly nlink: number;
  readonly size: number;
  /** Without the type. */
  readonly mode: number;
  readonly modifiedMs: number;
  readonly accessedMs?: number;
  read(start: number, length: number): Bytes;
}

export interface WritableInode extends Inode {
  write(start: number, bytes: Uint8Array): void;
  truncate(size: number): void;
  setMode(mode: number): void;
  setTimes(accessedMs: number, modifiedMs: number): void;
}

let lastNumber = 0;

function requireRoom(bytes: number): void {
  if (host.hasRoom(bytes + SPARE_BYTES)) return;
  host.collectGarbage();
  if (!host.hasRoom(bytes + SPARE_BYTES)) throw failure("ENOSPC");
}

abstract class MemoryInode {
  readonly isWritable = true;
  readonly ino = ++lastNumber;
  nlink = 0;
  mode: number;
  modifiedMs = Date.now();
  accessedMs = this.modifiedMs;

  constructor(mode: number) {
    this.mode = mode;
  }

  setMode(mode: number): void {
    this.mode = mode;
  }

  setTimes(accessedMs: number, modifiedMs: number): void {
    [this.accessedMs, this.modifiedMs] = [accessedMs, modifiedMs];
  }
}

export class MemoryDirectory extends MemoryInode implements WritableInode {
  readonly isDirectory = true;
  readonly size = 0;
  readonly entries = new Map<string, MemoryFile | MemoryDirectory>();

  add(name: string, inode: MemoryFile | MemoryDirectory): void {
    requireRoom(0);
    this.remove(name);
    this.entries.set(name, inode);
    inode.nlink++;
  }

  remove(name: string): void {
    const inode = this.entries.get(name);
    if (inode) inode.nlink--;
    this.entries.delete(name);
    this.modifiedMs = Date.now();
  }

  read(): never {
    throw failure("EISDIR");
  }
  write(): never {
    throw failure("EISDIR");
  }
  truncate(): never {
    throw failure("EISDIR");
  }
}

/** In chunks, so that growing never needs twice the memory. A missing or short chunk reads as zeros. */
export class MemoryFile extends MemoryInode implements WritableInode {
  readonly isDirectory = false;
  size = 0;
  #chunks = new Map<number, Uint8Array>();

  read(start: number, length: number): Bytes {
    const bytes = new Uint8Array(Math.max(0, Math.min(length, this.size - start)));
    for (let done = 0; done < bytes.length;) {
      const [index, offset] = [Math.floor((start + done) / CHUNK_BYTES), (start + done) % CHUNK_BYTES];
      const count = Math.min(CHUNK_BYTES - offset, bytes.length - done);
      bytes.set(this.#chunks.get(index)?.subarray(offset, offset + count) ?? [], done);
      done += count;
    }
    return bytes;
  }

  write(start: number, bytes: Uint8Array): void {
    if (!Number.isSafeInteger(start + bytes.length)) throw failure("EFBIG");
    this.modifiedMs = Date.now();
    for (let done = 0; done < bytes.length;) {
      const [index, offset] = [Math.floor((start + done) / CHUNK_BYTES), (start + done) % CHUNK_BYTES];
      const part = bytes.subarray(done, done + CHUNK_BYTES - offset);
      this.#chunk(index, offset + part.length).set(part, offset);
      done += part.length;
      this.size = Math.max(this.size, start + done);
    }
  }

  truncate(size: number): void {
    if (!Number.isSafeInteger(size)) throw failure("EINVAL");
    for (const [index, chunk] of this.#chunks) {
      if (index * CHUNK_BYTES >= size) this.#chunks.delete(index);
      else chunk.fill(0, size - index * CHUNK_BYTES);
    }
    this.size = size;
    this.modifiedMs = Date.now();
  }

  #chunk(index: number, length: number): Uint8Array {
    const old = this.#chunks.get(index) ?? new Uint8Array();
    if (old.length >= length) return old;
    const capacity = index > 0 ? CHUNK_BYTES : Math.min(CHUNK_BYTES, Math.max(length, 2 * old.length));
    requireRoom(capacity);
    const chunk = new Uint8Array(capacity);
    chunk.set(old);
    this.#chunks.set(index, chunk);
    return chunk;
  }
}
