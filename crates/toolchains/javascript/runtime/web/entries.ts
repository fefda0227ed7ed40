/** What `URLSearchParams` and `FormData` share: an ordered list in which names may repeat. */
import type { Pairs } from "../core/host.ts";

export const LIST = Symbol("list");
export const CHANGED = Symbol("changed");
export const CONVERT = Symbol("convert");

/** From a list of pairs, or from the properties of an object. */
export function toPairs(source: object): Pairs {
  const entries =
    Symbol.iterator in source ? Array.from(source as Iterable<Iterable<unknown>>, (pair) => [...pair]) : Object.entries(source);
  return entries.map((pair) => {
    if (pair.length !== 2) throw new TypeError("Each pair must be a [name, value] tuple");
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

  append(name: string, value: unknown, filename?: string): void {
    this[LIST].push([`${name}`, this[CONVERT](value, filename)]);
    this[CHANGED]?.();
  }

  set(name: string, value: unknown, filename?: string): void {
    const first = this[LIST].findIndex(matching(name));
    this.delete(name);
    this[LIST].splice(first < 0 ? Infinity : first, 0, [`${name}`, this[CONVERT](value, filename)]);
    this[CHANGED]?.();
  }

  delete(name: string, value?: unknown): void {
    const matches = matching(name, value);
    this[LIST] = this[LIST].filter((entry) => !matches(entry));
    this[CHANGED]?.();
  }

  get(name: string): Value | null {
    return this[LIST].find(matching(name))?.[1] ?? null;
  }
  getAll(name: string): Value[] {
    return this[LIST].filter(matching(name)).map((entry) => entry[1]);
  }
  has(name: string, value?: unknown): boolean {
    return this[LIST].some(matching(name, value));
  }

  *entries(): Generator<[string, Value], undefined> {
    for (let at = 0; at < this[LIST].length; at++) yield [...this[LIST][at]];
  }
}

function matching(name: unknown, value?: unknown): (entry: [string, unknown]) => boolean {
  const wanted = `${name}`;
  return (entry) => entry[0] === wanted && (value === undefined || entry[1] === `${value}`);
}
