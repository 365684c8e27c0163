/** The ports of a Vip's rule: one, a range, or 0 for all. Both stored rules and protobuf rules have this shape. */
export interface RulePorts {
  readonly port: number;
  /** Absent or 0: the rule has one port. */
  readonly endPort?: number | undefined;
}

export const lastPortOf = ({ port, endPort }: RulePorts): number => endPort || port;

export const isRange = (rule: RulePorts): boolean => lastPortOf(rule) > rule.port;

export const portCount = (rule: RulePorts): number => lastPortOf(rule) - rule.port + 1;

export const hasPort = (rule: RulePorts, port: number): boolean => port >= rule.port && port <= lastPortOf(rule);

export const eachPort = (rule: RulePorts): readonly number[] =>
  isRange(rule) ? Array.from({ length: portCount(rule) }, (_, at) => rule.port + at) : [rule.port];

/** Text such as "80" or "30000-30100". */
export const portsText = (rule: RulePorts): string =>
  isRange(rule) ? `${rule.port}-${lastPortOf(rule)}` : `${rule.port}`;

/** Returns the parts of a rule's ports that none of the others has. */
export function portsWithout(
  rule: RulePorts,
  others: readonly RulePorts[],
): readonly { port: number; endPort: number }[] {
  const parts = [];
  const last = lastPortOf(rule);
  let { port } = rule;
  for (const other of others
    .filter((one) => one.port <= last && lastPortOf(one) >= rule.port)
    .sort((a, b) => a.port - b.port)) {
    if (other.port > port) parts.push({ port, endPort: other.port - 1 });
    port = Math.max(port, lastPortOf(other) + 1);
  }
  return port > last ? parts : [...parts, { port, endPort: last }];
}
