#!/usr/bin/env node
/** Entry point of `ananta`, with the real files, network and terminal. */
import { isatty } from "node:tty";
import { createReadStream } from "node:fs";
import { mkdir, readdir, rm, rmdir, stat } from "node:fs/promises";
import { dirname, join } from "node:path";
import { decodeFileText } from "../lib/core/file-text.js";
import { SERVER_FOLDER } from "../lib/identity/server-folder.js";
import { createNodeEnv } from "../lib/runtime/node/env.js";
import { nodeServiceClient } from "../lib/runtime/node/service-client.js";
import { writeAtomically } from "../lib/runtime/node/write-atomically.js";
import { joinedServer } from "./install/joined-server.js";
import { loadCommands } from "./load-commands.js";
import { ownPackage } from "./package-folder.js";
import { runCli } from "./program.js";
import { EXIT } from "./terminal/exit-codes.js";
import { isInterrupted } from "./terminal/interruption.js";
import { type Files, OUTPUT_LOST, type Shell, type Terminal } from "./terminal/shell.js";

/** Exit code that shells expect after Ctrl-C. */
const EXIT_INTERRUPTED = 130;
/** Time in ms for a command to end by itself after Ctrl-C, and to remove unfinished files. Then the process exits. */
const INTERRUPT_GRACE_MS = 200;

/** Maximum size of an input file. The manifests of the largest allowed site are smaller. */
const FILE_MEGABYTES_MAX = 32;

const files: Files = {
  read: (path) => readText(path === "-" ? process.stdin : createReadStream(path)),
  manifestsIn: async (path) => {
    const found = await stat(path).catch(() => null);
    if (found?.isDirectory() !== true) return null;
    // Hidden files are locks and backups of editors, so they are skipped.
    const names = (await readdir(path)).filter((name) => /^[^.].*\.(ya?ml|jsonl?)$/.test(name)).sort();
    return names.map((name) => join(path, name));
  },
  write: async (path, text) => {
    await mkdir(dirname(path), { recursive: true });
    await writeAtomically(path, text);
  },
  remove: async (path) => {
    await rm(path, { force: true });
    for (let folder = dirname(path); folder !== dirname(folder); folder = dirname(folder)) {
      const isRemoved = await rmdir(folder).then(
        () => true,
        () => false, // the folder is not empty
      );
      if (!isRemoved) break;
    }
  },
};

async function readText(input: AsyncIterable<Buffer>): Promise<string> {
  const chunks: Buffer[] = [];
  let bytes = 0;
  for await (const chunk of input) {
    bytes += chunk.length;
    if (bytes > FILE_MEGABYTES_MAX * 1e6) throw new Error(`longer than ${FILE_MEGABYTES_MAX} MB; divide it`);
    chunks.push(chunk);
  }
  return decodeFileText(Buffer.concat(chunks));
}

const interrupt = new AbortController();
/** Reason why output was lost. Null: it was written, or its reader closed the pipe. */
let outputFailure: Error | null = null;

/**
 * Wraps stdout or stderr. After a write error a command continues, so that its exit code still reports its result. Only
 * commands that run until Ctrl-C, such as `get --watch`, end.
 */
function terminal(stream: NodeJS.WriteStream): Terminal {
  stream.on("error", (error: NodeJS.ErrnoException) => {
    if (interrupt.signal.aborted) return;
    if (error.code !== "EPIPE") outputFailure = error; // `ananta get vips | head -1` closes the pipe
    interrupt.abort(OUTPUT_LOST);
  });
  return {
    write: (text) => {
      if (stream.writable) stream.write(text);
    },
    isTty: stream.isTTY,
    get columns() {
      return stream.columns;
    },
    get rows() {
      return stream.rows;
    },
  };
}

const written = (stream: NodeJS.WriteStream): Promise<void> =>
  new Promise((resolve) => {
    if (stream.writable) stream.write("", () => resolve());
    else setImmediate(resolve); // lets the "error" event of a failed write fire first
  });

process.once("SIGINT", () => {
  interrupt.abort();
  setTimeout(() => process.exit(EXIT_INTERRUPTED), INTERRUPT_GRACE_MS).unref();
});

const env = createNodeEnv({ name: "ananta", logLevel: "silent" });
const shell: Shell = {
  env,
  secured: (tls) => {
    const secured = createNodeEnv({ name: "ananta", logLevel: "silent", tls });
    const store = secured.tls?.store;
    return { network: secured.network, tenant: store?.current.identity.tenant, warnings: store?.warnings ?? [] };
  },
  joinedServer: () => joinedServer(process.env["ANANTA_SERVER_FOLDER"] || SERVER_FOLDER),
  services: nodeServiceClient,
  joinNetwork: async (portBase) => {
    const { joinNetwork } = await import("../sandbox/visitor.js");
    return joinNetwork(env, portBase);
  },
  variables: process.env,
  out: terminal(process.stdout),
  err: terminal(process.stderr),
  files,
  edit: async (name, text) => (await import("./terminal/editor.js")).runEditor(process.env, name, text),
  confirm:
    isatty(0) && isatty(1) && isatty(2)
      ? async (question) => (await import("./terminal/confirm.js")).confirm(question, () => interrupt.abort())
      : undefined,
  interrupted: interrupt.signal,
  version: ownPackage().version,
  startSite: async (args) => {
    process.argv.splice(1, Infinity, "ananta start", ...args);
    process.removeAllListeners("SIGINT");
    // The site's Managers need more than libuv's default of 4 threads, which file operations and DNS share.
    process.env["UV_THREADPOOL_SIZE"] ??= "8";
    await import("../sandbox/main.js");
    throw new Error("the site ends the process itself");
  },
};

let exitCode = await runCli(process.argv.slice(2), shell, loadCommands);
if (isInterrupted(interrupt.signal) && exitCode !== EXIT.ok) exitCode = EXIT_INTERRUPTED;
await written(process.stdout);
if (outputFailure !== null) {
  shell.err.write(`error: the output could not be written: ${(outputFailure as Error).message}\n`);
  if (exitCode === EXIT.ok) exitCode = EXIT.unhealthy;
}
await written(process.stderr);
process.exit(exitCode); // open connections to endpoints that do not answer would keep the process alive for minutes
