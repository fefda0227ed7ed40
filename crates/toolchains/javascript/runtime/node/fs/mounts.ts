/** The mounts of a Volume, in which the host also shows `files`. Every change reaches the host before its function returns. */
import { type Bytes, type Handle, host } from "../../core/host.ts";
import type { Failure } from "../../core/support.ts";
import { failure, type WritableInode } from "./inodes.ts";

/** A mount, and a path relative to it. The empty path is the mount itself. */
export type Place = [mount: Handle<"file">, path: string];

export const VOLUME_DEVICE = 1;

/** The name of an unfinished copy, at the top of a mount. */
export const STAGED = ".shoal-copy";

/** The host gives the inode numbers from here on to `files`. */
const FIRST_PACKAGED_INODE = 2 ** 52;

let mounts: [path: string, mount: Handle<"file">][] | undefined;

/** Asked when the program runs, never during the build. A program that has mounts is not preloaded. */
export function mountPaths(): string[] {
  mounts ??= host.mounts();
  return mounts.map(([path]) => path);
}

/** `file` is absolute and normalized. */
export function placeOf(file: string): Place | undefined {
  mounts ??= host.mounts();
  const found = mounts.find(([path]) => file === path || file.startsWith(`${path}/`));
  return found && [found[1], file.slice(found[0].length + 1)];
}

export function inVolume(place: Place): VolumeInode | undefined {
  try {
    return new VolumeInode(place, host.fileStatus(...place));
  } catch (error) {
    if ((error as Failure).code !== "ENOENT") throw error;
    return undefined;
  }
}

type Status = ReturnType<typeof host.fileStatus>;

/** It is the result of one lookup, or else an open file, whose status is always current. */
export class VolumeInode implements WritableInode {
  readonly dev = VOLUME_DEVICE;
  readonly isWritable = true;
  readonly isDirectory: boolean;
  readonly ino: number;
  #place: Place;
  #found: Status | undefined;

  constructor(place: Place, found?: Status) {
    this.#place = place;
    this.#found = found;
    [this.isDirectory, , , this.ino] = this.#status();
  }

  /** The host closes the file when nothing refers to the result. */
  static open(place: Place, creates = false): VolumeInode {
    return new VolumeInode([host.fileOpen(...place, creates), ""]);
  }

  /** Whether only `files` has it. Opening it would copy it into the Volume. */
  get isPackagedFile(): boolean {
    return !this.isDirectory && this.ino >= FIRST_PACKAGED_INODE;
  }
  get size(): number {
    return this.isDirectory ? 0 : this.#status()[1];
  }
  get modifiedMs(): number {
    return this.#status()[2];
  }
  get nlink(): number {
    return this.#status()[4];
  }
  /** A Volume stores no permissions. */
  get mode(): number {
    return this.isDirectory ? 0o700 : 0o600;
  }

  read(start: number, length: number): Bytes {
    return host.fileRead(this.#file(), start, length);
  }

  write(start: number, bytes: Uint8Array): void {
    if (!Number.isSafeInteger(start + bytes.length)) throw failure("EFBIG");
    host.fileWrite(this.#file(), start, bytes);
  }

  truncate(size: number): void {
    if (!Number.isSafeInteger(size)) throw failure("EINVAL");
    host.fileResize(this.#file(), size);
  }

  setMode(): void {}

  setTimes(accessedMs: number, modifiedMs: number): void {
    host.fileSetTimes(...this.#place, accessedMs, modifiedMs);
  }

  #status(): Status {
    return this.#found ?? host.fileStatus(...this.#place);
  }

  #file(): Handle<"file"> {
    if (this.isDirectory) throw failure("EISDIR");
    return this.#found ? host.fileOpen(...this.#place, false) : this.#place[0];
  }
}
