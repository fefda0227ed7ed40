/** The native parts of `bcrypt`, `bcryptjs`, `bcrypt-nodejs` and `@node-rs/bcrypt`. */
import { host } from "../../core/host.ts";
import { secureBytes } from "../../core/preload.ts";
import { type AnyFunction, concat } from "../../core/support.ts";
import { bytesOf, callingBack, invalid, isSame, type Password, promising, textOf, unpadded } from "./shared.ts";

type Setting = { version: string; cost: number; salt: Uint8Array };

const SALT_BYTES = 16;
const KEY_BYTES_MAX = 72;
const DEFAULT_COST = 12;

const LETTERS = "ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789";
const [STANDARD, ALPHABET] = [`${LETTERS}+/`, `./${LETTERS}`];
const encode = (bytes: Uint8Array): string => unpadded(bytes).replace(/./g, (letter) => ALPHABET[STANDARD.indexOf(letter)]);
const decode = (text: string): Uint8Array =>
  host.encode(
    text.replace(/./g, (letter) => STANDARD[ALPHABET.indexOf(letter)]),
    "base64",
  );

/** Reads a salt, or the start of a hash. */
function parse(text: string, versions: RegExp): Setting | undefined {
  const [, version, cost, salt] = /^\$(2[a-z]?)\$([\d+]\d)\$([./A-Za-z\d]{22})/.exec(text) ?? [];
  return salt && versions.test(version) && +cost >= 4 && +cost <= 31 ? { version, cost: +cost, salt: decode(salt) } : undefined;
}

const format = ({ version, cost, salt }: Setting): string => `$${version}$${`${cost}`.padStart(2, "0")}$${encode(salt)}`;
const digest = (key: Uint8Array, { salt, cost }: Setting): string => encode(host.bcrypt(key, salt, cost).subarray(0, 23));
const terminated = (password: Password): Uint8Array => concat([bytesOf(password), "\0"]);

/** As in OpenBSD, the length of a key wraps around at 256 bytes before version 2b. */
function openBsdHash(password: Password, setting: Setting): string {
  const key = terminated(password);
  const length = setting.version === "2b" ? key.length : (key.length - Number(setting.version === "2")) & 0xff;
  return format(setting) + digest(key.subarray(0, Math.max(length, 1)), setting);
}

const OPEN_BSD = {
  gen_salt: (minor: string, rounds: number, salt: Uint8Array) =>
    format({ version: `2${minor}`, cost: Math.min(Math.max(rounds & 0xff, 4), 31), salt }),
  encrypt(password: Password, salt: string): string {
    const setting = parse(salt, /^2[ab]?$/);
    if (!setting) throw new Error("Invalid salt. Salt must be in the form of: $Vers$log2(NumRounds)$saltvalue");
    return openBsdHash(password, setting);
  },
  compare(password: Password, hash: string): boolean {
    const setting = parse(hash, /^2[ab]?$/);
    return !!setting && isSame(openBsdHash(password, setting), hash);
  },
};

export const bcrypt: Record<string, unknown> = {
  get_rounds(hash: string): number {
    const rounds = Number(/^\$..?\$(\d+)/.exec(hash)?.[1]);
    if (!rounds) throw new Error("invalid hash provided");
    return rounds;
  },
};
for (const [name, work] of Object.entries(OPEN_BSD)) Object.assign(bcrypt, { [name]: callingBack(work), [`${name}_sync`]: work });

/** The inner function of `bcryptjs` and `bcrypt-nodejs`, which have checked the arguments. */
export function bcryptjs(key: number[], salt: number[], cost: number, done?: AnyFunction, progress?: AnyFunction): number[] | undefined {
  const work = (): number[] => {
    progress?.(0);
    // Version 2 of the format has no terminator, so its key can be empty.
    const hash = host.bcrypt(Uint8Array.from(key.length > 0 ? key : [0]), Uint8Array.from(salt), cost);
    progress?.(1);
    return [...hash];
  };
  if (!done) return work();
  callingBack(work)(done);
  return undefined;
}

function stored(hash: Password): Setting | undefined {
  const text = textOf(hash);
  const setting = text.length === 60 ? parse(text, /^2[abxy]$/) : undefined;
  return setting && encode(setting.salt) === text.slice(7, 29) ? setting : undefined;
}

function rustHash(password: Password, setting: Setting): string {
  if (!(setting.cost >= 4 && setting.cost <= 31)) throw invalid(`Cost needs to be between 4 and 31, got ${setting.cost}`);
  return format(setting) + digest(terminated(password), setting);
}

function verifySync(password: Password, hash: Password): boolean {
  const setting = stored(hash);
  return !!setting && isSame(digest(terminated(password), setting), textOf(hash).slice(29));
}

const randomSalt = (cost: number, version?: string): string => format({ version: version ?? "2b", cost, salt: secureBytes(SALT_BYTES) });

function nodeRs(genSaltSync: (...values: never[]) => string, hashSync: (...values: never[]) => string): object {
  const [genSalt, hash, verify] = [promising(genSaltSync), promising(hashSync), promising(verifySync)];
  return { DEFAULT_COST, genSaltSync, genSalt, hashSync, hash, verifySync, verify };
}

/** Version 1 takes the first bytes of any salt, even of an encoded salt. */
export const nodeRsBcrypt1 = nodeRs(
  (cost: number, version?: string) => `${randomSalt(cost, version)}==`,
  (password: Password, cost?: number, given?: Password) => {
    const salt = concat([given == null ? secureBytes(SALT_BYTES) : bytesOf(given), new Uint8Array(SALT_BYTES)]).subarray(0, SALT_BYTES);
    return rustHash(password, { version: "2b", cost: cost ?? DEFAULT_COST, salt });
  },
);

export const nodeRsBcrypt2 = {
  ...nodeRs(randomSalt, (password: Password, cost?: number, salt?: Password, version?: string, rejectsLong?: boolean) => {
    if (rejectsLong && bytesOf(password).length > KEY_BYTES_MAX) throw invalid("password must not exceed 72 bytes");
    if (typeof salt !== "string")
      return rustHash(password, { version: version ?? "2b", cost: cost ?? DEFAULT_COST, salt: salt ?? secureBytes(SALT_BYTES) });
    const setting = parse(salt, /^2[aby]$/);
    if (!setting || format(setting) !== salt) throw invalid("salt must be a canonical 29-character bcrypt salt");
    return rustHash(password, setting);
  }),
  BCRYPT_API_VERSION: 2,
  parseOptions(hash: Password): object {
    const setting = stored(hash);
    if (!setting) throw invalid("hash must be a bcrypt hash accepted by verify");
    return { version: setting.version, cost: setting.cost };
  },
};
