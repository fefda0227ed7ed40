/** Errors, and small helpers of all modules. */
import { type Bytes, host } from "./host.ts";

export type Failure = Error & { code?: string };
export type Callback<Value = void> = (error?: Failure | null, value?: Value) => void;
export type AnyFunction = (...values: unknown[]) => unknown;

/** Where the program finds the directory of its project. */
export const PROJECT = "/app";

/** The remedy for whatever has no other. */
export const UPSTREAM = "run the program behind an `upstream`";

/** A warning can contain data of a request. */
const WARNINGS_MAX = 100;
const WARNING_LENGTH_MAX = 500;

const warnings = new Set<string>();

export function coded(code: string, message: string, Kind: new (message: string) => Error = Error): Failure {
  return Object.assign(new Kind(message), { code });
}

/** Logs `message` unless this sandbox has already logged it. */
export function warnOnce(message: string): void {
  const line = message.slice(0, WARNING_LENGTH_MAX).replace(/\s/g, " ");
  if (warnings.size >= WARNINGS_MAX || warnings.has(line)) return;
  warnings.add(line);
  host.print(2, `warning: ${line}\n`);
}

/** The error of a refused call. It is also logged, because programs catch errors and continue without the feature. */
export function unsupported(what: string, remedy = UPSTREAM): Failure {
  const message = `${what} is not available in Shoal: ${remedy}`;
  warnOnce(message);
  return coded("ERR_NOT_SUPPORTED", message);
}

/** Functions or classes of `module` that throw when they are used. */
export function refusing(module: string, names: string, remedy?: string): Record<string, () => never> {
  const stub = (name: string) =>
    function refuse(): never {
      throw unsupported(`${module}.${name}`, remedy);
    };
  return Object.fromEntries(names.split(" ").map((name) => [name, stub(name)]));
}

/** For recent or optional members, which packages test for. Such a member is undefined, and reading it logs the remedy. */
export function omit(target: object, module: string, names: string, remedy?: string): void {
  for (const name of names.split(" ")) {
    Object.defineProperty(target, name, {
      configurable: true,
      get: () => void unsupported(`${module}.${name}`, remedy),
      set(value: unknown) {
        Object.defineProperty(this, name, { value, writable: true, enumerable: true, configurable: true });
      },
    });
  }
}

/** Throws if one of `names` is set, since ignoring it would give another result than Node.js. */
export function refuseOptions(what: string, options: object | undefined, names: string[], remedy?: string): void {
  const set = options && names.find((name) => Reflect.get(options, name));
  if (set) throw unsupported(`the option \`${set}\` of ${what}`, remedy);
}

/** Adds members that `for … in` does not list. */
export function define<Target extends object>(target: Target, members: object & ThisType<Target>): Target {
  for (const name of Reflect.ownKeys(members)) {
    Object.defineProperty(target, name, { ...Object.getOwnPropertyDescriptor(members, name), enumerable: false });
  }
  return target;
}

/** Names classes for `Object.prototype.toString`, by which libraries recognize them. */
export function tag(classes: Record<string, { prototype: object }>): void {
  for (const [name, kind] of Object.entries(classes)) define(kind.prototype, { [Symbol.toStringTag]: name });
}

export function isBinary(value: unknown): value is ArrayBuffer | ArrayBufferView {
  return ArrayBuffer.isView(value) || value instanceof ArrayBuffer;
}

/** Shares the memory of `value`. */
export function view(value: unknown): Bytes {
  if (ArrayBuffer.isView(value)) return new Uint8Array(value.buffer as ArrayBuffer, value.byteOffset, value.byteLength);
  if (value instanceof ArrayBuffer) return new Uint8Array(value);
  throw coded(
    "ERR_INVALID_ARG_TYPE",
    `The argument must be a Buffer, TypedArray, DataView or ArrayBuffer. Received ${typeof value}`,
    TypeError,
  );
}

/** Every framed message of a socket passes through here, and callbacks are slow in an interpreter. */
export function concat(parts: (Uint8Array | string)[]): Bytes {
  const all = parts.slice() as Uint8Array[];
  let length = 0;
  for (let index = 0; index < all.length; index++) {
    if (typeof all[index] === "string") all[index] = host.encode(parts[index] as string, "utf8");
    length += all[index].length;
  }
  const joined = new Uint8Array(length);
  for (let index = 0, at = 0; index < all.length; at += all[index++].length) joined.set(all[index], at);
  return joined;
}

/** Removes the last argument if it is a function. */
export function takeCallback<Kind = Callback>(values: unknown[]): Kind | undefined {
  while (values.length > 0 && values.at(-1) === undefined) values.pop();
  return typeof values.at(-1) === "function" ? (values.pop() as Kind) : undefined;
}
