/** Whether a certificate is valid for a host name (RFC 6125). */
import { host } from "../../core/host.ts";
import { coded } from "../../core/support.ts";
import type { PeerCertificate } from "../crypto/certificates.ts";

const labelsOf = (name: string): string[] =>
  name
    .replace(/\.$/, "")
    .replace(/[A-Z]/g, (letter) => letter.toLowerCase())
    .split(".");

/** A wildcard counts only in the first label, and only with two more labels after it. */
function matches(name: string, pattern: string): boolean {
  const [[first, ...domain], labels] = [labelsOf(name), labelsOf(pattern)];
  if (labels.some((label) => !/^[!-\x7f]+$/.test(label)) || labels.slice(1).join(".") !== domain.join(".")) return false;
  const [prefix, suffix, ...more] = labels[0].split("*");
  if (suffix === undefined || labels[0].includes("xn--")) return first === labels[0];
  return more.length === 0 && domain.length >= 2 && first.startsWith(prefix) && first.slice(prefix.length).endsWith(suffix);
}

/** The names of one kind in `subjectaltname`. A name that contains a comma is quoted. */
function altNames({ subjectaltname }: PeerCertificate, kind: string): string[] {
  const entries = subjectaltname?.match(/(?:"(?:[^"\\]|\\.)*"|[^",]|,(?! ))+/g) ?? [];
  const values = entries.map((entry) => entry.trimStart()).filter((entry) => entry.startsWith(`${kind}:`));
  return values.map((entry) => entry.slice(kind.length + 1)).map((value) => (value.startsWith('"') ? JSON.parse(value) : value));
}

/** Empty for anything but an IP address. */
function canonical(address: string): string {
  const family = host.addressFamily(address);
  return family === 6 ? new URL(`http://[${address}]`).host.slice(1, -1) : family === 4 ? address : "";
}

function mismatchOf(name: string, certificate: PeerCertificate): string | undefined {
  if (host.addressFamily(name)) {
    const addresses = altNames(certificate, "IP Address").map(canonical);
    return addresses.includes(canonical(name)) ? undefined : `IP: ${name} is not in the cert's list: ${addresses.join(", ")}`;
  }
  const [names, common] = [altNames(certificate, "DNS"), certificate.subject?.CN];
  if (names.length === 0 && !common) return "Cert does not contain a DNS name";
  if ((names.length > 0 ? names : [common ?? []].flat()).some((pattern) => matches(name, pattern))) return undefined;
  return `Host: ${name}. is not ${names.length > 0 ? `in the cert's altnames: ${certificate.subjectaltname}` : `cert's CN: ${common}`}`;
}

export function checkServerIdentity(given: string, cert: PeerCertificate): Error | undefined {
  const name = `${given}`.replace(/\.$/, "");
  const reason = mismatchOf(name, cert);
  if (!reason) return undefined;
  const error = coded("ERR_TLS_CERT_ALTNAME_INVALID", `Hostname/IP does not match certificate's altnames: ${reason}`);
  return Object.assign(error, { reason, host: name, cert });
}

export function hasDnsName(certificate: PeerCertificate): boolean {
  return altNames(certificate, "DNS").length > 0;
}
