/** `node:crypto` and the global `crypto`. */

import { host } from "../../core/host.ts";
import { nextTick, requireFunction } from "../../core/loop.ts";
import { type AnyFunction, refusing, takeCallback } from "../../core/support.ts";
import { callable, invalidValue } from "../arguments.ts";
import { asBuffer } from "../buffer.ts";
import { PROMISIFIED } from "../timers.ts";
import { X509Certificate } from "./certificates.ts";
import { CIPHERS, Cipheriv, Decipheriv } from "./ciphers.ts";
import { dataOf, digest, encodedResult, HASHES, Hash, Hmac, hkdfSync, pbkdf2Sync, scryptSync, timingSafeEqual } from "./hashes.ts";
import * as keys from "./keys.ts";
import { getRandomValues, randomBytes, randomFillSync, randomInt, randomUUID, randomUUIDv7 } from "./random.ts";
import { constants, crypt, Sign, sign, Verify, verify } from "./signatures.ts";
import { subtle } from "./subtle.ts";
import { CryptoKey } from "./web-keys.ts";

/** The variant of a function that takes a callback. As in Node.js, it throws for a wrong argument, and passes on other errors. */
function withCallback(work: (...values: never[]) => unknown): AnyFunction {
  return (...values) => {
    const done = takeCallback<AnyFunction>(values) as AnyFunction;
    requireFunction(done);
    try {
      nextTick(done, null, work(...(values as never[])));
    } catch (error) {
      if (error instanceof TypeError || error instanceof RangeError) throw error;
      nextTick(done, error);
    }
  };
}

function eitherWay(work: (...values: never[]) => unknown): AnyFunction {
  return (...values) => (typeof values.at(-1) === "function" ? withCallback(work) : (work as AnyFunction))(...values);
}

function generateKeyPair(...values: unknown[]): void {
  const done = takeCallback<AnyFunction>(values) as AnyFunction;
  requireFunction(done);
  const spread = (error: unknown, pair?: { publicKey: unknown; privateKey: unknown }): unknown =>
    pair ? done(null, pair.publicKey, pair.privateKey) : done(error);
  withCallback(keys.generateKeyPairSync)(...values, spread);
}

function hash(name: string, data: unknown, encoding = "hex"): Buffer | string {
  const bytes = digest(name, dataOf(data));
  if (encoding !== "buffer" && !Buffer.isEncoding(encoding)) throw invalidValue("outputEncoding", encoding);
  return encodedResult(bytes, encoding);
}

export const webcrypto = { subtle, CryptoKey, randomUUID, getRandomValues };

export const crypto = {
  ...refusing("crypto", "createCipher createDecipher Cipher Decipher", "use `createCipheriv` and `createDecipheriv`"),
  ...refusing(
    "crypto",
    "createDiffieHellman createDiffieHellmanGroup createECDH getDiffieHellman DiffieHellman DiffieHellmanGroup ECDH",
    "use `generateKeyPair` and `diffieHellman` with P-256 or P-384",
  ),
  ...refusing("crypto", "privateEncrypt publicDecrypt", "use `sign` and `verify`"),
  ...refusing(
    "crypto",
    "Certificate checkPrime checkPrimeSync generatePrime generatePrimeSync getCipherInfo secureHeapUsed setEngine setFips",
  ),
  ...webcrypto,
  webcrypto,
  constants,
  Cipheriv: callable(Cipheriv),
  Decipheriv: callable(Decipheriv),
  Hash: callable(Hash),
  Hmac: callable(Hmac),
  Sign: callable(Sign),
  Verify: callable(Verify),
  KeyObject: keys.KeyObject,
  X509Certificate,
  createPrivateKey: keys.createPrivateKey,
  createPublicKey: keys.createPublicKey,
  createSecretKey: keys.createSecretKey,
  generateKeyPairSync: keys.generateKeyPairSync,
  generateKeySync: keys.generateKeySync,
  hash,
  hkdfSync,
  pbkdf2Sync,
  randomFillSync,
  randomUUIDv7,
  scryptSync,
  timingSafeEqual,
  createHash: (name: string, options?: object) => new Hash(name, options),
  createHmac: (name: string, key: unknown, options?: object) => new Hmac(name, key, options),
  createCipheriv: (name: string, key: unknown, vector: unknown, options?: object) => new Cipheriv(name, key, vector, options),
  createDecipheriv: (name: string, key: unknown, vector: unknown, options?: object) => new Decipheriv(name, key, vector, options),
  createSign: (name: string, options?: object) => new Sign(name, options),
  createVerify: (name: string, options?: object) => new Verify(name, options),
  sign: eitherWay(sign),
  verify: eitherWay(verify),
  publicEncrypt: crypt.bind(null, true),
  privateDecrypt: crypt.bind(null, false),
  diffieHellman: (pair: { privateKey: keys.KeyObject; publicKey: keys.KeyObject }) =>
    asBuffer(host.agree(keys.handleOf(pair.privateKey), keys.handleOf(pair.publicKey))),
  generateKey: withCallback(keys.generateKeySync),
  generateKeyPair: Object.assign(generateKeyPair, {
    [PROMISIFIED]: async (type: string, options?: object) => keys.generateKeyPairSync(type, options),
  }),
  hkdf: withCallback(hkdfSync),
  pbkdf2: withCallback(pbkdf2Sync),
  scrypt: withCallback(scryptSync),
  randomBytes: eitherWay(randomBytes),
  pseudoRandomBytes: eitherWay(randomBytes),
  randomFill: withCallback(randomFillSync),
  randomInt: eitherWay(randomInt),
  getHashes: () => [...HASHES],
  getCiphers: () => [...CIPHERS],
  getCurves: () => Object.values(keys.CURVES),
  getFips: () => 0,
};
