/** File operations whose results must not depend on the directory. */
import fs from "node:fs";
import { text } from "node:stream/consumers";
import { pipeline } from "node:stream/promises";
import { promisify } from "node:util";

export function outcome<Values extends unknown[]>(work: (...values: Values) => unknown, ...values: Values): unknown {
  try {
    return work(...values);
  } catch (error) {
    return (error as NodeJS.ErrnoException).code;
  }
}

export async function results(parent: string): Promise<unknown[]> {
  const directory = fs.mkdtempSync(`${parent}/probe`);
  const found = [];
  for (const probe of [contents, descriptors, streams, names, failures]) found.push(await probe((name) => `${directory}/${name}`));
  fs.rmSync(directory, { recursive: true });
  return [...found, fs.readdirSync(parent)];
}

type At = (name: string) => string;

async function contents(at: At): Promise<unknown[]> {
  const [file, large] = [at("grüße.txt"), Buffer.alloc(2_500_000, "0123456789")];
  fs.writeFileSync(file, "first\n");
  await promisify(fs.appendFile)(file, "second\n");
  await fs.promises.writeFile(at("large"), large);
  fs.copyFileSync(at("large"), at("copy"));
  fs.copyFileSync(at("copy"), at("copy"));
  const isCopied = fs.readFileSync(at("copy")).equals(large);
  for (const size of [3, 5]) fs.truncateSync(at("large"), size);
  fs.utimesSync(file, 1e9, 1e9 + 0.5);
  fs.chmodSync(file, 0o640);
  fs.chownSync(file, 0, 0);
  const { size, mtimeMs, nlink } = fs.statSync(file);
  return [await fs.promises.readFile(file, "utf8"), isCopied, fs.readFileSync(at("large")), size, mtimeMs, nlink];
}

async function descriptors(at: At): Promise<unknown[]> {
  const [file, appending] = [await fs.promises.open(at("sparse"), "wx+"), fs.openSync(at("sparse"), "a")];
  await file.write("end", 5000);
  await file.write("ab");
  const inodes = [(await file.stat()).ino, fs.statSync(at("sparse")).ino, fs.statSync(at("large")).ino];
  fs.unlinkSync(at("sparse"));
  fs.writeSync(appending, "!");
  await file.sync();
  const { bytesRead, buffer } = await file.read(Buffer.alloc(10), 0, 10, 4999);
  const { size } = await file.stat();
  await file.close();
  for (const descriptor of [appending, fs.openSync(at(""), "r")]) fs.closeSync(descriptor);
  return [inodes[0] === inodes[1], inodes[0] === inodes[2], bytesRead, buffer, size];
}

async function streams(at: At): Promise<unknown[]> {
  await pipeline(fs.createReadStream(at("copy"), { start: 5, end: 200_004 }), fs.createWriteStream(at("part")));
  await pipeline(["!"], fs.createWriteStream(at("part"), { flags: "a" }));
  return [fs.statSync(at("part")).size, await text(fs.createReadStream(at("part"), { start: 199_995 }))];
}

function names(at: At): unknown[] {
  fs.mkdirSync(at("a/b/c"), { recursive: true });
  fs.writeFileSync(at("a/b/../one"), "1");
  fs.writeFileSync(at("a/two"), "2");
  fs.renameSync(at("a/one"), at("a/two"));
  fs.renameSync(at("a/b"), at("a/moved"));
  fs.cpSync(at("a"), at("twin"), { recursive: true });
  const entries = fs.readdirSync(at("twin"), { recursive: true, withFileTypes: true }).map((entry) => [entry.name, entry.isDirectory()]);
  const content = fs.readFileSync(at("twin/two"), "utf8");
  fs.rmSync(at("twin"), { recursive: true });
  return [entries, content, fs.readdirSync(at(""))];
}

function failures(at: At): unknown[] {
  const renames = ["a a/moved/inner", "a/moved a", "large a", "a large", "missing other"].map((pair) => pair.split(" ").map(at));
  return [
    ...["missing", "a"].map((name) => outcome(() => fs.readFileSync(at(name)))),
    ...["missing/file", "large/file", "a", "x".repeat(256)].map((name) => outcome(fs.writeFileSync, at(name), "")),
    ...["a", "large"].flatMap((name) => [outcome(() => fs.mkdirSync(at(name))), outcome(() => fs.rmdirSync(at(name)))]),
    ...renames.map(([source, target]) => outcome(fs.renameSync, source, target)),
    outcome(fs.unlinkSync, at("a")),
    outcome(() => fs.openSync(at("large"), "wx")),
    outcome(() => fs.writeSync(fs.openSync(at("large"), "r"), "x")),
  ];
}
