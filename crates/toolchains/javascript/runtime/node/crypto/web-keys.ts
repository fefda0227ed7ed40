/** The keys of the Web Crypto API. */

import { host } from "../../core/host.ts";
import { preparation, secureBytes } from "../../core/preload.ts";
import { concat, unsupported, view } from "../../core/support.ts";
import { createPublicKey, createSecretKey, fromJwk, handleOf, type Jwk, KeyObject, MATERIAL, secretOf } from "./keys.ts";

export interface Algorithm {
  name: string;
  hash: { name: string };
  namedCurve?: string;
  modulusLength?: number;
  saltLength?: number;
  length?: number;
  [parameter: string]: unknown;
}

const SIGNING = ["sign", "verify"];
const CRYPTING = ["encrypt", "decrypt", "wrapKey", "unwrapKey"];
const DERIVING = ["deriveKey", "deriveBits"];
const PUBLIC = ["verify", "encrypt", "wrapKey"];

/** The `kty` of each algorithm, its usages, and its `alg` with # for the bits of its hash or key. */
const ALGORITHMS: Record<string, [string, string[], string?]> = {
  HMAC: ["oct", SIGNING, "HS#"],
  "AES-GCM": ["oct", CRYPTING, "A#GCM"],
  "AES-CBC": ["oct", CRYPTING, "A#CBC"],
  "AES-CTR": ["oct", CRYPTING, "A#CTR"],
  PBKDF2: ["oct", DERIVING],
  HKDF: ["oct", DERIVING],
  "RSASSA-PKCS1-v1_5": ["RSA", SIGNING, "RS#"],
  "RSA-PSS": ["RSA", SIGNING, "PS#"],
  "RSA-OAEP": ["RSA", CRYPTING, "RSA-OAEP-#"],
  ECDSA: ["EC", SIGNING],
  ECDH: ["EC", DERIVING],
  Ed25519: ["OKP", SIGNING],
};
const NAMES = new Map([...Object.keys(ALGORITHMS), "SHA-1", "SHA-256", "SHA-384", "SHA-512"].map((name) => [name.toUpperCase(), name]));

export function normalized(given: unknown): Algorithm {
  const algorithm = typeof given === "string" ? Object({ name: given }) : Object(given);
  const name = NAMES.get(`${algorithm.name}`.toUpperCase());
  if (!name) throw new DOMException(unsupported(`the algorithm ${algorithm.name}`).message, "NotSupportedError");
  return { ...algorithm, name, hash: algorithm.hash && { name: normalized(algorithm.hash).name } };
}

export class CryptoKey {
  readonly type: string;
  readonly algorithm: Algorithm;
  readonly extractable: boolean;
  readonly usages: string[];
  declare readonly [MATERIAL]: KeyObject[typeof MATERIAL];

  constructor(key: KeyObject, algorithm: Algorithm, extractable: boolean, usages: string[]) {
    Object.defineProperty(this, MATERIAL, { value: key[MATERIAL] });
    this.type = key.type;
    this.algorithm = { name: algorithm.name, ...detailsOf(key, algorithm) } as Algorithm;
    this.extractable = !!extractable;
    this.usages = [...new Set(usages)];
    if (extractable && /^(PBKDF2|HKDF)$/.test(algorithm.name))
      throw new DOMException(`${algorithm.name} keys are not extractable`, "SyntaxError");
    const isAllowed = (usage: string): boolean => ALGORITHMS[algorithm.name][1].includes(usage) && fits(key, usage);
    if (!usages.every(isAllowed) || (usages.length === 0 && key.type !== "public"))
      throw new DOMException(`Unsupported key usage for ${algorithm.name}`, "SyntaxError");
  }
}

const fits = (key: KeyObject, usage: string): boolean => key.type === "secret" || PUBLIC.includes(usage) === (key.type === "public");

function invalid(what: string): never {
  throw new DOMException(`Invalid ${what}`, "DataError");
}

function detailsOf(key: KeyObject, { name, hash, namedCurve, length: wanted }: Algorithm): object {
  const { kty, crv, e } = key.export({ format: "jwk" }) as Jwk;
  const length = Number(key.symmetricKeySize) * 8;
  if (kty !== ALGORITHMS[name][0]) invalid("key type");
  if ((kty === "RSA" || name === "HMAC") && !hash) throw new TypeError(`${name} needs a hash`);
  if (kty === "RSA") return { modulusLength: key.asymmetricKeyDetails?.modulusLength, publicExponent: host.encode(e, "base64"), hash };
  if (kty === "EC") return crv === namedCurve ? { namedCurve } : invalid("named curve");
  if (name === "HMAC") return length > 0 && (wanted ?? length) === length ? { hash, length } : invalid("key length");
  return !name.startsWith("AES") ? {} : [128, 192, 256].includes(length) ? { length } : invalid("key length");
}

