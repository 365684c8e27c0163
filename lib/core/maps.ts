/** Maps whose entries are made when they are first needed. */

/** A `Map` or a `WeakMap`. */
interface AnyMap<Key, Value> {
  get(key: Key): Value | undefined;
  set(key: Key, value: Value): unknown;
}

/** Returns the value of `key`, after storing the result of `create` if there is none. */
export function entryOf<Key, Value>(map: AnyMap<Key, Value>, key: Key, create: () => NoInfer<Value>): Value {
  let value = map.get(key);
  if (value === undefined) map.set(key, (value = create()));
  return value;
}

/** Adds `member` to the set of `key`. */
export function addMember<Key, Member>(map: Map<Key, Set<Member>>, key: Key, member: Member): void {
  entryOf(map, key, () => new Set()).add(member);
}

/** Deletes `member` from the set of `key`, and the set if it is then empty. */
export function deleteMember<Key, Member>(map: Map<Key, Set<Member>>, key: Key, member: Member): void {
  const members = map.get(key);
  members?.delete(member);
  if (members?.size === 0) map.delete(key);
}
