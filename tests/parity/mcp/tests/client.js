// Prints what two sessions get from the server at the URL in the first argument.
import { Client } from "@modelcontextprotocol/sdk/client/index.js";
import { StreamableHTTPClientTransport } from "@modelcontextprotocol/sdk/client/streamableHttp.js";
import { ToolListChangedNotificationSchema } from "@modelcontextprotocol/sdk/types.js";

async function use(amount) {
  const [client, transport] = [new Client({ name: "test", version: "1" }), new StreamableHTTPClientTransport(new URL(process.argv[2]))];
  let isAnnounced = false;
  client.setNotificationHandler(ToolListChangedNotificationSchema, () => {
    isAnnounced = true;
  });
  await client.connect(transport);
  // The server drops a notification until the event stream is open.
  while (!isAnnounced) await client.callTool({ name: "announce" });
  const seen = (await client.listTools()).tools.map(({ name }) => name);
  const add = (onprogress) => client.callTool({ name: "add", arguments: { amount } }, undefined, { onprogress });
  await add(({ progress }) => seen.push(progress));
  seen.push((await add()).content[0].text);
  await transport.terminateSession();
  await client.close();
  return seen.join(" ");
}

setTimeout(() => process.exit(1), 120_000).unref();
console.log((await Promise.all([1, 10].map(use))).join("\n"));
