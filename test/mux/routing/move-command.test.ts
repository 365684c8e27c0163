/** The setting `onMove`, with commands that the test ends. */
import { expect, test } from "vitest";
import type { IpAddress } from "../../../lib/core/brands.js";
import type { CommandRun } from "../../../lib/runtime/node/child-command.js";
import type { Move } from "../../../mux/routing/layer2-announcer.js";
import { MoveCommand } from "../../../mux/routing/move-command.js";
import { silentLog } from "../../kit/silent-log.js";
import { virtualTime } from "../../kit/virtual-time.js";

function scene() {
  const { time, clock } = virtualTime();
  const runs: CommandRun[] = [];
  const command = new MoveCommand({
    clock,
    log: silentLog,
    name: "web1",
    argv: ["/bin/move"],
    timeoutSeconds: 30,
    run(run) {
      runs.push(run);
      return { cancel: () => undefined, expire: () => run.ended({ code: null, reason: "timed out" }) };
    },
  });
  return {
    time,
    command,
    move: (event: Move["event"], n = 1) =>
      command.moved({ event, address: `10.0.0.${n}` as IpAddress, interface: "eth0", reason: "" }),
    end: (code: number) => runs.at(-1)?.ended({ code, reason: "no token" }),
    events: () => runs.map(({ variables }) => variables["ANANTA_MOVE_EVENT"]),
  };
}

test("an address has one run at a time, and only its latest move waits", () => {
  const { move, end, events } = scene();
  for (const event of ["acquired", "released", "acquired", "released"] as const) move(event);
  expect(events()).toEqual(["acquired"]);
  end(0);
  end(0);
  expect(events()).toEqual(["acquired", "released"]);
});

test("at most four commands run", () => {
  const { move, end, events } = scene();
  for (let n = 1; n <= 9; n++) move("acquired", n);
  end(0);
  expect(events()).toHaveLength(5);
});

test("a command that fails or hangs is a warning, and is repeated until it succeeds", async () => {
  const { time, command, move, end, events } = scene();
  move("acquired");
  end(1);
  expect(command.warnings).toEqual(["onMove fails for 10.0.0.1: no token"]);
  await time.advance(34_000);
  expect(command.warnings).toEqual(["onMove fails for 10.0.0.1: timed out"]);
  end(0);
  await time.advance(100_000);
  expect([command.warnings, events().length]).toEqual([[], 3]);
});

test("an address that has left is not claimed again", async () => {
  const { time, command, move, end, events } = scene();
  move("acquired");
  end(1);
  move("released");
  end(1);
  await time.advance(100_000);
  expect([command.warnings, events()]).toEqual([[], ["acquired", "released"]]);
});
