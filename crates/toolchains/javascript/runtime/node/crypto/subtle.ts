/** `crypto.subtle`. */
import { type Bytes, host } from "../../core/host.ts";
import { type AnyFunction, concat, unsupported, view } from "../../core/support.ts";
import { Cipher } from "./ciphers.ts";
import { digest, hashName, hkdfSync, pbkdf2Sync } from "./hashes.ts";
import { areEqual, handleOf, secretOf } from "./keys.ts";
import { Scheme } from "./signatures.ts";
import { type Algorithm, CryptoKey, exportKey, generateKey, importKey, normalized, secretBits } from "./web-keys.ts";

type NewKey = [algorithm: unknown, extractable: boolean, usages: string[]];

const GCM_TAG_BITS = [32, 64, 96, 104, 112, 120, 128];

function permitted(usage: string, given: unknown, key: CryptoKey): Algorithm {
  const algorithm = normalized(given);
  if (!(key instanceof CryptoKey)) throw new TypeError("The key is not of type CryptoKey");
  if (key.algorithm.name !== algorithm.name || !key.usages.includes(usage))
    throw new DOMException(`Unable to use this key to ${usage}`, "InvalidAccessError");
  return { ...algorithm, hash: key.algorithm.hash ?? algorithm.hash };
}

function schemeOf({ name, hash, saltLength }: Algorithm, key: CryptoKey): Scheme {
  if (name === "RSA-PSS" && !(Number(saltLength) >= 0)) throw new TypeError("RSA-PSS needs a saltLength");
  return new Scheme(handleOf(key), name === "Ed25519" ? "sha512" : hashName(hash.name), name === "RSA-PSS" ? saltLength : undefined, false);
}

function sign(algorithm: Algorithm, key: CryptoKey, data: unknown): Bytes {
  if (algorithm.name === "HMAC") return digest(algorithm.hash.name, view(data), secretOf(key));
  const scheme = schemeOf(algorithm, key);
  return scheme.sign(scheme.prepare(view(data)));
}

function verify(algorithm: Algorithm, key: CryptoKey, signature: Bytes, data: unknown): boolean {
  if (algorithm.name === "HMAC") return areEqual(sign(algorithm, key, data), signature);
  const scheme = schemeOf(algorithm, key);
  return scheme.verify(scheme.prepare(view(data)), signature);
}

function gcm(encrypts: boolean, { iv, additionalData, tagLength = 128 }: Algorithm, key: CryptoKey, data: Bytes): Bytes {
  const tagBytes = Number(tagLength) / 8;
  if (!GCM_TAG_BITS.includes(Number(tagLength))) throw new Error(`${tagLength} is not a valid AES-GCM tag length`);
  if (!encrypts && data.length < tagBytes) throw new Error("The provided data is too small");
  const state = host.gcm(encrypts, secretOf(key), view(iv));
  host.gcmAssociate(state, additionalData ? view(additionalData) : "");
  const output = host.gcmUpdate(state, encrypts ? data : data.subarray(0, -tagBytes));
  const tag = host.gcmTag(state).subarray(0, tagBytes);
  if (encrypts) return concat([output, tag]);
  if (!areEqual(tag, data.subarray(-tagBytes))) throw new Error("The operation failed for an operation-specific reason");
  return output;
}

/** The engine increments the whole block, which gives the same result unless the low `length` bits wrap around. */
function checkCounter(counter: Bytes, length: unknown, dataBytes: number): void {
  if (counter.length !== 16) throw new Error("algorithm.counter must contain exactly 16 bytes");
  if (!(Number(length) >= 1 && Number(length) <= 128)) throw new Error("AES-CTR algorithm.length must be between 1 and 128");
  const limit = 1n << BigInt(Number(length));
  if (length !== 128 && (BigInt(`0x${host.decode(counter, "hex")}`) % limit) + BigInt(Math.ceil(dataBytes / 16)) > limit)
    throw unsupported("an AES-CTR counter that wraps around", "start the counter at zero, or raise its `length`");
}

