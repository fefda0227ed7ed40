/** Only the program changes files, and only below /tmp and in a Volume. A watcher of any other path is valid and never fires. */
import { EventEmitter } from "node:events";
import path from "node:path";
import { nextTick } from "../../core/loop.ts";
import { type AnyFunction, takeCallback } from "../../core/support.ts";
import { attempt, locate, Stats } from "./calls.ts";
import { exists, find } from "./tree.ts";

type WatchOptions = { recursive?: boolean; signal?: AbortSignal };
type Change = "rename" | "change";

const watchers = new Set<Watcher>();
/** The watchers of `watchFile`, by path. */
const polled = new Map<string, Watcher>();

class Watcher extends EventEmitter {
  readonly notice: (change: Change, file: string) => void;

  constructor(notice: (change: Change, file: string) => void) {
    super();
    this.notice = notice;
    watchers.add(this);
  }

  close(): void {
    if (watchers.delete(this)) nextTick(() => this.emit("close"));
  }
  ref(): this {
    return this;
  }
  unref(): this {
    return this;
  }
}

export function notify(change: Change, file: string): void {
  for (const watcher of watchers) watcher.notice(change, file);
}

function watch(name: unknown, ...rest: unknown[]): Watcher {
  const listener = takeCallback<AnyFunction>(rest);
  const { recursive, signal }: WatchOptions = Object(rest[0]);
  const root = attempt("watch", name, (file) => find(file) && file);
  const watcher = new Watcher((change, file) => {
    const isWatched = file === root || (recursive ? file.startsWith(path.join(root, "/")) : path.dirname(file) === root);
    const emit = (): unknown => watchers.has(watcher) && watcher.emit("change", change, path.relative(root, file) || path.basename(file));
    if (isWatched) setImmediate(emit);
  });
  if (listener) watcher.on("change", listener);
  if (signal?.aborted) watcher.close();
  signal?.addEventListener("abort", () => watcher.close());
  return watcher;
}

/** As in Node.js, a missing file has statistics of zero. */
function snapshot(file: string): Stats {
  if (exists(file)) return new Stats(find(file));
  return Object.assign(new Stats({ ...find("/"), nlink: 0, size: 0, modifiedMs: 0 }), { mode: 0 });
}

function watchFile(name: unknown, ...rest: unknown[]): Watcher {
  const root = locate(name);
  let previous = snapshot(root);
  const compare = (): void => {
    const [current, earlier] = [snapshot(root), previous];
    previous = current;
    if (JSON.stringify(current) !== JSON.stringify(earlier)) polled.get(root)?.emit("change", current, earlier);
  };
  const watcher = polled.get(root) ?? new Watcher((_, file) => void ([file, path.dirname(file)].includes(root) && setImmediate(compare)));
  polled.set(root, watcher);
  return watcher.on("change", takeCallback<AnyFunction>(rest) as AnyFunction);
}

function unwatchFile(name: unknown, listener?: AnyFunction): void {
  const watcher = polled.get(locate(name));
  if (listener && watcher?.off("change", listener).listenerCount("change")) return;
  watcher?.close();
  polled.delete(locate(name));
}

export async function* watchChanges(name: unknown, options?: WatchOptions): AsyncGenerator<object> {
  const watcher = watch(name, options);
  try {
    for await (const [eventType, filename] of EventEmitter.on(watcher, "change", { signal: options?.signal }))
      yield { eventType, filename };
  } finally {
    watcher.close();
  }
}

export const watching = { watch, watchFile, unwatchFile };
