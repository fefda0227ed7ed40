/** Where `Date` of the engine reads or writes texts otherwise than that of V8. */
import { define } from "../core/support.ts";

const Native = Date;
const { parse } = Native;

/** The engine takes a month or day of 00 for the year 2000, and lacks the small `t` of RFC 3339. */
function parseText(value: unknown): number {
  const text = `${value}`;
  return /^\s*\d{4}[-/](\d\d?[-/])?00?(?!\d)/.test(text) ? Number.NaN : parse(/^[\d-]{10}t/.test(text) ? text.toUpperCase() : text);
}

export function CheckedDate(...values: unknown[]): Date | string {
  if (!new.target) return new Native().toString();
  return Reflect.construct(Native, values.length === 1 && typeof values[0] === "string" ? [parseText(values[0])] : values, new.target);
}

Object.defineProperties(CheckedDate, Object.getOwnPropertyDescriptors(define(Native, { parse: parseText })));
define(Native.prototype, { constructor: CheckedDate });

for (const name of ["toString", "toTimeString"] as const) {
  const plain = Native.prototype[name];
  define(Native.prototype, {
    [name]() {
      return plain.call(this).replace(/GMT\+0000$/, "$& (Coordinated Universal Time)");
    },
  });
}
