// A service on Express with one JSON route.
import express, { type Request, type Response } from "express";

const app = express();
app.use(express.json());
app.get("/", (request: Request, response: Response) => response.json({ id: 1, status: request.query.status ?? "open" }));
app.listen(process.env.PORT ?? 3000);
