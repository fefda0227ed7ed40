/** `crypto.subtle`. */
import { type Bytes, type Handle, host } from "../../core/host.ts";
import { type AnyFunction, concat, unsupported, view } from "../../core/support.ts";
import { Cipher } from "./ciphers.ts";
import { digest, hashName, hkdfSync, pbkdf2Sync, timingSafeEqual } from "./hashes.ts";
import { handleOf, secretOf } from "./keys.ts";
import { oaep } from "./signatures.ts";
import { type Algorithm, CryptoKey, exportKey, generateKey, importKey, normalized, secretBits } from "./web-keys.ts";

type NewKey = [algorithm: unknown, extractable: boolean, usages: string[]];

function permitted(usage: string, given: unknown, key: CryptoKey): Algorithm {
  const algorithm = normalized(given);
  if (!(key instanceof CryptoKey)) throw new TypeError("The key is not of type CryptoKey");
  if (key.algorithm.name !== algorithm.name || !key.usages.includes(usage))
    throw new DOMException(`Unable to use this key to ${usage}`, "InvalidAccessError");
  return { ...algorithm, hash: key.algorithm.hash ?? algorithm.hash };
}

function scheme({ name, hash, saltLength }: Algorithm, key: CryptoKey): [Handle<"key">, string, number | undefined, boolean] {
  if (name === "RSA-PSS" && !(Number(saltLength) >= 0)) throw new TypeError("RSA-PSS needs a saltLength");
  return [handleOf(key), name === "Ed25519" ? "sha512" : hashName(hash.name), name === "RSA-PSS" ? saltLength : undefined, false];
}

function sign(algorithm: Algorithm, key: CryptoKey, data: unknown): Bytes {
  return algorithm.name === "HMAC"
    ? digest(algorithm.hash.name, view(data), secretOf(key))
    : host.sign(...scheme(algorithm, key), view(data));
}

function verify(algorithm: Algorithm, key: CryptoKey, signature: Bytes, data: unknown): boolean {
  if (algorithm.name !== "HMAC") return host.verify(...scheme(algorithm, key), view(data), signature);
  const expected = sign(algorithm, key, data);
  return expected.length === signature.length && timingSafeEqual(expected, signature);
}

function crypt(usage: string, given: unknown, key: CryptoKey, data: unknown): ArrayBuffer {
  const { name, hash, label, iv, counter, length, additionalData, tagLength = 128 } = permitted(usage, given, key);
  const encrypts = usage === "encrypt" || usage === "wrapKey";
  if (tagLength !== 128 || (name === "AES-CTR" && Number(length) < 64))
    throw unsupported("a tag below 128 bits or a counter below 64 bits");
  if (name === "AES-GCM") return host.gcm(encrypts, secretOf(key), view(iv), additionalData ? view(additionalData) : "", view(data)).buffer;
  if (name === "RSA-OAEP") return concat([oaep(encrypts, { key, oaepHash: hash.name, oaepLabel: label }, view(data))]).buffer;
  const cipher = new Cipher(encrypts, name.replace("-", `-${key.algorithm.length}-`), key, view(name === "AES-CTR" ? counter : iv));
  return concat([cipher.update(view(data)), cipher.final()]).buffer;
}

function derive(algorithm: Algorithm, key: CryptoKey, bits?: number | null): ArrayBufferLike {
  const { name, hash, salt, info, iterations } = algorithm;
  const length = (bits ?? Number.NaN) / 8;
  if (name === "PBKDF2") return pbkdf2Sync(secretOf(key), view(salt), iterations, length, hash.name).buffer;
  if (name === "HKDF") return hkdfSync(hash.name, key, view(salt), view(info), length);
  const shared = host.agree(handleOf(key), handleOf(algorithm.public));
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
