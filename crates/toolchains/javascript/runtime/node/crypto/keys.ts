/** `KeyObject`, and the forms in which programs give keys. */

import { type Handle, host } from "../../core/host.ts";
import { preparation, secureBytes } from "../../core/preload.ts";
import { coded, isBinary, refuseOptions, unsupported } from "../../core/support.ts";
import { integer, invalidType, invalidValue, requireType } from "../arguments.ts";
import { asBuffer, toBytes } from "../buffer.ts";
import { childrenOf, fromPem, identifierOf, readElement, TAG, toPem } from "./der.ts";

export const MATERIAL = Symbol("material");

export const CURVES: Record<string, string> = { "P-256": "prime256v1", "P-384": "secp384r1" };
const MEMBERS: Record<string, string[]> = { RSA: ["n", "e", "d", "p", "q", "dp", "dq", "qi"], EC: ["x", "y", "d"], OKP: ["x", "d"] };
const PEM_PREFIXES: Record<string, string> = { pkcs1: "RSA ", sec1: "EC " };
const FORMS = { public: ["spki", "pkcs1"], private: ["pkcs8", "pkcs1", "sec1"] };
const RSA_BITS_MIN = 1024;
const KINDS = "use RSA, P-256, P-384 or Ed25519";

/** By object identifier, including those that the engine lacks. */
const KEY_TYPES: Record<string, string> = {
  "1.2.840.113549.1.1.1": "rsa",
  "1.2.840.113549.1.1.10": "rsa-pss",
  "1.2.840.113549.1.3.1": "dh",
  "1.2.840.10040.4.1": "dsa",
  "1.2.840.10045.2.1": "ec",
  "1.3.101.110": "x25519",
  "1.3.101.111": "x448",
  "1.3.101.112": "ed25519",
  "1.3.101.113": "ed448",
};
const NAMED_CURVES: Record<string, Curve> = {
  "1.2.840.10045.3.1.7": { name: "prime256v1", nistName: "P-256", bits: 256 },
  "1.3.132.0.10": { name: "secp256k1", bits: 256 },
  "1.3.132.0.34": { name: "secp384r1", nistName: "P-384", bits: 384 },
  "1.3.132.0.35": { name: "secp521r1", nistName: "P-521", bits: 521 },
};

export type Jwk = Record<string, string>;
type Encoding = { format?: string; type?: string };
type Curve = { name: string; nistName?: string; bits: number };
type Description = { type?: string; curve?: Curve };

/**
 * A valid key that the engine cannot use. It fails when it is used and not when it is read: `jsonwebtoken` takes whatever
 * `createPublicKey` refuses for an HMAC secret, and would accept tokens that were signed with the text of the public key.
 */
class ForeignKey {
  constructor(readonly description: Description) {}

  refuse(): never {
    throw unsupported(`a key of type ${this.description.curve?.name ?? this.description.type}`, KINDS);
  }
}

type Material = Uint8Array | Handle<"key"> | ForeignKey;

const familyOf = (kind: string): string => (kind === "RSA" ? kind : kind in CURVES ? "EC" : "OKP");

export class KeyObject {
  readonly type: "secret" | "public" | "private";
  declare readonly [MATERIAL]: Material;

  constructor(material: Material) {
    // Hidden from logs.
    Object.defineProperty(this, MATERIAL, { value: material });
    if (material instanceof Uint8Array) this.type = "secret";
    else this.type = material instanceof ForeignKey || !host.keyKind(material)[2] ? "public" : "private";
  }

  static from(key: { [MATERIAL]: Material }): KeyObject {
    if (!key?.[MATERIAL]) throw invalidType("key", "an instance of CryptoKey", key);
    return new KeyObject(key[MATERIAL]);
  }

  get symmetricKeySize(): number | undefined {
    return this.type === "secret" ? secretOf(this).length : undefined;
  }

  get asymmetricKeyType(): string | undefined {
    const material = this[MATERIAL];
    if (material instanceof Uint8Array) return undefined;
    return material instanceof ForeignKey
      ? material.description.type
      : { RSA: "rsa", EC: "ec", OKP: "ed25519" }[familyOf(host.keyKind(material)[0])];
  }

  get asymmetricKeyDetails(): { modulusLength?: number; publicExponent?: bigint; namedCurve?: string } | undefined {
    if (this.type === "secret") return undefined;
    const [kind, modulusLength] = host.keyKind(handleOf(this));
    if (kind !== "RSA") return kind in CURVES ? { namedCurve: CURVES[kind] } : {};
    const exponent = childrenOf(readElement(host.writeKey(handleOf(this), "pkcs1")))[this.type === "private" ? 2 : 1];
    return { modulusLength, publicExponent: BigInt(`0x${host.decode(exponent.content, "hex")}`) };
  }

