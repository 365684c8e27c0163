/** Answers the Managers' packet capture requests at a MUX or host (proto/ananta/v1/capture.proto). */
import { AnantaError } from "../core/errors.js";
import { pick } from "../core/present.js";
import type { Capture, CaptureSpec } from "../dataplane/capture/capture.js";
import type { Captures } from "../dataplane/capture/captures.js";
import { DROP_REASONS } from "../dataplane/drop-reasons.js";
import { PACKET_BYTES_MAX } from "../dataplane/packet-batch.js";
import { addressWords } from "../packet/address-words.js";
import type { ananta } from "../../proto/gen/wire.js";
import type { Clock } from "../runtime/env.js";

type Question = ananta.v1.CaptureQuestion;
type Answer = ananta.v1.CaptureAnswer.$Properties;

/** Maximum captured bytes per answer. Other messages on the same stream wait for at most one answer. */
const ANSWER_BYTES = 262_144;

export function answerCapture(captures: Captures, question: Question, clock: Clock): Answer {
  const id = question.id;
  try {
    return { id, ...answerOf(captures, question, clock) };
  } catch (caught) {
    const { code, message } = AnantaError.from(caught);
    return { id, code, reason: message };
  }
}

function answerOf(captures: Captures, { start, stop, list, read }: Question, clock: Clock): Omit<Answer, "id"> {
  const nowMs = clock.nowMs();
  const wallMs = captures.wallOffsetMs;
  const stateOf = (capture: Capture) => stateFor(capture, wallMs, captures.counts.missed);
  if (start) return { captures: [stateOf(captures.start(specOf(start), nowMs))] };
  if (stop) {
    const stopped = captures.stop(stop, nowMs);
    return { captures: stopped === null ? [] : [stateOf(stopped)] };
  }
  if (list === true) return { captures: captures.list().map(stateOf) };
  const page = captures.read(read?.name ?? "", read?.from ?? 0, ANSWER_BYTES);
  if (page === null) throw new AnantaError("NOT_FOUND", `there is no capture "${read?.name ?? ""}" here`);
  return {
    packets: page.packets.map((packet) => ({
      timeUs: Math.floor((wallMs + packet.timeMs) * 1_000),
      point: packet.point,
      originalBytes: packet.originalBytes,
      data: packet.bytes,
      dropped: packet.drop < 0 ? "" : (DROP_REASONS[packet.drop] ?? ""),
    })),
    next: page.next,
    end: page.end,
  };
}

function specOf(spec: ananta.v1.CaptureSpec): CaptureSpec {
  const words = (text: string) => addressWords(text) ?? new Int32Array(4);
  const vip = spec.vip;
  return {
    ...pick(spec, "name", "about", "filter"),
    scope: {
      vip: vip === "" ? null : words(vip),
      dipIds: new Set(spec.dipIds),
      locators: spec.locators.map(words),
      isAll: spec.all,
    },
    forMs: spec.forMs,
    isRing: spec.ring,
    trigger: spec.trigger === "rst" ? "rst" : null,
    packetBytes: spec.packetBytes || PACKET_BYTES_MAX,
  };
}

const stateFor = (capture: Capture, wallMs: number, missed: number): ananta.v1.CaptureState.$Properties => ({
  ...pick(capture.spec, "name", "about", "filter"),
  startedAtMs: Math.floor(wallMs + capture.startedMs),
  endsAtMs: Math.floor(wallMs + capture.endsAtMs),
  ended: capture.end ?? "",
  ...pick(capture, "packets", "bytes", "events"),
  missed,
});
