/** Hashes, and keys that are derived with them. */
import { Transform, type TransformOptions } from "node:stream";
import { type Bytes, type Handle, host, type Input } from "../../core/host.ts";
import { type Callback, coded, concat, isBinary, view } from "../../core/support.ts";
import { integer, invalidType, invalidValue, outOfRange, requireType } from "../arguments.ts";
import { asBuffer, toBytes } from "../buffer.ts";
import { areEqual, secretOf } from "./keys.ts";

/** These also work in HMACs, key derivation and signatures. */
const KEYED_HASHES = ["md5", "sha1", "sha224", "sha256", "sha384", "sha512"];
export const HASHES = [...KEYED_HASHES, "sha3-224", "sha3-256", "sha3-384", "sha3-512", "shake128", "shake256"];

const UINT32_MAX = 2 ** 32 - 1;
const HKDF_INFO_BYTES_MAX = 1024;

/** `SHA-256` and `RSA-SHA256` are `sha256`. */
export function hashName(name: string, argument = "algorithm"): string {
  if (HASHES.includes(name)) return name;
  requireType(argument, name, "string");
  return name.toLowerCase().replace(/^(rsa|ssl3)-|withrsaencryption$|(?<=^sha)2?-/g, "");
}

/** As in Node.js, a string with an unknown encoding is UTF-8. */
export function dataOf(data: unknown, encoding?: string | null): Input {
  if (typeof data !== "string") {
    if (isBinary(data)) return view(data);
    throw invalidType("data", "of type string or an instance of Buffer, TypedArray, or DataView", data);
  }
  if (!encoding || encoding === "utf8" || !Buffer.isEncoding(encoding)) return data;
  if (encoding === "hex" && data.length % 2) throw invalidValue("encoding", encoding, `is invalid for data of length ${data.length}`);
  return toBytes(data, encoding);
}

/** As in Node.js, an unknown encoding gives a `Buffer`. */
export function encodedResult(bytes: Uint8Array, encoding?: string | null): Buffer | string {
  const name = encoding ? `${encoding}` : "";
  return name === "hex" || name === "base64" || Buffer.isEncoding(name) ? asBuffer(bytes).toString(name) : asBuffer(bytes);
}

/** With a key it is an HMAC. */
export function digest(name: string, bytes: Input, key?: Input): Bytes {
  const state = key === undefined ? host.hash(hashName(name)) : host.hmac(hashName(name), key);
  host.hashUpdate(state, bytes);
  return host.hashDigest(state);
}

export function timingSafeEqual(first: unknown, second: unknown): boolean {
  const [left, right] = [view(first), view(second)];
  if (left.length !== right.length)
    throw coded("ERR_CRYPTO_TIMING_SAFE_EQUAL_LENGTH", "Input buffers must have the same byte length", RangeError);
  return areEqual(left, right);
}

/** A stream whose state is made at its first use: that costs more than most hashes. */
export const LazyTransform = function LazyTransform(this: { _options?: object }, options?: object) {
  if (options) this._options = options;
} as unknown as typeof Transform;
Object.setPrototypeOf(LazyTransform.prototype, Transform.prototype);
for (const name of ["_readableState", "_writableState"]) {
  Object.defineProperty(LazyTransform.prototype, name, {
    get() {
      Reflect.apply(Transform, this, [this._options]);
      return this[name];
    },
    set(value) {
      Object.defineProperty(this, name, { value, writable: true });
    },
  });
}

type HashOptions = TransformOptions & { outputLength?: number };

/** Undefined after `digest`. */
const STATE = Symbol("state");
/** `options.outputLength`. */
const LENGTH = Symbol("length");

class Digest extends LazyTransform {
  declare [STATE]: Handle<"hash"> | undefined;
  declare [LENGTH]: number | undefined;

  update(data: unknown, encoding?: string): this {
    host.hashUpdate(openState(this), dataOf(data, encoding));
    return this;
  }

  digest(encoding?: string): Buffer | string {
    const result = encodedResult(outputOf(this), encoding);
    this[STATE] = undefined;
    return result;
  }

  override _transform(chunk: Buffer, encoding: string, done: Callback): void {
    this.update(chunk, encoding);
    done();
  }

  override _flush(done: Callback<Buffer>): void {
    done(null, asBuffer(outputOf(this)));
  }
}

function openState({ [STATE]: state }: Digest): Handle<"hash"> {
  if (!state) throw coded("ERR_CRYPTO_HASH_FINALIZED", "Digest already called");
  return state;
}

