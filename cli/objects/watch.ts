/** `get --watch`: shows the current state, then changes in log order until Ctrl-C. */
import type { Command } from "commander";
import { watchObjects } from "../../lib/client/watch.js";
import { documentFromWire } from "../../lib/documents/wire.js";
import type { ananta } from "../../proto/gen/wire.js";
import { type GetOptions, listsAllTenants } from "../reading.js";
import type { Context } from "../context.js";
import { EXIT, UsageError, type ExitCode } from "../terminal/exit-codes.js";
import { objectHeader, objectRow } from "./object-columns.js";
import { isStructured, serialize } from "../terminal/output.js";
import type { ObjectType } from "./resource-types.js";
import { createTable, type Cell } from "../terminal/table.js";
import { withFields } from "../../lib/rpc/message.js";
import { metadataOf, statusOf } from "../../lib/client/message-parts.js";

export interface WatchRequest {
  readonly type: ObjectType;
  /** Names to show; empty: all. */
  readonly names: readonly string[];
  readonly options: GetOptions;
}

type Event = ananta.v1.WatchEvent;

export async function watch(context: Context, command: Command, request: WatchRequest): Promise<ExitCode> {
  const client = context.client(command);
  const presenter = createPresenter(context, request);
  const { fromIndex, allTenants, tenant } = request.options;
  const target = {
    kind: request.type.kind,
    tenant: allTenants === true || listsAllTenants(command, request.type.kind) ? "" : tenant,
    fromIndex: fromIndex === undefined ? 0 : parseIndex(fromIndex),
    signal: context.shell.interrupted,
  };
  let isFirst = true;
  await watchObjects(client, target, {
    event: (event) => presenter.show(event),
    connecting: (endpoint, index) => {
      presenter.begin(index);
      if (!isFirst) context.progress.show(`watching at ${endpoint}`);
      isFirst = false;
    },
    startingOver: ({ message }) => context.notify(`watch: ${message}; starting over`),
  });
  return EXIT.ok;
}

function parseIndex(text: string): number {
  const index = Number(text);
  if (/^[0-9]+$/.test(text) && index >= 1 && Number.isSafeInteger(index)) return index;
  throw new UsageError(`--from-index: "${text}" is not a log index; use the one that "ananta get -o json" shows`);
}

interface Presenter {
  /** Called when a stream begins. It begins with the current state when `fromIndex` is 0. */
  begin(fromIndex: number): void;
  show(event: Event): void;
}

/**
 * Collects the current state until it is complete, so that the first table is aligned. Later changes are shown at once.
 */
function createPresenter(context: Context, { type, names, options }: WatchRequest): Presenter {
  const { output } = options;
  const choice = { wide: output === "wide", tenant: options.allTenants === true };
  const table = createTable(objectHeader(type.kind, choice), context.paint);
  const isTable = !isStructured(output) && output !== "name";
  /** Buffered rows of the initial listing; null once they are printed. */
  let first: (readonly Cell[])[] | null = [];
  const showFirst = (): void => {
    if (first === null || !isTable) return;
    context.print(table.render(first));
    first = null;
  };
  return {
    begin: (fromIndex) => {
      if (fromIndex > 0) showFirst();
      else if (first !== null) first = []; // the last stream broke before the state was complete
    },
    show: ({ type: change, object }) => {
      if (change === "progress" || !object) {
        showFirst();
        return;
      }
      const name = metadataOf(object).name;
      if (names.length > 0 && !names.includes(name)) return;
      const shown = change === "deleted" ? asDeleted(object) : object;
      if (isStructured(output)) {
        const text = serialize(documentFromWire(shown), output);
        context.print(output === "yaml" ? `---\n${text}` : text);
      } else if (output === "name") context.print(`${type.name}/${name}\n`);
      else if (first !== null) first.push(objectRow(shown, choice));
      else context.print(table.render([objectRow(shown, choice)], { header: false }));
    },
  };
}

const asDeleted = (object: ananta.v1.Object): ananta.v1.Object =>
  withFields(object, { status: withFields(statusOf(object), { phase: "Deleted" }) });
