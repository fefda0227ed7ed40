// A program for one process, with the defect that FAULT names.
import { createServer } from "node:http";

const fault = process.env.FAULT;

function crash(): never {
  throw new Error("the timer has a defect");
}

if (fault === "crash") setTimeout(crash, 3000);

createServer((_, response) => {
  if (fault !== "hang") response.writeHead(fault === "error" ? 500 : 200).end(fault);
}).listen(3000);
