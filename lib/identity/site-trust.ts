/**
 * Which CA a server trusts, and how the server adopts the next CA after a rotation (decision 174):
 *
 *     server connected             a Manager announces the CA on the open stream
 *     offline, routine rotation    each CA has signed its successor's pin, and any Manager serves these signatures
 *     offline, CA key was stolen   an operator supplies the new pin
 *
 * (T1) A server never goes back to a former generation by itself.
 */
import { X509Certificate } from "node:crypto";
import { ananta } from "../../proto/gen/wire.js";
import { AnantaError } from "../core/errors.js";
import type { Env, Method } from "../runtime/env.js";
import { keyOfText, pinOf, provenKey } from "../tls/key-proof.js";
import { callsOf } from "../rpc/method.js";
import { GrpcNetwork } from "../rpc/grpc-network.js";
import { type CaFacts, factsOf } from "../tls/ca.js";
import { ANY_PIN } from "../tls/pinned-credentials.js";
import { knownManagers, requireServerFile, SERVER_FILES, writeServerFile } from "./server-folder.js";

export const CALL_MS = 3_000;
export const ENROLMENT = callsOf(ananta.v1.EnrolmentService, ananta.v1);

type CallEnv = Pick<Env, "clock" | "log">;

export const trustedIn = (folder: string): CaFacts => factsOf(requireServerFile(folder, SERVER_FILES.ca));

/** Stores a CA as trusted if it is newer than the present one (T1). Returns true if that CA is now trusted. */
export async function trust(folder: string, certificate: string): Promise<boolean> {
  const [present, next] = [trustedIn(folder), factsOf(certificate)];
  if (next.generation <= present.generation) return next.pin === present.pin;
  await writeServerFile(folder, SERVER_FILES.ca, next.certificate);
  return true;
}

/** Makes one call without a client certificate, to a Manager whose CA has the given pin. */
export function callPinned<Request, Response>(
  { clock, log }: CallEnv,
  { pin, address, deadlineMs = CALL_MS }: { pin: string; address: string; deadlineMs?: number },
  method: Method<Request, Response>,
  request: Request,
): Promise<Response> {
  const channel = new GrpcNetwork({ clock, log, insecure: false, pin }).connect(address);
  return channel.call(method, request, { deadlineMs }).finally(() => channel.close());
}

export interface OfferedCa extends CaFacts {
  /** True if this CA has the known pin, or a chain of signatures leads from that pin to it. Else it may be forged. */
  readonly isProven: boolean;
}

/** Asks the Managers for their CAs, and returns the answers, the newest CA first. Never rejects. */
export async function offeredCas(
  env: CallEnv,
  pin: string,
  addresses: readonly string[],
): Promise<readonly OfferedCa[]> {
  const asked = addresses.map(async (address) =>
    judged(await callPinned(env, { pin: ANY_PIN, address }, ENROLMENT.getAuthority, {}), pin),
  );
  return (await Promise.allSettled(asked))
    .flatMap((one) => (one.status === "fulfilled" ? [one.value] : []))
    .sort((a, b) => b.generation - a.generation);
}

/** Adopts a newer CA from the Managers, if a chain of signatures leads to it from the CA that is trusted now. */
export async function followSuccessor(env: CallEnv, folder: string): Promise<void> {
  const { pin, generation } = trustedIn(folder);
  const offered = await offeredCas(env, pin, knownManagers(folder));
  const successor = offered.find((one) => one.isProven && one.generation > generation);
  if (successor !== undefined) await trust(folder, successor.certificate);
  else if (offered[0] !== undefined && offered[0].pin !== pin)
    env.log.warn("the Managers have a CA that this server does not trust", {
      remedy: "run ananta join here, with a new token",
    });
}

export const isUntrusted = (caught: unknown): boolean => AnantaError.from(caught).facts["tls"] === true;

/** Runs `work` with the pin. If TLS fails because the Managers have a successor CA, retries with that CA's pin. */
export async function withSuccessor<Result>(
  env: CallEnv,
  pin: string,
  addresses: readonly string[],
  work: (pin: string) => Promise<Result>,
): Promise<Result> {
  try {
    return await work(pin);
  } catch (caught) {
    const offered = isUntrusted(caught) ? await offeredCas(env, pin, addresses) : [];
    const successor = offered.find((one) => one.isProven && one.pin !== pin);
    if (successor === undefined) throw caught;
    return work(successor.pin);
  }
}

/** Checks whether an offered CA has `knownPin` or is a signed successor. Throws for an unreadable certificate. */
export function judged({ certificate, successors }: ananta.v1.Authority, knownPin: string): OfferedCa {
  const reached = successors.reduce((pin, next) => {
    const signer = next.proof ? provenKey(next.proof, "successor", next.pin) : null;
    return signer !== null && pinOf(keyOfText(signer)) === pin ? next.pin : pin;
  }, knownPin);
  const [facts, parsed] = [factsOf(certificate), new X509Certificate(certificate)];
  // The pin covers only the key. The CA's own signature covers the rest.
  return { ...facts, isProven: facts.pin === reached && parsed.ca && parsed.verify(parsed.publicKey) };
}
