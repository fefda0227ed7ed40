// `calls` in JavaScript, on the engine of `shoal new`: makes the one call that the path names. ../calls/src/main.rs lists the paths.
import { open } from "wasi:keyvalue/store@0.2.0-draft";

const DONE = "done\n";

addEventListener("fetch", (event) => event.respondWith(respond(event.request)));

async function respond(request) {
  try {
    return new Response(await answer(request));
  } catch (error) {
    return new Response(`${error}\n`, { status: 500 });
  }
}

async function answer(request) {
  const { pathname } = new URL(request.url);
  const [, kind, name] = pathname.split("/");
  switch (`${request.method} ${kind}`) {
    case "GET call":
      return (await call(`http://${name}/`)).arrayBuffer();
    case "GET http":
      return (await call(`http://store.internal/${name}`)).arrayBuffer();
    case "PUT http":
      await call(`http://store.internal/${name}`, { method: "PUT", body: await request.arrayBuffer() });
      return DONE;
    case "GET keyvalue": {
      const value = open("store").get(name);
      if (!value) throw new Error("no such key");
      return value;
    }
    case "PUT keyvalue":
      open("store").set(name, new Uint8Array(await request.arrayBuffer()));
      return DONE;
    case "POST publish":
      await call(`http://queue.internal/${name}`, { method: "POST", body: await request.arrayBuffer() });
      return DONE;
    default:
      return `Hello from Shoal! You asked for ${pathname}\n`;
  }
}

async function call(url, options) {
  const response = await fetch(url, options);
  if (!response.ok) throw new Error(`the call was answered with ${response.status}`);
  return response;
}
