/** `node:crypto` and the global `crypto`. Random bytes come from the host at each call. */

import { host } from "../../core/host.ts";
import { withCallback } from "../../core/loop.ts";
import { secureBytes } from "../../core/preload.ts";
import { type AnyFunction, coded, refusing, takeCallback, view } from "../../core/support.ts";
import { asBuffer, encoded, toBytes } from "../buffer.ts";
import { PROMISIFIED } from "../timers.ts";
import { CIPHERS, Cipher } from "./ciphers.ts";
import { count, digest, Hash, hashName, hkdfSync, pbkdf2Sync, scryptSync, timingSafeEqual } from "./hashes.ts";
import { createPrivateKey, createPublicKey, createSecretKey, generateKeyPairSync, handleOf, KeyObject, secretOf } from "./keys.ts";
import { constants, oaep, Signature, sign, verify } from "./signatures.ts";
import { subtle } from "./subtle.ts";
import { CryptoKey } from "./web-keys.ts";

const RANGE_MAX = 2 ** 48;

function randomFillSync<Target>(target: Target, offset = 0, size?: number): Target {
  const [bytes, unit] = [view(target), Object(target).BYTES_PER_ELEMENT ?? 1];
  bytes.set(secureBytes(count("size", size === undefined ? bytes.length - offset * unit : size * unit)), offset * unit);
  return target;
}

function randomUUID(): string {
  const bytes = secureBytes(16);
  bytes[6] = (bytes[6] & 0x0f) | 0x40;
  bytes[8] = (bytes[8] & 0x3f) | 0x80;
  return host.decode(bytes, "hex").replace(/(.{8})(.{4})(.{4})(.{4})/, "$1-$2-$3-$4-");
}

function randomInt(first: number, second?: number): number {
  const [least, range] = second === undefined ? [0, first] : [first, second - first];
  if (!Number.isSafeInteger(least) || !Number.isInteger(range) || range < 1 || range >= RANGE_MAX)
    throw coded("ERR_OUT_OF_RANGE", 'The value of "max" is out of range', RangeError);
  for (;;) {
    const drawn = asBuffer(secureBytes(6)).readUIntBE(0, 6);
    if (drawn < RANGE_MAX - (RANGE_MAX % range)) return least + (drawn % range);
  }
}

function eitherWay(work: (...values: never[]) => unknown): AnyFunction {
  return (...values) => (typeof values.at(-1) === "function" ? withCallback(work) : (work as AnyFunction))(...values);
}

const promisedPair = async (type: string, options?: object) => generateKeyPairSync(type, options);

function generateKeyPair(type: string, ...rest: object[]): void {
  const done = takeCallback<AnyFunction>(rest);
  promisedPair(type, rest[0]).then((pair) => done?.(null, pair.publicKey, pair.privateKey), done);
}

export const webcrypto = { subtle, CryptoKey, randomUUID, getRandomValues: <Target>(target: Target) => randomFillSync(target) };

export const crypto = {
  ...refusing("crypto", "createCipher createDecipher createDiffieHellman createECDH privateEncrypt publicDecrypt X509Certificate"),
  ...refusing("crypto", "generateKey generateKeySync", "give `randomBytes` to `createSecretKey`"),
  ...webcrypto,
  webcrypto,
  constants,
  Hash,
  KeyObject,
  createPrivateKey,
  createPublicKey,
  createSecretKey,
  generateKeyPairSync,
  hkdfSync,
  pbkdf2Sync,
  randomFillSync,
  scryptSync,
  timingSafeEqual,
  createHash: (name: string) => new Hash(host.hash(hashName(name))),
  createHmac: (name: string, key: unknown, options?: { encoding?: string }) =>
    new Hash(host.hmac(hashName(name), secretOf(key, options?.encoding))),
  hash: (name: string, data: unknown, encoding = "hex") => encoded(digest(name, toBytes(data)), encoding),
  createCipheriv: (name: string, key: unknown, vector: unknown, options?: object) => new Cipher(true, name, key, vector, options),
  createDecipheriv: (name: string, key: unknown, vector: unknown, options?: object) => new Cipher(false, name, key, vector, options),
  createSign: (name: string) => new Signature(name),
  createVerify: (name: string) => new Signature(name),
  sign: eitherWay(sign),
  verify: eitherWay(verify),
  publicEncrypt: oaep.bind(null, true),
  privateDecrypt: oaep.bind(null, false),
  diffieHellman: (pair: { privateKey: KeyObject; publicKey: KeyObject }) =>
    asBuffer(host.agree(handleOf(pair.privateKey), handleOf(pair.publicKey))),
  generateKeyPair: Object.assign(generateKeyPair, { [PROMISIFIED]: promisedPair }),
  hkdf: withCallback(hkdfSync),
  pbkdf2: withCallback(pbkdf2Sync),
  scrypt: withCallback(scryptSync),
  randomBytes: eitherWay((size: number) => asBuffer(secureBytes(count("size", Math.floor(size))))),
  randomFill: withCallback(randomFillSync),
  randomInt: eitherWay(randomInt),
  getHashes: () => ["md5", "sha1", "sha224", "sha256", "sha384", "sha512"],
  getCiphers: () => [...CIPHERS],
  getFips: () => 0,
};
