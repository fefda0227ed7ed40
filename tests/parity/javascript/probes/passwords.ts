// Equal hashes for equal salts show that each side verifies the hashes of the other.
import * as rustArgon2 from "@node-rs/argon2";
import * as rustBcrypt from "@node-rs/bcrypt";
import * as argon2 from "argon2";
import bcrypt from "bcrypt";
// @ts-expect-error It has no types.
import bcryptNodejs from "bcrypt-nodejs";
import bcryptjs from "bcryptjs";
import { failure } from "./failure.ts";

const PASSWORDS = ["", "Grüße 😀", "a\0b", "x".repeat(71), "x".repeat(73), "0123456789".repeat(26)];
const SALT = "$04$abcdefghijklmnopqrstuu";

export async function bcryptHashes() {
  const fresh = [await bcrypt.hash("right", 4), await bcryptjs.hash("right", 4), await rustBcrypt.hash("right", { cost: 4 })];
  const checks = fresh.flatMap((hash) =>
    ["right", "wrong"].flatMap((password) => [bcrypt, bcryptjs, rustBcrypt].map(({ compare }) => compare(password, hash))),
  );
  const salted = (salt: string) =>
    PASSWORDS.map((password) => [
      bcrypt.hashSync(password, salt),
      bcryptjs.hashSync(password, salt),
      rustBcrypt.hashSync(password, { salt }),
    ]);
  return [
    [salted(`$2a${SALT}`), salted(`$2b${SALT}`), await Promise.all(checks)],
    [bcrypt.getRounds(fresh[0]), bcrypt.genSaltSync(2).slice(0, 7), rustBcrypt.parseOptions(fresh[2]), rustBcrypt.genSaltSync().length],
    ["", "$2b$04$", fresh[0].slice(0, 29), `${fresh[0]}x`].map((hash) => [
      bcrypt.compareSync("right", hash),
      rustBcrypt.verifySync("right", hash),
    ]),
    [await failure(() => bcrypt.hash("a", "no salt")), await failure(() => rustBcrypt.hash("a", { salt: "no salt" }))],
  ];
}

export function bcryptNodejsHashes() {
  return PASSWORDS.map((password) => bcryptNodejs.hashSync(password, `$2a${SALT}`));
}

export async function argon2Hashes() {
  const [salt, secret, costs] = [Buffer.from("sixteen bytes..."), Buffer.from("pepper"), { memoryCost: 64, timeCost: 2, parallelism: 2 }];
  const variants = ([0, 1, 2] as const).flatMap((type) => [
    argon2.hash(PASSWORDS[1], { ...costs, salt, type, version: 0x10, secret, associatedData: secret, hashLength: 20 }),
    rustArgon2.hash(PASSWORDS[2], { ...costs, salt, algorithm: type, secret }),
  ]);
  const fresh = [await argon2.hash("right", costs), await rustArgon2.hash("right", costs)];
  const checks = fresh.flatMap((hash) => ["right", "wrong"].flatMap((word) => [argon2.verify(hash, word), rustArgon2.verify(hash, word)]));
  return [
    [await Promise.all(variants), await Promise.all(checks), rustArgon2.parseOptions(fresh[1])],
    [await failure(() => rustArgon2.verify("no hash", "a")), await failure(() => rustArgon2.hash("a", { memoryCost: 1 }))],
  ];
}
