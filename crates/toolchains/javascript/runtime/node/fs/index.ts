/** `node:fs`. tree.ts describes which files exist. */
import { host } from "../../core/host.ts";
import { withCallback, within } from "../../core/loop.ts";
import { type AnyFunction, define, takeCallback } from "../../core/support.ts";
import { PROMISIFIED } from "../timers.ts";
import { constants, Dirent, locate, Stats } from "./calls.ts";
import { BY_DESCRIPTOR } from "./descriptors.ts";
import { BY_PATH } from "./paths.ts";
import { Dir, fsPromises, opendir } from "./promises.ts";
import * as streams from "./streams.ts";
import { exists, generated } from "./tree.ts";
import { watching } from "./watchers.ts";

export { fsPromises };

// Monitoring libraries read their memory usage here. All three values are the memory that counts toward the limit.
generated.set("/proc/self/status", () =>
  ["VmSize", "VmRSS", "VmData"].map((name) => `${name}:\t${host.memoryBytes() / 1024} kB\n`).join(""),
);

function existsSync(name: unknown): boolean {
  try {
    return exists(locate(name));
  } catch {
    return false;
  }
}

const openAsBlobSync = (name: unknown, options?: BlobPropertyBag): Blob => new Blob([Object(fs).readFileSync(name)], options);

// Node.js 25 has removed these aliases, but older programs use them.
const { F_OK, R_OK, W_OK, X_OK } = constants;

export const fs: Record<string, unknown> = {
  ...{ F_OK, R_OK, W_OK, X_OK },
  ...streams,
  ...watching,
  constants,
  promises: fsPromises,
  Dir,
  Dirent,
  Stats,
  existsSync,
  openAsBlob: async (name: unknown, options?: BlobPropertyBag) => openAsBlobSync(name, options),
  openAsBlobSync,
  exists: Object.assign((name: unknown, done: AnyFunction) => process.nextTick(done, existsSync(name)), {
    [PROMISIFIED]: async (name: unknown) => existsSync(name),
  }),
};

for (const [name, work] of Object.entries({ ...BY_PATH, ...BY_DESCRIPTOR, opendir }))
  Object.assign(fs, { [name]: withCallback(work), [`${name}Sync`]: work });

// An asynchronous logger, such as pino, writes the line of one request in the callback of another request.
fs.write = withCallback((...values) => within(undefined, () => (BY_DESCRIPTOR.write as AnyFunction)(...values)));

const close = fs.close as AnyFunction;
fs.close = (descriptor: number, done = (): void => {}) => close(descriptor, done);

for (const name of ["realpath", "realpathSync"]) define(fs[name] as AnyFunction, { native: fs[name] });

// These give back the buffer as well.
for (const [name, field] of Object.entries({ read: "bytesRead", readv: "bytesRead", write: "bytesWritten", writev: "bytesWritten" })) {
  const [later, now] = [fs[name], fs[`${name}Sync`]] as AnyFunction[];
  const withBuffer = (...values: unknown[]): void => {
    const done = takeCallback<AnyFunction>(values);
    later(...values, (error: unknown, count = 0) => done?.(error, count, values[1]));
  };
  const promisified = async (...values: unknown[]) => ({ [field]: now(...values), [name.endsWith("v") ? "buffers" : "buffer"]: values[1] });
  fs[name] = define(withBuffer, { [PROMISIFIED]: promisified });
}
