/** Reduces a source map to one origin for each line. `SourceMap` of Node.js keeps and sorts all segments, which are millions. */

const BASE64 = "ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789+/";
const DIGITS = Uint8Array.from({ length: 128 }, (_, code) => BASE64.indexOf(String.fromCharCode(code)));

/** A segment starts with its column, its file and its line in that file, each as the difference from the previous segment. */
const [COLUMN, FILE, LINE] = [0, 1, 2];

/** `lines` has two numbers for each line of `code`: the index of its file, and its line there. The file `root` has no index. */
export function origins(code: string, map: { sources: string[]; mappings: string }, root: string): { files: string[]; lines: Uint32Array } {
  const [texts, groups, rootIndex] = [code.split("\n"), map.mappings.split(";"), map.sources.indexOf(root)];
  const lines = new Uint32Array(2 * texts.length);
  const position = [0, 0, 0];
  // The helpers of esbuild come first, and have no segments.
  const first = groups.findIndex(Boolean);
  for (const [number, text] of texts.entries()) {
    const indentation = text.search(/\S|$/);
    let [file, line] = [position[FILE], position[LINE]];
    position[COLUMN] = 0;
    for (const segment of groups[number] ? groups[number].split(",") : []) {
      advance(position, segment);
      if (position[COLUMN] <= indentation) [file, line] = [position[FILE], position[LINE]];
    }
    lines[2 * number] = number < first || file === rootIndex ? -1 : file;
    lines[2 * number + 1] = line + 1;
  }
  return { files: map.sources, lines };
}

/** Adds the numbers of `segment`, which are variable-length quantities with the sign in the lowest bit. */
function advance(position: number[], segment: string): void {
  for (let at = 0, field = 0, value = 0, shift = 0; at < segment.length && field <= LINE; at++) {
    const digit = DIGITS[segment.charCodeAt(at)];
    value |= (digit & 31) << shift;
    shift += 5;
    if (digit & 32) continue;
    position[field++] += value & 1 ? -(value >>> 1) : value >>> 1;
    value = shift = 0;
  }
}
