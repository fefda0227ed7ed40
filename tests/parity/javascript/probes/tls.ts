// Options of TLS, against the port of Redis.
import { X509Certificate } from "node:crypto";
import { once } from "node:events";
import tls from "node:tls";
import { failure } from "./failure.ts";

const { REDIS_URL = "", AUTHORITY: ca = "" } = process.env;

async function connected<Result>(options: tls.ConnectionOptions, read: (socket: tls.TLSSocket) => Result): Promise<Result> {
  const socket = tls.connect({ host: "localhost", port: Number(new URL(REDIS_URL).port), ca, ...options });
  try {
    await once(socket, "secureConnect");
    return read(socket);
  } finally {
    socket.destroy();
  }
}

const authorized = (options: tls.ConnectionOptions) => connected(options, (socket) => [socket.authorized, socket.authorizationError]);

export const peerCertificate = () =>
  connected({}, (socket) => {
    const detailed = socket.getPeerCertificate(true);
    return [socket.getPeerCertificate(), detailed.issuerCertificate.fingerprint256, socket.getPeerX509Certificate()?.subject];
  });

export function certificateFields() {
  const certificate = new X509Certificate(ca);
  const { subject, subjectAltName, validTo, serialNumber, publicKey } = certificate;
  return [subject, subjectAltName, validTo, serialNumber, certificate.ca, certificate.verify(publicKey), `${certificate}`];
}

export async function trust() {
  const added = tls.createSecureContext();
  added.context.addCACert(ca);
  return [
    tls.rootCertificates.length > 100,
    await authorized({ ca: [...tls.rootCertificates, ca] }),
    await authorized({ secureContext: added }),
    await authorized({ ca: undefined, rejectUnauthorized: false }),
    await failure(() => authorized({ secureContext: tls.createSecureContext(Object({ rejectUnauthorized: false })) })),
    await failure(() => authorized({ checkServerIdentity: (_, { subject }) => Object.assign(new Error(), { code: `${subject.CN}` }) })),
  ];
}

export async function versionsAndCiphers() {
  const all: tls.ConnectionOptions[] = [
    { ciphers: "TLS_CHACHA20_POLY1305_SHA256" },
    { maxVersion: "TLSv1.2", ciphers: "ECDHE+AESGCM:!AES128", ecdhCurve: "P-384:P-256" },
    { secureProtocol: "TLSv1_2_method", ciphers: "ECDHE+CHACHA20" },
  ];
  return Promise.all(all.map((options) => connected(options, (socket) => [socket.getProtocol(), socket.getCipher()])));
}

export function serverIdentity() {
  const subjectaltname = 'DNS:*.a.example, DNS:*.example, IP Address:0:0:0:0:0:0:0:1, URI:"x\\u002c DNS:b.test"';
  const names = ["X.A.example.", "x.y.a.example", "a.example", "::1", "b.test", "c.test"];
  return [{ subjectaltname }, {}].map((fields) =>
    names.map((name) => tls.checkServerIdentity(name, Object({ subject: { CN: "c.test" }, ...fields }))?.message),
  );
}
