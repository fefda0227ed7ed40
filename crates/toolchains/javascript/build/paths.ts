/** Paths of a project. All are relative to its directory, as esbuild reports them. */
import { existsSync, readFileSync, realpathSync } from "node:fs";
import { dirname, join, relative } from "node:path";
import { pathToFileURL } from "node:url";

export type Manifest = {
  version?: string;
  dependencies?: object;
  devDependencies?: object;
  optionalDependencies?: object;
  peerDependencies?: object;
  bin?: unknown;
  shoal?: { include?: unknown };
};

const NAMES_MODULE = /\b(from|import|(import|require)\s*\()\s*$/;

/** Where the running program finds `file`. */
export const inSandbox = (file: string): string => join("/app", relative(".", file));

/**
 * A build script may write the project's absolute path into its output, as Astro does for its sessions. In a string, that path becomes the
 * project's path at run time. The names of imported modules stay, because the bundler resolves them on this machine.
 */
export function withSandboxPaths(_path: string, source: string): string {
  const project = process.cwd();
  const url = pathToFileURL(project).href;
  if (project === "/" || !(source.includes(project) || source.includes(url))) return source;
  const escaped = (text: string): string => text.replace(/[^\w/]/g, "\\$&");
  // A short path such as `/api` may also be a route.
  const plain = escaped(project) + (dirname(project) === "/" ? "(?=/node_modules/)" : "");
  const found = new RegExp(`(["'\`])(?:(${escaped(url)}|file://${escaped(project)})|${plain})(?=[/"'\`\\\\])`, "g");
  return source.replace(found, (whole, quote, asUrl, at) =>
    NAMES_MODULE.test(source.slice(Math.max(0, at - 20), at)) ? whole : `${quote}${asUrl ? "file://" : ""}/app`,
  );
}

/** The directory of the installed package that contains `file`. Undefined for a file of the project. */
export const packageOf = (file: string): string | undefined => /.*node_modules\/(@[^/]+\/)?[^/]+/.exec(file)?.[0];

/** The package that a name such as `pg/lib/client` refers to. */
export const packageName = (specifier: string): string => specifier.split("/", specifier.startsWith("@") ? 2 : 1).join("/");

/** Where Node.js finds the package, for code in `directory`. */
export function installedIn(directory: string, name: string): string | undefined {
  for (let at = realpathSync(directory); ; at = dirname(at)) {
    if (existsSync(join(at, "node_modules", name))) return relative(".", join(at, "node_modules"));
    if (at === dirname(at)) return undefined;
  }
}

export function manifestOf(directory: string): Manifest {
  const path = join(directory, "package.json");
  return existsSync(path) ? JSON.parse(readFileSync(path, "utf8").trim()) : {};
}

/** The packages that may be installed in production for this one. */
export function dependenciesOf({ dependencies, optionalDependencies, peerDependencies }: Manifest): string[] {
  return Object.keys({ ...dependencies, ...optionalDependencies, ...peerDependencies });
}
