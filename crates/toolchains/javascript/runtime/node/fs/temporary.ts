/** Files in `/tmp` that their program may take for stored. A database is refused, and another file that outlives all requests is logged. */
import { loop } from "../../core/loop.ts";
import { warnOnce } from "../../core/support.ts";
import type { MemoryDirectory } from "./inodes.ts";

/** A name with one of these words belongs to a file that the program can do without. */
const DISPENSABLE = /^tmp|(?<![a-z])(tmp|temp|cache|scratch|pid|lock|sock|log)(s|dir|file|et|orary)?(?![a-z])/;

/** A database needs one of these words: `log.db` holds data. */
const DISPOSABLE = /^tmp|(?<![a-z])(tmp|temp|cache|scratch)(s|dir|file|orary)?(?![a-z])/;

export const SCRATCH = "/tmp/scratch";

let hasWarned = false;

/** The directories that `mkdtemp` has created. They are disposable, whatever their prefix is. */
export const madeByMkdtemp = new WeakSet<object>();

/** Whether SQLite may write `file`, which is absolute. A refusal is logged, because SQLite then opens an existing file for reading. */
export function admitsDatabase(file: string): boolean {
  const [, top, ...names] = file.toLowerCase().split("/");
  if (top !== "tmp" || names.some((name) => DISPOSABLE.test(name))) return true;
  warnOnce(
    `E0115: the database ${JSON.stringify(file)} would be lost with its sandbox; move it to a Volume, or to ${SCRATCH} if it is disposable`,
  );
  return false;
}

function* filesBelow(directory: MemoryDirectory, path: string): Generator<string> {
  for (const [name, inode] of directory.entries) {
    if (!DISPENSABLE.test(name.toLowerCase())) yield* inode.isDirectory ? filesBelow(inode, `${path}/${name}`) : [`${path}/${name}`];
  }
}

/** Checks `root`, which is `/tmp`, when the requests have finished. */
export function checkWhenIdle(root: MemoryDirectory): void {
  if (hasWarned) return;
  loop.onceIdle ??= () => {
    const [path] = filesBelow(root, "/tmp");
    hasWarned = !!path;
    if (path)
      warnOnce(`E0115: ${JSON.stringify(path)} is lost when this sandbox ends, and no other sandbox sees it; keep data in a Volume`);
  };
}
