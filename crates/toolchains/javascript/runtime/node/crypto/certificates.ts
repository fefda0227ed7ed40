/** `X509Certificate`, and the object that `getPeerCertificate` returns. The engine verifies the chains of TLS. */
import { host } from "../../core/host.ts";
import { coded, refusing, unsupported } from "../../core/support.ts";
import { invalidValue } from "../arguments.ts";
import { toBytes } from "../buffer.ts";
import { childrenOf, type Element, fromPem, identifierOf, readElement, TAG, toPem } from "./der.ts";
import { digest } from "./hashes.ts";
import { createPublicKey, describeKey, type KeyObject, keyOfCertificate } from "./keys.ts";
import { verify } from "./signatures.ts";

type Entries = [name: string, value: string][];

export interface PeerCertificate {
  subject?: Record<string, string | string[]>;
  subjectaltname?: string;
  issuerCertificate?: PeerCertificate;
  [field: string]: unknown;
}

/** The names that OpenSSL has for object identifiers. */
const NAMES: Record<string, string> = {
  "2.5.4.3": "CN",
  "2.5.4.4": "SN",
  "2.5.4.5": "serialNumber",
  "2.5.4.6": "C",
  "2.5.4.7": "L",
  "2.5.4.8": "ST",
  "2.5.4.9": "street",
  "2.5.4.10": "O",
  "2.5.4.11": "OU",
  "2.5.4.12": "title",
  "2.5.4.13": "description",
  "2.5.4.15": "businessCategory",
  "2.5.4.17": "postalCode",
  "2.5.4.42": "GN",
  "2.5.4.97": "organizationIdentifier",
  "0.9.2342.19200300.100.1.1": "UID",
  "0.9.2342.19200300.100.1.25": "DC",
  "1.2.840.113549.1.9.1": "emailAddress",
  "1.3.6.1.4.1.311.60.2.1.1": "jurisdictionL",
  "1.3.6.1.4.1.311.60.2.1.2": "jurisdictionST",
  "1.3.6.1.4.1.311.60.2.1.3": "jurisdictionC",
  "1.3.6.1.5.5.7.48.1": "OCSP",
  "1.3.6.1.5.5.7.48.2": "CA Issuers",
};

/** The hash of each signature algorithm. */
const HASHES: Record<string, string | null> = {
  "1.2.840.113549.1.1.5": "sha1",
  "1.2.840.113549.1.1.11": "sha256",
  "1.2.840.113549.1.1.12": "sha384",
  "1.2.840.113549.1.1.13": "sha512",
  "1.2.840.10045.4.3.2": "sha256",
  "1.2.840.10045.4.3.3": "sha384",
  "1.2.840.10045.4.3.4": "sha512",
  "1.3.101.112": null,
};

const EXTENSIONS = {
  keyIdentifier: "2.5.29.14",
  keyUsage: "2.5.29.15",
  altNames: "2.5.29.17",
  basicConstraints: "2.5.29.19",
  nameConstraints: "2.5.29.30",
  authorityKey: "2.5.29.35",
  extendedUsage: "2.5.29.37",
  infoAccess: "1.3.6.1.5.5.7.1.1",
};
const CONTEXT = { version: 0xa0, extensions: 0xa3, keyIdentifier: 0x80, directory: 0xa4, address: 0x87, registered: 0x88 };
const TEXT_NAMES: Record<number, string> = { 129: "email", 130: "DNS", 134: "URI" };
const SIGNS_CERTIFICATES = 4;

const hex = (bytes: Uint8Array): string => host.decode(bytes, "hex").toUpperCase();
const nameOf = (identifier: Element): string => NAMES[identifierOf(identifier)] ?? identifierOf(identifier);

function textOf({ tag, content }: Element): string {
  return tag === TAG.utf16 ? Buffer.from(content).swap16().toString("utf16le") : host.decode(content, tag === TAG.utf8 ? "utf8" : "latin1");
}

/** The components of a distinguished name, each with its attributes. */
function componentsOf(name: Element): Entries[] {
  return childrenOf(name).map((set) => childrenOf(set).map((pair) => [nameOf(childrenOf(pair)[0]), textOf(childrenOf(pair)[1])]));
}

