/** Packages that install and often bundle, but are known not to work in a sandbox. `shoal init` reads the same list. */
import { existsSync, readFileSync } from "node:fs";
import KNOWN from "./unsupported.json" with { type: "json" };

const NODE_VERSION = 26;

/** Whether each alternative of a range, such as `^22.12 || >=24`, starts above the version that the runtime implements. */
const needsNewerNode = (range: string): boolean =>
  range.split("||").every((part) => Number(/^[\s>=^~v]*(\d+)/.exec(part)?.[1]) > NODE_VERSION);

/** Only direct dependencies count, because packages often depend on others for features that a program never uses. */
export function warnOfUnsupported(): void {
  if (!existsSync("package.json")) return;
  const { dependencies, engines } = JSON.parse(readFileSync("package.json", "utf8").trim());
  const listed = Object(dependencies);
  if (needsNewerNode(`${engines?.node}`))
    console.error(`warning: package.json asks for Node.js ${engines.node}, but Shoal has the APIs of Node.js ${NODE_VERSION}`);
  for (const { packages, problem } of KNOWN.filter((row) => !("onlyInit" in row))) {
    for (const name of packages.filter((name) => name in listed)) console.error(`warning: ${name} ${problem}`);
  }
}
