/** What `URLSearchParams` and `FormData` share: an ordered list in which names may repeat. */
import type { Pairs } from "../core/host.ts";
import { coded } from "../core/support.ts";

export const LIST = Symbol("list");
export const CHANGED = Symbol("changed");
export const CONVERT = Symbol("convert");

/** From a list of pairs, or from the properties of an object. */
export function toPairs(source: object): Pairs {
  const entries =
    Symbol.iterator in source
      ? Array.from(source as Iterable<Iterable<unknown>>, (pair) => (typeof pair === "string" ? [] : [...pair]))
      : Object.entries(source);
  return entries.map((pair) => {
    if (pair.length !== 2) throw coded("ERR_INVALID_TUPLE", "Each pair must be a [name, value] tuple", TypeError);
    return [`${pair[0]}`, `${pair[1]}`];
  });
}

export function byName([left]: [string, unknown], [right]: [string, unknown]): number {
  return left < right ? -1 : left > right ? 1 : 0;
}

export abstract class Iterated<Value> {
  abstract entries(): IteratorObject<[string, Value]>;

  keys(): IteratorObject<string> {
    return this.entries().map((entry) => entry[0]);
  }
  values(): IteratorObject<Value> {
    return this.entries().map((entry) => entry[1]);
  }
  [Symbol.iterator](): IteratorObject<[string, Value]> {
    return this.entries();
  }

  forEach(visit: (value: Value, name: string, owner: this) => void, self?: unknown): void {
    for (const entry of this.entries()) visit.call(self, entry[1], entry[0], this);
  }

  [Symbol.for("nodejs.util.inspect.custom")](): object {
    return Object.fromEntries(this.entries());
  }
}

export abstract class EntryList<Value> extends Iterated<Value> {
  [LIST]: [string, Value][] = [];
  [CHANGED]: (() => void) | undefined;

  abstract [CONVERT](value: unknown, filename?: string): Value;

  append(...values: [name: string, value: unknown, filename?: string]): void {
    listOf(this, values, 2).push([wellFormed(values[0]), this[CONVERT](values[1], values[2])]);
    this[CHANGED]?.();
  }

  set(...values: [name: string, value: unknown, filename?: string]): void {
    const list = listOf(this, values, 2);
    const entry: [string, Value] = [wellFormed(values[0]), this[CONVERT](values[1], values[2])];
    const first = list.findIndex(matching(entry[0]));
    this[LIST] = list.filter(([name]) => name !== entry[0]);
    this[LIST].splice(first < 0 ? Infinity : first, 0, entry);
    this[CHANGED]?.();
  }

  delete(...values: [name: string, value?: unknown]): void {
    const [list, matches] = [listOf(this, values, 1), matching(...values)];
    this[LIST] = list.filter((entry) => !matches(entry));
    this[CHANGED]?.();
  }

  get(...values: [name: string]): Value | null {
    return listOf(this, values, 1).find(matching(values[0]))?.[1] ?? null;
  }
  getAll(...values: [name: string]): Value[] {
    return listOf(this, values, 1)
      .filter(matching(values[0]))
      .map((entry) => entry[1]);
  }
  has(...values: [name: string, value?: unknown]): boolean {
    return listOf(this, values, 1).some(matching(...values));
  }

  *entries(): Generator<[string, Value], undefined> {
    for (let at = 0; at < this[LIST].length; at++) yield [...this[LIST][at]];
  }
}

/** Lone surrogates are replaced. */
export const wellFormed = (value: unknown): string => `${value}`.toWellFormed();

/** For a method that needs `count` arguments. */
function listOf<Value>(owner: EntryList<Value>, values: unknown[], count: number): [string, Value][] {
  const list = owner?.[LIST];
  if (!list) throw coded("ERR_INVALID_THIS", 'Value of "this" must be of type URLSearchParams or FormData', TypeError);
  if (values.length >= count) return list;
  throw coded("ERR_MISSING_ARGS", `The ${count > 1 ? '"name" and "value" arguments' : '"name" argument'} must be specified`, TypeError);
}

function matching(name: unknown, value?: unknown): (entry: [string, unknown]) => boolean {
  const [wanted, text] = [wellFormed(name), value === undefined ? value : wellFormed(value)];
  return (entry) => entry[0] === wanted && (text === undefined || entry[1] === text);
}
