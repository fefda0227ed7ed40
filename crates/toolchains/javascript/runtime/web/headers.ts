/** `Headers`. */
import type { Pairs } from "../core/host.ts";
import { byName, Iterated, toPairs } from "./entries.ts";

export const TOKEN = /^[\w!#$%&'*+.^`|~-]+$/;
export const NOT_IN_VALUE = /[^\t -~\x80-\xff]/;

/** By lower-case name. Cookies to set are separated by line feeds, which no value has. */
export const FIELDS = Symbol("fields");

function checkedName(name: unknown): string {
  const text = `${name}`;
  if (!TOKEN.test(text)) throw new TypeError(`"${text}" is an invalid header name.`);
  return text.toLowerCase();
}

function checkedValue(value: unknown): string {
  const given = `${value}`;
  const text = given.trim() === given ? given : given.replace(/^[\t\n\r ]+|[\t\n\r ]+$/g, "");
  if (NOT_IN_VALUE.test(text)) throw new TypeError(`"${text}" is an invalid header value.`);
  return text;
}

function add(fields: Map<string, string>, name: string, value: string): void {
  const earlier = fields.get(name);
  fields.set(name, earlier === undefined ? value : earlier + (name === "set-cookie" ? "\n" : name === "cookie" ? "; " : ", ") + value);
}

export class Headers extends Iterated<string> {
  [FIELDS]: Map<string, string>;

  constructor(source?: object) {
    super();
    this[FIELDS] = source instanceof Headers ? new Map(source[FIELDS]) : new Map();
    if (source === undefined || source instanceof Headers) return;
    for (const pair of toPairs(source)) this.append(pair[0], pair[1]);
  }

  append(name: string, value: unknown): void {
    add(this[FIELDS], checkedName(name), checkedValue(value));
  }
  set(name: string, value: unknown): void {
    this[FIELDS].set(checkedName(name), checkedValue(value));
  }
  delete(name: string): void {
    this[FIELDS].delete(checkedName(name));
  }
  has(name: string): boolean {
    return this[FIELDS].has(checkedName(name));
  }
  get(name: string): string | null {
    return this[FIELDS].get(checkedName(name))?.replaceAll("\n", ", ") ?? null;
  }
  getSetCookie(): string[] {
    return this[FIELDS].get("set-cookie")?.split("\n") ?? [];
  }
  entries(): IteratorObject<[string, string]> {
    return listed(this).sort(byName).values();
  }
}

export function listed(headers: Headers): Pairs {
  const pairs: Pairs = [];
  headers[FIELDS].forEach((value, name) => {
    if (name !== "set-cookie") pairs.push([name, value]);
    else for (const cookie of value.split("\n")) pairs.push([name, cookie]);
  });
  return pairs;
}

/** From the host, which has checked them. */
export function received(pairs: Pairs): Headers {
  const headers = new Headers();
  for (const pair of pairs) add(headers[FIELDS], pair[0], pair[1]);
  return headers;
}
