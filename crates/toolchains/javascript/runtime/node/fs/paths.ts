/** The synchronous functions of `node:fs` that take a path. */
import path from "node:path";
import { host } from "../../core/host.ts";
import { coded, refuseOptions, unsupported } from "../../core/support.ts";
import { encoded, toBytes } from "../buffer.ts";
import { attempt, checkSignal, constants, Dirent, locate, modeOf, nameIn, type Options, optionsOf, type Stats, statsOf } from "./calls.ts";
import { createDirectory, link, move, remove as removeTree, writable } from "./changes.ts";
import { ATTRIBUTES, BY_DESCRIPTOR, readBytes, UMASK, withDescriptor, writeBytes } from "./descriptors.ts";
import { failure } from "./inodes.ts";
import { placeOf } from "./mounts.ts";
import { madeByMkdtemp } from "./temporary.ts";
import { exists, find, list } from "./tree.ts";
import { notify } from "./watchers.ts";

type CopyOptions = Options & { errorOnExist?: boolean; filter?(source: string, target: string): unknown };

const COPY_BYTES = 64 << 10;

function stat(name: unknown, options?: Options): Stats | undefined {
  if (options?.throwIfNoEntry === false && !exists(locate(name))) return undefined;
  return statsOf(attempt("stat", name, find), options);
}

function readdir(name: unknown, options?: Options): unknown[] {
  const root = locate(name);
  const found = attempt("scandir", root, list);
  for (const entry of options?.recursive ? found : []) {
    if (find(path.join(root, entry)).isDirectory) found.push(...list(path.join(root, entry)).map((inner) => `${entry}/${inner}`));
  }
  const typed = (entry: string): object => {
    const parentPath = path.join(typeof name === "string" ? name : root, path.dirname(entry));
    const type = find(path.join(root, entry)).isDirectory ? constants.UV_DIRENT_DIR : constants.UV_DIRENT_FILE;
    return new Dirent(nameIn(options, path.basename(entry)), type, parentPath);
  };
  return options?.withFileTypes ? found.map(typed) : found.map((entry) => nameIn(options, entry));
}

/** Returns the first directory that it creates. */
function makeDirectory(file: string, mode: number, isRecursive = false): string | undefined {
  if (isRecursive && exists(file) && find(file).isDirectory) return undefined;
  if (exists(file)) throw failure("EEXIST");
  const first = isRecursive && !exists(path.dirname(file)) ? makeDirectory(path.dirname(file), mode, true) : file;
  createDirectory(file, mode & ~UMASK);
  notify("rename", file);
  return isRecursive ? first : undefined;
}

const remove = (file: string): void => removeTree(file, (removed) => notify("rename", removed));

function rename(source: string, target: string): void {
  move(source, target);
  for (const file of source === target ? [] : [source, target]) notify("rename", file);
}

function copyFile(source: unknown, target: unknown, flags = 0): void {
  const inode = attempt("copyfile", source, find);
  const isExclusive = flags & constants.COPYFILE_EXCL;
  if (inode.isDirectory) attempt("copyfile", source, () => inode.read(0, 0));
  const replaced = exists(locate(target)) ? find(locate(target)) : undefined;
  if (!isExclusive && replaced?.isWritable && replaced.dev === inode.dev && replaced.ino === inode.ino) return;
  withDescriptor(target, { flag: isExclusive ? "wx" : "w", mode: inode.isWritable ? inode.mode : 0o644 }, (descriptor) => {
    for (let at = 0; at < inode.size; at += COPY_BYTES) writeBytes(descriptor, inode.read(at, COPY_BYTES));
  });
}

function copy(source: string, target: string, options: CopyOptions): void {
  const isWanted = options.filter?.(source, target) ?? !options.filter;
  if (isWanted instanceof Promise) throw unsupported("an asynchronous `filter` of fs.cp", "return a boolean");
  if (!isWanted) return;
  if (`${target}/`.startsWith(`${source}/`)) throw coded("ERR_FS_CP_EINVAL", `Cannot copy ${source} into itself`);
  const { isDirectory } = find(source);
  if (isDirectory && !options.recursive) throw coded("ERR_FS_EISDIR", `Recursive option is required to copy ${source}`);
  makeDirectory(isDirectory ? target : path.dirname(target), 0o777, true);
  if (isDirectory) for (const name of list(source)) copy(path.join(source, name), path.join(target, name), options);
  else if (options.force !== false || !exists(target)) copyFile(source, target);
  else if (options.errorOnExist) throw coded("ERR_FS_CP_EEXIST", `${target} already exists`);
}

