// The `signal` of an HTTP message. The program calls its own port, so that it sees both sides.
import { once } from "node:events";
import http, { type IncomingMessage } from "node:http";
import { text } from "node:stream/consumers";

/** The handler of /signal adds the signal of each request. */
export const signals: AbortSignal[] = [];

async function call(query: string): Promise<IncomingMessage> {
  return (await once(http.get(`http://127.0.0.1:${process.env.PORT}/signal${query}`), "response"))[0];
}

export async function messageSignals() {
  const whole = await call("?whole=1");
  await text(whole);
  const half = await call("");
  const [ofWhole, ofHalf] = signals.splice(0);
  const before = [half.signal.aborted, ofHalf.aborted];
  const aborted = once(ofHalf, "abort");
  half.destroy();
  await aborted;
  return [before, half.signal.aborted, whole.signal.aborted, ofWhole.aborted];
}
