/** The certificates that a server has presented. */
import { type Handle, host } from "../../core/host.ts";
import { coded, type Failure, unsupported } from "../../core/support.ts";
import { CONSTRAINS_NAMES, IS_SELF_ISSUED, ISSUER_NAME, type PeerCertificate, X509Certificate } from "../crypto/certificates.ts";
import { fromPem } from "../crypto/der.ts";
import type { SecureContext } from "./context.ts";
import { hasDnsName } from "./identity.ts";

export class Peer {
  #presented: Uint8Array[];
  #authorities: string;
  #trustsPublic: boolean;

  constructor(presented: Uint8Array[], { authorities, trustsPublic }: SecureContext) {
    const extra = trustsPublic && process.env.NODE_EXTRA_CA_CERTS;
    this.#presented = presented;
    this.#authorities = extra ? `${authorities}\n${host.decode(host.readFile(extra, 0, Infinity), "latin1")}` : authorities;
    this.#trustsPublic = trustsPublic;
  }

  own(): X509Certificate {
    return new X509Certificate(this.#presented[0]);
  }

  /** From the server's own certificate to its root, as far as the issuers are known. */
  chain(): X509Certificate[] {
    const known = [...this.#presented.slice(1), ...fromPem(this.#authorities, "CERTIFICATE")];
    if (this.#trustsPublic) known.push(...host.rootCertificates());
    const chain = [this.own()];
    for (let last = chain[0]; !last[IS_SELF_ISSUED]; last = chain[chain.length - 1]) {
      const at = known.findIndex((der) => host.find(der, last[ISSUER_NAME]) >= 0 && last.checkIssued(new X509Certificate(der)));
      if (at < 0) break;
      last.issuerCertificate = new X509Certificate(known.splice(at, 1)[0]);
      chain.push(last.issuerCertificate);
    }
    return chain;
  }

  /** As in Node.js, a root is its own `issuerCertificate`. */
  detailed(): PeerCertificate {
    const chain = this.chain();
    const objects = chain.map((certificate) => certificate.toLegacyObject());
    for (const [at, object] of objects.entries())
      if (at + 1 < chain.length || chain[at][IS_SELF_ISSUED]) object.issuerCertificate = objects[at + 1] ?? object;
    return objects[0];
  }

  /** Throws unless a trusted CA vouches for the certificate. */
  verify(session: Handle<"tls">, own: PeerCertificate): void {
    try {
      host.checkChain(session, this.#authorities, this.#trustsPublic);
    } catch (error) {
      throw /UnknownIssuer|CaUsedAsEndEntity/.test((error as Failure).message) ? this.#untrusted() : error;
    }
    // The name is then taken from the subject, to which the engine does not apply name constraints.
    if (!hasDnsName(own) && own.subject?.CN && this.#hasNameConstraints())
      throw unsupported("a certificate without a DNS name from a CA with name constraints", "add a subject alternative name");
  }

  /** Of any CA that the engine may have used. */
  #hasNameConstraints(): boolean {
    const all = [...this.#presented.slice(1), ...fromPem(this.#authorities, "CERTIFICATE")];
    return all.some((der) => new X509Certificate(der)[CONSTRAINS_NAMES]);
  }

  #untrusted(): Failure {
    const { length } = this.#presented;
    if (this.own()[IS_SELF_ISSUED]) return coded("DEPTH_ZERO_SELF_SIGNED_CERT", "self-signed certificate");
    if (new X509Certificate(this.#presented[length - 1])[IS_SELF_ISSUED])
      return coded("SELF_SIGNED_CERT_IN_CHAIN", "self-signed certificate in certificate chain");
    if (length > 1) return coded("UNABLE_TO_GET_ISSUER_CERT_LOCALLY", "unable to get local issuer certificate");
    return coded("UNABLE_TO_VERIFY_LEAF_SIGNATURE", "unable to verify the first certificate");
  }
}