/** Escaped as in RFC 2253. */
function linesOf(name: Element): string[] {
  const escaped = (value: string): string =>
    value.replace(/[,+"\\<>;]|^[ #]| $/g, "\\$&").replace(/[^ -~\x80-\uffff]/g, (control) => `\\${hex(host.encode(control, "latin1"))}`);
  return componentsOf(name).map((entries) => entries.map(([type, value]) => `${type}=${escaped(value)}`).join(" + "));
}

function grouped(entries: Entries): Record<string, string[]> {
  const groups = Object.create(null);
  for (const [name, value] of entries) groups[name] = [...(groups[name] ?? []), value];
  return groups;
}

function attributesOf(name: Element): Record<string, string | string[]> {
  const attributes: Record<string, string | string[]> = grouped(componentsOf(name).flat());
  for (const type in attributes) if (attributes[type].length === 1) attributes[type] = attributes[type][0];
  return attributes;
}

function generalName(name: Element): [kind: string, value: string] {
  const { tag, content } = name;
  if (tag in TEXT_NAMES) return [TEXT_NAMES[tag], host.decode(content, "latin1")];
  if (tag === CONTEXT.directory) return ["DirName", linesOf(childrenOf(name)[0]).reverse().join()];
  if (tag === CONTEXT.registered) return ["Registered ID", identifierOf(name)];
  if (tag !== CONTEXT.address) return ["othername", "<unsupported>"];
  if (content.length === 16)
    return [
      "IP Address",
      hex(content)
        .replace(/0{0,3}(.+?)(?=(.{4})*$)/g, ":$1")
        .slice(1),
    ];
  return ["IP Address", content.length === 4 ? content.join(".") : `<invalid length=${content.length}>`];
}

/** Quotes a value that could pass for several names in a list. */
function listed([kind, value]: [string, string]): string {
  if (!/[^ -~]|[",'\\]/.test(value)) return `${kind}:${value}`;
  const unit = (character: string): string => `\\u${character.charCodeAt(0).toString(16).padStart(4, "0")}`;
  return `${kind}:"${value.replace(/["\\]/g, "\\$&").replace(/[^ -~]|,/g, unit)}"`;
}

function timeOf({ tag, content }: Element): string {
  const text = host.decode(content, "latin1");
  const full = tag === TAG.utcTime ? (text < "50" ? "20" : "19") + text : text;
  const [, year, month, day, ...time] = /(\d{4})(\d\d)(\d\d)(\d\d)(\d\d)(\d\d)/.exec(full) ?? [];
  const monthName = "JanFebMarAprMayJunJulAugSepOctNovDec".slice(3 * Number(month) - 3, 3 * Number(month));
  return `${monthName} ${`${Number(day)}`.padStart(2)} ${time.join(":")} ${year} GMT`;
}

/** What only `node:tls` reads. */
export const CONSTRAINS_NAMES = Symbol("constrains names");
export const ISSUER_NAME = Symbol("issuer name");
export const IS_SELF_ISSUED = Symbol("is self-issued");

export class X509Certificate {
  readonly raw: Buffer;
  issuerCertificate: X509Certificate | undefined;
  #outer: Element[];
  #fields: Record<"serial" | "issuer" | "validity" | "subject", Element>;
  #extensions = new Map<string, Uint8Array>();

  constructor(given: unknown) {
    const bytes = toBytes(given);
    const der = fromPem(host.decode(bytes, "latin1"), "CERTIFICATE")[0] ?? bytes;
    const all = der[0] === TAG.sequence ? readElement(der) : undefined;
    this.#outer = all ? childrenOf(all) : [];
    const fields = this.#outer.length === 3 ? childrenOf(this.#outer[0]).filter(({ tag }) => tag !== CONTEXT.version) : [];
    if (!all || fields.length < 6) throw coded("ERR_OSSL_PEM_NO_START_LINE", "error:0480006C:PEM routines::no start line");
    this.raw = Buffer.from(all.whole);
    this.#fields = { serial: fields[0], issuer: fields[2], validity: fields[3], subject: fields[4] };
    const extensions = fields.find(({ tag }) => tag === CONTEXT.extensions);
    for (const parts of extensions ? childrenOf(childrenOf(extensions)[0]).map(childrenOf) : [])
      this.#extensions.set(identifierOf(parts[0]), parts[parts.length - 1].content);
  }

  get subject(): string | undefined {
    return linesOf(this.#fields.subject).join("\n") || undefined;
  }
  get issuer(): string | undefined {
    return linesOf(this.#fields.issuer).join("\n") || undefined;
  }
  get subjectAltName(): string | undefined {
    return this.#list("altNames")?.map(generalName).map(listed).join(", ");
  }
  get infoAccess(): string | undefined {
    return this.#access()?.map(listed).join("\n");
  }
  get validFrom(): string {
    return timeOf(childrenOf(this.#fields.validity)[0]);
  }
  get validTo(): string {
    return timeOf(childrenOf(this.#fields.validity)[1]);
  }
  get serialNumber(): string {
    return hex(this.#fields.serial.content).replace(/^00(?=.)|^0(?=0$)/, "");
  }
  get fingerprint(): string {
    return this.#fingerprint("sha1");
  }
  get fingerprint256(): string {
    return this.#fingerprint("sha256");
  }
  get fingerprint512(): string {
    return this.#fingerprint("sha512");
  }
  get keyUsage(): string[] | undefined {
    return this.#list("extendedUsage")?.map(identifierOf);
  }
  get publicKey(): KeyObject {
    return createPublicKey({ key: keyOfCertificate(this.raw), format: "der" });
  }
  get ca(): boolean {
    const flag = this.#list("basicConstraints")?.[0];
    return flag?.tag === TAG.boolean && flag.content[0] !== 0 && this.#signsCertificates;
  }
  get [CONSTRAINS_NAMES](): boolean {
    return this.#extensions.has(EXTENSIONS.nameConstraints);
  }
  get [ISSUER_NAME](): Uint8Array {
    return this.#fields.issuer.whole;
  }
  get [IS_SELF_ISSUED](): boolean {
    return host.compare(this.#fields.issuer.whole, this.#fields.subject.whole) === 0;
  }

  /** As in Node.js, it compares names and key identifiers. `verify` checks the signature. */
  checkIssued(other: X509Certificate): boolean {
    if (host.compare(this.#fields.issuer.whole, other.#fields.subject.whole) !== 0) return false;
    const wanted = this.#list("authorityKey")?.find(({ tag }) => tag === CONTEXT.keyIdentifier);
    const found = other.#extension("keyIdentifier");
    return other.#signsCertificates && (!wanted || !found || host.compare(wanted.content, found.content) === 0);
  }

  checkPrivateKey(key: KeyObject): boolean {
    if (key.type !== "private") throw invalidValue("pkey", key);
    return this.publicKey.equals(createPublicKey(key));
  }

  verify(key: KeyObject): boolean {
    if (key.type !== "public") throw invalidValue("pkey", key);
    const [signed, algorithm, signature] = this.#outer;
    const identifier = identifierOf(childrenOf(algorithm)[0]);
    if (!(identifier in HASHES)) throw unsupported(`the signature algorithm ${identifier} of a certificate`);
    const type = HASHES[identifier] === null ? "ed25519" : identifier.startsWith("1.2.840.10045.") ? "ec" : "rsa";
    return key.asymmetricKeyType === type && verify(HASHES[identifier], signed.whole, key, signature.content.subarray(1));
  }

  toLegacyObject(): PeerCertificate {
    const access = this.#access();
    const { asn1Curve, nistCurve, ...key } = keyFields(keyOfCertificate(this.raw));
    const fields = {
      subject: attributesOf(this.#fields.subject),
      issuer: attributesOf(this.#fields.issuer),
      subjectaltname: this.subjectAltName,
      infoAccess: access && grouped(access),
      ca: this.ca,
      ...key,
      valid_from: this.validFrom,
      valid_to: this.validTo,
      fingerprint: this.fingerprint,
      fingerprint256: this.fingerprint256,
      fingerprint512: this.fingerprint512,
      ext_key_usage: this.keyUsage,
      serialNumber: this.serialNumber,
      raw: this.raw,
      asn1Curve,
      nistCurve,
    };
    return Object.fromEntries(Object.entries(fields).filter(([, value]) => value !== undefined));
  }

  toString(): string {
    return toPem(this.raw, "CERTIFICATE");
  }
  toJSON(): string {
    return this.toString();
  }

  get #signsCertificates(): boolean {
    return ((this.#extension("keyUsage")?.content[1] ?? SIGNS_CERTIFICATES) & SIGNS_CERTIFICATES) !== 0;
  }

  #extension(name: keyof typeof EXTENSIONS): Element | undefined {
    const bytes = this.#extensions.get(EXTENSIONS[name]);
    return bytes && readElement(bytes);
  }

  #list(name: keyof typeof EXTENSIONS): Element[] | undefined {
    const sequence = this.#extension(name);
    return sequence && childrenOf(sequence);
  }

  #access(): Entries | undefined {
    return this.#list("infoAccess")?.map((description) => {
      const [method, location] = childrenOf(description);
      const [kind, value] = generalName(location);
      return [`${nameOf(method)} - ${kind}`, value];
    });
  }

  #fingerprint(hash: string): string {
    return hex(digest(hash, this.raw)).replace(/..(?!$)/g, "$&:");
  }
}

Object.assign(X509Certificate.prototype, refusing("X509Certificate", "checkEmail checkHost checkIP", "use `tls.checkServerIdentity`"));

function keyFields(spki: Uint8Array): Record<string, unknown> {
  const { type, curve } = describeKey(spki) ?? {};
  const key = childrenOf(readElement(spki))[1].content.subarray(1);
  if (type === "ec") return { pubkey: Buffer.from(key), bits: curve?.bits, asn1Curve: curve?.name, nistCurve: curve?.nistName };
  if (type !== "rsa") return {};
  const [modulus, exponent] = childrenOf(readElement(key)).map(({ content }) => hex(content).replace(/^0+/, ""));
  const bits = 4 * modulus.length + 28 - Math.clz32(Number.parseInt(modulus[0], 16));
  return { modulus, exponent: `0x${exponent}`, pubkey: Buffer.from(spki), bits };
}
