/** Packages that hash passwords keep their JavaScript, and get the engine's bcrypt and Argon2 in place of their addon or inner loop. */
import { manifestOf, packageOf } from "./paths.ts";

type Substitution = {
  /** The files to change, below the directory of the package. */
  files: RegExp;
  /** Returns the source unchanged if it is of an unknown version. */
  change(source: string, major: number): string;
  note?: string;
};

const withAddon = (addon: string) => (source: string) =>
  source
    .replace(/require\(["']node-gyp-build["']\)/, `(() => __host.addons.${addon})`)
    .replace(/require\(["']@mapbox\/node-pre-gyp["']\)/, "({ find() {} })")
    .replace(/require\(binding_?[pP]ath\)/, `__host.addons.${addon}`);

const SUBSTITUTIONS: Record<string, Substitution> = {
  bcrypt: { files: /^bcrypt\.js$/, change: withAddon("bcrypt") },
  bcryptjs: {
    files: /^(dist\/bcrypt|umd\/index|index)\.js$/,
    change: (source) =>
      source.replace("rounds = (1 << rounds) >>> 0;", "return __host.addons.bcryptjs(b, salt, rounds, callback, progressCallback);"),
  },
  "bcrypt-nodejs": {
    files: /^bCrypt\.js$/,
    change: (source) =>
      source.replace("rounds = 1 << log_rounds;", "return __host.addons.bcryptjs(password, salt, log_rounds, undefined, progress);"),
  },
  argon2: {
    files: /^argon2\.c?js$/,
    change: withAddon("argon2"),
    note: "; its default cost takes 64 MiB, so set `resources.memory` to 128Mi or more",
  },
  "@node-rs/bcrypt": {
    files: /^binding\.js$/,
    change: (source, major) => (major > 2 ? source : `module.exports = __host.addons.nodeRsBcrypt${major};`),
  },
  "@node-rs/argon2": {
    files: /^index\.js$/,
    change: (source, major) => (major > 2 ? source : "module.exports = __host.addons.nodeRsArgon2;"),
  },
};

/** By the directory of the package: whether one of its files has been changed. */
const changed = new Map<string, boolean>();

const nameOf = (root: string): string => root.replace(/.*node_modules\//, "");

export const hashesPasswords = (root: string): boolean => Object.hasOwn(SUBSTITUTIONS, nameOf(root));

export function withCompiledHashing(path: string, source: string): string {
  const root = packageOf(path);
  if (!root || !hashesPasswords(root)) return source;
  const { files, change } = SUBSTITUTIONS[nameOf(root)];
  const result = files.test(path.slice(root.length + 1)) ? change(source, Number.parseInt(`${manifestOf(root).version}`, 10)) : source;
  changed.set(root, changed.get(root) || result !== source);
  return result;
}

export function reportSubstitutions(): void {
  for (const [root, isChanged] of [...changed].sort()) {
    const [name, { version }] = [nameOf(root), manifestOf(root)];
    if (isChanged) console.error(`note: ${name} ${version} uses Shoal's compiled password hashing${SUBSTITUTIONS[name].note ?? ""}`);
    else
      console.error(`warning: ${name} ${version} cannot use Shoal's compiled password hashing; see the supported versions in the manual`);
  }
}
