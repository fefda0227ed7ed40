/** `Buffer` of the package `buffer`, with compiled code in place of its loops over bytes. */
import { Buffer } from "node:buffer";
import { host } from "../core/host.ts";
import { coded, view } from "../core/support.ts";

type Method = (this: unknown, ...values: unknown[]) => unknown;

const COMPILED = new Map(
  Object.entries({
    utf8: "utf8",
    "utf-8": "utf8",
    latin1: "latin1",
    binary: "latin1",
    hex: "hex",
    base64: "base64",
    base64url: "base64url",
  }),
);
// Packages take this property of the polyfill for a sign of a browser.
Reflect.deleteProperty(Buffer, "TYPED_ARRAY_SUPPORT");
const statics = { ...Buffer } as unknown as Record<string, Method>;
const methods: Record<string, Method> = { ...Buffer.prototype };

function compiled(encoding: unknown): string | undefined {
  return typeof encoding === "string" && encoding ? COMPILED.get(encoding.toLowerCase()) : "utf8";
}

/** Takes `bytes` over. */
export function asBuffer(bytes: Uint8Array): Buffer {
  return Object.setPrototypeOf(bytes, Buffer.prototype);
}

export function toBytes(value: unknown, encoding?: string | null): Uint8Array {
  return typeof value === "string" ? Buffer.from(value, encoding as BufferEncoding) : view(value);
}

export function encoded(bytes: Uint8Array, encoding?: string | null): Buffer | string {
  return encoding && encoding !== "buffer" ? asBuffer(bytes).toString(encoding as BufferEncoding) : asBuffer(bytes);
}

function part(bytes: Uint8Array, start: number, end: number): Uint8Array {
  const from = Math.min(Math.max(Math.trunc(start) || 0, 0), bytes.length);
  return new Uint8Array(bytes.buffer, bytes.byteOffset + from, end > from ? Math.min(end, bytes.length) - from : 0);
}

Object.assign(Buffer, {
  from(value: unknown, encoding?: unknown, length?: number) {
    const name = typeof value === "string" && compiled(encoding);
    if (name) return asBuffer(host.encode(value, name));
    return value instanceof Uint8Array ? asBuffer(new Uint8Array(value)) : statics.from(value, encoding, length);
  },
  byteLength(value: unknown, encoding?: unknown) {
    const name = typeof value === "string" && compiled(encoding);
    return name ? host.byteLength(name === "utf8" ? value : host.encode(value, name)) : statics.byteLength(value, encoding);
  },
  of: (...bytes: number[]) => asBuffer(Uint8Array.of(...bytes)),
  isEncoding: (name: unknown) => name === "base64url" || statics.isEncoding(name),
  // The package looks only for a property, which parsed JSON can have too.
  isBuffer: (value: unknown) => value instanceof Buffer,
  compare: (left: unknown, right: unknown) => host.compare(view(left), view(right)),
});

Object.assign(Buffer.prototype, {
  toString(this: Buffer, encoding?: string, start = 0, end = this.length) {
    const name = compiled(encoding);
    return name ? host.decode(part(this, start, end), name) : (methods.toString as Method).call(this, encoding, start, end);
  },
  write(this: Buffer, text: string, ...rest: unknown[]) {
    const name = compiled(rest.find((value) => typeof value === "string"));
    if (!name) return methods.write.call(this, text, ...rest);
    const offset = typeof rest[0] === "number" ? rest[0] : 0;
    if (offset < 0 || offset > this.length) throw coded("ERR_OUT_OF_RANGE", 'The value of "offset" is out of range', RangeError);
    const room = Math.min(this.length - offset, typeof rest[1] === "number" ? rest[1] : Infinity);
    if (name === "utf8") return host.encodeInto(text, this.subarray(offset, offset + Math.max(room, 0)))[1];
    const bytes = host.encode(text, name).subarray(0, room);
    this.set(bytes, offset);
    return bytes.length;
  },
  indexOf(this: Buffer, value: unknown, offset?: number | string, encoding?: string) {
    const start = typeof offset !== "number" ? 0 : offset < 0 ? Math.max(0, this.length + offset) : Math.min(offset || 0, this.length);
    const wanted = typeof value === "number" ? Uint8Array.of(value) : toBytes(value, typeof offset === "string" ? offset : encoding);
    const at = host.find(part(this, start, this.length), wanted);
    return at < 0 ? at : Math.trunc(start) + at;
  },
  fill(this: Buffer, value: unknown, ...range: number[]) {
    return typeof value === "number"
      ? Uint8Array.prototype.fill.call(this, value, range[0], range[1])
      : methods.fill.call(this, value, ...range);
  },
  copy(this: Buffer, target: Uint8Array, ...range: number[]) {
    return methods.copy.call(this, target instanceof Buffer ? target : asBuffer(view(target)), ...range);
  },
  equals(this: Buffer, other: Uint8Array) {
    return host.compare(this, view(other)) === 0;
  },
});

// Undocumented, and used by parsers.
for (const name of ["utf8", "latin1", "ascii", "hex", "base64", "base64url", "ucs2"]) {
  Buffer.prototype[`${name}Slice`] = function (start?: number, end?: number) {
    return Buffer.prototype.toString.call(this, name, start, end);
  };
  Buffer.prototype[`${name}Write`] = function (this: Buffer, text: string, offset = 0, length = this.length - offset) {
    return Buffer.prototype.write.call(this, text, offset, length, name);
  };
}

for (const name of ["readBigUInt64BE", "readBigUInt64LE", "writeBigUInt64BE", "writeBigUInt64LE"])
  Buffer.prototype[name.replace("UInt", "Uint")] = Buffer.prototype[name];

Buffer.copyBytesFrom = (source, offset = 0, length = Infinity) => Buffer.from(view(source.subarray(offset, offset + length)));

export const buffer = {
  INSPECT_MAX_BYTES: 50,
  Buffer,
  SlowBuffer: Buffer,
  atob,
  btoa,
  kMaxLength: 2 ** 31 - 1,
  kStringMaxLength: 2 ** 30 - 1,
  constants: { MAX_LENGTH: 2 ** 31 - 1, MAX_STRING_LENGTH: 2 ** 30 - 1 },
  isAscii: (bytes: unknown) => view(bytes).every((byte) => byte < 0x80),
  isLatin1(text: string): boolean {
    if (typeof text !== "string") throw coded("ERR_INVALID_ARG_TYPE", 'The "input" argument must be of type string', TypeError);
    return !/[\u0100-\uffff]/.test(text);
  },
  isUtf8: (bytes: unknown) => host.compare(host.encode(host.decode(view(bytes), "utf8"), "utf8"), view(bytes)) === 0,
};
