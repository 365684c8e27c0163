/** The rule for who serves (docs/concepts/failover.md), on random pools, against plain statements of it. */
import { describe, expect, it } from "vitest";
import type { DipId, PoolId } from "../../lib/core/brands.js";
import { given } from "../../lib/core/present.js";
import { createRandom } from "../../lib/core/random.js";
import { ORDERS, VERDICTS } from "../../lib/dataplane/member-facts.js";
import { MEMBER_DOWN, MEMBER_ENDED, type MuxPoolItem, type MuxPoolMember } from "../../lib/dataplane/mux-items.js";
import { failsOpen, servingMembers, successorIn, withStates } from "../../lib/dataplane/serving-members.js";
import { SEED } from "../packet/packet-kit.js";

const CASES = 3_000;
const BAD_VERDICTS = VERDICTS.filter((verdict) => verdict !== "passing");
const random = createRandom(SEED);
const any = <T>(...choices: readonly T[]): T => choices[random.below(choices.length)]!;
const sometimes = <T>(oneIn: number, ...choices: readonly T[]): T | undefined =>
  random.below(oneIn) === 0 ? any(...choices) : undefined;
const shuffled = <T>(items: readonly T[]): readonly T[] =>
  items
    .map((item) => ({ item, place: random.nextFloat() }))
    .sort((a, b) => a.place - b.place)
    .map(({ item }) => item);

function anyPool(factsOf: () => Partial<MuxPoolMember>): MuxPoolItem {
  const members = Array.from({ length: random.below(6) }, (_, at) => ({
    dipId: (at + 1) as DipId,
    weight: any(0, 1, 1, 100, 100, 100),
    ...given({ backup: sometimes(3, true as const) }),
    ...factsOf(),
  }));
  const options = { failOpen: sometimes(2, true as const), failoverPermille: sometimes(2, 340, 500, 1_000) };
  return { kind: "pool", poolId: 1 as PoolId, maxMembers: 5, members, ...given(options) };
}

const anyFacts = () =>
  given({
    verdict: any(undefined, undefined, ...BAD_VERDICTS),
    order: sometimes(3, ...ORDERS),
    silent: sometimes(4, true as const),
  });

const shared = Array.from({ length: CASES }, () => withStates(anyPool(anyFacts)));
const single = Array.from({ length: CASES }, () => {
  const pool = anyPool(anyFacts);
  const ranks = shuffled(pool.members.map(({ dipId }) => dipId));
  const dipId = random.below(pool.members.length + 1) as DipId;
  const active = { epoch: dipId === 0 ? 0 : 7, dipId, ...given({ waiting: sometimes(5, true as const) }) };
  return withStates({ ...pool, members: pool.members.map((member, at) => ({ ...member, rank: ranks[at]! })), active });
});
const withoutFacts = Array.from({ length: CASES }, () => anyPool(() => given({ state: any(undefined, 1, 2, 3) })));
const all = [...shared, ...single];

const ids = (members: readonly MuxPoolMember[]): readonly number[] => members.map(({ dipId }) => dipId).sort();
const served = (pool: MuxPoolItem): readonly number[] => ids(servingMembers(pool));
const isAllowed = ({ weight, order = "up" }: MuxPoolMember): boolean => weight > 0 && order === "up";
const isAlive = (member: MuxPoolMember): boolean => isAllowed(member) && !member.silent;
const isUp = (member: MuxPoolMember): boolean => isAlive(member) && !member.verdict;
const isPrimary = ({ backup }: MuxPoolMember): boolean => !backup;
const activeIn = ({ members, active }: MuxPoolItem) => members.find(({ dipId }) => dipId === active?.dipId);
const isSame = (a: unknown, b: unknown): boolean => JSON.stringify(a) === JSON.stringify(b);

/** States that `holds` is true for each of the pools that `applies` to, and that these are not few. */
function claim(title: string, pools: readonly MuxPoolItem[], applies: Question, holds: Question): void {
  it(title, () => {
    const cases = pools.filter(applies);
    expect(cases.length).toBeGreaterThan(30);
    expect(cases.find((pool) => !holds(pool))).toBeUndefined();
  });
}

type Question = (pool: MuxPoolItem) => boolean;
const always: Question = () => true;
const has =
  (is: (member: MuxPoolMember) => boolean): Question =>
  (pool) =>
    pool.members.some(is);
const servesOnly =
  (is: (member: MuxPoolMember) => boolean): Question =>
  (pool) =>
    servingMembers(pool).every(is);
const mustFailOpen: Question = (pool) => pool.failOpen === true && !has(isUp)(pool) && has(isAlive)(pool);

