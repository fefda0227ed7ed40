/** Paths of a project. All are relative to its directory, as esbuild reports them. */
import { existsSync, readFileSync, realpathSync } from "node:fs";
import { dirname, join, relative } from "node:path";

export type Manifest = {
  version?: string;
  dependencies?: object;
  devDependencies?: object;
  optionalDependencies?: object;
  peerDependencies?: object;
  bin?: unknown;
  shoal?: { include?: unknown };
};

/** Where the running program finds `file`. */
export const inSandbox = (file: string): string => join("/app", relative(".", file));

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
