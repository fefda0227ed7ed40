/** Signatures and RSA encryption in `node:crypto`. */
import { Writable, type WritableOptions } from "node:stream";
import nodeConstants from "unenv/node/constants";
import { type Bytes, type Handle, host, type Input } from "../../core/host.ts";
import { type Callback, coded, concat, unsupported } from "../../core/support.ts";
import { invalidValue } from "../arguments.ts";
import { asBuffer, toBytes } from "../buffer.ts";
import { dataOf, digest, encodedResult, hashName } from "./hashes.ts";
import { handleOf, wrongType } from "./keys.ts";

export const constants = Object.fromEntries(
  Object.entries(nodeConstants).filter(([name]) => /^(RSA|SSL_OP|POINT_CONVERSION|TLS1)_/.test(name)),
) as Record<string, number>;

/** How a key signs. */
export class Scheme {
  #key: Handle<"key">;
  #hash: string;
  #saltBytes: number | undefined;
  #isDer: boolean;

  /** With RSA, `saltBytes` selects PSS. */
  constructor(key: Handle<"key">, hash: string, saltBytes: number | undefined, isDer: boolean) {
    this.#key = key;
    this.#hash = hash;
    this.#saltBytes = saltBytes;
    this.#isDer = isDer;
  }

  /** What `sign` and `verify` take for `message`. */
  prepare(message: Input): Input {
    return host.keyKind(this.#key)[0] === "Ed25519" ? message : digest(this.#hash, message);
  }

  sign(prepared: Input): Bytes {
    return host.sign(this.#key, this.#hash, this.#saltBytes, this.#isDer, this.#widened(prepared));
  }

  verify(prepared: Input, signature: Input): boolean {
    return host.verify(this.#key, this.#hash, this.#saltBytes, this.#isDer, this.#widened(prepared), signature);
  }

  /** ECDSA reads the digest as a number, and the engine refuses one that is much shorter than the key. */
  #widened(prepared: Input): Input {
    const [kind, bits] = host.keyKind(this.#key);
    return kind.startsWith("P-") ? concat([new Uint8Array(Math.max(0, bits / 8 - prepared.length)), prepared]) : prepared;
  }
}

function schemeOf(algorithm: string | null | undefined, given: unknown, signs: boolean): Scheme {
  if (!given && signs) throw coded("ERR_CRYPTO_SIGN_KEY_REQUIRED", "No key provided to sign");
  const [key, hash] = [handleOf(given), hashName(algorithm ?? "sha256")];
  const [kind, bits, isPrivate] = host.keyKind(key);
  const { padding = constants.RSA_PKCS1_PADDING, saltLength = constants.RSA_PSS_SALTLEN_AUTO, dsaEncoding = "der" } = Object(given);
  if (signs && !isPrivate) throw wrongType("public", "private");
  if (padding !== (padding | 0)) throw invalidValue("options.padding", padding);
  if (saltLength !== (saltLength | 0)) throw invalidValue("options.saltLength", saltLength);
  if (dsaEncoding !== "der" && dsaEncoding !== "ieee-p1363") throw invalidValue("options.dsaEncoding", dsaEncoding);
  if (kind === "Ed25519" && algorithm) throw coded("ERR_CRYPTO_UNSUPPORTED_OPERATION", "Unsupported crypto operation");
  if (kind !== "RSA" || padding === constants.RSA_PKCS1_PADDING) return new Scheme(key, hash, undefined, dsaEncoding === "der");
  if (padding !== constants.RSA_PKCS1_PSS_PADDING) throw unsupported(`the padding ${padding} in a signature`, "use PKCS #1 or PSS");
  const hashBytes = digest(hash, "").length;
  const longest = Math.ceil((bits - 1) / 8) - hashBytes - 2;
  const saltBytes = saltLength === constants.RSA_PSS_SALTLEN_DIGEST ? hashBytes : saltLength < 0 && signs ? longest : saltLength;
  return new Scheme(key, hash, saltBytes, true);
}

export function sign(algorithm: string | null, message: unknown, key: unknown): Buffer {
  const [data, scheme] = [dataOf(message), schemeOf(algorithm, key, true)];
  return asBuffer(scheme.sign(scheme.prepare(data)));
}

export function verify(algorithm: string | null, message: unknown, key: unknown, signature: unknown): boolean {
  const [data, bytes, scheme] = [dataOf(message), toBytes(signature), schemeOf(algorithm, key, false)];
  return scheme.verify(scheme.prepare(data), bytes);
}

const FINISH = Symbol("finish");

class Signature extends Writable {
  #algorithm: string;
  #state: Handle<"hash"> | undefined;

  constructor(algorithm: string, options?: WritableOptions) {
    super(options);
    this.#algorithm = algorithm;
    this.#state = host.hash(hashName(algorithm));
  }

  get #open(): Handle<"hash"> {
    if (!this.#state) throw coded("ERR_CRYPTO_INVALID_STATE", "Not initialised");
    return this.#state;
  }

  update(data: unknown, encoding?: string): this {
    host.hashUpdate(this.#open, dataOf(data, encoding));
    return this;
  }

  [FINISH](key: unknown, signs: boolean): [Scheme, Bytes] {
    const result: [Scheme, Bytes] = [schemeOf(this.#algorithm, key, signs), host.hashDigest(this.#open)];
    this.#state = undefined;
    return result;
  }

  override _write(chunk: Buffer, encoding: string, done: Callback): void {
    this.update(chunk, encoding);
    done();
  }
}

export class Sign extends Signature {
  sign(key: unknown, encoding?: string): Buffer | string {
    const [scheme, digested] = this[FINISH](key, true);
    return encodedResult(scheme.sign(digested), encoding);
  }
}

export class Verify extends Signature {
  verify(key: unknown, signature: unknown, encoding?: string): boolean {
    const [scheme, digested] = this[FINISH](key, false);
    return scheme.verify(digested, toBytes(signature, encoding === "buffer" ? undefined : encoding));
  }
}

/** `publicEncrypt` and `privateDecrypt`. */
export function crypt(encrypts: boolean, key: unknown, data: unknown): Buffer {
  const { padding, oaepHash = "sha1", oaepLabel = "", encoding } = Object(key);
  const [handle, bytes] = [handleOf(key), toBytes(data, encoding)];
  if (!padding || padding === constants.RSA_PKCS1_OAEP_PADDING)
    return asBuffer(host.oaep(encrypts, handle, hashName(oaepHash), toBytes(oaepLabel, encoding), bytes));
  if (encrypts && padding === constants.RSA_PKCS1_PADDING) return asBuffer(host.encryptPkcs1(handle, bytes));
  throw unsupported(`RSA ${encrypts ? "encryption" : "decryption"} with the padding ${padding}`, "use RSA_PKCS1_OAEP_PADDING");
}
