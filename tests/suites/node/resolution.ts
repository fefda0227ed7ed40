/**
 * Writes a project into the working directory: packages with every combination of the fields that choose a file, and a program that
 * prints what each way of loading them gives.
 */
import fs from "node:fs";
import path from "node:path";

const CONDITIONS = ["node", "import", "require", "module-sync", "module", "browser", "development", "node-addons", "default"];
const FILES = [...CONDITIONS, "main", "index", "deep", "lib/index"];

const target = (name: string): string => `./${name}.js`;
const pairs = CONDITIONS.flatMap((first) => CONDITIONS.filter((second) => second !== first).map((second) => [first, second]));
const mapped = (names: string[]): object => Object.fromEntries(names.map((name) => [name, target(name)]));

const MANIFESTS: object[] = [
  ...pairs.map((names) => ({ exports: mapped(names) })),
  ...pairs.slice(0, 24).map(([outer, inner]) => ({ exports: { [outer]: mapped([inner]), default: target("main") } })),
  ...["main", "main.js", "./lib", "lib/", "missing.js", ""].map((main) => ({ main, module: "module.js", browser: "browser.js" })),
  { module: "module.js" },
  { exports: target("main"), main: "index.js" },
  { exports: [{ browser: target("browser") }, target("main")] },
  { exports: { ".": target("main"), "./*": "./*.js" } },
  { exports: { ".": target("main"), "./*": "./*", "./deep.js": null } },
  { exports: { "./deep": target("lib/index"), "./deep.js": mapped(["require", "import"]) } },
];

function write(file: string, text: string): void {
  fs.mkdirSync(path.dirname(file), { recursive: true });
  fs.writeFileSync(file, text);
}

const lines: Record<string, string[]> = { require: [], import: [] };
for (const [number, manifest] of MANIFESTS.entries()) {
  for (const type of ["commonjs", "module"]) {
    const name = `case-${number}-${type}`;
    write(`node_modules/${name}/package.json`, JSON.stringify({ name, type, ...manifest }));
    for (const file of FILES)
      write(`node_modules/${name}/${file}.js`, `${type === "module" ? "export const file" : "exports.file"} = "${file}";`);
    for (const specifier of number < pairs.length + 24 ? [name] : [name, `${name}/deep`, `${name}/deep.js`, `${name}/lib`]) {
      const label = JSON.stringify(`${specifier} ${JSON.stringify(manifest)}`);
      for (const kind of ["require", "import"]) lines[kind].push(`await show("${kind}", ${label}, async () => ${kind}("${specifier}"));`);
    }
  }
}
write("required.cjs", `module.exports = async (show) => {\n${lines.require.join("\n")}\n};`);
write(
  "main.mjs",
  `import required from "./required.cjs";
const show = async (kind, label, load) => console.log(kind, label, await load().then(({ file }) => file, () => "fails"));
await required(show);
${lines.import.join("\n")}`,
);
write("package.json", "{}");
