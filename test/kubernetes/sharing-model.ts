/** A user's view of a few Services that compete for addresses: what the user does, and what must hold afterwards. */
import { isEqual } from "../../lib/core/equal.js";
import type { Random } from "../../lib/core/random.js";

export const POOL = ["203.0.113.10", "203.0.113.11", "203.0.113.12"] as const;
const OUTSIDE_POOL = "192.0.2.7";
const NAMES = ["a", "b", "c", "d", "e"];
const PORTS = [[80], [80], [81], [82], [83], [80, 81]];
/** "ananta k" demands sharing within a namespace, and "metallb k" only permits it. Both have the key "k". */
const KEYS = [null, null, "ananta k", "ananta k", "ananta j", "metallb k", "metallb k", "metallb j"];
const REQUESTS = [null, null, null, ...POOL, OUTSIDE_POOL];

export interface Spec {
  readonly namespace: string;
  readonly ports: readonly number[];
  readonly key: string | null;
  readonly request: string | null;
}

export type Edit =
  | { readonly kind: "create"; readonly name: string; readonly spec: Spec; readonly statusOf?: string }
  | { readonly kind: "change"; readonly name: string; readonly spec: Partial<Spec> }
  | { readonly kind: "delete"; readonly name: string };

export type Step =
  | Edit
  /** The controller is stopped during the edits, and so sees them all at once. */
  | { readonly kind: "restart"; readonly edits: readonly Edit[] }
  /** The site loses its Vips. With `isLate`, the controller runs before the site has its pool again. */
  | { readonly kind: "rebuild"; readonly isLate: boolean };

export interface Observed extends Spec {
  readonly name: string;
  readonly address: string | null;
  readonly reason: string;
  readonly message: string;
  /** Rules that lead to the Service's own node port, such as "203.0.113.10:80". */
  readonly rules: readonly string[];
}

export interface State {
  /** The oldest one first. */
  readonly services: readonly Observed[];
  /** Addresses of all Vips. */
  readonly vips: readonly string[];
  /** Number of rules of all Vips. */
  readonly ruleCount: number;
}

export function randomStep(random: Random, { services }: State): Step {
  const pick = <Item>(items: readonly Item[]): Item => items[random.below(items.length)]!;
  const editOf = (name: string): Edit => {
    const spec = { ports: pick(PORTS), key: pick(KEYS), request: pick(REQUESTS) };
    if (services.some((one) => one.name === name)) {
      const field = pick(["key", "key", "key", "ports", "ports", "request", "request", null] as const);
      return field === null ? { kind: "delete", name } : { kind: "change", name, spec: { [field]: spec[field] } };
    }
    const namespace = random.below(6) === 0 ? "other" : "default";
    const copied = services.length > 0 && random.below(4) === 0 ? { statusOf: pick(services).name } : {};
    return { kind: "create", name, spec: { ...spec, namespace, request: pick([null, spec.request]) }, ...copied };
  };
  const [dice, name] = [random.below(12), pick(NAMES)];
  if (dice === 0) return { kind: "restart", edits: [] };
  if (dice === 1) return { kind: "rebuild", isLate: random.below(2) === 0 };
  if (dice > 3) return editOf(name);
  return { kind: "restart", edits: [name, pick(NAMES.filter((other) => other !== name))].map(editOf) };
}

export const editsOf = (step: Step): readonly Edit[] =>
  step.kind === "restart" ? step.edits : step.kind === "rebuild" ? [] : [step];

const keyOf = ({ key }: Spec): string | undefined => key?.split(" ")[1];
const isReady = ({ reason }: Observed): boolean => reason === "InForce";
const overlap = (a: Spec, b: Spec): boolean => a.ports.some((port) => b.ports.includes(port));
const mustShare = (a: Spec, b: Spec): boolean =>
  a.key?.startsWith("ananta") === true && a.key === b.key && a.namespace === b.namespace;
const isServed = ({ address, ports, rules }: Observed): boolean =>
  isEqual(
    rules,
    ports.map((port) => `${address ?? ""}:${port}`),
  );

export class Invariants {
  readonly #isSharedAcrossNamespaces: boolean;
  /** Services that have set, changed or dropped a key, and have not been ready since. That may ask for an address. */
  readonly #rekeyed = new Set<string>();
  /** Services whose oldest peer has got the address that it requests, and that have not been ready since. */
  readonly #following = new Set<string>();

  constructor(isSharedAcrossNamespaces: boolean) {
    this.#isSharedAcrossNamespaces = isSharedAcrossNamespaces;
  }

