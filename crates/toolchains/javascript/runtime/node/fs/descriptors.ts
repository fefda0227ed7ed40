/** Open files. The descriptors 1 and 2 are the standard streams. */
import { printBytes } from "../../core/output.ts";
import { coded, view } from "../../core/support.ts";
import { toBytes } from "../buffer.ts";
import { attempt, constants, described, modeOf, type Options, statsOf } from "./calls.ts";
import { createFile, writable } from "./changes.ts";
import { failure, type Inode, type WritableInode } from "./inodes.ts";
import { type Place, placeOf, VolumeInode } from "./mounts.ts";
import { exists, find, generated } from "./tree.ts";
import { notify } from "./watchers.ts";

type Open = { file: string; inode: Inode; flags: number; position: number };
type Span = { offset?: number; length?: number; position?: number | bigint | null };

const { O_WRONLY, O_RDWR, O_CREAT, O_EXCL, O_TRUNC, O_APPEND } = constants;
export const UMASK = 0o22;

const descriptors = new Map<number, Open>();
let lastDescriptor = 2;

// As on Linux, the listing includes the descriptor that reads it.
generated.set("/proc/self/fd", () => [0, 1, 2, ...descriptors.keys(), lastDescriptor + 1].map(String));

function flagsOf(given: string | number): number {
  if (typeof given === "number") return given;
  if (!/^(s?rs?|x?wx?|[xs]?a[xs]?)\+?$/.test(given))
    throw coded("ERR_INVALID_ARG_VALUE", `The argument 'flags' is invalid: ${given}`, TypeError);
  const creation = given.includes("w") ? O_CREAT | O_TRUNC : given.includes("a") ? O_CREAT | O_APPEND : 0;
  return creation | (given.includes("x") ? O_EXCL : 0) | (given.includes("+") ? O_RDWR : creation && O_WRONLY);
}

/** An open file of a Volume must survive a change of its name. */
function held<Kind extends Inode>(file: string, inode: Kind): Kind | VolumeInode {
  return inode instanceof VolumeInode && !inode.isDirectory ? VolumeInode.open(placeOf(file) as Place) : inode;
}

function openInode(file: string, flags: number, mode: number): Inode {
  if (flags & O_CREAT && !exists(file)) {
    const created = createFile(file, mode & ~UMASK);
    notify("rename", file);
    return created;
  }
  if (flags & O_CREAT && flags & O_EXCL) throw failure("EEXIST");
  if (!(flags & (O_WRONLY | O_RDWR))) return held(file, find(file));
  if (find(file).isDirectory) throw failure("EISDIR");
  const inode = held(file, writable(file, !(flags & O_TRUNC)));
  if (flags & O_TRUNC) {
    inode.truncate(0);
    notify("change", file);
  }
  return inode;
}

export function using<Result>(syscall: string, descriptor: number, work: (open: Open) => Result): Result {
  const open = descriptors.get(descriptor);
  const checked = (): Result => {
    if (!open) throw failure("EBADF");
    return work(open);
  };
  return described(syscall, undefined, checked, open?.file);
}

function changing(syscall: string, descriptor: number, work: (inode: WritableInode, open: Open) => void): void {
  using(syscall, descriptor, (open) => {
    if (!(open.inode.isWritable && open.flags & (O_WRONLY | O_RDWR))) throw failure("EBADF");
    work(open.inode as WritableInode, open);
    notify("change", open.file);
  });
}

/** The last arguments of `read` and `write`, in either form. */
function spanOf(bytes: Uint8Array, [first, length, position]: unknown[]): [part: Uint8Array, position: number | undefined] {
  const span = (first && typeof first === "object" ? first : { offset: first, length, position }) as Span;
  const start = span.offset ?? 0;
  const end = span.length == null ? bytes.length : start + span.length;
  if (start < 0 || end < start || end > bytes.length) throw coded("ERR_OUT_OF_RANGE", "The offset or length is out of range", RangeError);
  return [bytes.subarray(start, end), positionOf(span.position)];
}

const positionOf = (given: unknown): number | undefined => (given == null || !(Number(given) >= 0) ? undefined : Math.trunc(Number(given)));

