/** `Headers`. */
import { host, type Pairs } from "../core/host.ts";
import { byName, Iterated, toPairs } from "./entries.ts";

export const TOKEN = /^[\w!#$%&'*+.^`|~-]+$/;

const KNOWN_NAMES_MAX = 256;
const KNOWN_NAME_LENGTH_MAX = 64;

/** The results of `fieldName`. A program uses the same few names in every request. */
const knownNames = new Map<unknown, string>();

/** By lower-case name. Cookies to set are separated by line feeds, which no value has. */
export const FIELDS = Symbol("fields");

/** The name in lower case, if it is valid. */
export function fieldName(name: string): string | undefined {
  const known = knownNames.get(name);
  if (known || !TOKEN.test(name)) return known;
  const lower = name.toLowerCase();
  if (knownNames.size === KNOWN_NAMES_MAX) knownNames.clear();
  if (name.length <= KNOWN_NAME_LENGTH_MAX) knownNames.set(name, lower);
  return lower;
}

function checkedName(name: unknown): string {
  const lower = knownNames.get(name) ?? fieldName(`${name}`);
  if (!lower) throw new TypeError(`"${name}" is an invalid header name.`);
  return lower;
}

function checkedValue(value: unknown): string {
  const given = `${value}`;
  const text = given.trim() === given ? given : given.replace(/^[\t\n\r ]+|[\t\n\r ]+$/g, "");
  if (!host.isHeaderValue(text)) throw new TypeError(`"${text}" is an invalid header value.`);
  return text;
}

function add(fields: Map<string, string>, name: string, value: string): void {
  const earlier = fields.get(name);
  fields.set(name, earlier === undefined ? value : earlier + (name === "set-cookie" ? "\n" : name === "cookie" ? "; " : ", ") + value);
}

function copyField(this: Map<string, string>, value: string, name: string): void {
  this.set(name, value);
}

export class Headers extends Iterated<string> {
  declare [FIELDS]: Map<string, string>;

  constructor(source?: object) {
    super();
    const fields = new Map<string, string>();
    this[FIELDS] = fields;
    if (source === undefined) return;
    // Hono's adapter for Node.js has headers that only share the prototype.
    if (source instanceof Headers && source[FIELDS]) source[FIELDS].forEach(copyField, fields);
    else if (Symbol.iterator in source) for (const pair of toPairs(source)) this.append(pair[0], pair[1]);
    else for (const name of Object.keys(source)) this.append(name, Reflect.get(source, name));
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
    const lower = checkedName(name);
    const value = this[FIELDS].get(lower);
    return (lower === "set-cookie" ? value?.replaceAll("\n", ", ") : value) ?? null;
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
  const fields = headers[FIELDS];
  for (let at = 0; at < pairs.length; at++) add(fields, pairs[at][0], pairs[at][1]);
  return headers;
}