const writing = (flag: string) => (name: unknown, data: unknown, given?: Options) => {
  const options = optionsOf(given);
  const bytes = toBytes(data, options.encoding);
  checkSignal(options);
  withDescriptor(name, { ...options, flag: options.flag ?? flag }, (descriptor) => writeBytes(descriptor, bytes));
};

const attributes = Object.entries(ATTRIBUTES).flatMap(([syscall, change]) => {
  const work = (name: unknown, ...values: unknown[]): void =>
    attempt(syscall, name, (file) => {
      // A Volume stores neither permissions nor owners, so these calls need no copy of a project's file.
      if (syscall === "utimes" || !placeOf(file)) change(writable(file), ...values);
      else find(file);
      notify("change", file);
    });
  return (syscall === "chmod" ? [syscall] : [syscall, `l${syscall}`]).map((name) => [name, work] as const);
});

export const BY_PATH = {
  ...Object.fromEntries(attributes),
  stat,
  lstat: stat,
  readdir,
  copyFile,
  writeFile: writing("w"),
  appendFile: writing("a"),
  readFile(name: unknown, given?: Options): Buffer | string {
    const options = optionsOf(given);
    checkSignal(options);
    return encoded(
      withDescriptor(name, options, (descriptor) => readBytes(descriptor, Infinity)),
      options.encoding,
    );
  },
  realpath: (name: unknown, options?: Options) => stat(name) && nameIn(options, locate(name)),
  access: (name: unknown, mode = 0): void =>
    attempt("access", name, (file) => {
      if (!find(file).isWritable && !placeOf(file) && mode & constants.W_OK) throw failure("EROFS");
    }),
  mkdir(name: unknown, given?: Options | number | string): string | undefined {
    const options = typeof given === "object" ? given : { mode: given };
    return attempt("mkdir", name, (file) => makeDirectory(file, modeOf(options?.mode ?? 0o777), options?.recursive));
  },
  /** The name needs no secure randomness, since no other process shares the directory. */
  mkdtemp(prefix: unknown, options?: Options): string | Buffer {
    const name = `${typeof prefix === "string" ? prefix : locate(prefix)}${(host.random() + 1).toString(36).slice(2, 8)}`;
    attempt("mkdtemp", name, (file) => makeDirectory(file, 0o700));
    madeByMkdtemp.add(find(locate(name)));
    return nameIn(options, name);
  },
  unlink: (name: unknown): void =>
    attempt("unlink", name, (file) => {
      if (find(file).isDirectory) throw failure("EISDIR");
      remove(file);
    }),
  rmdir: (name: unknown, options?: Options): void =>
    attempt("rmdir", name, (file) => {
      if (list(file).length > 0 && !options?.recursive) throw failure("ENOTEMPTY");
      remove(file);
    }),
  rm: (name: unknown, options?: Options): void =>
    attempt("rm", name, (file) => {
      if (options?.force && !exists(file)) return;
      if (find(file).isDirectory && !options?.recursive) throw coded("ERR_FS_EISDIR", `Path is a directory: rm returned EISDIR ${file}`);
      remove(file);
    }),
  rename: (source: unknown, target: unknown) => attempt("rename", source, (file) => rename(file, locate(target))),
  cp(source: unknown, target: unknown, options: CopyOptions = {}): void {
    refuseOptions("fs.cp", options, ["preserveTimestamps"], "set the times with fs.utimes");
    attempt("cp", source, (file) => copy(file, locate(target), options));
  },
  truncate: (name: unknown, size?: number) =>
    withDescriptor(name, { flag: "r+" }, (descriptor) => BY_DESCRIPTOR.ftruncate(descriptor, size)),
  link: (source: unknown, target: unknown): void =>
    attempt("link", source, (file) => {
      link(file, locate(target));
      notify("rename", locate(target));
    }),
  symlink(): never {
    throw unsupported("fs.symlink", "copy the file, or use fs.link");
  },
  readlink: (name: unknown): never =>
    attempt("readlink", name, (file) => {
      throw find(file) && failure("EINVAL");
    }),
};