function jwkAlgorithm({ name, hash, length }: Algorithm): string | undefined {
  return ALGORITHMS[name][2]?.replace("#", `${hash?.name.slice(4) ?? length}`).replace("OAEP-1", "OAEP");
}

export function secretBits({ name, hash, length }: Algorithm): number | undefined {
  return length ?? (name === "HMAC" ? (/384|512/.test(hash.name) ? 1024 : 512) : undefined);
}

function read(format: string, data: unknown, { name, namedCurve }: Algorithm): KeyObject {
  if (format === "jwk") return fromJwk(data as Jwk);
  const bytes = view(data);
  if (format !== "raw") return new KeyObject(handleOf({ key: bytes, format: "der" }));
  if (ALGORITHMS[name][0] === "oct") return createSecretKey(bytes);
  if (name !== "Ed25519" && bytes[0] !== 4) throw unsupported("a compressed point", "import the key as `spki` or `jwk`");
  const middle = (bytes.length + 1) / 2;
  return new KeyObject(
    name === "Ed25519" ? host.joinKey(name, [bytes]) : host.joinKey(`${namedCurve}`, [bytes.subarray(1, middle), bytes.subarray(middle)]),
  );
}

export function importKey(format: string, data: unknown, given: unknown, extractable: boolean, usages: string[]): CryptoKey {
  const algorithm = normalized(given);
  const key = new CryptoKey(read(format, data, algorithm), algorithm, extractable, usages);
  if (format !== "jwk") return (format === "pkcs8") === (key.type === "private") ? key : invalid("key type");
  const { alg, use, ext, key_ops: allowed = usages } = data as JsonWebKey;
  if (alg && alg !== (jwkAlgorithm(key.algorithm) ?? alg)) invalid('JWK "alg"');
  if (use && use !== (ALGORITHMS[algorithm.name][1] === SIGNING ? "sig" : "enc")) invalid('JWK "use"');
  if ((extractable && ext === false) || !usages.every((usage) => allowed.includes(usage))) invalid('JWK "ext" or "key_ops"');
  return key;
}

export function exportKey(format: string, key: CryptoKey): ArrayBuffer | object {
  if (!key.extractable) throw new DOMException("key is not extractable", "InvalidAccessError");
  if (format !== "jwk" && (format === "pkcs8") !== (key.type === "private"))
    throw new DOMException(`Unable to export the key as ${format}`, "InvalidAccessError");
  if (format !== "jwk" && format !== "raw") return host.writeKey(handleOf(key), format).buffer;
  const [jwk, alg] = [KeyObject.from(key).export({ format: "jwk" }) as Jwk, jwkAlgorithm(key.algorithm)];
  if (format === "jwk") return { key_ops: [...key.usages], ext: true, ...jwk, ...(alg && { alg }) };
  return concat(jwk.x ? [jwk.y ? "\x04" : "", ...host.splitKey(handleOf(key))] : [secretOf(key)]).buffer;
}

export function generateKey(given: unknown, extractable: boolean, usages: string[]): object {
  const algorithm = normalized(given);
  const [kty] = ALGORITHMS[algorithm.name] ?? [];
  if (!kty || /^(PBKDF2|HKDF)$/.test(algorithm.name)) throw new DOMException("Unrecognized algorithm name", "NotSupportedError");
  if (kty === "oct" && (secretBits(algorithm) ?? 0) % 8) throw unsupported("a key length that is not a multiple of 8", "round it up");
  if (kty === "oct") return importKey("raw", secureBytes((secretBits(algorithm) ?? 0) / 8), algorithm, extractable, usages);
  if (kty === "RSA" && !/^0*10001$/.test(host.decode(view(algorithm.publicExponent), "hex")))
    throw unsupported("a public exponent other than 65537", "use 65537");
  preparation?.noteRandomness();
  const key = new KeyObject(host.generateKey(kty === "RSA" ? kty : (algorithm.namedCurve ?? algorithm.name), algorithm.modulusLength ?? 0));
  const half = (own: KeyObject): CryptoKey =>
    new CryptoKey(
      own,
      algorithm,
      extractable || own !== key,
      usages.filter((usage) => fits(own, usage)),
    );
  return { publicKey: half(createPublicKey(key)), privateKey: half(key) };
}
