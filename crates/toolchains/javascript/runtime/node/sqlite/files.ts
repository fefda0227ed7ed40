/** Serves the system calls of SQLite from `node:fs`. Their other half is recipes/javascript/sqlite.c. */
import { host } from "../../core/host.ts";
import type { Failure } from "../../core/support.ts";
import { constants, locate } from "../fs/calls.ts";
import { BY_DESCRIPTOR, readBytes, using, writeBytes } from "../fs/descriptors.ts";
import type { Inode } from "../fs/inodes.ts";
import { placeOf } from "../fs/mounts.ts";
import { BY_PATH } from "../fs/paths.ts";
import { admitsDatabase, madeByMkdtemp } from "../fs/temporary.ts";
import { exists, find } from "../fs/tree.ts";

const WRITE = 1;
const CREATE = 2;
const EXCLUSIVE = 4;

/** The error numbers of WASI. */
const IO_ERROR = 29;
const ERROR_NUMBERS: Record<string, number> = { EEXIST: 20, EISDIR: 31, ENOENT: 44, ENOSPC: 51, ENOTDIR: 54, EPERM: 63, EROFS: 69 };

/** Read-only files have no inode numbers, and SQLite recognizes the connections to one database by its device and inode. */
const READ_ONLY_DEVICE = 2;
const readOnlyInodes = new Map<string, number>();

const readOnlyFile = (file: string): Inode | undefined =>
  [file]
    .filter(exists)
    .map(find)
    .find((one) => !one.isWritable && !one.isDirectory);

function status(file: string, inode: Inode): Uint8Array {
  if (!inode.isWritable && !readOnlyInodes.has(file)) readOnlyInodes.set(file, readOnlyInodes.size + 1);
  const identity = inode.isWritable ? [inode.dev ?? 0, inode.ino] : [READ_ONLY_DEVICE, readOnlyInodes.get(file) as number];
  return new Uint8Array(new Float64Array([Number(inode.isDirectory), ...identity, inode.size]).buffer);
}

function isInTemporaryDirectory(file: string): boolean {
  const parent = file.slice(0, file.lastIndexOf("/"));
  return parent.startsWith("/tmp/") && ((exists(parent) && madeByMkdtemp.has(find(parent))) || isInTemporaryDirectory(parent));
}

function open(file: string, how: number): number {
  // SQLite then opens the file for reading, so this is not logged as a refusal.
  if (how & WRITE && readOnlyFile(locate(file)) && !placeOf(locate(file))) return -ERROR_NUMBERS.EROFS;
  if (how & WRITE && !isInTemporaryDirectory(locate(file)) && !admitsDatabase(locate(file))) return -ERROR_NUMBERS.EROFS;
  const { O_RDWR, O_CREAT, O_EXCL } = constants;
  return BY_DESCRIPTOR.open(file, (how & WRITE && O_RDWR) | (how & CREATE && O_CREAT) | (how & EXCLUSIVE && O_EXCL), 0o644);
}

const CALLS = {
  open,
  close: (descriptor: number) => BY_DESCRIPTOR.close(descriptor),
  read: (descriptor: number, position: number, length: number) => readBytes(descriptor, length, position),
  write: (descriptor: number, position: number, bytes: Uint8Array) => writeBytes(descriptor, bytes, position),
  truncate: (descriptor: number, size: number) => BY_DESCRIPTOR.ftruncate(descriptor, size),
  unlink: (file: string) => BY_PATH.unlink(file),
  status: (file: string | number) =>
    typeof file === "number" ? using("fstat", file, (one) => status(one.file, one.inode)) : status(locate(file), find(locate(file))),
  directory: () => process.cwd(),
} as Record<string, (...values: unknown[]) => Uint8Array | string | number | undefined>;

host.sqliteFile = (name, file, number, data) => {
  try {
    return CALLS[name](file, number, data) ?? 0;
  } catch (error) {
    return -(ERROR_NUMBERS[`${(error as Failure).code}`] ?? IO_ERROR);
  }
};

/** For a read-only file, a URI that opens it without creating a WAL. Such a URI would hide the changes in an existing journal. */
export function immutableUri(name: string, mayWrite: boolean): string | undefined {
  if (["", ":memory:"].includes(name) || name.startsWith("file:")) return undefined;
  const file = locate(name);
  if (mayWrite && placeOf(file)) return undefined;
  if (!readOnlyFile(file) || ["wal", "journal"].some((suffix) => readOnlyFile(`${file}-${suffix}`)?.size)) return undefined;
  return `file:${file.replace(/[%?#]/g, encodeURIComponent)}?immutable=1`;
}
