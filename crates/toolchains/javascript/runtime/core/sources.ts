/** The text of the program's functions. For a long function the engine keeps only "@START+LENGTH", its place in the compressed script. */
import { unpackedAsset } from "./codec.ts";
import { host } from "./host.ts";
import { concat, define } from "./support.ts";

/** The same as in build/componentize.ts. */
const BLOCK_BYTES = 64 << 10;

const engineText = Function.prototype.toString;
/** By place, so the program bounds their number. */
const texts = new Map<string, string>();

function textAt(place: string): string {
  const [start, length] = place.slice(1).split("+").map(Number);
  const blocks: Uint8Array[] = [];
  for (let block = Math.floor(start / BLOCK_BYTES); block * BLOCK_BYTES < start + length; block++)
    blocks.push(unpackedAsset(`source/${block}`) as Uint8Array);
  const text = host.decode(concat(blocks).subarray(start % BLOCK_BYTES, (start % BLOCK_BYTES) + length), "utf8");
  texts.set(place, text);
  return text;
}

define(Function.prototype, {
  toString() {
    const text = engineText.call(this);
    return text[0] === "@" ? (texts.get(text) ?? textAt(text)) : text;
  },
});
