/** `tls.createSecureContext`: what a client offers, whom it trusts, and how it identifies itself. */
import { host } from "../../core/host.ts";
import { coded, isBinary, refuseOptions, unsupported, view } from "../../core/support.ts";
import { invalidType, requireType } from "../arguments.ts";
import { refuseEncrypted } from "../crypto/keys.ts";
import { constants } from "../crypto/signatures.ts";

export interface ContextOptions {
  ca?: unknown;
  cert?: unknown;
  key?: unknown;
  ciphers?: string;
  ecdhCurve?: string;
  minVersion?: string;
  maxVersion?: string;
  secureProtocol?: string;
  secureOptions?: number;
}

export interface Suite {
  /** Its number at IANA. */
  id: number;
  name: string;
  standardName: string;
  version: string;
  /** The words of OpenSSL's cipher lists that select it. */
  words: string[];
}

export interface Group {
  id: number;
  names: string[];
  bits: number;
}

const VERSIONS = ["TLSv1", "TLSv1.1", "TLSv1.2", "TLSv1.3"];
const MODERN = "the server must support TLS 1.2 or 1.3 with ECDHE, and AES-GCM or ChaCha20";
const COMMON_WORDS = "ALL DEFAULT HIGH TLSv1.2 ECDHE EECDH kECDHE kEECDH ECDH".split(" ");

function suite(id: number, name: string): Suite {
  if (name.startsWith("TLS_")) return { id, name, standardName: name, version: "TLSv1.3", words: [] };
  const [, signer, cipher, , hash = "SHA256"] = name.split("-");
  const isAes = cipher.startsWith("AES");
  const standardName = `TLS_ECDHE_${signer}_WITH_${isAes ? `AES_${cipher.slice(3)}_GCM` : "CHACHA20_POLY1305"}_${hash}`;
  const words = [...COMMON_WORDS, name, cipher, `a${signer}`, ...(isAes ? ["AES", "AESGCM"] : []), ...(signer === "ECDSA" ? [signer] : [])];
  return { id, name, standardName, version: "TLSv1.2", words };
}

/** Those of the engine, in the order of Node.js. */
export const SUITES = [
  suite(0x1302, "TLS_AES_256_GCM_SHA384"),
  suite(0x1303, "TLS_CHACHA20_POLY1305_SHA256"),
  suite(0x1301, "TLS_AES_128_GCM_SHA256"),
  suite(0xc02f, "ECDHE-RSA-AES128-GCM-SHA256"),
  suite(0xc02b, "ECDHE-ECDSA-AES128-GCM-SHA256"),
  suite(0xc030, "ECDHE-RSA-AES256-GCM-SHA384"),
  suite(0xc02c, "ECDHE-ECDSA-AES256-GCM-SHA384"),
  suite(0xcca9, "ECDHE-ECDSA-CHACHA20-POLY1305"),
  suite(0xcca8, "ECDHE-RSA-CHACHA20-POLY1305"),
];

export const GROUPS: Group[] = [
  { id: 29, names: ["X25519", "x25519"], bits: 253 },
  { id: 23, names: ["prime256v1", "P-256", "secp256r1"], bits: 256 },
  { id: 24, names: ["secp384r1", "P-384"], bits: 384 },
];

const DEFAULT_LIST = SUITES.map(({ name }) => name).join(":");

/** A program can change them through the module. */
export const defaults = {
  DEFAULT_CIPHERS: DEFAULT_LIST,
  DEFAULT_ECDH_CURVE: "auto",
  DEFAULT_MIN_VERSION: "TLSv1.2",
  DEFAULT_MAX_VERSION: "TLSv1.3",
};

/** Evaluates a cipher list of OpenSSL. As in Node.js, a list without a suite of TLS 1.3 keeps them all. */
function suitesOf(list: string): Suite[] {
  const rules = list.split(/[:, ]+/);
  const newer = rules.flatMap((rule) => SUITES.filter(({ name, version }) => name === rule && version === "TLSv1.3"));
  const [chosen, banned] = [new Set<Suite>(), new Set<Suite>()];
  for (const rule of rules) {
    const words = rule.replace(/^[!+-]|@.*/g, "").split("+");
    for (const one of SUITES.filter((candidate) => words.every((word) => candidate.words.includes(word)))) {
      if (rule[0] === "!") banned.add(one);
      if (rule[0] === "!" || rule[0] === "-") chosen.delete(one);
      else if (rule[0] !== "+" && !banned.has(one)) chosen.add(one);
    }
  }
  return [...(rules.some((rule) => rule.startsWith("TLS_")) ? newer : SUITES.filter(({ version }) => version === "TLSv1.3")), ...chosen];
}