  equals(other: KeyObject): boolean {
    if (!(other instanceof KeyObject)) throw invalidType("otherKeyObject", "an instance of KeyObject", other);
    if (this.type !== other.type) return false;
    const form = this.type === "secret" ? undefined : { format: "der", type: FORMS[this.type][0] };
    return areEqual(this.export(form) as Buffer, other.export(form) as Buffer);
  }

  export(encoding?: Encoding): Jwk | Buffer | string {
    if (encoding !== undefined || this.type !== "secret") requireType("options", encoding, "object");
    const { format, type = "" } = encoding ?? {};
    refuseOptions("a key", encoding, ["cipher", "passphrase"], "export it unencrypted, and keep it in a Secret");
    if (this.type === "secret") {
      if (format === "jwk") return { kty: "oct", k: host.decode(secretOf(this), "base64url") };
      if (format === undefined || format === "buffer") return Buffer.from(secretOf(this));
      throw invalidValue("options.format", format, "must be one of: undefined, 'buffer', 'jwk'");
    }
    if (format === "jwk") return toJwk(handleOf(this));
    if (format !== "pem" && format !== "der") throw invalidValue("options.format", format);
    if (!FORMS[this.type].includes(type)) throw invalidValue("options.type", encoding?.type);
    const der = host.writeKey(handleOf(this), type);
    return format === "der" ? asBuffer(der) : toPem(der, `${PEM_PREFIXES[type] ?? ""}${this.type.toUpperCase()} KEY`);
  }
}

/** In a time that depends only on the lengths. */
export function areEqual(left: Uint8Array, right: Uint8Array): boolean {
  return left.length === right.length && left.reduce((difference, byte, at) => difference | (byte ^ right[at]), 0) === 0;
}

function toJwk(key: Handle<"key">): Jwk {
  const [kind] = host.keyKind(key);
  const kty = familyOf(kind);
  return {
    kty,
    ...(kty !== "RSA" && { crv: kind }),
    ...Object.fromEntries(host.splitKey(key).map((part, at) => [MEMBERS[kty][at], host.decode(part, "base64url")])),
  };
}

export function fromJwk(jwk: Jwk): KeyObject {
  requireType("key.key", jwk, "object");
  if (jwk.kty === "oct") return createSecretKey(jwk.k, "base64url");
  const parts = (MEMBERS[jwk.kty] ?? []).filter((name) => jwk[name]).map((name) => host.encode(jwk[name], "base64"));
  return new KeyObject(host.joinKey(jwk.kty === "RSA" ? jwk.kty : `${jwk.crv}`, parts));
}

/** Of a key in SPKI or PKCS #8. */
export function describeKey(der: Uint8Array): Description | undefined {
  const algorithm = der[0] === TAG.sequence ? childrenOf(readElement(der)).find(({ tag }) => tag === TAG.sequence) : undefined;
  const [type, curve] = algorithm ? childrenOf(algorithm).map((part) => (part.tag === TAG.identifier ? identifierOf(part) : "")) : [];
  return type in KEY_TYPES ? { type: KEY_TYPES[type], curve: NAMED_CURVES[curve] } : undefined;
}

/** The SPKI: the fifth sequence of the signed part. */
export function keyOfCertificate(der: Uint8Array): Uint8Array {
  const key = childrenOf(childrenOf(readElement(der))[0]).filter(({ tag }) => tag === TAG.sequence)[4];
  return key?.whole ?? der;
}

function readKey(der: Uint8Array): Material {
  const description = describeKey(der);
  const { type = "rsa", curve } = description ?? {};
  // The engine would read a key for RSA-PSS, and sign with another padding.
  const isKnown = type === "ec" ? `${curve?.nistName}` in CURVES : type === "rsa" || type === "ed25519";
  return isKnown ? host.readKey(der) : new ForeignKey({ type, curve });
}

export function wrongType(found: string, wanted: string): Error {
  return coded("ERR_CRYPTO_INVALID_KEY_OBJECT_TYPE", `Invalid key object type ${found}, expected ${wanted}.`, TypeError);
}

export function secretOf(key: unknown, encoding?: string): Uint8Array {
  const material = Object(key)[MATERIAL] ?? toBytes(key, encoding);
  if (material instanceof Uint8Array) return material;
  throw wrongType(Object(key).type, "secret");
}