  /** Returns the violations. Both states are settled. */
  check(before: State, step: Step, after: State): readonly string[] {
    const found: string[] = [];
    const edits = editsOf(step);
    const formerOf = ({ name }: Observed): string | null => {
      const edit = edits.find((one) => one.name === name);
      const source = edit?.kind === "create" ? edit.statusOf : name;
      return before.services.find((one) => one.name === source)?.address ?? null;
    };
    for (const now of after.services) {
      const expect = (holds: boolean, text: string): void => {
        if (!holds) found.push(`${now.name}: ${text}`);
      };
      const was = before.services.find(({ name }) => name === now.name);
      if (was === undefined) this.#rekeyed.delete(now.name);
      if (was === undefined ? mustShare(now, now) : was.key !== now.key) this.#rekeyed.add(now.name);

      const former = formerOf(now);
      const peers = after.services.filter((one) => mustShare(now, one));
      // The oldest Service at the former address leads. So does an older one that already has the requested address.
      const isThere = (one: Observed) => one.request === now.address && formerOf(one) === now.address;
      const oldest = peers.find((one) => formerOf(one) === former || isThere(one));
      const isLed = oldest !== undefined && oldest.request === oldest.address && oldest.address !== former;
      if (was === undefined) this.#following.delete(now.name);
      if (isLed && oldest !== now) this.#following.add(now.name);
      const follows = this.#following.has(now.name) && peers.some((one) => one !== now && one.address === now.address);
      const hasAsked = now.request === null ? this.#rekeyed.has(now.name) || follows : now.request === now.address;
      if (former !== null && former !== now.address)
        expect(now.address !== null && hasAsked, "gets another address only if it asks for one");
      if (was !== undefined && isServed(was) && isEqual(was.ports, now.ports))
        expect(isServed(now), "stays served unless it changes its ports");
      expect(isServed(now) || now.rules.length === 0, "has all its ports at the address in its status, or none");
      if (isReady(now)) {
        expect(isServed(now) && (now.request ?? now.address) === now.address, "is ready only if served as it asks");
        for (const other of after.services.filter((one) => one !== now && isReady(one)))
          if (other.address === now.address) expect(this.#mayShare(now, other), "shares only by its key");
          else expect(!mustShare(now, other), "has the address of the others with its key");
        this.#rekeyed.delete(now.name);
        this.#following.delete(now.name);
      } else {
        expect(this.#hasObstacle(now, after), "is ready if it can be served");
        expect(isServed(now) || now.message.includes(now.address ?? ""), "names the address that is not served");
      }
    }
    const used = new Set(after.services.filter(isServed).map(({ address }) => address));
    const ruleCount = after.services.flatMap(({ rules }) => rules).length;
    if (after.vips.length !== used.size || after.ruleCount !== ruleCount) found.push("no Vip or rule is left over");
    const outline = ({ services }: State) => services.map(({ address, reason, rules }) => [address, reason, rules]);
    if (edits.length === 0 && !isEqual(outline(before), outline(after)))
      found.push("a restart or a rebuild changes nothing");
    return found;
  }

  #mayShare(a: Observed, b: Observed): boolean {
    const isAllowed = a.namespace === b.namespace || this.#isSharedAcrossNamespaces;
    return a.key !== null && keyOf(a) === keyOf(b) && isAllowed && !overlap(a, b);
  }

  /** True if the user can see a reason why the Service does not get what it asks for. */
  #hasObstacle(service: Observed, { services, vips }: State): boolean {
    const others = services.filter((one) => one !== service);
    const peers = others.filter((one) => mustShare(service, one));
    const wanted = service.request ?? peers.find(isReady)?.address ?? service.address;
    const isAlongside = (one: Observed) => mustShare(service, one) && one.address === service.address;
    const leads = service.request !== null && isServed(service) && services.find(isAlongside) === service;
    const follows = (peer: Observed) => leads && peer.request === null && isAlongside(peer) && isServed(peer);
    const disagrees = (peer: Observed) => !follows(peer) && (!isReady(peer) || peer.address !== wanted);
    if (wanted === OUTSIDE_POOL || peers.some(disagrees)) return true;
    const isFull = vips.length === POOL.length;
    if (wanted === null) return isFull;
    const mayLeave = service.request === null && peers.length === 0 && this.#rekeyed.has(service.name);
    // A Service whose key has another address is about to leave, and shares the present one with nobody new.
    const isLeaving = (one: Observed) =>
      services.some((peer) => mustShare(one, peer) && (peer.address ?? one.address) !== one.address);
    const isBlocked = others.some((one) => one.address === wanted && (!this.#mayShare(service, one) || isLeaving(one)));
    return isBlocked && (isFull || !mayLeave || !isServed(service));
  }
}
