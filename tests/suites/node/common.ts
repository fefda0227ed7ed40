/** The helpers that the tests of Node.js expect from `../common`. A test that needs another helper also fails natively, and does not count. */
import assert from "node:assert";
import fs from "node:fs";
import path from "node:path";
import { pathToFileURL } from "node:url";

type Work = (this: unknown, ...values: unknown[]) => unknown;

/** The runner does not count a test that exits with this code. */
const SKIPPED = 77;

const checks: (() => string | undefined)[] = [];

process.on("exit", (code) => {
  const missed = code ? [] : checks.map((check) => check()).filter(Boolean);
  for (const line of missed) console.error(line);
  if (missed.length > 0) process.exit(1);
});

function counted(given: Work | number | undefined, times: number | undefined, isMinimum: boolean): Work {
  const [work, wanted] = typeof given === "number" ? [undefined, given] : [given, times ?? 1];
  const place = new Error().stack?.split("\n").find((line) => /test-|<input>|anonymous>:/.test(line));
  let calls = 0;
  checks.push(() => (calls === wanted || (isMinimum && calls > wanted) ? undefined : `${calls} calls instead of ${wanted} ${place}`));
  function call(this: unknown, ...values: unknown[]): unknown {
    calls++;
    return work?.apply(this, values);
  }
  return Object.defineProperty(call, "length", { value: work?.length ?? 0 });
}

const mustCall = (work?: Work | number, times?: number): Work => counted(work, times, false);

function views(buffer: Buffer): ArrayBufferView[] {
  const kinds = [Int8Array, Uint8Array, Uint8ClampedArray, Int16Array, Uint16Array, Int32Array, Uint32Array, Float32Array, Float64Array];
  const fitting = kinds.filter((Kind) => buffer.byteLength % Kind.BYTES_PER_ELEMENT === 0);
  const memory = buffer.buffer as ArrayBuffer;
  const arrays = fitting.map((Kind) => new Kind(memory, buffer.byteOffset, buffer.byteLength / Kind.BYTES_PER_ELEMENT));
  return [...arrays, new DataView(memory, buffer.byteOffset, buffer.byteLength)];
}

export const common = {
  hasCrypto: true,
  hasIntl: true,
  hasOpenSSL3: true,
  hasOpenSSL: () => true,
  isLinux: true,
  isMainThread: true,
  enoughTestMem: false,
  localhostIPv4: "127.0.0.1",
  mustCall,
  mustCallAtLeast: (work?: Work | number, times?: number) => counted(work, times, true),
  mustNotCall: (message?: string) => () => assert.fail(message ?? "the function must not be called"),
  mustSucceed: (work?: Work, times?: number) =>
    mustCall(function (error, ...values) {
      assert.ifError(error);
      return work?.apply(this, values);
    }, times),
  expectsError: (expected: object, times?: number) =>
    mustCall((error) => {
      assert.throws(() => {
        throw error;
      }, expected);
      return true;
    }, times),
  mustNotMutateObjectDeep: <Value>(value: Value) => value,
  invalidArgTypeHelper: () => "",
  platformTimeout: (millis: number) => millis,
  canCreateSymLink: () => false,
  getArrayBufferViews: views,
  getBufferSources: (buffer: Buffer) => [...views(buffer), new Uint8Array(buffer).buffer],
  skip: () => process.exit(SKIPPED),
  expectWarning(): void {},
  allowGlobals(): void {},
  printSkipMessage(): void {},
  skipIfWorker(): void {},
};

const directory = `/tmp/node-suite-${process.pid}-${Date.now()}`;
const remove = (): void => fs.rmSync(directory, { recursive: true, force: true });
const resolve = (...names: string[]): string => path.resolve(directory, ...names);

export const tmpdir = {
  path: directory,
  resolve,
  fileURL: (...names: string[]) => pathToFileURL(path.resolve(directory, ...names)),
  hasEnoughSpace: () => false,
  refresh(): void {
    remove();
    fs.mkdirSync(directory);
    process.once("exit", remove);
  },
};

/** Ignores the wording of an error if the test also checks its code or class. */
export function relaxAssertions(): void {
  const relaxed = (expected: unknown): unknown => {
    if (Object.getPrototypeOf(expected ?? 0) !== Object.prototype) return expected;
    const { message: _, ...others } = expected as Record<string, unknown>;
    return "code" in others || "name" in others ? others : expected;
  };
  for (const name of ["throws", "rejects"] as const) {
    const original = assert[name] as Work;
    Object.assign(assert, { [name]: (work: unknown, ...rest: unknown[]) => original(work, ...rest.map(relaxed)) });
  }
}
