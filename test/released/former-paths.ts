/** The functions of the build that follow moved modules, with types. */
interface Move {
  readonly former: string;
  readonly present: string;
}

interface Script {
  readonly readMoves: (root: string) => readonly Move[];
  readonly hasSource: (root: string, path: string) => boolean;
  readonly forwardings: (root: string) => ReadonlyMap<string, unknown>;
  readonly writeForwardings: (root: string) => void;
}

const script = new URL("../../scripts/former-paths.mjs", import.meta.url).href;
export const { forwardings, hasSource, readMoves, writeForwardings } = (await import(script)) as Script;
