/**
 * The file system has four layers: `/tmp` in memory, the mounts of a Volume, the `files` of the manifest, and the files that the build has
 * packed. Each layer hides the names of the layers after it.
 */
import path from "node:path";
import { unpackedAsset } from "../../core/codec.ts";
import { type Bytes, host } from "../../core/host.ts";
import { type Failure, PROJECT } from "../../core/support.ts";
import { performance } from "../process.ts";
import { failure, type Inode, MemoryDirectory, type MemoryFile } from "./inodes.ts";
import { inVolume, mountPaths, type Place, placeOf, STAGED, VolumeInode } from "./mounts.ts";
import { checkWhenIdle, SCRATCH } from "./temporary.ts";

const TEMPORARY = "/tmp";

type Packed = { sizes: Map<string, number>; directories: Map<string, Set<string>> };

/** Files that describe the process, by their path. */
export const generated = new Map<string, () => string | string[]>();

let temporary: MemoryDirectory | undefined;
let packed: Packed | undefined;

export const isTemporary = (file: string): boolean => file === TEMPORARY || file.startsWith(`${TEMPORARY}/`);

function packedFiles(): Packed {
  if (packed) return packed;
  const sizes = new Map<string, number>(JSON.parse(host.decode(unpackedAsset("packed files") as Bytes, "utf8")));
  const directories = new Map([[PROJECT, new Set<string>()]]);
  for (let file of [PROJECT, TEMPORARY, ...mountPaths(), ...sizes.keys()]) {
    for (; file !== "/"; file = path.dirname(file))
      directories.set(path.dirname(file), (directories.get(path.dirname(file)) ?? new Set<string>()).add(path.basename(file)));
  }
  packed = { sizes, directories };
  return packed;
}

export const isPacked = (file: string): boolean => packedFiles().sizes.has(file) || packedFiles().directories.has(file);

function newTemporary(): MemoryDirectory {
  const linked = (): MemoryDirectory => Object.assign(new MemoryDirectory(0o1777), { nlink: 1 });
  const root = linked();
  root.entries.set(path.basename(SCRATCH), linked());
  return root;
}

export function inMemory(file: string): MemoryFile | MemoryDirectory | undefined {
  if (!isTemporary(file)) return undefined;
  temporary ??= newTemporary();
  checkWhenIdle(temporary);
  let inode: MemoryFile | MemoryDirectory | undefined = temporary;
  for (const name of file.split("/").slice(2)) {
    if (inode && !inode.isDirectory) throw failure("ENOTDIR");
    inode = inode?.entries.get(name);
  }
  return inode;
}

function readOnly(isDirectory: boolean, size: number, modifiedMs: number, read: Inode["read"]): Inode {
  return { isDirectory, size, modifiedMs, read, ino: 0, nlink: 1, mode: isDirectory ? 0o555 : 0o444 };
}

/** Packed files exist from the start of the process, so an ETag of their size and time never outlives a revision. */
function inComponent(file: string): Inode | undefined {
  const { sizes, directories } = packedFiles();
  const made = generated.get(file)?.();
  if (directories.has(file) || Array.isArray(made)) return readOnly(true, 0, performance.timeOrigin, MemoryDirectory.prototype.read);
  let content = made === undefined ? undefined : host.encode(made, "utf8");
  const size = content?.length ?? sizes.get(file);
  const read = (start: number, length: number): Bytes => {
    content ??= unpackedAsset(`file${file}`) as Bytes;
    return content.slice(start, start + length);
  };
  return size === undefined ? undefined : readOnly(false, size, performance.timeOrigin, read);
}

/** `file` is absolute and normalized, here and below. */
export function find(file: string): Inode {
  const written = inMemory(file);
  if (written) return written;
  const place = placeOf(file);
  if (place) return inMount(file, place);
  try {
    return inFiles(file, ...host.stat(file));
  } catch (error) {
    const found = inComponent(file);
    if (found) return found;
    throw error;
  }
}

function inFiles(file: string, isDirectory: boolean, size: number, modifiedMs: number): Inode {
  return readOnly(isDirectory, size, modifiedMs, (start, length) => host.readFile(file, start, length));
}

/** The Volume has priority, so that a new release never hides data. */
function inMount(file: string, place: Place): Inode {
  const found = inVolume(place) ?? inComponent(file);
  if (!found) throw failure("ENOENT");
  return found instanceof VolumeInode && found.isPackagedFile ? inFiles(file, false, found.size, Math.floor(found.modifiedMs)) : found;
}

export function exists(file: string): boolean {
  try {
    return !!find(file);
  } catch {
    return false;
  }
}

export function list(directory: string): string[] {
  if (!find(directory).isDirectory) throw failure("ENOTDIR");
  const written = inMemory(directory) as MemoryDirectory | undefined;
  const names = [...(written?.entries.keys() ?? []), ...(packedFiles().directories.get(directory) ?? generated.get(directory)?.() ?? [])];
  const place = placeOf(directory);
  try {
    for (const name of place ? host.fileList(...place) : host.readDirectory(directory)) if (name !== STAGED) names.push(name);
  } catch (error) {
    if ((error as Failure).code !== "ENOENT") throw error;
  }
  return [...new Set(names)].sort();
}
