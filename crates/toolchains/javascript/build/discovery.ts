/**
 * Finds what a program may load or read by a computed name. No program code runs during the build, so the evidence is the strings in the
 * code: a module is included if some file loads computed names, and a string names the module or its directory.
 */
import { existsSync, readdirSync, readFileSync, statSync } from "node:fs";
import { basename, dirname, join, relative } from "node:path";
import { hashesPasswords } from "./passwords.ts";
import { dependenciesOf, installedIn, manifestOf, packageName, packageOf } from "./paths.ts";
import type { Facts, LoadKind } from "./syntax.ts";

/** A package, or a file of it, as code in `directory` would name it. A guess is a dependency that no string names. */
export type Named = { specifier: string; directory: string; kind: LoadKind; isGuess: boolean };

export const SCRIPT = /\.([cm]?[jt]s|[jt]sx)$/;
const TYPESCRIPT = /\.([cm]?ts|tsx)$/;
const READS_RESOLVED = /require\.resolve\(\w+\).{0,200}readFileSync/s;
const LOCATION = /__dirname|__filename|import\.meta\.(url|dirname|filename)/;
/** As in `require("pkginfo")(module)`, which searches for package.json above the file or above its parent module. */
const PASSES_MODULE = /require\([^()]+\)\(module[,)]/;
const OWN_DIRECTORY = /(resolve|join)\(__dirname\)|return __dirname\s*[;}\n]/;
const LISTS_DIRECTORIES = /readdir|opendir|\bglob(by|Sync)?\b/i;

/** Skipped unless `shoal.include` names them. */
const NOT_FOR_PRODUCTION = /^(\..*|node_modules|tests?|__\w+__|coverage)$|\.(test|spec|d)\.[cm]?[jt]sx?$|\.(map|md|node)$/;
const FOR_BROWSERS = /(^|\/)(public|static|assets)(\/|$)|\.min\.js$/;
const TOOL_SETTINGS = /^[^/]*\.config\.\w+$/;

/** Express derives these names from the extension of a template. */
const VIEW_ENGINES = ["ejs", "hbs", "jade", "pug", "twig"];

/** The data is part of the memory of every sandbox. */
const PACKAGE_DATA_BYTES_MAX = 16 << 20;

const kindOf = (path: string): "file" | "directory" | undefined => {
  try {
    return statSync(path).isDirectory() ? "directory" : "file";
  } catch {
    return undefined;
  }
};

const isWithin = (path: string, directory: string): boolean => !/^\.\.(\/|$)/.test(relative(directory, path));

function filesIn(path: string, isRecursive = true): string[] {
  if (kindOf(path) === "file") return [path];
  const entries = readdirSync(path, { withFileTypes: true }).filter(({ name }) => !NOT_FOR_PRODUCTION.test(name));
  const wanted = entries.filter((entry) => (entry.isDirectory() ? isRecursive : kindOf(join(path, entry.name)) === "file"));
  return wanted.flatMap(({ name }) => filesIn(join(path, name))).sort();
}

/** The files below `directory` whose names match the last part of a glob pattern. */
function matchingFiles(directory: string, pattern: string): string[] {
  const source = basename(pattern)
    .replace(/[^\w*{},]/g, "\\$&")
    .replace(/\*+/g, ".*")
    .replace(/\{([^{}]*)\}|[{}]/g, (_, list = "") => `(${list.replaceAll(",", "|")})`);
  const name = new RegExp(`^${source}$`);
  return filesIn(directory).filter((file) => name.test(basename(file)));
}

