/** Hashes, and keys that are derived with them. */
import { Transform } from "node:stream";
import { type Bytes, type Handle, host, type Input } from "../../core/host.ts";
import { type Callback, coded, concat, view } from "../../core/support.ts";
import { asBuffer, encoded, toBytes } from "../buffer.ts";
import { secretOf } from "./keys.ts";

/** `SHA-256` and `RSA-SHA256` are `sha256`. */
export const hashName = (name: string): string => name.toLowerCase().replace(/^rsa-|withrsaencryption$|(?<=^sha)-/g, "");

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
  return left.reduce((difference, byte, at) => difference | (byte ^ right[at]), 0) === 0;
}

/** A stream whose state is made at its first use: that costs more than most hashes. */
export const LazyTransform = function LazyTransform() {} as unknown as typeof Transform;
Object.setPrototypeOf(LazyTransform.prototype, Transform.prototype);
for (const name of ["_readableState", "_writableState"]) {
  Object.defineProperty(LazyTransform.prototype, name, {
    get() {
      Reflect.apply(Transform, this, []);
      return this[name];
    },
    set(value) {
      Object.defineProperty(this, name, { value, writable: true });
    },
  });
}

export class Hash extends LazyTransform {
  #state: Handle<"hash"> | undefined;

  constructor(state: Handle<"hash">) {
    super();
    this.#state = state;
  }

  get #open(): Handle<"hash"> {
    if (!this.#state) throw coded("ERR_CRYPTO_HASH_FINALIZED", "Digest already called");
    return this.#state;
  }

  update(data: unknown, encoding?: string): this {
    host.hashUpdate(this.#open, toBytes(data, encoding));
    return this;
  }

  digest(encoding?: string): Buffer | string {
    const bytes = host.hashDigest(this.#open);
    this.#state = undefined;
    return encoded(bytes, encoding);
  }

  copy(): Hash {
    return new Hash(host.hashCopy(this.#open));
  }

  override _transform(chunk: Buffer, _: string, done: Callback): void {
    this.update(chunk);
    done();
  }

  override _flush(done: Callback<Buffer>): void {
    done(null, asBuffer(host.hashDigest(this.#open)));
  }
}

export function count(name: string, value: unknown, least = 0): number {
  if (typeof value === "number" && Number.isInteger(value) && value >= least && value < 2 ** 31) return value;
  throw coded("ERR_OUT_OF_RANGE", `The value of "${name}" is out of range. Received ${value}`, RangeError);
}

export function pbkdf2Sync(password: unknown, salt: unknown, rounds: unknown, length: unknown, hash: string): Buffer {
  return asBuffer(host.pbkdf2(hashName(hash), toBytes(password), toBytes(salt), count("iterations", rounds, 1), count("keylen", length)));
}

export function scryptSync(password: unknown, salt: unknown, length: unknown, options: Record<string, number> = {}): Buffer {
  const { cost = 16384, blockSize = 8, parallelization = 1, N = cost, r = blockSize, p = parallelization, maxmem = 32 << 20 } = options;
  const logCost = 31 - Math.clz32(N);
  if (N < 2 || N !== 2 ** logCost || 128 * r * (N + p + 2) > maxmem)
    throw coded("ERR_CRYPTO_INVALID_SCRYPT_PARAMS", "Invalid scrypt params", RangeError);
  return asBuffer(host.scrypt(toBytes(password), toBytes(salt), logCost, r, p, count("keylen", length)));
}

/** RFC 5869. */
export function hkdfSync(hash: string, secret: unknown, salt: unknown, info: unknown, length: number): ArrayBuffer {
  const key = digest(hash, secretOf(secret), toBytes(salt));
  if (count("length", length) > 255 * key.length) throw coded("ERR_CRYPTO_INVALID_KEYLEN", "Invalid key length", RangeError);
  const blocks: Bytes[] = [];
  while (blocks.length * key.length < length)
    blocks.push(digest(hash, concat([blocks.at(-1) ?? "", toBytes(info), Uint8Array.of(blocks.length + 1)]), key));
  return concat(blocks).buffer.slice(0, length);
}
