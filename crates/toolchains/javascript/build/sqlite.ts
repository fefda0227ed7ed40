/** better-sqlite3 and sqlite3 keep their JavaScript, and get the engine's SQLite in place of their addons. */
import { manifestOf, packageOf } from "./paths.ts";

const BETTER = "__host.addons.betterSqlite3";
const MISSING_DIRECTORY = "throw new TypeError('Cannot open database because the directory does not exist')";

/** The interface of an addon is private to its package, so other versions count as native addons. */
const VERSIONS: Record<string, { first: number; last: number }> = {
  "better-sqlite3": { first: 9, last: 13 },
  sqlite3: { first: 5, last: 6 },
};

export const SQLITE_PACKAGES = Object.keys(VERSIONS);

const nameOf = (root: string): string => root.replace(/.*node_modules\//, "");

export function usesEngineSqlite(root: string): boolean {
  if (!SQLITE_PACKAGES.includes(nameOf(root))) return false;
  const [{ first, last }, major] = [VERSIONS[nameOf(root)], Number.parseInt(`${manifestOf(root).version}`, 10)];
  return major >= first && major <= last;
}

export function sqliteRemedy(name: string): string | undefined {
  if (!SQLITE_PACKAGES.includes(name)) return undefined;
  return `use a version from ${VERSIONS[name].first} to ${VERSIONS[name].last}, or \`node:sqlite\``;
}

export function withCompiledSqlite(path: string, source: string): string {
  const root = /\/lib\/(binding|database|sqlite3-binding)\.js$/.test(path) && packageOf(path);
  if (!root || !usesEngineSqlite(root)) return source;
  if (path.endsWith("/sqlite3-binding.js")) return "module.exports = __host.addons.sqlite3();";
  // Version 13 has moved the search for the addon into a file of its own.
  if (path.endsWith("/binding.js")) return `exports.getBinding = () => ${BETTER};`;
  return source
    .replace("require('bindings')('better_sqlite3.node')", BETTER)
    .replace(MISSING_DIRECTORY, `if (!readonly && !fileMustExist) ${BETTER}.noteMissingDirectory(filename); $&`);
}
