/**
 * `ananta capture`: starts and stops captures on MUXes and hosts, and returns their packets. Only an audit record is
 * written to the log. MUXes and hosts keep the packets, and end each capture by themselves.
 */
import { AnantaError, type ErrorCode } from "../../../lib/core/errors.js";
import { parseFilter } from "../../../lib/packet/filter/parse-filter.js";
import type { ananta } from "../../../proto/gen/wire.js";
import type { CallContext } from "../../../lib/runtime/env.js";
import { checkName } from "../../projection/registration.js";
import { actorOf, recordAction } from "../audit.js";
import { keyOfHost, keyOfMux } from "../other-replicas.js";
import type { OperatorHandlers, Parts, ReplicaHandlers } from "../parts.js";
import { type Answer, askPlaces, askPlacesHere, type Places } from "./ask-places.js";
import { capturePlan, liveMuxes } from "./capture-places.js";

const SECONDS_MAX = 604_800;
const PACKET_BYTES = { min: 64, max: 65_535 };
/** Maximum size of `parts.captureReaders`. Each replica records a reader of a capture once. */
const READERS_MAX = 1_024;

type Response = ananta.v1.CaptureResponse.$Properties;

export const startCapture: OperatorHandlers["startCapture"] = async (parts, request, call) => {
  const name = checkName(request.name, "name");
  const { filter, trigger } = request;
  parseFilter(filter); // throws INVALID_ARGUMENT
  if (trigger !== "" && trigger !== "rst")
    throw new AnantaError("INVALID_ARGUMENT", `trigger: "${trigger}" is not an event; use rst`);
  const forSeconds = between(request.forSeconds, "for_seconds", { min: 1, max: SECONDS_MAX });
  const packetBytes = between(request.packetBytes || PACKET_BYTES.max, "packet_bytes", PACKET_BYTES);
  const { subject, scope, ...places } = capturePlan(parts.replica.state, request);
  const start = {
    name,
    about: [subject.kind.toLowerCase(), [subject.tenant, subject.name].filter(Boolean).join("/")].join(" "),
    filter,
    ...scope,
    forMs: forSeconds * 1_000,
    ring: request.ring || trigger !== "",
    trigger,
    packetBytes,
  };
  await refuseNameOfOther(parts, start);
  // The audit record comes first, so that no capture runs unrecorded if this replica fails now.
  await recordAction(parts.replica, call, { action: "captured", subject });
  return ask(parts, places, { start });
};

/** Refuses the name of another subject's capture. Asks all MUXes and hosts, because some captures run on no MUX. */
async function refuseNameOfOther(
  parts: Parts,
  { name, about }: { readonly name: string; readonly about: string },
): Promise<void> {
  // An expired host would delay every start by the time that it gets to answer.
  const expired = new Set(parts.replica.state.hosts().flatMap((host) => (host.isExpired ? host.name : [])));
  const { muxes, hosts } = allPlaces(parts);
  const answers = await askPlaces(parts, { muxes, hosts: hosts.filter((host) => !expired.has(host)) }, { list: true });
  const known = [...answers.values()].flatMap(({ captures }) => captures ?? []);
  if (known.some((other) => other.name === name && other.about !== about))
    throw new AnantaError("ALREADY_EXISTS", `capture "${name}" takes other packets; use another name`);
}

export const stopCapture: OperatorHandlers["stopCapture"] = async (parts, request, call) => {
  const name = checkName(request.name, "name");
  const { places } = await ask(parts, allPlaces(parts), { stop: name });
  const has = ({ captures }: ananta.v1.CapturePlace.$Properties): boolean => (captures ?? []).length > 0;
  const found = (places ?? []).filter((place) => has(place) || place.answered !== true);
  if (!found.some(has)) throw new AnantaError("NOT_FOUND", `no MUX or host that answers has a capture "${name}"`);
  await recordAction(parts.replica, call, { action: "stopped", subject: { kind: "Capture", tenant: "", name } });
  return { places: found };
};

export function listCaptures(parts: Parts): Promise<Response> {
  return ask(parts, allPlaces(parts), { list: true });
}

export const readCapture: OperatorHandlers["readCapture"] = async (parts, request, call) => {
  const name = checkName(request.name, "name");
  const place = checkName(request.place, "place");
  if (request.kind !== "mux" && request.kind !== "host")
    throw new AnantaError("INVALID_ARGUMENT", `kind: "${request.kind}" is neither mux nor host`);
  await recordReader(parts, name, call);
  const isMux = request.kind === "mux";
  const places = { muxes: isMux ? [place] : [], hosts: isMux ? [] : [place] };
  const answers = await askPlaces(parts, places, { read: { name, from: request.from } });
  const answer = answers.get(isMux ? keyOfMux(place) : keyOfHost(place));
  if (answer === undefined) throw new AnantaError("UNAVAILABLE", `${request.kind} "${place}" does not answer`);
  // The MUX or host sends the code of its own `AnantaError`.
  if (answer.code) throw new AnantaError(answer.code as ErrorCode, `${place}: ${answer.reason ?? ""}`);
  return { packets: answer.packets ?? [], next: answer.next ?? 0, end: answer.end ?? 0 };
};

/** Handles a forwarded request. Without TLS anyone may call, so it writes an audit record unless a replica sent it. */
export const askCaptures: ReplicaHandlers["askCaptures"] = async (parts, request, call) => {
  const { start, stop, read } = request.question ?? {};
  const name = start?.name ?? stop ?? read?.name ?? null;
  if (name !== null && !(await parts.tickets.isFromReplica(call, request.passedOnBy))) {
    const subject = { kind: "Capture", tenant: "", name: checkName(name, "name") };
    if (read) await recordReader(parts, name, call);
    else await recordAction(parts.replica, call, { action: start ? "captured" : "stopped", subject });
  }
  return askPlacesHere(parts, request);
};

async function recordReader(parts: Parts, name: string, call: CallContext): Promise<void> {
  const key = `${name} ${actorOf(call)}`;
  if (parts.captureReaders.has(key)) return;
  if (parts.captureReaders.size >= READERS_MAX) parts.captureReaders.clear();
  parts.captureReaders.add(key);
  await recordAction(parts.replica, call, { action: "read", subject: { kind: "Capture", tenant: "", name } });
}

function allPlaces(parts: Parts): Places {
  const { state } = parts.replica;
  const hosts = state.hosts().flatMap(({ name, dips }) => (dips.length > 0 ? [name] : []));
  return { muxes: liveMuxes(state), hosts };
}

async function ask(parts: Parts, places: Places, question: ananta.v1.CaptureQuestion.$Properties): Promise<Response> {
  const answers = await askPlaces(parts, places, question);
  return {
    places: [
      ...places.muxes.map((name) => placeOf("mux", name, answers.get(keyOfMux(name)))),
      ...places.hosts.map((name) => placeOf("host", name, answers.get(keyOfHost(name)))),
    ],
  };
}

const placeOf = (kind: string, name: string, answer: Answer | undefined): ananta.v1.CapturePlace.$Properties => ({
  kind,
  name,
  answered: answer !== undefined,
  code: answer?.code ?? "",
  reason: answer?.reason ?? "",
  captures: answer?.captures ?? [],
  mirrors: answer?.mirrors ?? [],
});

function between(value: number, where: string, { min, max }: { readonly min: number; readonly max: number }): number {
  if (value >= min && value <= max) return value;
  throw new AnantaError("INVALID_ARGUMENT", `${where}: ${value} is out of bounds; use ${min} to ${max}`);
}
