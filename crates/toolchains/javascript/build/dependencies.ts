/** Installs the packages of a project when their lists have changed, with the package manager whose lock file it has. */
import { spawnSync } from "node:child_process";
import { createHash } from "node:crypto";
import { existsSync, mkdirSync, readFileSync, writeFileSync } from "node:fs";
import { dirname, join } from "node:path";
import { SQLITE_PACKAGES } from "./sqlite.ts";

const STAMP = "node_modules/.shoal-installed";
const NPM = "npm install --include=dev --no-audit --no-fund";
const INSTALLERS = Object.entries({
  "package-lock.json": NPM,
  "pnpm-lock.yaml": "pnpm install",
  "yarn.lock": "yarn install",
  "bun.lock": "bun install",
});

export function run(program: string, ...words: string[]): void {
  const { status, error } = spawnSync(program, words, { stdio: "inherit" });
  if (status !== 0) throw new Error(`\`${program} ${words.join(" ")}\` ${error ? `cannot start: ${error.message}` : "has failed"}`);
}

/** The lock file of a workspace is above its packages. */
function installer(directory: string): [lockFile: string, command: string] {
  const found = INSTALLERS.find(([name]) => existsSync(join(directory, name)));
  if (found) return [join(directory, found[0]), found[1]];
  return directory === dirname(directory) || existsSync(join(directory, ".git")) ? INSTALLERS[0] : installer(dirname(directory));
}

/** For a machine without that package manager: the release that the project names, or else the latest release. */
function managerRelease(program: string): string {
  const named = /"packageManager":\s*"(\w+)@([\d.]+)/.exec(readFileSync("package.json", "utf8"));
  if (named?.[1] !== program) return program;
  if (program === "yarn" && !named[2].startsWith("1.")) throw new Error(`this project needs Yarn ${named[2]}; run \`corepack enable\``);
  return `${program}@${named[2]}`;
}

/** The install scripts of the project, and those of the other packages if npm has listed them. */
function runOtherScripts(): void {
  const list = "node_modules/.package-lock.json";
  const installed: Record<string, { hasInstallScript?: boolean }> = existsSync(list) ? JSON.parse(readFileSync(list, "utf8")).packages : {};
  const names = Object.keys(installed)
    .filter((path) => installed[path].hasInstallScript && path.includes("node_modules/"))
    .map((path) => path.replace(/.*node_modules\//, ""))
    .filter((name) => !SQLITE_PACKAGES.includes(name));
  if (names.length > 0) run("npm", "rebuild", ...new Set(names));
  for (const script of ["postinstall", "prepare"]) run("npm", "run", "--if-present", script);
}

export function install(): void {
  const text = (path: string): string => (existsSync(path) ? readFileSync(path, "utf8") : "");
  const wanted = (): string =>
    createHash("sha256")
      .update(text("package.json") + text(installer(process.cwd())[0]))
      .digest("hex");
  if (!/ependencies"/.test(text("package.json")) || text(STAMP) === wanted()) return;
  const [program, ...words] = installer(process.cwd())[1].split(" ");
  const manager = spawnSync(program, ["--version"]).error ? ["npx", "--yes", managerRelease(program)] : [program];
  const runInstaller = (...flags: string[]): void => run(manager[0], ...manager.slice(1), ...words, ...flags);
  try {
    runInstaller();
  } catch (error) {
    const lists = text("package.json") + text(installer(process.cwd())[0]);
    const unneeded = SQLITE_PACKAGES.find((name) => lists.includes(name));
    if (!unneeded) throw error;
    console.error(`note: Shoal does not need the addon of ${unneeded}, so it installs the packages again without building it`);
    runInstaller("--ignore-scripts");
    runOtherScripts();
  }
  mkdirSync(dirname(STAMP), { recursive: true });
  writeFileSync(STAMP, wanted());
}