/** Without a position it reads the next bytes. */
export function readBytes(descriptor: number, length: number, position?: number): Uint8Array {
  return using("read", descriptor, (open) => {
    if (open.flags & O_WRONLY) throw failure("EBADF");
    const bytes = open.inode.read(position ?? open.position, length);
    if (position === undefined) open.position += bytes.length;
    return bytes;
  });
}

export function writeBytes(descriptor: number, bytes: Uint8Array, position?: number): number {
  if (descriptor === 1 || descriptor === 2) printBytes(descriptor, bytes);
  else
    changing("write", descriptor, (inode, open) => {
      const start = open.flags & O_APPEND ? inode.size : (position ?? open.position);
      inode.write(start, bytes);
      if (position === undefined) open.position = start + bytes.length;
    });
  return bytes.length;
}

/** The changes that apply both to a path and to a descriptor. */
export const ATTRIBUTES = {
  chmod(inode: WritableInode, mode: number | string): void {
    inode.setMode(modeOf(mode));
  },
  /** A sandbox has one user. */
  chown(): void {},
  utimes(inode: WritableInode, ...times: unknown[]): void {
    const [accessedMs, modifiedMs] = times.map((time) => (time instanceof Date ? time.getTime() : Number(time) * 1000));
    inode.setTimes(accessedMs, modifiedMs);
  },
} as Record<string, (inode: WritableInode, ...values: unknown[]) => void>;

export const BY_DESCRIPTOR = {
  ...Object.fromEntries(
    Object.entries(ATTRIBUTES).map(([name, change]) => [
      `f${name}`,
      (descriptor: number, ...values: unknown[]) =>
        using(`f${name}`, descriptor, ({ inode, file }) => change(inode.isWritable ? (inode as WritableInode) : writable(file), ...values)),
    ]),
  ),
  open(name: unknown, given?: string | number | null, mode?: number | string | null): number {
    const flags = flagsOf(given ?? "r");
    const open = attempt("open", name, (file) => ({ file, flags, position: 0, inode: openInode(file, flags, modeOf(mode ?? 0o666)) }));
    descriptors.set(++lastDescriptor, open);
    return lastDescriptor;
  },
  read(descriptor: number, target: Uint8Array, ...rest: unknown[]): number {
    const [part, position] = spanOf(view(target), rest);
    const bytes = readBytes(descriptor, part.length, position);
    part.set(bytes);
    return bytes.length;
  },
  readv(descriptor: number, targets: Uint8Array[], position?: unknown): number {
    const parts = targets.map(view);
    const room = parts.reduce((sum, part) => sum + part.length, 0);
    const bytes = readBytes(descriptor, room, positionOf(position));
    let at = 0;
    for (const part of parts) {
      part.set(bytes.subarray(at, at + part.length));
      at += part.length;
    }
    return bytes.length;
  },
  write: (descriptor: number, data: unknown, ...rest: unknown[]): number =>
    typeof data === "string"
      ? writeBytes(descriptor, toBytes(data, rest[1] as string), positionOf(rest[0]))
      : writeBytes(descriptor, ...spanOf(view(data), rest)),
  writev: (descriptor: number, parts: Uint8Array[], position?: unknown) =>
    writeBytes(descriptor, Buffer.concat(parts.map(view)), positionOf(position)),
  close: (descriptor: number): void => void (descriptor > 2 && using("close", descriptor, () => descriptors.delete(descriptor))),
  fstat: (descriptor: number, options?: Options) => using("fstat", descriptor, ({ inode }) => statsOf(inode, options)),
  ftruncate: (descriptor: number, size = 0) => changing("ftruncate", descriptor, (inode) => inode.truncate(Math.max(0, size))),
  fsync(): void {},
  fdatasync(): void {},
};

/** Runs `work` with the descriptor that `target` is or has, or else opens the path for it. */
export function withDescriptor<Result>(target: unknown, options: Options, work: (descriptor: number) => Result): Result {
  const given = typeof target === "number" ? target : Object(target).fd;
  if (given !== undefined) return work(given);
  const descriptor = BY_DESCRIPTOR.open(target, options.flag, options.mode);
  try {
    return work(descriptor);
  } finally {
    BY_DESCRIPTOR.close(descriptor);
  }
}
