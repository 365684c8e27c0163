/**
 * Result of a stage of the host's pipeline. A verdict is a number, so that a packet allocates nothing.
 *
 *     DONE        the packet left, or it was a message for this host
 *     HELD        the packet waits for a SNAT port, or for its first fragment
 *     CONTINUE    the stage does not decide: the next stage does
 *     0 and up    the packet is dropped; the number is the reason's index in `DROP_REASONS`
 *
 * Parsers return `NO_FAULT` or a fault. Faults are drop reasons, so a stage can return one as its verdict.
 */
import { NO_FAULT } from "../../lib/packet/fault.js";

export type Verdict = number;

export const DONE: Verdict = NO_FAULT;
export const HELD: Verdict = -2;
export const CONTINUE: Verdict = -3;

export const isDrop = (verdict: Verdict): boolean => verdict >= 0;
