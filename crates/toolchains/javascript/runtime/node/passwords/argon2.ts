/** The native parts of `argon2` and `@node-rs/argon2`. */
import { host } from "../../core/host.ts";
import { secureBytes } from "../../core/preload.ts";
import { coded, define, type Failure, unsupported } from "../../core/support.ts";
import { asBuffer } from "../buffer.ts";
import { bytesOf, callingBack, invalid, isSame, type Password, promising, textOf, unpadded } from "./shared.ts";

type Inputs = { password: Password; salt: Uint8Array; secret?: Uint8Array; data?: Uint8Array };
/** With the names that `argon2` uses. */
type Costs = { type: number; version: number; m: number; t: number; p: number; hashLength: number };

const VARIANTS = ["argon2d", "argon2i", "argon2id"];
const VERSIONS = [0x10, 0x13];
const SALT_BYTES = 16;
/** The limit of the engine's library, and of the format of hashes. */
const DATA_BYTES_MAX = 32;

function derive({ password, salt, secret, data }: Inputs, { type, version, m, t, p, hashLength }: Costs): Buffer {
  if (data && data.length > DATA_BYTES_MAX) throw unsupported("Argon2 with more than 32 bytes of associated data", "pass their SHA-256");
  try {
    return asBuffer(
      host.argon2(bytesOf(password), salt, secret ?? "", data ?? "", [`${VARIANTS[type]}`, +version, +m, +t, +p], +hashLength),
    );
  } catch (error) {
    const { code, message } = error as Failure;
    throw code ? coded(code, message) : invalid(message[0].toUpperCase() + message.slice(1));
  }
}

type OldOptions = Costs & { memoryCost: number; timeCost: number; parallelism: number; secret?: Uint8Array; associatedData?: Uint8Array };

/** Before version 0.40. */
const oldHash = callingBack((password: Uint8Array, salt: Uint8Array, options: OldOptions) =>
  derive(
    { password, salt, secret: options.secret, data: options.associatedData },
    { ...options, m: options.memoryCost, t: options.timeCost, p: options.parallelism },
  ),
);

export const argon2 = {
  hash: (...values: unknown[]) =>
    values.length > 1 ? oldHash(...values) : promising((all: Inputs & Costs) => derive(all, all))(Object(values[0])),
};

type Options = {
  algorithm?: number;
  version?: number;
  memoryCost?: number;
  timeCost?: number;
  parallelism?: number;
  outputLen?: number;
  secret?: Uint8Array;
  salt?: Uint8Array;
};

const costsOf = (options?: Options | null): Costs => ({
  type: options?.algorithm ?? 2,
  version: VERSIONS[options?.version ?? 1] ?? 0,
  m: options?.memoryCost ?? 19_456,
  t: options?.timeCost ?? 2,
  p: options?.parallelism ?? 1,
  hashLength: options?.outputLen ?? 32,
});

/** Reads the PHC string format. */
function parse(encoded: Password): Costs & { salt: Uint8Array; hash: Uint8Array; data: Uint8Array } {
  const fields = /^\$(argon2(?:id|i|d))(?:\$v=(\d+))?\$([^$]+)\$([A-Za-z\d+/]+)\$([A-Za-z\d+/]+)$/.exec(textOf(encoded));
  const { m, t, p, data = "" } = Object.fromEntries(fields?.[3].split(",").map((pair) => pair.split("=")) ?? []);
  if (!fields || ![m, t, p].every((number) => /^\d+$/.test(number))) throw invalid("Decoding failed");
  const [salt, hash, associated] = [fields[4], fields[5], data].map((text) => host.encode(text, "base64"));
  const [type, version] = [VARIANTS.indexOf(fields[1]), Number(fields[2] ?? VERSIONS[0])];
  return { type, version, m: +m, t: +t, p: +p, hashLength: hash.length, salt, hash, data: associated };
}

function hashRawSync(password: Password, options?: Options | null): Buffer {
  return derive({ password, salt: options?.salt ?? secureBytes(SALT_BYTES), secret: options?.secret }, costsOf(options));
}

function hashSync(password: Password, options?: Options | null): string {
  const [salt, { type, version, m, t, p }] = [options?.salt ?? secureBytes(SALT_BYTES), costsOf(options)];
  return `$${VARIANTS[type]}$v=${version}$m=${m},t=${t},p=${p}$${unpadded(salt)}$${unpadded(hashRawSync(password, { ...options, salt }))}`;
}

function verifySync(encoded: Password, password: Password, options?: Options | null): boolean {
  const stored = parse(encoded);
  return isSame(derive({ ...stored, password, secret: options?.secret }, stored), stored.hash);
}

export const nodeRsArgon2 = {
  Algorithm: define({}, { Argon2d: 0, Argon2i: 1, Argon2id: 2 }),
  Version: define({}, { V0x10: 0, V0x13: 1 }),
  hashSync,
  hashRawSync,
  verifySync,
  hash: promising(hashSync),
  hashRaw: promising(hashRawSync),
  verify: promising(verifySync),
  parseOptions(encoded: Password): object {
    const { type, version, m, t, p, hashLength, salt } = parse(encoded);
    const costs = { memoryCost: m, timeCost: t, parallelism: p };
    return { algorithm: type, version: VERSIONS.indexOf(version), ...costs, outputLen: hashLength, saltLen: salt.length };
  },
};