/** From a key object, from PEM, or from `{key, format}`. */
function materialOf(given: unknown): Material {
  const isBare = typeof given === "string" || isBinary(given) || MATERIAL in Object(given);
  const { key, format = "pem", encoding } = isBare ? Object({ key: given }) : Object(given);
  const material = Object(key)[MATERIAL] ?? (format === "jwk" ? fromJwk(key)[MATERIAL] : undefined);
  if (material instanceof Uint8Array) throw wrongType("secret", "private");
  if (material) return material;
  if (format === "der") return readKey(toBytes(key, encoding));
  if (format !== "pem") throw invalidValue("options.format", format);
  const text = host.decode(toBytes(key, encoding), "latin1");
  refuseEncrypted(text);
  const der = fromPem(text, "PRIVATE KEY")[0] ?? fromPem(text, "PUBLIC KEY")[0];
  return readKey(der ?? fromPem(text, "CERTIFICATE").map(keyOfCertificate)[0] ?? new Uint8Array());
}

export function refuseEncrypted(pem: string): void {
  if (/BEGIN ENCRYPTED|Proc-Type: 4,ENCRYPTED/.test(pem))
    throw unsupported("an encrypted key", "decrypt it with `openssl pkey`, and keep it in a Secret");
}

export function handleOf(given: unknown): Handle<"key"> {
  const material = materialOf(given);
  return material instanceof ForeignKey ? material.refuse() : (material as Handle<"key">);
}

export function createSecretKey(key: unknown, encoding?: string): KeyObject {
  return new KeyObject(new Uint8Array(toBytes(key, encoding)));
}

export function createPublicKey(given: unknown): KeyObject {
  const key = new KeyObject(materialOf(given));
  return key.type === "public" ? key : new KeyObject(host.readKey(host.writeKey(handleOf(key), "spki")));
}

export function createPrivateKey(given: unknown): KeyObject {
  const key = new KeyObject(handleOf(given));
  if (key.type !== "private") throw wrongType(key.type, "private");
  return key;
}

export function generateKeySync(type: string, options: { length: number }): KeyObject {
  requireType("type", type, "string");
  requireType("options", options, "object");
  const { length } = options;
  if (type !== "hmac" && type !== "aes") throw invalidValue("type", type, "must be a supported key type");
  if (type === "aes" && ![128, 192, 256].includes(length)) throw invalidValue("options.length", length, "must be one of: 128, 192, 256");
  return new KeyObject(secureBytes(integer("options.length", length, 8) >> 3));
}

type PairOptions = {
  modulusLength?: number;
  publicExponent?: number;
  namedCurve?: string;
  paramEncoding?: string;
  publicKeyEncoding?: Encoding;
  privateKeyEncoding?: Encoding;
};

function pairKind(type: string, { modulusLength, namedCurve, publicExponent, paramEncoding }: PairOptions): string {
  if (!Object.values(KEY_TYPES).includes(type)) throw invalidValue("type", type, "must be a supported key type");
  if (type === "rsa" && (publicExponent ?? 65537) !== 65537) throw unsupported("a public exponent other than 65537", "omit the option");
  if (type === "rsa" && integer("options.modulusLength", modulusLength) < RSA_BITS_MIN)
    throw unsupported(`an RSA key below ${RSA_BITS_MIN} bits`, "use 2048 bits");
  if (type === "ec") requireType("options.namedCurve", namedCurve, "string");
  if (type === "ec" && (paramEncoding ?? "named") !== "named") throw unsupported("`paramEncoding` other than `named`", "omit the option");
  const curve = Object.entries(CURVES).find((names) => names.includes(`${namedCurve}`))?.[0];
  const kind = { rsa: "RSA", ec: curve, ed25519: "Ed25519" }[type];
  if (!kind) throw unsupported(`a key of type ${type === "ec" ? namedCurve : type}`, KINDS);
  return kind;
}

export function generateKeyPairSync(type: string, options: PairOptions = {}): { publicKey: unknown; privateKey: unknown } {
  requireType("type", type, "string");
  requireType("options", options, "object");
  const kind = pairKind(type, options);
  preparation?.noteRandomness();
  const key = new KeyObject(host.generateKey(kind, kind === "RSA" ? Number(options.modulusLength) : 0));
  const shaped = (half: KeyObject, encoding?: Encoding): unknown => (encoding ? half.export(encoding) : half);
  return { publicKey: shaped(createPublicKey(key), options.publicKeyEncoding), privateKey: shaped(key, options.privateKeyEncoding) };
}