/** The files and directories below `root` that the strings of `file` name, relative to the file or to `root`. */
function namedPaths(file: string, strings: Iterable<string>, root: string): string[] {
  const found = [...strings].flatMap((text) => {
    const fixed = text.replace(/[^/]*[*{].*/s, "");
    const isPattern = fixed !== text && /\*.*\.[{(\w]/.test(text);
    if (fixed !== text && !isPattern) return [];
    const bases = [dirname(file), dirname(dirname(file)), root];
    const paths = fixed.startsWith("/app/") ? [relative("/app", fixed)] : bases.map((base) => relative(".", join(base, fixed)) || ".");
    const completed = /^\/?\.\.?\/./.test(fixed) ? [`${paths[0]}.js`, `${paths[0]}.json`, `${paths[0]}.ts`] : [];
    if (isPattern && paths[0] === dirname(file)) return [paths[0], ...completed];
    // Strings such as "/" and ".." are rarely meant as these directories, except in a pattern such as `../**/*.entity.js`.
    const above = isPattern && fixed.length > 1 && paths.find((path) => isWithin(file, path) && isWithin(path, root));
    return [...paths.filter((path) => !isWithin(file, path)), ...(above ? matchingFiles(above, text) : []), ...completed];
  });
  const isAllowed = (path: string): boolean =>
    isWithin(path, root) &&
    !relative(root, path)
      .split("/")
      .some((name) => NOT_FOR_PRODUCTION.test(name));
  return [...new Set(found)].filter((path) => isAllowed(path) && kindOf(path));
}

export class Discovery {
  /** Scripts and JSON files. */
  readonly modules = new Set<string>();
  readonly named = new Map<string, Named>();
  /** Files that the program can read. */
  readonly data = new Set<string>();
  #entry: string;
  #project = manifestOf(".");
  #sources = new Map<string, string>();
  #tooLarge = new Set<string>();
  #reported = 0;

  constructor(entry: string, added: string[]) {
    this.#entry = entry;
    const include = this.#project.shoal?.include ?? [];
    if (!Array.isArray(include)) throw new Error("`shoal.include` in package.json must be a list of paths and package names");
    for (const item of [...include, ...added]) this.#include(`${item}`);
  }

  /** Returns whether modules have been added since the last call. */
  extend(facts: ReadonlyMap<string, Facts>): boolean {
    const files = [...facts].filter(([file]) => kindOf(file) === "file" && !hashesPasswords(packageOf(file) ?? ""));
    const loaders = files.filter(([, { loads }]) => loads.size > 0);
    const kinds = new Set(loaders.flatMap(([, { loads }]) => [...loads]));
    const byPackage = new Map<string | undefined, [string, Facts][]>();
    for (const item of files) byPackage.set(packageOf(item[0]), [...(byPackage.get(packageOf(item[0])) ?? []), item]);
    const own = (byPackage.get(undefined) ?? []).filter(([file]) => !file.endsWith("package.json"));
    let scansDirectories = false;
    for (const root of new Set(loaders.map(([file]) => packageOf(file)))) {
      const members = byPackage.get(root) ?? [];
      const scans = !root || members.some(([file]) => LISTS_DIRECTORIES.test(this.#source(file)));
      scansDirectories ||= scans;
      if (root) this.#searchPackage(root, members, scans);
    }
    if (loaders.length > 0) for (const [file, found] of own) this.#searchOwn(file, found, kinds, scansDirectories);
    for (const [root, members] of byPackage) if (root) this.#addData(root, members);
    for (const [file] of files) if (PASSES_MODULE.test(this.#source(file))) this.#addManifests(file);
    const before = this.#reported;
    this.#reported = this.modules.size + this.named.size;
    return this.#reported > before;
  }

  #include(item: string): void {
    if (kindOf(item)) {
      for (const file of filesIn(relative(".", item) || ".")) {
        this.data.add(file);
        if (SCRIPT.test(file) || file.endsWith(".json")) this.#addModule(file);
      }
    } else if (item && !item.startsWith(".") && installedIn(".", packageName(item))) {
      this.#addNamed(item, ".", ["require", "import"]);
    } else throw new Error(`\`${item}\` of \`shoal.include\` or --include is neither a path nor an installed package`);
  }

  #searchOwn(file: string, { strings, loads }: Facts, kinds: Set<LoadKind>, scansDirectories: boolean): void {
    const listed = dependenciesOf(this.#project);
    for (const text of strings) if (listed.includes(packageName(text))) this.#addNamed(text, dirname(file), kinds);
    // A name can come from a setting. Packages with a command are usually tools.
    for (const name of loads.size > 0 ? listed : []) if (!this.#isTool(name)) this.#addNamed(name, ".", loads, true);
    const paths = namedPaths(file, strings, ".").filter((path) => scansDirectories || kindOf(path) === "file");
    const beside = loads.size > 0 ? filesIn(dirname(file), dirname(file) !== ".").filter((path) => SCRIPT.test(path)) : [];
    // A JSON file can contain credentials, so only code that loads modules brings one in.
    for (const path of [...paths.flatMap((path) => filesIn(path)), ...beside]) if (SCRIPT.test(path) || loads.size > 0) this.#addOwn(path);
  }

  #searchPackage(root: string, members: [string, Facts][], scansDirectories: boolean): void {
    const manifest = manifestOf(root);
    const kinds = new Set(members.flatMap(([, { loads }]) => [...loads]));
    const listed = dependenciesOf(this.#project).filter((name) => !root.endsWith(`/${name}`));
    const peers = [...listed, ...dependenciesOf({ ...manifest, dependencies: {} })];
    if (basename(root) === "express") for (const name of VIEW_ENGINES) if (listed.includes(name)) this.#addNamed(name, root, kinds);
    for (const [file, { strings, loads }] of members) {
      const names = loads.size > 0 ? [...peers, ...dependenciesOf(manifest)] : peers;
      for (const text of strings) if (names.includes(packageName(text)) && !this.#isTool(text)) this.#addNamed(text, root, kinds);
      // Defaults, such as the directory `./migrations` of Knex.
      const defaults = scansDirectories ? [...strings].filter((text) => /^\.\/\w+$/.test(text) && kindOf(text) === "directory") : [];
      for (const path of defaults.flatMap((text) => filesIn(text.slice(2)))) if (SCRIPT.test(path)) this.#addOwn(path);
      if (loads.size === 0) continue;
      const isLocated = LOCATION.test(this.#source(file));
      const paths = namedPaths(file, isLocated ? strings : [...strings].filter((text) => text.startsWith(".")), root);
      const beside = isLocated && LISTS_DIRECTORIES.test(this.#source(file)) ? filesIn(dirname(file), false) : [];
      for (const path of [...paths.flatMap((path) => filesIn(path)), ...beside]) if (/\.([cm]?js|json)$/.test(path)) this.#addModule(path);
    }
  }

  #addData(root: string, members: [string, Facts][]): void {
    const located = members.filter(([file]) => LOCATION.test(this.#source(file)) || READS_RESOLVED.test(this.#source(file)));
    const found = located.flatMap(([file, { strings }]) => [
      ...namedPaths(file, strings, root).flatMap((path) => filesIn(path)),
      ...(OWN_DIRECTORY.test(this.#source(file)) ? filesIn(dirname(file), false) : []),
    ]);
    const files = [...new Set(found)];
    if (files.reduce((sum, file) => sum + statSync(file).size, 0) <= PACKAGE_DATA_BYTES_MAX) {
      for (const file of files) this.data.add(file);
    } else if (!this.#tooLarge.has(root)) {
      this.#tooLarge.add(root);
      console.error(`warning: the data files of ${root} are too large to include; list those that the program reads in \`files\``);
    }
  }

  #addOwn(file: string): void {
    const isCompiledElsewhere = TYPESCRIPT.test(file) && !TYPESCRIPT.test(this.#entry);
    const isModule = SCRIPT.test(file) || file.endsWith(".json");
    if (!isModule || isCompiledElsewhere || FOR_BROWSERS.test(file) || TOOL_SETTINGS.test(file) || file === this.#entry) return;
    this.#addModule(file);
    // Loaders list the directory, and read the `type` of the project.
    for (const path of [file, "package.json"].filter(existsSync)) this.data.add(path);
  }

  /** The file itself is included so that its directory exists. */
  #addManifests(file: string): void {
    this.data.add(file);
    for (const path of ["package.json", join(packageOf(file) ?? ".", "package.json")].filter(existsSync)) {
      this.data.add(path);
      this.#addModule(path);
    }
  }

  #addModule(file: string): void {
    if (file !== this.#entry) this.modules.add(file);
  }

  #addNamed(specifier: string, directory: string, kinds: Iterable<LoadKind>, isGuess = false): void {
    const installed = installedIn(directory, packageName(specifier));
    for (const kind of installed ? kinds : []) {
      const key = `${kind} ${installed}/${specifier}`;
      if (!isGuess || !this.named.has(key)) this.named.set(key, { specifier, directory, kind, isGuess });
    }
  }

  /** The JSON files of a tool are small, and programs locate the tool through its package.json. */
  #isTool(specifier: string): boolean {
    if (specifier.endsWith(".json")) return false;
    const installed = installedIn(".", packageName(specifier));
    return !!installed && !!manifestOf(join(installed, packageName(specifier))).bin;
  }

  #source(file: string): string {
    if (!this.#sources.has(file)) this.#sources.set(file, readFileSync(file, "utf8"));
    return this.#sources.get(file) as string;
  }
}