function crypt(usage: string, given: unknown, key: CryptoKey, data: unknown): ArrayBuffer {
  const [algorithm, bytes] = [permitted(usage, given, key), view(data)];
  const { name, hash, label, iv, counter, length } = algorithm;
  const encrypts = usage === "encrypt" || usage === "wrapKey";
  if (name === "AES-GCM") return gcm(encrypts, algorithm, key, bytes).buffer;
  if (name === "RSA-OAEP") return host.oaep(encrypts, handleOf(key), hashName(hash.name), label ? view(label) : "", bytes).buffer;
  if (name === "AES-CTR") checkCounter(view(counter), length, bytes.length);
  else if (view(iv).length !== 16) throw new Error("algorithm.iv must contain exactly 16 bytes");
  const cipher = new Cipher(encrypts, name.replace("-", `-${key.algorithm.length}-`), key, view(name === "AES-CTR" ? counter : iv));
  return concat([cipher.update(bytes), cipher.final()]).buffer;
}

function derive(algorithm: Algorithm, key: CryptoKey, bits?: number | null): ArrayBufferLike {
  const { name, hash, salt, info, iterations } = algorithm;
  const length = (bits ?? Number.NaN) / 8;
  if (name !== "ECDH" && !(length > 0 && length % 1 === 0)) throw new Error("length must be a positive multiple of 8");
  if (name === "PBKDF2") return pbkdf2Sync(secretOf(key), view(salt), iterations, length, hash.name).buffer;
  if (name === "HKDF") return hkdfSync(hash.name, key, view(salt), view(info), length);
  const other = algorithm.public;
  if (!(other instanceof CryptoKey)) throw new TypeError("algorithm.public is not of type CryptoKey");
  if (other.type !== "public" || other.algorithm.name !== name || other.algorithm.namedCurve !== key.algorithm.namedCurve)
    throw new DOMException("algorithm.public must be a public ECDH key on the same curve", "InvalidAccessError");
  const shared = host.agree(handleOf(key), handleOf(other));
  if (length > shared.length || length % 1) throw new Error(`ECDH cannot derive ${bits} bits`);
  return shared.buffer.slice(0, Number.isNaN(length) ? undefined : length);
}

const OPERATIONS = {
  importKey,
  exportKey,
  generateKey,
  digest: (algorithm: unknown, data: unknown) => digest(normalized(algorithm).name, view(data)).buffer,
  sign: (algorithm: unknown, key: CryptoKey, data: unknown) => sign(permitted("sign", algorithm, key), key, data).buffer,
  verify: (algorithm: unknown, key: CryptoKey, signature: unknown, data: unknown) =>
    verify(permitted("verify", algorithm, key), key, view(signature), data),
  encrypt: crypt.bind(null, "encrypt"),
  decrypt: crypt.bind(null, "decrypt"),
  deriveBits: (algorithm: unknown, key: CryptoKey, bits?: number) => derive(permitted("deriveBits", algorithm, key), key, bits),
  deriveKey: (algorithm: unknown, key: CryptoKey, ...made: NewKey) =>
    importKey("raw", derive(permitted("deriveKey", algorithm, key), key, secretBits(normalized(made[0]))), ...made),
  wrapKey(format: string, wrapped: CryptoKey, key: CryptoKey, algorithm: unknown) {
    const exported = exportKey(format, wrapped);
    return crypt("wrapKey", algorithm, key, format === "jwk" ? Buffer.from(JSON.stringify(exported)) : exported);
  },
  unwrapKey(format: string, wrapped: unknown, key: CryptoKey, algorithm: unknown, ...made: NewKey) {
    const bytes = crypt("unwrapKey", algorithm, key, wrapped);
    return importKey(format, format === "jwk" ? JSON.parse(Buffer.from(bytes).toString()) : bytes, ...made);
  },
};

export const subtle: Record<string, AnyFunction> = {};

for (const [name, work] of Object.entries(OPERATIONS)) {
  subtle[name] = async (...values) => {
    try {
      return (work as AnyFunction)(...values);
    } catch (error) {
      if (error instanceof DOMException || error instanceof TypeError) throw error;
      throw new DOMException((error as Error).message, name === "importKey" ? "DataError" : "OperationError");
    }
  };
}
