/** `Blob`, `File` and `FormData`, with the format `multipart/form-data`. */
import { ReadableStream } from "web-streams-polyfill";
import { type Bytes, host } from "../core/host.ts";
import { concat, isBinary, view } from "../core/support.ts";
import { CONVERT, EntryList, LIST } from "./entries.ts";

/** Never changed, so blobs and bodies share it. */
export const CONTENT = Symbol("content");

/** Without a byte order mark. */
export function decodeText(bytes: Uint8Array): string {
  return host.decode(bytes[0] === 0xef && bytes[1] === 0xbb && bytes[2] === 0xbf ? bytes.subarray(3) : bytes, "utf8");
}

export class Blob {
  [CONTENT]: Bytes;
  #type: string;

  constructor(parts: Iterable<unknown> = [], options?: BlobPropertyBag) {
    this[CONTENT] = concat(Array.from(parts, (part) => (part instanceof Blob ? part[CONTENT] : isBinary(part) ? view(part) : `${part}`)));
    const type = `${options?.type ?? ""}`;
    this.#type = /^[ -~]*$/.test(type) ? type.toLowerCase() : "";
  }

  get size(): number {
    return this[CONTENT].length;
  }
  get type(): string {
    return this.#type;
  }
  slice(start?: number, end?: number, type?: string): Blob {
    return holding(new Blob([], { type }), this[CONTENT].subarray(start, end));
  }
  async bytes(): Promise<Bytes> {
    return this[CONTENT].slice();
  }
  async arrayBuffer(): Promise<ArrayBuffer> {
    return this[CONTENT].slice().buffer;
  }
  async text(): Promise<string> {
    return decodeText(this[CONTENT]);
  }
  stream(): ReadableStream<Bytes> {
    return ReadableStream.from(this.size > 0 ? [this[CONTENT].slice()] : []);
  }
}

export function holding<Kind extends Blob>(empty: Kind, content: Bytes): Kind {
  return Object.assign(empty, { [CONTENT]: content });
}

export class File extends Blob {
  #name: string;
  #lastModified: number;

  constructor(parts: Iterable<unknown>, name: string, options?: FilePropertyBag) {
    super(parts, options);
    this.#name = `${name}`;
    this.#lastModified = Number(options?.lastModified ?? Date.now());
  }

  get name(): string {
    return this.#name;
  }
  get lastModified(): number {
    return this.#lastModified;
  }
}

export class FormData extends EntryList<string | File> {
  [CONVERT](value: unknown, filename?: string): string | File {
    if (value instanceof File && filename === undefined) return value;
    if (value instanceof Blob) return holding(new File([], filename ?? "blob", value), value[CONTENT]);
    if (filename !== undefined || /Blob|File/.test(Object.prototype.toString.call(value)))
      throw new TypeError("The value is not of type 'Blob'");
    return `${value}`;
  }
}

export function writeForm(form: FormData): [body: Bytes, type: string] {
  const boundary = `----formdata-${host.decode(host.randomBytes(12), "hex")}`;
  const lines = (text: string): string => text.replace(/\r?\n|\r/g, "\r\n");
  const quoted = (text: string): string => `"${text.replace(/["\r\n]/g, encodeURIComponent)}"`;
  const parts = form[LIST].flatMap(([name, value]) => {
    const head = `--${boundary}\r\nContent-Disposition: form-data; name=${quoted(lines(name))}`;
    if (typeof value === "string") return [`${head}\r\n\r\n${lines(value)}\r\n`];
    return [
      `${head}; filename=${quoted(value.name)}\r\nContent-Type: ${value.type || "application/octet-stream"}\r\n\r\n`,
      value[CONTENT],
      "\r\n",
    ];
  });
  return [concat([...parts, `--${boundary}--\r\n`]), `multipart/form-data; boundary=${boundary}`];
}

export function readForm(body: Bytes, type: string): FormData {
  const form = new FormData();
  if (/^application\/x-www-form-urlencoded/i.test(type)) return Object.assign(form, { [LIST]: host.parseQuery(body) });
  if (!/^multipart\/form-data/i.test(type)) {
    throw new TypeError('Content-Type was not one of "multipart/form-data" or "application/x-www-form-urlencoded".');
  }
  let rest = body;
  const upTo = (mark: string): Bytes => {
    const at = host.find(rest, mark);
    const before = at < 0 ? malformed() : rest.subarray(0, at);
    rest = rest.subarray(at + mark.length);
    return before;
  };
  const boundary = `--${parameters(type).get("boundary") ?? malformed()}`;
  upTo(boundary);
  while (host.decode(rest.subarray(0, 2), "latin1") !== "--") {
    form[LIST].push(readPart(host.decode(upTo("\r\n\r\n"), "utf8"), upTo(`\r\n${boundary}`)));
  }
  return form;
}

function readPart(head: string, raw: Bytes): [string, string | File] {
  const fields = parameters(/^content-disposition:(.*)/im.exec(head)?.[1] ?? "");
  const field = (name: string): string | undefined => fields.get(name)?.replace(/%(22|0D|0A)/gi, decodeURIComponent);
  const content = /^content-transfer-encoding: *base64/im.test(head) ? host.encode(host.decode(raw, "latin1"), "base64") : raw;
  const extended = /^utf-8'[^']*'(.*)/i.exec(fields.get("filename*") ?? "")?.[1];
  const filename = extended ? decodeURIComponent(extended) : field("filename");
  const type = /^content-type:(.*)/im.exec(head)?.[1].trim() ?? "text/plain";
  return [field("name") ?? malformed(), filename === undefined ? decodeText(content) : holding(new File([], filename, { type }), content)];
}

function parameters(header: string): Map<string, string> {
  return new Map(
    Array.from(header.matchAll(/; *([\w*-]+)=(?:"([^"]*)"|([^;\s]*))/g), ([, name, quoted, plain]) => [
      name.toLowerCase(),
      quoted ?? plain,
    ]),
  );
}

function malformed(): never {
  throw new TypeError("Failed to parse body as FormData.");
}
