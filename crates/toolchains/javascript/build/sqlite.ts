/** better-sqlite3 keeps its JavaScript, and gets the engine's SQLite in place of its addon. */
import { manifestOf, packageOf } from "./paths.ts";

const ADDON = "__host.addons.betterSqlite3";
const VERSIONS = { first: 9, last: 13 };

/** The addon's interface is private to the package, so other versions count as native addons. */
export function isBetterSqlite(root: string): boolean {
  if (!/(^|\/)node_modules\/better-sqlite3$/.test(root)) return false;
  const major = Number.parseInt(`${manifestOf(root).version}`, 10);
  return major >= VERSIONS.first && major <= VERSIONS.last;
}

export const BETTER_SQLITE_REMEDY = `use a version from ${VERSIONS.first} to ${VERSIONS.last}, or \`node:sqlite\``;

export function withCompiledSqlite(path: string, source: string): string {
  const root = /\/lib\/(binding|database)\.js$/.test(path) && packageOf(path);
  if (!root || !isBetterSqlite(root)) return source;
  // Version 13 has moved the search for the addon into a file of its own.
  if (path.endsWith("/binding.js")) return `exports.getBinding = () => ${ADDON};`;
  return source.replace("require('bindings')('better_sqlite3.node')", ADDON);
}
