/** What bcrypt and Argon2 have in common. */
import { host } from "../../core/host.ts";
import { type AnyFunction, coded, view } from "../../core/support.ts";

export type Password = string | Uint8Array;

export const invalid = (message: string): Error => coded("InvalidArg", message);

/** A copy, since the program may overwrite a password before an asynchronous call uses it. */
export const bytesOf = (value: unknown): Uint8Array => (typeof value === "string" ? host.encode(value, "utf8") : view(value).slice());

export const textOf = (value: unknown): string => host.decode(bytesOf(value), "utf8");

export const unpadded = (bytes: Uint8Array): string => host.decode(bytes, "base64").replace(/=+$/, "");

/** Its duration does not depend on the position of a difference. */
export function isSame(left: Password, right: Password): boolean {
  const [first, second] = [bytesOf(left), bytesOf(right)];
  return first.length === second.length && first.reduce((difference, byte, at) => difference | (byte ^ second[at]), 0) === 0;
}

/** The variant of `work` that returns a promise. Natively it runs on another thread, so it completes in a later turn. */
export function promising<Values extends unknown[], Result>(work: (...values: Values) => Result): (...values: Values) => Promise<Result> {
  return async (...values) => {
    const copies = values.map((value) => (value instanceof Uint8Array ? bytesOf(value) : value));
    await new Promise((resolve) => setImmediate(resolve));
    if (values.some((value) => Object(value).aborted === true)) throw coded("Cancelled", "AbortError");
    return work(...(copies as Values));
  };
}

/** The variant of `work` that takes a callback. An error of the callback is uncaught, and is no rejection. */
export function callingBack(work: (...values: never[]) => unknown): AnyFunction {
  return (...values) => {
    const done = values.pop() as AnyFunction;
    promising(work)(...(values as never[])).then(
      (result) => process.nextTick(done, undefined, result),
      (error) => process.nextTick(done, error),
    );
  };
}
