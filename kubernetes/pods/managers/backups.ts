/** The site's last snapshot, compressed, in Secrets. A backup is deleted only when a newer one is complete. */
import { randomBytes } from "node:crypto";
import { z } from "zod";
import { orNull } from "../../../lib/core/errors.js";
import { labelsOf, type Namespace, type WithData } from "../namespace.js";

/** Maximum size of the part of a backup in one Secret. Kubernetes limits a Secret to 1 MiB. */
const PART_BYTES = 900_000;
const FACTS = "ananta/backup";
/** Age in ms at which an incomplete backup is deleted. A younger one may be a second keeper's, during an upgrade. */
const ABANDONED_MS = 300_000;

const facts = z.object({
  /** Common beginning of the names of its Secrets. */
  name: z.string(),
  partCount: z.number(),
  clusterId: z.string().optional(),
  epoch: z.number(),
  /** The backup contains the log at least up to this index. */
  index: z.number(),
  /** Lowest node id that no Manager had used when the backup was made. */
  nextId: z.number(),
  /** Time of the backup in RFC 3339. */
  savedAt: z.string(),
});

type Facts = z.infer<typeof facts>;
type Position = Pick<Facts, "epoch" | "index">;
export type Backup = Facts & { readonly secrets: readonly string[] };

/** Positive if `a` has more of the log than `b`. */
export const lead = (a: Position, b: Position): number => a.epoch - b.epoch || a.index - b.index;

/** Names of a backup's Secrets. The padding makes them sort in the order of the parts. */
const secretsOf = ({ name, partCount }: Facts): readonly string[] =>
  Array.from({ length: partCount }, (_, part) => `${name}-${String(part).padStart(3, "0")}`);

function factsOf({ metadata }: WithData): Facts | null {
  return orNull(() => facts.parse(JSON.parse(metadata.annotations?.[FACTS] ?? "")));
}

const isComplete = (backup: Facts, secrets: readonly WithData[]): boolean =>
  secretsOf(backup).every((name) => secrets.some(({ metadata }) => metadata.name === name));

/** Returns the newest backup that has all its parts. */
export async function newestBackup(namespace: Namespace): Promise<Backup | null> {
  const secrets = await namespace.list<WithData>("secrets", "backup");
  const all = secrets.flatMap((secret) => factsOf(secret) ?? []).map((one) => ({ ...one, secrets: secretsOf(one) }));
  return (
    all
      .filter((one) => isComplete(one, secrets))
      .sort(lead)
      .at(-1) ?? null
  );
}

export async function saveBackup(namespace: Namespace, given: Omit<Facts, "name" | "partCount">, bytes: Buffer) {
  const name = `ananta-backup-${randomBytes(4).toString("hex")}`;
  const own = { ...given, name, partCount: Math.ceil(bytes.length / PART_BYTES) };
  const before = await namespace.list<WithData>("secrets", "backup");
  // Abandoned parts go first, because they may fill a quota.
  for (const secret of before) {
    const former = factsOf(secret);
    const isOld = former !== null && Date.parse(own.savedAt) - Date.parse(former.savedAt) >= ABANDONED_MS;
    if (isOld && !isComplete(former, before)) await namespace.delete("secrets", secret);
  }
  const written: WithData[] = [];
  try {
    for (const [part, secret] of secretsOf(own).entries()) {
      const metadata = { name: secret, labels: labelsOf("backup"), annotations: { [FACTS]: JSON.stringify(own) } };
      const data = { [secret]: bytes.subarray(part * PART_BYTES, (part + 1) * PART_BYTES).toString("base64") };
      written.push(await namespace.create("secrets", { metadata, immutable: true, data }));
    }
  } catch (caught) {
    await Promise.allSettled(written.map((secret) => namespace.delete("secrets", secret)));
    throw caught;
  }
  for (const secret of before) {
    const former = factsOf(secret); // a Secret with unreadable facts stays: it may be newer
    if (former !== null && lead(own, former) >= 0) await namespace.delete("secrets", secret);
  }
}
