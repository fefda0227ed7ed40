/** Changes of directories, below `/tmp` and in a Volume. All paths are absolute and normalized. */
import path from "node:path";
import { host } from "../../core/host.ts";
import { warnOnce } from "../../core/support.ts";
import { failure, MemoryDirectory, MemoryFile, type WritableInode } from "./inodes.ts";
import { inVolume, type Place, placeOf, VolumeInode } from "./mounts.ts";
import { exists, find, inMemory, isPacked, isTemporary, list } from "./tree.ts";

const NAME_LENGTH_MAX = 255;
export const READ_ONLY =
  "a sandbox writes only below /tmp and in a Volume; add a `volume`, use a database, or run the program behind an `upstream`";
export const PACKED = "it is part of the component; to change it, move it from the project into the Volume";

let hasRefusedWrite = false;

function refuseWrite(file: string): never {
  if (!hasRefusedWrite) warnOnce(`the program cannot write ${file}: ${placeOf(file) ? PACKED : READ_ONLY}`);
  hasRefusedWrite = true;
  throw failure("EROFS");
}

/** An existing file or directory that the program may change. */
export function writable(file: string): WritableInode {
  const inode = find(file);
  if (inode.isWritable) return inode as WritableInode;
  if (!inode.isDirectory || !placeOf(file)) refuseWrite(file);
  store(file);
  return find(file) as WritableInode;
}

/** A packed directory is created in the Volume when the program first changes it. */
function store(directory: string): void {
  const place = placeOf(directory) as Place;
  if (!isPacked(directory) || inVolume(place)) return;
  store(path.dirname(directory));
  host.fileMakeDirectory(...place);
}

/** Where the program may create or remove `file`: its directory in memory, or its place in the Volume. */
function entryOf(file: string): MemoryDirectory | Place {
  const [directory, place] = [path.dirname(file), placeOf(file)];
  if (place?.[1] === "") throw failure("EBUSY");
  if (!place && !isTemporary(directory)) refuseWrite(file);
  if (path.basename(file).length > NAME_LENGTH_MAX) throw failure("ENAMETOOLONG");
  // A file of the Volume hides a packed file, and can be removed.
  if (place && isPacked(file) && inVolume(place)?.isDirectory !== false) refuseWrite(file);
  const parent = find(directory);
  if (!parent.isDirectory) throw failure("ENOTDIR");
  if (place) store(directory);
  else if (!parent.isWritable) refuseWrite(directory);
  return place ?? (parent as MemoryDirectory);
}

/** Returns the open file. */
export function createFile(file: string, mode: number): WritableInode {
  const entry = entryOf(file);
  if (Array.isArray(entry)) return VolumeInode.open(entry, true);
  const inode = new MemoryFile(mode);
  entry.add(path.basename(file), inode);
  return inode;
}

export function createDirectory(file: string, mode: number): void {
  const entry = entryOf(file);
  if (Array.isArray(entry)) host.fileMakeDirectory(...entry);
  else entry.add(path.basename(file), new MemoryDirectory(mode));
}

/** A directory is emptied first, also if it is a mount, which itself stays. `removed` gets each path. */
export function remove(file: string, removed: (file: string) => void): void {
  const { isDirectory } = writable(file);
  const inner = (): void => {
    for (const name of isDirectory ? list(file) : []) remove(path.join(file, name), removed);
  };
  if (placeOf(file)?.[1] === "") inner();
  const entry = entryOf(file);
  inner();
  if (Array.isArray(entry)) host.fileRemove(...entry, isDirectory);
  else entry.remove(path.basename(file));
  removed(file);
}

export function move(source: string, target: string): void {
  const [inode, from, to] = [writable(source), entryOf(source), entryOf(target)];
  if (Array.isArray(from) !== Array.isArray(to)) throw failure("EXDEV");
  const replaced = exists(target) ? find(target) : undefined;
  if (replaced?.ino === inode.ino) return;
  if (target.startsWith(`${source}/`)) throw failure("EINVAL");
  if (replaced && replaced.isDirectory !== inode.isDirectory) throw failure(replaced.isDirectory ? "EISDIR" : "ENOTDIR");
  if (replaced?.isDirectory && list(target).length > 0) throw failure("ENOTEMPTY");
  if (Array.isArray(from)) {
    host.fileRename(...from, ...(to as Place));
    return;
  }
  (to as MemoryDirectory).add(path.basename(target), inode as MemoryFile);
  from.remove(path.basename(source));
}

/** A Volume has no links. */
export function link(source: string, target: string): void {
  const inode = writable(source);
  if (inode.isDirectory || exists(target)) throw failure(inode.isDirectory ? "EPERM" : "EEXIST");
  const [entry, inTemporary] = [entryOf(target), inMemory(source)];
  if (!Array.isArray(entry) && inTemporary) entry.add(path.basename(target), inTemporary);
  else throw failure(Array.isArray(entry) && !inTemporary ? "EPERM" : "EXDEV");
}
