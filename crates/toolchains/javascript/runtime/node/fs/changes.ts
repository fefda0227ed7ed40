/** Changes of directories, below `/tmp` and in a Volume. All paths are absolute and normalized. */
import path from "node:path";
import { host } from "../../core/host.ts";
import { warnOnce } from "../../core/support.ts";
import { failure, MemoryDirectory, MemoryFile, type WritableInode } from "./inodes.ts";
import { inVolume, type Place, placeOf, STAGED, VolumeInode } from "./mounts.ts";
import { exists, find, inMemory, isPacked, isTemporary, list } from "./tree.ts";

const NAME_LENGTH_MAX = 255;
export const READ_ONLY = "a sandbox writes only below /tmp and in a Volume";
export const PACKED = "a file of the project can be changed in a Volume, but not deleted or renamed";

/** A path may come from a request. */
const LOGGED_PATHS_MAX = 10;
const LOGGED_PATH_LENGTH_MAX = 400;

const loggedPaths = new Set<string>();

/** Logs that the program could not create or change `file`, if a Volume would allow it. The CLI reads this line. */
export function logRefusedWrite(file: string): void {
  if (loggedPaths.size >= LOGGED_PATHS_MAX || isTemporary(file) || placeOf(file)) return;
  const shown = file.slice(0, LOGGED_PATH_LENGTH_MAX);
  loggedPaths.add(shown);
  warnOnce(`E0320: a write to ${shown} denied: the path is read-only; to keep files there, mount a Volume`);
}

function refuseWrite(file: string): never {
  logRefusedWrite(file);
  throw failure("EROFS");
}

/** An existing file or directory that the program is about to change. Below a mount, the Volume first gets its own copy. */
export function writable(file: string, keepsContent = true): WritableInode {
  const [inode, place] = [find(file), placeOf(file)];
  if (inode.isWritable) return inode as WritableInode;
  if (!place) refuseWrite(file);
  store(inode.isDirectory ? file : path.dirname(file));
  // The host copies a file of `files` when it is opened.
  if (!inode.isDirectory && keepsContent && inVolume(place)) VolumeInode.open(place);
  else if (!inode.isDirectory) replace(place, keepsContent ? inode.read(0, Infinity) : new Uint8Array());
  return find(file) as WritableInode;
}

/** The file gets its name when it is complete. */
function replace(place: Place, content: Uint8Array): void {
  const staged: Place = [place[0], STAGED];
  const copy = VolumeInode.open(staged, true);
  try {
    copy.truncate(0);
    copy.write(0, content);
    host.fileRename(...staged, ...place);
  } catch (error) {
    host.fileRemove(...staged, false);
    throw error;
  }
}

/** A packed directory is created in the Volume when the program first changes it. */
function store(directory: string): void {
  const place = placeOf(directory) as Place;
  if (!isPacked(directory) || inVolume(place)) return;
  store(path.dirname(directory));
  host.fileMakeDirectory(...place);
}

/** Where the program may create `file`: its directory in memory, or its place in the Volume. */
function entryOf(file: string): MemoryDirectory | Place {
  const [directory, place] = [path.dirname(file), placeOf(file)];
  if (place?.[1] === "") throw failure("EBUSY");
  if (!place && !isTemporary(directory)) refuseWrite(file);
  if (path.basename(file).length > NAME_LENGTH_MAX) throw failure("ENAMETOOLONG");
  const parent = find(directory);
  if (!parent.isDirectory) throw failure("ENOTDIR");
  if (place) store(directory);
  else if (!parent.isWritable) refuseWrite(directory);
  return place ?? (parent as MemoryDirectory);
}

/** The same for removing it. A Volume would not allow that for a file of the project. The host refuses the names that `files` has. */
function removableEntryOf(file: string): MemoryDirectory | Place {
  const place = placeOf(file);
  if (place ? place[1] !== "" && isPacked(file) : !isTemporary(path.dirname(file)) || !find(file).isWritable) throw failure("EROFS");
  return entryOf(file);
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
  const { isDirectory } = find(file);
  const inner = (): void => {
    for (const name of isDirectory ? list(file) : []) remove(path.join(file, name), removed);
  };
  if (placeOf(file)?.[1] === "") inner();
  const entry = removableEntryOf(file);
  inner();
  if (Array.isArray(entry)) host.fileRemove(...entry, isDirectory);
  else entry.remove(path.basename(file));
  removed(file);
}

export function move(source: string, target: string): void {
  const [inode, to, from] = [find(source), entryOf(target), removableEntryOf(source)];
  if (Array.isArray(from) !== Array.isArray(to)) throw failure("EXDEV");
  const replaced = exists(target) ? find(target) : undefined;
  if (source === target || (inode.isWritable && replaced?.ino === inode.ino)) return;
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
  const inode = find(source);
  if (inode.isDirectory || exists(target)) throw failure(inode.isDirectory ? "EPERM" : "EEXIST");
  const [entry, inTemporary] = [entryOf(target), inMemory(source)];
  if (!Array.isArray(entry) && inTemporary) entry.add(path.basename(target), inTemporary);
  else throw failure(Array.isArray(entry) && !inTemporary ? "EPERM" : "EXDEV");
}
