// Hashes, ciphers and signatures. Node.js checks what Shoal has signed, and the other way round.
import crypto from "node:crypto";
import * as jose from "jose";
import { failure } from "./failure.ts";

const secret = Buffer.alloc(32, "key");
const hex = (bytes: ArrayBuffer): string => Buffer.from(bytes).toString("hex");

export const hashes = () => [
  ["md5", "sha1", "sha256", "sha512"].map((name) => [
    crypto.createHash(name).update("ä").digest("hex"),
    crypto.createHmac(name, "k").update("ä").digest("base64"),
  ]),
  crypto.pbkdf2Sync("password", "salt", 100_000, 40, "sha256").toString("hex"),
  crypto.scryptSync("password", "salt", 32).toString("hex"),
  hex(crypto.hkdfSync("sha256", secret, "salt", "info", 70)),
];

export const sha3 = async () => [
  ["sha3-224", "SHA3-256", "sha3-384", "sha3-512", "shake128", "shake256"].map((name) => crypto.createHash(name).update("ä").digest("hex")),
  [0, 5, 200].map((outputLength) => crypto.createHash("shake256", { outputLength }).update("ä").digest("hex")),
  crypto.createHash("shake128", { outputLength: 3 }).update("a").copy({ outputLength: 7 }).update("b").digest("hex"),
  await failure(() => crypto.createHash("sha3-256", { outputLength: 5 })),
];

export async function ciphers() {
  const results = Object.entries({ "aes-256-cbc": 16, "aes-256-ctr": 16, "aes-256-gcm": 12 }).map(([name, length]) => {
    const settings = [name, secret, Buffer.alloc(length, 7)] as const;
    const [cipher, decipher] = [crypto.createCipheriv(...settings), crypto.createDecipheriv(...settings)];
    const sealed = cipher.update("twenty characters ää", "utf8", "base64") + cipher.final("base64");
    const tag = length === 12 && (cipher as crypto.CipherGCM).getAuthTag();
    if (tag) (decipher as crypto.DecipherGCM).setAuthTag(tag);
    return [sealed, tag, decipher.update(sealed, "base64", "utf8") + decipher.final("utf8")];
  });
  return [
    results,
    await failure(() => crypto.createDecipheriv("aes-256-gcm", secret, Buffer.alloc(16)).setAuthTag(Buffer.alloc(16)).final()),
  ];
}

export async function subtle() {
  const base = await crypto.subtle.importKey("raw", secret, "PBKDF2", false, ["deriveKey"]);
  const key = await crypto.subtle.deriveKey(
    { name: "PBKDF2", hash: "SHA-512", salt: secret, iterations: 9 },
    base,
    { name: "AES-GCM", length: 128 },
    false,
    ["encrypt"],
  );
  const algorithm = { name: "AES-GCM", iv: new Uint8Array(12), additionalData: secret };
  const sealed = await crypto.subtle.encrypt(algorithm, key, secret);
  return [hex(sealed), await failure(() => crypto.subtle.decrypt(algorithm, key, sealed))];
}

export async function signatures() {
  const results = [];
  for (const alg of ["RS256", "PS384", "ES256", "ES384", "EdDSA"]) {
    const peer = await (await fetch(`${process.env.PEER}/signed/${alg}`)).json();
    const own = await new jose.SignJWT({ alg }).setProtectedHeader({ alg }).sign(await jose.importPKCS8(peer.pem, alg));
    const key = await jose.importJWK(peer.jwk, alg);
    const pem = crypto.createPublicKey(peer.pem).export({ type: "spki", format: "pem" });
    const verdict = await fetch(`${process.env.PEER}/verified?${new URLSearchParams({ own, pem: `${pem}` })}`);
    results.push(
      (await jose.jwtVerify(peer.token, key)).payload,
      await verdict.json(),
      await failure(() => jose.jwtVerify(own.replace(/\..*\./, ".e30."), key)),
    );
  }
  return results;
}

export async function encryptedTokens() {
  const { publicKey, privateKey } = await jose.generateKeyPair("ECDH-ES");
  const token = await new jose.EncryptJWT({ a: 1 }).setProtectedHeader({ alg: "ECDH-ES", enc: "A256CBC-HS512" }).encrypt(publicKey);
  return (await jose.jwtDecrypt(token, privateKey)).payload;
}

export function encodedSecrets() {
  const cipher = crypto.createCipheriv("aes-128-gcm", Buffer.alloc(16), Buffer.alloc(12));
  Reflect.apply(cipher.setAAD, cipher, ["abcd", { encoding: "hex" }]).final();
  return [cipher.getAuthTag(), crypto.createHmac("sha256", "abcd", { encoding: "hex" }).digest("hex")];
}

/** More than a sandbox could keep twice. */
export function streamedInput() {
  const piece = Buffer.alloc((1 << 16) + 1, "piece");
  const { publicKey, privateKey } = crypto.generateKeyPairSync("ec", { namedCurve: "P-256" });
  const cipher = crypto.createCipheriv("aes-256-gcm", secret, Buffer.alloc(12));
  const [signer, verifier] = [crypto.createSign("sha256"), crypto.createVerify("sha256")];
  for (let count = 0; count < 320; count++) for (const stream of [cipher, signer, verifier]) stream.update(piece);
  return [cipher.final(), cipher.getAuthTag(), verifier.verify(publicKey, signer.sign(privateKey))];
}

export async function cipherOptions() {
  const tags = [1, 12, 33].map((length) => {
    const cipher = crypto.createCipheriv("aes-256-gcm", secret, Buffer.alloc(length, 1), { authTagLength: 12 });
    cipher.setAAD(Buffer.alloc(7, 2)).setAAD(Buffer.alloc(length, 3));
    return [
      [0, 5, 11, 40].map((size) => cipher.update(Buffer.alloc(size), undefined, "base64url")),
      cipher.final("base64url"),
      cipher.getAuthTag(),
    ];
  });
  const block = crypto.createCipheriv("aes-256-ecb", secret, null);
  return [
    tags,
    Buffer.concat([block.update("seventeen letters"), block.final()]),
    await failure(() => Object(crypto.createCipheriv("aes-256-cbc", secret, Buffer.alloc(16))).setAAD(secret)),
    await failure(() => crypto.createHash("sha256", { outputLength: 16 })),
    await failure(() => crypto.createHash("sha256").update("abc", "hex")),
    await failure(() => crypto.pbkdf2("a", "b", 0, 8, "sha1", () => {})),
    await failure(() => crypto.getRandomValues(Object(new Float64Array(1)))),
  ];
}

export async function keyOptions() {
  const { publicKey, privateKey } = crypto.generateKeyPairSync("ec", { namedCurve: "P-384" });
  const x25519 = `-----BEGIN PUBLIC KEY-----\nMCowBQYDK2VuAyEA${"A".repeat(42)}k=\n-----END PUBLIC KEY-----`;
  return [
    crypto.verify("sha1", secret, publicKey, crypto.sign("sha1", secret, privateKey)),
    // Refusing to read it would make `jsonwebtoken` use the text as an HMAC secret.
    crypto.createPublicKey(x25519).asymmetricKeyType,
    await failure(() => crypto.sign("sha256", secret, Object({ key: privateKey, dsaEncoding: "raw" }))),
    await failure(() => privateKey.export({ type: "spki", format: "pem" })),
  ];
}