describe(`new flows go (seed ${SEED})`, () => {
  claim("never to a member that drains, is set down, or has no weight", all, always, servesOnly(isAllowed));

  claim("only to members that are up, if there is one", all, has(isUp), servesOnly(isUp));

  claim(
    "to no member that fails or has not been probed, unless the pool fails open",
    all,
    ({ failOpen }) => !failOpen,
    servesOnly(({ verdict }) => !verdict),
  );

  claim("to no dead host while a live member could serve", all, mustFailOpen, servesOnly(isAlive));

  claim(
    "to no closed port while another may be open",
    all,
    has((member) => isAlive(member) && member.verdict !== "closed"),
    servesOnly(({ verdict }) => verdict !== "closed"),
  );

  claim(
    "to open ports, if the pool fails open and knows one",
    shared,
    (pool) => mustFailOpen(pool) && has((member) => isAlive(member) && member.verdict === "failing")(pool),
    (pool) => isSame(served(pool), ids(pool.members.filter((one) => isAlive(one) && one.verdict === "failing"))),
  );

  claim(
    "to some member, if one is allowed and either passes its probe or the pool fails open",
    shared,
    (pool) => has((member) => isAllowed(member) && (!member.verdict || pool.failOpen === true))(pool),
    (pool) => served(pool).length > 0,
  );

  claim("to all primaries that are up, and to the backups if those are too few", shared, has(isUp), (pool) => {
    const up = pool.members.filter(isUp);
    const share = up.filter(isPrimary).length / pool.members.filter(isPrimary).length;
    const areEnough = share > 0 && share >= (pool.failoverPermille ?? 0) / 1_000;
    return isSame(served(pool), ids(areEnough ? up.filter(isPrimary) : up));
  });

  claim("to the same members in any order of the list", all, always, (pool) => {
    const other = { ...pool, members: shuffled(pool.members) };
    return isSame(served(other), served(pool)) && successorIn(other) === successorIn(pool);
  });

  claim("to the members that release 0.3.0 chose, if the item has only states", withoutFacts, always, (pool) => {
    const inState = (wanted?: number) => pool.members.filter(({ weight, state }) => weight > 0 && state === wanted);
    const [up, primariesUp] = [inState(), inState().filter(isPrimary)];
    const least = Math.max(1, (pool.members.filter(isPrimary).length * (pool.failoverPermille ?? 0)) / 1_000);
    const rest = up.length === 0 && pool.failOpen ? inState(MEMBER_DOWN) : up;
    return (
      isSame(served(pool), ids(primariesUp.length >= least ? primariesUp : rest)) && isSame(withStates(pool), pool)
    );
  });
});

describe(`a pool (seed ${SEED})`, () => {
  claim("says that it fails open if it does", shared, mustFailOpen, failsOpen);

  claim("does not say so while a member is up", all, has(isUp), (pool) => !failsOpen(pool));
});

describe(`a pool with one active member (seed ${SEED})`, () => {
  const isActiveUp: Question = (pool) => has((member) => member === activeIn(pool) && isUp(member))(pool);
  const isAwaited = (member: MuxPoolMember): boolean =>
    isAlive(member) && member.verdict === "pending" && !member.order;

  claim("serves no other, and ends the flows of all others", single, always, (pool) =>
    pool.members.every(
      (member) => member === activeIn(pool) || (member.state === MEMBER_ENDED && !served(pool).includes(member.dipId)),
    ),
  );

  claim("serves it while it is up, but not before the handover has ended", single, isActiveUp, (pool) =>
    isSame(served(pool), pool.active?.waiting ? [] : [pool.active?.dipId]),
  );

  claim("keeps it while it is up, whatever its rank", single, isActiveUp, (pool) => successorIn(pool) === null);

  claim(
    "keeps it while its first probe is under way",
    single,
    (pool) => has((member) => member === activeIn(pool) && isAwaited(member))(pool),
    (pool) => successorIn(pool) === null,
  );

  claim(
    "replaces it otherwise by the first member in rank that is up",
    single,
    (pool) => has(isUp)(pool) && !isActiveUp(pool) && !has(({ verdict }) => verdict === "pending")(pool),
    (pool) => successorIn(pool) === pool.members.filter(isUp).sort((a, b) => a.rank! - b.rank!)[0]?.dipId,
  );

  claim(
    "serves the successor, and keeps it",
    single,
    (pool) => successorIn(pool) !== null,
    (pool) => {
      const next = withStates({ ...pool, active: { epoch: 8, dipId: successorIn(pool)! } });
      return isSame(served(next), [next.active?.dipId]) && successorIn(next) === null;
    },
  );
});
