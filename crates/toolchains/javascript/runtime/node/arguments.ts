/** Checks of arguments and options, with the error codes and messages of Node.js. */
import { inspect } from "node-inspect-extracted";
import { coded, type Failure, warnOnce } from "../core/support.ts";

export const INT32_MAX = 2 ** 31 - 1;

const kindOf = (name: string): string => (name.includes(".") ? "property" : "argument");

function described(value: unknown): string {
  if (value === null || value === undefined) return `${value}`;
  if (typeof value === "function") return `function ${value.name}`;
  if (typeof value === "object")
    return value.constructor?.name ? `an instance of ${value.constructor.name}` : inspect(value, { depth: -1 });
  return `type ${typeof value} (${inspect(typeof value === "string" && value.length > 28 ? `${value.slice(0, 25)}...` : value)})`;
}

/** `expected` continues "must be", as in `of type string`. */
export function invalidType(name: string, expected: string, value: unknown): Failure {
  return coded("ERR_INVALID_ARG_TYPE", `The "${name}" ${kindOf(name)} must be ${expected}. Received ${described(value)}`, TypeError);
}

export function invalidValue(name: string, value: unknown, reason = "is invalid"): Failure {
  return coded("ERR_INVALID_ARG_VALUE", `The ${kindOf(name)} '${name}' ${reason}. Received ${inspect(value)}`, TypeError);
}

export function outOfRange(name: string, range: string, value: number): Failure {
  const shown = Number.isInteger(value) && Math.abs(value) > 2 ** 32 ? `${value}`.replace(/\B(?=(\d{3})+$)/g, "_") : value;
  return coded("ERR_OUT_OF_RANGE", `The value of "${name}" is out of range. It must be ${range}. Received ${shown}`, RangeError);
}

export function requireType(name: string, value: unknown, type: "string" | "number" | "boolean" | "function" | "object"): void {
  if (typeof value !== type || value === null || Array.isArray(value)) throw invalidType(name, `of type ${type}`, value);
}

/** Checks each option in `names` that is set. */
export function requireOptionTypes(options: object, names: string[], type: Parameters<typeof requireType>[2]): void {
  for (const name of names) if (Reflect.get(options, name) !== undefined) requireType(`options.${name}`, Reflect.get(options, name), type);
}

export function integer(name: string, value: unknown, least = 0, most = INT32_MAX): number {
  if (typeof value !== "number") throw invalidType(name, "of type number", value);
  if (!Number.isInteger(value)) throw outOfRange(name, "an integer", value);
  if (value < least || value > most) throw outOfRange(name, `>= ${least} && <= ${most}`, value);
  return value;
}

/** For options that change no result. `refuseOptions` is for the others. */
export function ignoreOptions(what: string, options: object, names: string[], reason: string): void {
  for (const name of names) if (Reflect.get(options, name)) warnOnce(`the option \`${name}\` of ${what} has no effect in Shoal: ${reason}`);
}

/** Node.js defines its classes as functions, so programs also call them without `new`. */
export function callable<Kind extends new (...values: never[]) => object>(kind: Kind): Kind {
  const apply = (_: Kind, self: unknown, values: never[]): object => {
    const made = new kind(...values);
    // `Kind.call(this)` in the constructor of a subclass. It cannot copy private fields.
    return self instanceof kind ? Object.defineProperties(self, Object.getOwnPropertyDescriptors(made)) : made;
  };
  kind.prototype.constructor = new Proxy(kind, { apply });
  return kind.prototype.constructor;
}