function versionsOf({ minVersion, maxVersion, secureProtocol, secureOptions = 0 }: ContextOptions): string[] {
  if (secureProtocol && (minVersion ?? maxVersion)) {
    const message = `TLS protocol version "${minVersion ?? maxVersion}" conflicts with secureProtocol "${secureProtocol}"`;
    throw coded("ERR_TLS_PROTOCOL_VERSION_CONFLICT", message, TypeError);
  }
  const method = /^(TLS|SSLv23|TLSv1(?:_[12])?)(?:_client|_server)?_method$/.exec(secureProtocol || "TLS_method")?.[1];
  if (!method) throw coded("ERR_TLS_INVALID_PROTOCOL_METHOD", `Unknown method: ${secureProtocol}`, TypeError);
  const only = method.startsWith("TLSv") ? method.replace("_", ".") : undefined;
  const range = [only ?? minVersion ?? defaults.DEFAULT_MIN_VERSION, only ?? maxVersion ?? defaults.DEFAULT_MAX_VERSION];
  if (method === "SSLv23") range[1] = "TLSv1.2";
  const [least, most] = range.map((version, at) => {
    if (VERSIONS.includes(version)) return VERSIONS.indexOf(version);
    throw coded(
      "ERR_TLS_INVALID_PROTOCOL_VERSION",
      `"${version}" is not a valid ${at ? "maximum" : "minimum"} TLS protocol version`,
      TypeError,
    );
  });
  return VERSIONS.slice(least, most + 1).filter((version) => !(secureOptions & constants[`SSL_OP_NO_${version.replace(".", "_")}`]));
}

/** What `options` allow of that which the engine has. */
export function offerOf(options: ContextOptions): { suites: Suite[]; groups: Group[] } {
  const [ciphers, curves] = [options.ciphers || defaults.DEFAULT_CIPHERS, options.ecdhCurve ?? defaults.DEFAULT_ECDH_CURVE];
  requireType("options.ciphers", ciphers, "string");
  requireType("options.ecdhCurve", curves, "string");
  const versions = versionsOf(options);
  const all = ciphers === DEFAULT_LIST ? SUITES : suitesOf(ciphers);
  const groups = curves === "auto" ? GROUPS : curves.split(":").flatMap((name) => GROUPS.filter(({ names }) => names.includes(name)));
  return { suites: all.filter(({ version }) => versions.includes(version)), groups };
}

/** From a text, bytes, `{pem}`, or a list of these. */
function pemOf(name: string, given: unknown): string {
  const texts = [given].flat().map((one) => {
    const value = (name === "key" && Object(one).pem) || one;
    if (typeof value === "string") return value;
    if (isBinary(value)) return host.decode(view(value), "latin1");
    throw invalidType(`options.${name}`, "of type string or an instance of Buffer, TypedArray, or DataView", value);
  });
  return texts.join("\n");
}

export class SecureContext {
  readonly suites: Suite[];
  readonly groups: Group[];
  readonly trustsPublic: boolean;
  authorities: string;
  #identity: string | undefined;

  constructor(options: ContextOptions = {}) {
    refuseOptions("TLS", options, ["pfx"], "convert it with `openssl pkcs12`, and give `cert` and `key`");
    refuseOptions("TLS", options, ["crl", "sigalgs", "clientCertEngine", "privateKeyEngine", "privateKeyIdentifier"], "omit the option");
    ({ suites: this.suites, groups: this.groups } = offerOf(options));
    if (this.suites.length === 0) throw unsupported("TLS with only the given versions and ciphers", MODERN);
    if (this.groups.length === 0) throw unsupported(`TLS with the curve ${options.ecdhCurve}`, "use X25519, P-256 or P-384");
    const [ca, cert, key] = (["ca", "cert", "key"] as const).map((name) => pemOf(name, options[name] || []));
    if (Array.isArray(options.key) && options.key.length > 1) throw unsupported("a list of TLS keys", "give one `key` and its `cert`");
    refuseEncrypted(key);
    this.trustsPublic = !options.ca;
    this.authorities = ca;
    this.#identity = cert && key ? `${cert}\n${key}` : undefined;
  }

  /** The certificate chain and its key. */
  get identity(): string | undefined {
    return this.#identity;
  }

  /** Programs call `context.addCACert` to trust a CA in addition to the public ones. */
  get context(): this {
    return this;
  }

  addCACert(ca: unknown): void {
    this.authorities += `\n${pemOf("ca", ca)}`;
  }
}
