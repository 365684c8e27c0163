/** Label selectors in List and Watch. */
import { describe, expect, test } from "vitest";
import type { LogIndex } from "../../../lib/core/brands.js";
import { Watches } from "../../../manager/api/watch.js";
import type { Command } from "../../../manager/state/commands/commands.js";
import { ananta } from "../../../proto/gen/wire.js";
import { decoded } from "../../kit/decoded.js";
import { CALL, edge, FakeStream } from "../edge.js";
import { apiOf } from "../edge-api.js";
import { pool, poolRef } from "../state/fixture.js";

const labelled = (name: string, app: string, members: readonly string[] = []): Command => ({
  kind: "apply-objects",
  objects: [pool(name, members, { labels: { app } })],
});
const deletion = (name: string): Command => ({
  kind: "delete-objects",
  objects: [{ ref: poolRef(name), expectedGeneration: null }],
});

function scene() {
  const { site, replica } = edge();
  const watches = new Watches(replica);
  /** Commits one entry with the commands and their activation. */
  const commit = (...commands: readonly Command[]): LogIndex => {
    const index = (replica.state.appliedIndex + 1) as LogIndex;
    replica.muxSafeIndex.advance(index);
    site.applyAll([...commands, { kind: "activate", upToIndex: index }]);
    if (site.last !== null) watches.applied(site.last, []);
    return index;
  };
  /** Returns a function that takes the events so far. */
  const watch = (selector: string, fromIndex = 0) => {
    const stream = new FakeStream<ananta.v1.WatchEvent.$Properties, never>();
    watches.open(decoded(ananta.v1.WatchRequest, { kind: "BackendPool", selector, fromIndex }), stream);
    return () => stream.take().flatMap(({ type, object }) => (object ? [`${type} ${object.metadata?.name}`] : []));
  };
  return { watches, commit, watch };
}

test("a list has only objects that match, in pages of the given size", async () => {
  const { site, ...rest } = edge();
  site.configure(...["a", "b", "c", "d", "e"].map((name, at) => pool(name, [], { labels: { odd: String(at % 2) } })));
  const list = async (page: string) => {
    const request = { kind: "BackendPool", stale: true, selector: "odd=0", limit: 2, page };
    const { objects, nextPage } = await apiOf(rest).operator.list(request, CALL);
    return [objects?.map(({ metadata }) => metadata?.name), nextPage];
  };
  expect(await list("")).toEqual([["a", "c"], "default/c"]);
  expect(await list("default/c")).toEqual([["e"], ""]);
});

describe("a watch with a selector", () => {
  test("reports objects that begin and stop to match, also when it resumes", () => {
    const { commit, watch } = scene();
    const start = commit(labelled("a", "web"), labelled("b", "db"), labelled("c", "db"));
    const events = watch("app=web");
    expect(events()).toEqual(["added a"]);
    commit(labelled("a", "web", ["10.0.0.1"]), labelled("c", "db", ["10.0.0.2"]));
    commit(labelled("b", "web"));
    commit(labelled("a", "db"));
    const story = ["modified a", "added b", "deleted a"];
    expect(events()).toEqual(story);
    expect(watch("app=web", start)()).toEqual(story);
    commit(deletion("a"), deletion("b"));
    expect(events()).toEqual(["deleted b"]);
  });

  test("reports an object that loses its label and is deleted in one entry", () => {
    const { commit, watch } = scene();
    const events = watch("app=web", commit(labelled("a", "web")));
    commit(labelled("a", "db"), deletion("a"));
    expect(events()).toEqual(["deleted a"]);
  });

  test("knows the labels of objects that came with a snapshot", () => {
    const { watches, commit, watch } = scene();
    const index = commit(labelled("a", "web"));
    watches.restored();
    const events = watch("app=web", index);
    commit(labelled("a", "db"));
    expect(events()).toEqual(["deleted a"]);
  });
});
