/** `URL` and `URLSearchParams`, on the parser of the engine. */
import { host } from "../core/host.ts";
import { coded, refusing } from "../core/support.ts";
import { byName, CHANGED, CONVERT, EntryList, LIST, toPairs, wellFormed } from "./entries.ts";

/** In the order of the engine. */
const PARTS = ["href", "protocol", "username", "password", "host", "hostname", "port", "pathname", "search", "hash", "origin"];

/** No private field, or a deep comparison would take all URLs for equal. */
const VALUES = Symbol("values");

const INSPECT = Symbol.for("nodejs.util.inspect.custom");

export class URLSearchParams extends EntryList<string> {
  constructor(source: unknown = "") {
    super();
    if (Object(source) !== source && source !== null) this[LIST] = host.parseQuery(`${source}`.replace(/^\?/, ""));
    else this[LIST] = toPairs(source ?? []).map(([name, value]) => [wellFormed(name), wellFormed(value)]);
  }

  get size(): number {
    return this[LIST].length;
  }
  [CONVERT](value: unknown): string {
    return wellFormed(value);
  }

  sort(): void {
    this[LIST].sort(byName);
    this[CHANGED]?.();
  }

  override toString(): string {
    return this[LIST].map(([name, value]) => `${host.escapeQuery(name)}=${host.escapeQuery(value)}`).join("&");
  }

  [INSPECT](_depth?: number, options?: object, inspect: (value: unknown, options?: object) => string = String): string {
    const entries = this[LIST].map((entry) => entry.map((text) => inspect(text, options)).join(" => "));
    return `URLSearchParams {${entries.length > 0 ? ` ${entries.join(", ")} ` : ""}}`;
  }
}

function tryParse(text: unknown, base?: unknown): string[] | undefined {
  return host.parseUrl(`${text}`, base === undefined ? undefined : `${base}`);
}

function parse(text: unknown, base?: unknown): string[] {
  const parts = tryParse(text, base);
  if (!parts) throw Object.assign(coded("ERR_INVALID_URL", "Invalid URL", TypeError), { input: `${text}` });
  return parts;
}

export class URL {
  declare href: string;
  declare origin: string;
  declare username: string;
  declare password: string;
  declare hostname: string;
  declare search: string;
  declare hash: string;
  [VALUES]: string[];
  #query: URLSearchParams | undefined;
  #isQueryDeferred = false;

  constructor(text: unknown, base?: unknown) {
    this[VALUES] = parse(text, base);
  }

  static canParse(text: unknown, base?: unknown): boolean {
    return !!tryParse(text, base);
  }
  static parse(text: unknown, base?: unknown): URL | null {
    return tryParse(text, base) ? new URL(text, base) : null;
  }

  get searchParams(): URLSearchParams {
    if (!this.#query) {
      this.#query = new URLSearchParams(this[VALUES][PARTS.indexOf("search")]);
      this.#query[CHANGED] = () => this.#deferQuery();
    }
    return this.#query;
  }

  /** Writes the query into the URL at the next read, so that many changes cost one. */
  #deferQuery(): void {
    if (this.#isQueryDeferred) return;
    const [href] = this[VALUES];
    const set = (value: string[]): string[] => {
      this.#isQueryDeferred = false;
      Object.defineProperty(this, VALUES, { value, writable: true });
      return value;
    };
    Object.defineProperty(this, VALUES, { get: () => set(host.changeUrl(href, "search", `${this.#query}`)), set });
    this.#isQueryDeferred = true;
  }

  toString(): string {
    return this[VALUES][0];
  }
  toJSON(): string {
    return this[VALUES][0];
  }
  [INSPECT](): string {
    return `URL { ${this.href} }`;
  }

  static {
    Object.assign(URL, refusing("URL", "createObjectURL revokeObjectURL", "pass the Blob itself"));
    for (const [index, part] of PARTS.entries()) {
      function get(this: URL): string {
        return this[VALUES][index];
      }
      function set(this: URL, value: unknown): void {
        this[VALUES] = part === "href" ? parse(value) : host.changeUrl(this[VALUES][0], part, `${value}`);
        if (this.#query) this.#query[LIST] = host.parseQuery(this.search.slice(1));
      }
      Object.defineProperty(URL.prototype, part, { get, set: part === "origin" ? undefined : set, enumerable: true, configurable: true });
    }
  }
}