function outputOf(hash: Digest): Bytes {
  const length = hash[LENGTH];
  return length === undefined ? host.hashDigest(openState(hash)) : host.hashExtend(openState(hash), length);
}

export class Hash extends Digest {
  constructor(source: string | Hash, options?: HashOptions) {
    super(options);
    this[STATE] = source instanceof Hash ? host.hashCopy(openState(source)) : host.hash(knownHash(source, "algorithm"));
    if (options?.outputLength === undefined) return;
    this[LENGTH] = integer("options.outputLength", options.outputLength, 0, UINT32_MAX);
    if (outputOf(this).length !== this[LENGTH]) throw coded("ERR_OSSL_EVP_NOT_XOF_OR_INVALID_LENGTH", "this hash has a fixed length");
  }

  copy(options?: HashOptions): Hash {
    return new Hash(this, options);
  }
}

export class Hmac extends Digest {
  constructor(name: string, key: unknown, options?: TransformOptions) {
    super(options);
    this[STATE] = host.hmac(knownHash(name, "hmac"), secretOf(key, options?.encoding));
  }

  /** Unlike the digest of a hash, it is empty the second time. */
  override digest(encoding?: string): Buffer | string {
    return this[STATE] ? super.digest(encoding) : encodedResult(new Uint8Array(), encoding);
  }
}

function knownHash(name: string, argument = "digest"): string {
  const known = hashName(name, argument);
  const usable = argument === "algorithm" ? HASHES : KEYED_HASHES;
  if (usable.includes(known)) return known;
  // Programs search for the words of Node.js.
  const words = argument === "algorithm" ? "Digest method not supported" : "Invalid digest";
  throw coded("ERR_CRYPTO_INVALID_DIGEST", `${words}: ${name}. For this use, Shoal has ${usable.join(", ")}`, TypeError);
}

export function pbkdf2Sync(password: unknown, salt: unknown, rounds: unknown, length: unknown, hash: string): Buffer {
  const checked = [knownHash(hash), toBytes(password), toBytes(salt), integer("iterations", rounds, 1), integer("keylen", length)] as const;
  return asBuffer(host.pbkdf2(...checked));
}

export function scryptSync(password: unknown, salt: unknown, length: unknown, options: Record<string, number> = {}): Buffer {
  const setting = (short: string, long: string, fallback: number): number => {
    if (options[short] !== undefined && options[long] !== undefined)
      throw coded("ERR_CRYPTO_SCRYPT_INVALID_PARAMETER", "Invalid scrypt parameter");
    const name = options[short] === undefined ? long : short;
    return (options[name] !== undefined && integer(name, options[name], 0, UINT32_MAX)) || fallback;
  };
  const [secret, seed, bytes] = [toBytes(password), toBytes(salt), integer("keylen", length)];
  const [N, r, p] = [setting("N", "cost", 16384), setting("r", "blockSize", 8), setting("p", "parallelization", 1)];
  const memoryMax = integer("maxmem", options.maxmem ?? 0, 0, Number.MAX_SAFE_INTEGER) || 32 << 20;
  const logCost = 31 - Math.clz32(N);
  if (N < 2 || N !== 2 ** logCost || logCost >= 16 * r || 128 * r * (N + p + 2) > memoryMax)
    throw coded(
      "ERR_CRYPTO_INVALID_SCRYPT_PARAMS",
      "Invalid scrypt params: N must be a power of 2, and fit into the memory limit",
      RangeError,
    );
  return asBuffer(bytes > 0 ? host.scrypt(secret, seed, logCost, r, p, bytes) : new Uint8Array());
}

/** RFC 5869. */
export function hkdfSync(hash: string, secret: unknown, salt: unknown, info: unknown, length: number): ArrayBuffer {
  const [key, context] = [digest(knownHash(hash), secretOf(secret), toBytes(salt)), toBytes(info)];
  if (context.length > HKDF_INFO_BYTES_MAX) throw outOfRange("info", `at most ${HKDF_INFO_BYTES_MAX} bytes`, context.length);
  if (integer("length", length) > 255 * key.length) throw coded("ERR_CRYPTO_INVALID_KEYLEN", "Invalid key length", RangeError);
  const blocks: Bytes[] = [];
  while (blocks.length * key.length < length)
    blocks.push(digest(hash, concat([blocks.at(-1) ?? "", context, Uint8Array.of(blocks.length + 1)]), key));
  return concat(blocks).buffer.slice(0, length);
}
