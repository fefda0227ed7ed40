/** `node:util`, and the standard streams. */
import assert from "node:assert";
import { Readable, Writable } from "node:stream";
import base from "node:util";
import { parseArgs } from "@pkgjs/parseargs";
import { format, formatWithOptions, inspect, stripVTControlCharacters } from "node-inspect-extracted";
import { printBytes } from "../core/output.ts";
import { getCallSites } from "../core/stacks.ts";
import { type AnyFunction, refuseOptions, refusing } from "../core/support.ts";
import { invalidType, invalidValue, requireType } from "./arguments.ts";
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

/** The standard streams are no terminals, so they get plain text. */
function styleText(styles: string | string[], text: string, options?: { validateStream?: boolean; stream?: { isTTY?: boolean } }): string {
  requireType("text", text, "string");
  const hasColors = options?.validateStream === false || options?.stream?.isTTY || Number(process.env.FORCE_COLOR) > 0;
  const styled = (inner: string, style: string): string => {
    const codes: number[] | undefined = Object(inspect).colors[style];
    if (!codes && style !== "none") throw invalidValue("format", style);
    return codes && hasColors ? `\x1b[${codes[0]}m${inner}\x1b[${codes[1]}m` : inner;
  };
  return [styles].flat().reduceRight(styled, text);
}

export const util = {
  ...base,
  ...refusing("util", "getSystemErrorName"),
  aborted: (signal: AbortSignal) =>
    new Promise<unknown>((resolve) => (signal.aborted ? resolve(undefined) : signal.addEventListener("abort", resolve, { once: true }))),
  debug: base.debuglog,
  format,
  formatWithOptions,
  getCallSites,
  inspect,
  stripVTControlCharacters,
  isDeepStrictEqual,
  markPromiseAsHandled(promise: unknown): void {
    if (!(promise instanceof Promise)) throw invalidType("promise", "an instance of Promise", promise);
    promise.catch(() => {});
  },
  parseArgs(settings?: object): object {
    refuseOptions("util.parseArgs", settings, ["allowNegative"], "declare the option `no-NAME`");
    return parseArgs(settings);
  },
  parseEnv,
  TextDecoder,
  TextEncoder,
  toUSVString: (text: unknown) => `${text}`.toWellFormed(),
  styleText,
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
