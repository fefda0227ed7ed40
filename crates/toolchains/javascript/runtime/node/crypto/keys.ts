/** `KeyObject`, and the forms in which programs give keys. */

import { type Handle, host } from "../../core/host.ts";
import { preparation } from "../../core/preload.ts";
import { coded, isBinary, refuseOptions, unsupported } from "../../core/support.ts";
import { asBuffer, toBytes } from "../buffer.ts";

export const MATERIAL = Symbol("material");

const CURVES: Record<string, string> = { "P-256": "prime256v1", "P-384": "secp384r1" };
const MEMBERS: Record<string, string[]> = { RSA: ["n", "e", "d", "p", "q", "dp", "dq", "qi"], EC: ["x", "y", "d"], OKP: ["x", "d"] };
const PEM_PREFIXES: Record<string, string> = { pkcs1: "RSA ", sec1: "EC " };

export type Jwk = Record<string, string>;
type Encoding = { format?: string; type?: string };

const familyOf = (kind: string): string => (kind === "RSA" ? kind : kind in CURVES ? "EC" : "OKP");

export class KeyObject {
  readonly type: "secret" | "public" | "private";
  declare readonly [MATERIAL]: Uint8Array | Handle<"key">;
  #jwk: Jwk;

  constructor(material: Uint8Array | Handle<"key">) {
    // Hidden from logs.
    Object.defineProperty(this, MATERIAL, { value: material });
    this.#jwk = material instanceof Uint8Array ? { kty: "oct", k: host.decode(material, "base64url") } : toJwk(material);
    this.type = material instanceof Uint8Array ? "secret" : this.#jwk.d ? "private" : "public";
  }

  static from(key: { [MATERIAL]: KeyObject[typeof MATERIAL] }): KeyObject {
    return new KeyObject(key[MATERIAL]);
  }

  get symmetricKeySize(): number | undefined {
    return this.type === "secret" ? secretOf(this).length : undefined;
  }
  get asymmetricKeyType(): string | undefined {
    return { RSA: "rsa", EC: "ec", OKP: "ed25519" }[this.#jwk.kty];
  }

  get asymmetricKeyDetails(): { modulusLength?: number; publicExponent?: bigint; namedCurve?: string } {
    const { n, e, crv } = this.#jwk;
    if (!n) return crv in CURVES ? { namedCurve: CURVES[crv] } : {};
    const modulus = host.encode(n, "base64");
    return {
      modulusLength: modulus.length * 8 + 24 - Math.clz32(modulus[0]),
      publicExponent: BigInt(`0x${Buffer.from(e, "base64").toString("hex")}`),
    };
  }

  equals(other: KeyObject): boolean {
    return JSON.stringify(this.#jwk) === JSON.stringify(other.#jwk);
  }

  export(encoding: Encoding = {}): Jwk | Buffer | string {
    const { format, type = "" } = encoding;
    refuseOptions("a key", encoding, ["cipher", "passphrase"]);
    if (format === "jwk") return { ...this.#jwk };
    if (this.type === "secret") return Buffer.from(secretOf(this));
    const der = asBuffer(host.writeKey(handleOf(this), type));
    const label = `${PEM_PREFIXES[type] ?? ""}${type === "spki" ? "PUBLIC" : this.type.toUpperCase()} KEY`;
    return format === "der"
      ? der
      : `-----BEGIN ${label}-----\n${der.toString("base64").replace(/.{1,64}/g, "$&\n")}-----END ${label}-----\n`;
  }
}

function toJwk(key: Handle<"key">): Jwk {
  const [kind, parts] = host.splitKey(key);
  const kty = familyOf(kind);
  return {
    kty,
    ...(kty !== "RSA" && { crv: kind }),
    ...Object.fromEntries(parts.map((part, at) => [MEMBERS[kty][at], host.decode(part, "base64url")])),
  };
}

export function fromJwk(jwk: Jwk): KeyObject {
  if (jwk.kty === "oct") return createSecretKey(jwk.k, "base64url");
  const parts = (MEMBERS[jwk.kty] ?? []).filter((name) => jwk[name]).map((name) => host.encode(jwk[name], "base64"));
  return new KeyObject(host.joinKey(jwk.kty === "RSA" ? jwk.kty : `${jwk.crv}`, parts));
}

const wrongType = (wanted: string): Error =>
  coded("ERR_CRYPTO_INVALID_KEY_OBJECT_TYPE", `Invalid key object type, expected ${wanted}.`, TypeError);

export function secretOf(key: unknown, encoding?: string): Uint8Array {
  const material = Object(key)[MATERIAL] ?? toBytes(key, encoding);
  if (material instanceof Uint8Array) return material;
  throw wrongType("secret");
}

/** From a key object, from PEM, or from `{key, format}`. */
export function handleOf(given: unknown): Handle<"key"> {
  const { key, format, encoding } =
    typeof given === "string" || isBinary(given) || MATERIAL in Object(given) ? Object({ key: given }) : Object(given);
  const material = Object(format === "jwk" ? fromJwk(key) : key)[MATERIAL];
  if (material instanceof Uint8Array) throw wrongType("public or private");
  if (material || format === "der") return material ?? host.readKey(toBytes(key, encoding));
  const text = host.decode(toBytes(key, encoding), "latin1");
  const block = /PRIVATE KEY-----([^-]+)-----END/.exec(text) ?? /(?:PUBLIC KEY|CERTIFICATE)-----([^-]+)-----END/.exec(text);
  return host.readKey(host.encode(block?.[1] ?? "", "base64"));
}

export function createSecretKey(key: unknown, encoding?: string): KeyObject {
  return new KeyObject(new Uint8Array(toBytes(key, encoding)));
}

export function createPublicKey(key: unknown): KeyObject {
  return new KeyObject(host.readKey(host.writeKey(handleOf(key), "spki")));
}

export function createPrivateKey(given: unknown): KeyObject {
  const key = new KeyObject(handleOf(given));
  if (key.type !== "private") throw wrongType("private");
  return key;
}

type PairOptions = {
  modulusLength?: number;
  publicExponent?: number;
  namedCurve?: string;
  publicKeyEncoding?: Encoding;
  privateKeyEncoding?: Encoding;
};

export function generateKeyPairSync(type: string, options: PairOptions = {}): { publicKey: unknown; privateKey: unknown } {
  const curve = Object.entries(CURVES).find((names) => names.includes(`${options.namedCurve}`))?.[0];
  if ((options.publicExponent ?? 65537) !== 65537) throw unsupported("a public exponent other than 65537");
  preparation?.noteRandomness();
  const key = new KeyObject(host.generateKey({ rsa: "RSA", ec: curve, ed25519: "Ed25519" }[type] ?? type, options.modulusLength ?? 0));
  const shaped = (half: KeyObject, encoding?: Encoding): unknown => (encoding ? half.export(encoding) : half);
  return { publicKey: shaped(createPublicKey(key), options.publicKeyEncoding), privateKey: shaped(key, options.privateKeyEncoding) };
}
