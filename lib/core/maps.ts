/** Maps of sets, which hold no empty set. */

/** Adds `member` to the set of `key`. */
export function addMember<Key, Member>(map: Map<Key, Set<Member>>, key: Key, member: Member): void {
  map.getOrInsertComputed(key, () => new Set()).add(member);
}

/** Deletes `member` from the set of `key`, and the set if it is then empty. */
export function deleteMember<Key, Member>(map: Map<Key, Set<Member>>, key: Key, member: Member): void {
  const members = map.get(key);
  members?.delete(member);
  if (members?.size === 0) map.delete(key);
}
