// Creates passkeys, and signs sessions with them.

import { Failure, log_in_at, post } from "./api.js";
import { t } from "./language.js";

const ES256 = -7, RS256 = -257;

/** @param {ArrayBuffer} bytes */
const encode = bytes => btoa(String.fromCharCode(...new Uint8Array(bytes))).replaceAll("+", "-").replaceAll("/", "_").replaceAll("=", "");
/** @param {string} text */
const decode = text => Uint8Array.from(atob(text.replaceAll("-", "+").replaceAll("_", "/")), letter => letter.charCodeAt(0));

/** @param {string} name @returns {Promise<{ statement: string, challenge: string, rp_id: string }>} */
async function challenge_for(name) {
  const obstacle = why_unavailable();
  if (obstacle) throw new Failure("passkey", obstacle);
  return post("/v1/session/challenge", { name });
}

/** Why no passkey can work on this page, or "". */
function why_unavailable() {
  const { hostname, origin } = location;
  if (["127.0.0.1", "[::1]"].includes(hostname)) return t("Passkeys do not work at an IP address. Open {url} instead.", { url: origin.replace(hostname, "localhost") });
  if (/^[\d.]+$|^\[/.test(hostname)) return t("Passkeys do not work at an IP address. Open the console by its host name.");
  if (!isSecureContext) return t("Passkeys require HTTPS. Open the console at its https:// address.");
  if (!window.PublicKeyCredential || !navigator.credentials) return t("This browser does not support passkeys (WebAuthn). Use Chrome 109 or later, or log in with a certificate.");
  return "";
}

/** @param {Error} error */
function cause_of({ name, message }) {
  // Chrome reports a certificate error as NotAllowedError, like a cancellation. Only the protocol's name tells them apart.
  if (message.includes("TLS")) return t("The browser blocks passkeys because it does not trust this site's certificate. Install the certificate's CA on this device, then restart the browser.");
  if (name === "SecurityError") return t("The browser blocks passkeys here. Check that it trusts this site's certificate, and that admin.passkey_domain matches this address.");
  if (name === "NotAllowedError") return t("The passkey request was cancelled or timed out, or this device has no passkey for this address.");
  return t("This device cannot use passkeys. Try a security key or another device.");
}

/** @param {() => Promise<Credential | null>} ceremony */
async function response_to(ceremony) {
  try {
    return /** @type {PublicKeyCredential} */ (await ceremony()).response;
  } catch (thrown) {
    const error = /** @type {Error} */ (thrown);
    throw new Failure("passkey", `${cause_of(error)} ${t("Browser message: {message}", { message: error.message })}`);
  }
}

/** Returns the public key. The site stores nothing until two operators enter it. @param {string} name */
export async function create_passkey(name) {
  const { challenge, rp_id } = await challenge_for(name);
  const response = /** @type {AuthenticatorAttestationResponse} */ (await response_to(() => navigator.credentials.create({
    publicKey: {
      challenge: decode(challenge),
      rp: { id: rp_id, name: "payswitch" },
      // With a fixed ID, a new passkey would overwrite the registered one.
      user: { id: crypto.getRandomValues(new Uint8Array(16)), name, displayName: name },
      pubKeyCredParams: [ES256, RS256].map(alg => ({ type: "public-key", alg })),
      authenticatorSelection: { residentKey: "required", userVerification: "required" },
    },
  })));
  const key = response.getPublicKey();
  if (!key) throw new Failure("passkey", t("This device cannot use passkeys. Try a security key or another device."));
  return `pk1.${encode(key)}`;
}

/** @param {string} name */
export async function log_in_with_passkey(name) {
  const { statement, challenge, rp_id } = await challenge_for(name);
  const response = /** @type {AuthenticatorAssertionResponse} */ (await response_to(() =>
    navigator.credentials.get({ publicKey: { challenge: decode(challenge), rpId: rp_id, userVerification: "required" } })));
  const assertion = [response.authenticatorData, response.clientDataJSON, response.signature].map(encode);
  await log_in_at("/v1/session/passkey", { token: ["passkey", statement, ...assertion].join(".") });
}
