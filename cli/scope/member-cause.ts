/** [pure] Finds out why a member of a pool does not take a client's new connections. */
import type { Cause } from "./causes.js";
import type { MemberFacts } from "./facts.js";

export interface MemberFinding {
  readonly cause: Cause;
  /** Says what is wrong, without the member's name: "nothing listens on port 8080". */
  readonly text: string;
}

/** Returns null for a member without a fault. Its first fault decides, in the order of the packet's way. */
export function memberCause(member: MemberFacts): MemberFinding | null {
  const { health, reason, answered, drop, port } = member;
  const found = (cause: Cause, text: string): MemberFinding => ({ cause, text });
  if (health === "no-host") return found("no-host", "no host runs the backend");
  if (health === "silent") return found("host-silent", reason);
  if (!answered) return found("host-silent", `host ${member.host} did not answer the Managers in time`);
  if (drop === "hairpin")
    return found("own-member", "the VIP leads back to the client itself, and the host drops that");
  if (drop === "security_group") return found("security-group", "a security group does not allow this client");
  if (drop === "outside_region")
    return found("security-group", "the VIP is bound to its region, and the client is in another one");
  if (member.isStandby) return null;
  // A member that is not up is not active either. The reason for the first follows below.
  if (drop !== "" && (drop !== "not_active" || health === "up"))
    return found("out-of-service", `its host drops new connections (${drop})`);
  const [service, ...others] = member.ports;
  if (service?.result === "refused") {
    const open = others.filter(({ result }) => result === "open").map((one) => one.port);
    if (open.length === 0) return found("not-listening", `nothing listens on port ${port}`);
    return found("wrong-backend-port", `nothing listens on port ${port}, but port ${open.join(" and ")} answers`);
  }
  const isDown = health === "down";
  if (service?.result === "blocked" && isDown)
    return found("probe-blocked", `a security group drops the health check (${reason})`);
  if (member.queueFull > 0) {
    const text = `${member.waiting} connections wait at port ${port}, and its accept queue is full`;
    return found("accept-queue-full", text);
  }
  if (service?.result === "silent") return found("machine-silent", `port ${port} does not answer`);
  if (isDown && member.isSetDown) return found("out-of-service", reason);
  if (isDown) return found("probe-down", `the health check fails: ${reason}`);
  return null;
}
