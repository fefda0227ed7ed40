/** Runs one test of Node.js, natively or in a Job. The working directory has the staged suite. */
import { createRequire } from "node:module";
import path from "node:path";
import { common, relaxAssertions, tmpdir } from "./common.ts";

Object.assign(globalThis, { suiteHelpers: { common, tmpdir } });
relaxAssertions();
const file = path.resolve("suite/parallel", process.argv[2]);
process.argv.splice(1, 2, file);
createRequire(file)(file);
