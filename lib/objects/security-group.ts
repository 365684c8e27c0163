/**
 * SecurityGroup: a stateful packet filter. The matching rule with the lowest priority number decides, and replies of
 * allowed flows pass. Without a match the flow is denied.
 */
import { isPrefix } from "../core/prefix.js";
import type { Definition } from "./definition.js";
import { choice, integer, list, name, ports, record, text, type ValueOf } from "./fields.js";
import type { Complain } from "./problems.js";
import { fieldOf, findTwins, isMapping } from "./unchecked.js";

const RULES_MAX = 256;
/** Maximum number of groups that one object names. */
const GROUPS_MAX = 5;
const NAMED_GROUP = /^sg:[a-z0-9]([a-z0-9-]{0,61}[a-z0-9])?$/;

const rule = record(
  "a rule with direction, protocol, peer, action and priority",
  {
    direction: choice("a direction", ["in", "out"], { description: "in: flows to the DIP; out: flows from the DIP." }),
    protocol: choice("a protocol", ["tcp", "udp", "icmp", "all"], { description: "Protocol of the flows." }),
    ports: list("ports", ports(), {
      max: 32,
      ifTooMany: "more than 32 ports; use ranges",
      default: [],
      description:
        'Destination ports, for tcp and udp: 8080 or "9000-9010". Inbound they are ports of the VIP if a Vip names the group, and of the DIP if a pool does. Left out: all.',
    }),
    peer: text("a peer", {
      accepts: (peer) => peer === "probe" || NAMED_GROUP.test(peer) || isPrefix(peer),
      advice: 'use a prefix as in 203.0.113.0/24, "sg:NAME" or "probe"',
      description:
        'The other end: a prefix, "sg:NAME" for packets through a Vip with that group, or "probe" for the host\'s health checks.',
    }),
    action: choice("an action", ["allow", "deny"], {
      description: "Action for a new flow; replies to it always pass.",
    }),
    priority: integer("a priority", 1, 4_096, {
      description: "The lowest number that matches decides, 1 to 4096; unique per direction. No match: denied.",
    }),
  },
  {
    check: checkPorts,
    needs: [
      {
        field: "peer",
        what: "direction in; only a prefix matches flows from the DIP",
        isMet: ({ peer, direction }) => direction === "in" || isPrefix(peer),
      },
      {
        field: "peer",
        what: "protocol tcp, udp or all, because health checks use no ICMP",
        isMet: ({ peer, protocol }) => peer !== "probe" || protocol !== "icmp",
      },
    ],
  },
);

const spec = record("a mapping with rules", {
  rules: list("rules", rule, {
    max: RULES_MAX,
    check: checkPriorities,
    isAlwaysShown: true,
    description: `Allowed and denied flows; at most ${RULES_MAX} rules. Stateful; a flow without a matching rule is denied.`,
  }),
});

export type SecurityGroupSpec = ValueOf<typeof spec>;

export const SECURITY_GROUP: Definition<SecurityGroupSpec> = {
  description: "A stateful firewall on the hosts, for the flows through VIPs and for the DIPs of pools that name it.",
  level: 1,
  aliases: ["sg", "sgs"],
  spec,
  columns: { RULES: ({ rules }) => rules.length },
  wideColumns: { PEERS: ({ rules }) => [...new Set(rules.map(({ peer }) => peer))] },
};

/** Field of other kinds that names groups. `purpose` is such as "guard the DIPs". */
export const groupNames = (purpose: string) =>
  list("names of SecurityGroups", name("name a SecurityGroup"), {
    shortNoun: "groups",
    max: GROUPS_MAX,
    default: [],
    description: `SecurityGroups of the same tenant that ${purpose}, at most ${GROUPS_MAX}; changeable at any time.`,
  });

function checkPorts(rule: unknown, complain: Complain): void {
  const { ports, protocol } = isMapping(rule) ? rule : {};
  if (Array.isArray(ports) && ports.length > 0 && (protocol === "icmp" || protocol === "all"))
    complain(["ports"], `${protocol} has no ports; leave them out, or use tcp or udp`);
}

function checkPriorities(rules: unknown, complain: Complain): void {
  const priorityOf = (rule: unknown): string | null => {
    const [direction, priority] = [fieldOf(rule, "direction"), fieldOf(rule, "priority")];
    return priority === null || direction === null ? null : `${direction} priority ${priority}`;
  };
  findTwins(rules, priorityOf, ({ at, first, identity }) => {
    const message = `${identity} is that of spec.rules[${first}] already; priorities are unique per direction`;
    complain([at, "priority"], message);
  });
}
