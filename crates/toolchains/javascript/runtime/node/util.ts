/** `node:util` and `console`. */
import assert from "node:assert";
import { Readable, Writable } from "node:stream";
import base from "node:util";
import { format, formatWithOptions, inspect, stripVTControlCharacters } from "node-inspect-extracted";
import { host } from "../core/host.ts";
import { printBytes } from "../core/output.ts";
import { type AnyFunction, refusing } from "../core/support.ts";
import { KeyObject } from "./crypto/keys.ts";
import { CryptoKey } from "./crypto/web-keys.ts";
import { parseEnv } from "./env-file.ts";
import { PROMISIFIED } from "./timers.ts";

function isDeepStrictEqual(left: unknown, right: unknown): boolean {
  try {
    assert.deepStrictEqual(left, right, new Error());
    return true;
  } catch {
    return false;
  }
}

export const util = {
  ...base,
  ...refusing("util", "MIMEType diff getCallSites getSystemErrorMap getSystemErrorMessage getSystemErrorName parseArgs"),
  aborted: (signal: AbortSignal) =>
    new Promise<unknown>((resolve) => (signal.aborted ? resolve(undefined) : signal.addEventListener("abort", resolve, { once: true }))),
  debug: base.debuglog,
  format,
  formatWithOptions,
  inspect,
  stripVTControlCharacters,
  isDeepStrictEqual,
  parseEnv,
  TextDecoder,
  TextEncoder,
  toUSVString: (text: unknown) => `${text}`.toWellFormed(),
  styleText: (_style: unknown, text: string) => text,
  promisify: Object.assign((work: AnyFunction) => (work && Reflect.get(work, PROMISIFIED)) ?? base.promisify(work), {
    custom: PROMISIFIED,
  }),
  types: {
    ...base.types,
    // lodash asks about most objects, and the package `util` finds out by catching exceptions.
    isTypedArray: (value: unknown) => ArrayBuffer.isView(value) && !(value instanceof DataView),
    isUint8Array: (value: unknown) => value instanceof Uint8Array,
    // JavaScript cannot tell, and `got` asks about every socket.
    isProxy: () => false,
    isExternal: () => false,
    isModuleNamespaceObject: (value: unknown) => Object(value)[Symbol.toStringTag] === "Module",
    isKeyObject: (value: unknown) => value instanceof KeyObject,
    isCryptoKey: (value: unknown) => value instanceof CryptoKey,
  },
};

function output(fd: number): Writable {
  const write = (chunk: Buffer, _: string, done: () => void): void => {
    printBytes(fd, chunk);
    done();
  };
  return Object.assign(new Writable({ write }), { fd, _isStdio: true });
}

export const standardStreams = {
  stdin: new Readable({
    read() {
      this.push(null);
    },
  }),
  stdout: output(1),
  stderr: output(2),
};

type Sink = { write(text: string): unknown };

export function Console(first: Sink | { stdout: Sink; stderr?: Sink }, second?: Sink): object {
  const { stdout, stderr = stdout } = "write" in first ? { stdout: first, stderr: second } : first;
  const [counts, starts] = [new Map<string, number>(), new Map<string, number>()];
  const log = (...values: unknown[]): void => void stdout.write(`${format(...values)}\n`);
  const error = (...values: unknown[]): void => void stderr.write(`${format(...values)}\n`);
  const timeLog = (label = "default"): void => log(`${label}: ${(host.now() - Number(starts.get(label))).toFixed(3)}ms`);
  return {
    Console,
    ...Object.fromEntries(["log", "info", "debug", "table", "group", "groupCollapsed"].map((name) => [name, log])),
    error,
    warn: error,
    dir: (value: unknown, options?: object) => log(inspect(value, options)),
    trace: (...values: unknown[]) => error(new Error(format(...values)).stack?.replace("Error", "Trace")),
    assert: (holds: unknown, ...values: unknown[]) => void (holds || error("Assertion failed:", ...values)),
    count: (label = "default") => log(`${label}: ${counts.set(label, (counts.get(label) ?? 0) + 1).get(label)}`),
    countReset: (label = "default") => void counts.delete(label),
    time: (label = "default") => void starts.set(label, host.now()),
    timeLog,
    timeEnd(label = "default") {
      timeLog(label);
      starts.delete(label);
    },
    groupEnd() {},
    clear() {},
  };
}
