/** `structuredClone`. */
import { define } from "../core/support.ts";
import { Blob } from "./forms.ts";

type Fields = Record<string, unknown>;

const ERRORS = [EvalError, RangeError, ReferenceError, SyntaxError, TypeError, URIError];
const REFUSED = [Function, Promise, Symbol, WeakMap, WeakRef, WeakSet];

/** Blobs and keys never change, so they need no copy. */
const isFixed = (value: object): boolean => value instanceof Blob || /^(KeyObject|CryptoKey)$/.test(Reflect.get(value, Symbol.toStringTag));

export function structuredClone(root: unknown, options?: { transfer?: Iterable<unknown> }): unknown {
  const copies = new Map<object, object>();

  function shell(value: object): object {
    if (Array.isArray(value)) return new Array(value.length);
    if (value instanceof Date) return new Date(value.getTime());
    if (value instanceof RegExp) return new RegExp(value);
    if (value instanceof Map) return new Map();
    if (value instanceof Set) return new Set();
    if (value instanceof ArrayBuffer) return value.slice(0);
    if (ArrayBuffer.isView(value)) {
      const kind = Reflect.get(globalThis, Reflect.get(value, Symbol.toStringTag));
      return new kind(copy(value.buffer), value.byteOffset, Reflect.get(value, "length") ?? value.byteLength);
    }
    if (value instanceof Error)
      return define(new (ERRORS.find(({ name }) => name === value.name) ?? Error)(value.message), { stack: value.stack });
    return [BigInt, Boolean, Number, String].some((kind) => value instanceof kind) ? Object(value.valueOf()) : {};
  }

  function copy(value: unknown): unknown {
    const type = typeof value;
    if (value === null || (type !== "object" && type !== "function" && type !== "symbol")) return value;
    const object: object = Object(value);
    const known = copies.get(object);
    if (known) return known;
    const isPlain = type === "object" && Object.getPrototypeOf(object) === Object.prototype;
    if (!isPlain && !Array.isArray(object)) {
      if (REFUSED.some((kind) => object instanceof kind)) throw new DOMException(`${String(value)} could not be cloned.`, "DataCloneError");
      if (isFixed(object) || object instanceof SharedArrayBuffer) return object;
    }
    const made = isPlain ? {} : shell(object);
    copies.set(object, made);
    return made;
  }

  const result = copy(root);
  // The loop also visits what `copy` adds meanwhile, so depth needs no stack.
  copies.forEach((to, from) => {
    if (to instanceof Map) for (const [key, value] of from as typeof to) to.set(copy(key), copy(value));
    else if (to instanceof Set) for (const value of from as typeof to) to.add(copy(value));
    else if (to instanceof Error && "cause" in from) define(to, { cause: copy(from.cause) });
    else if (Array.isArray(to) || to.constructor === Object) {
      for (const key of Object.keys(from)) {
        const value = copy((from as Fields)[key]);
        // An assignment is faster, but would call an inherited setter such as `__proto__`.
        if (key in to) Object.defineProperty(to, key, { value, writable: true, enumerable: true, configurable: true });
        else (to as Fields)[key] = value;
      }
    }
  });
  for (const moved of options?.transfer ?? []) if (moved instanceof ArrayBuffer) moved.transfer(0);
  return result;
}
