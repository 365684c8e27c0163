/**
 * gRPC server reflection (grpc/grpc: doc/server-reflection.md), so that grpcurl needs no .proto files. The descriptors
 * are generated with the code (proto/gen/descriptors.js) and loaded by the first request, so that a serving process
 * parses nothing. Our files have no extensions.
 */
import { status } from "@grpc/grpc-js";
import protobuf from "protobufjs/minimal.js";
import { AnantaError } from "../core/errors.js";
import type { DescriptorFile } from "../../proto/gen/descriptors.js";
import { bidi, type Codec, type Handler, type MessageStream } from "../runtime/env.js";

/** Paths of v1 and v1alpha, which have the same messages. Older tools support only v1alpha. */
const PATHS = ["v1", "v1alpha"].map((version) => `/grpc.reflection.${version}.ServerReflection/ServerReflectionInfo`);
/** Maximum number of requests per stream whose answers wait for a slow reader. */
const WAITING_MAX = 64;

/** Field numbers of `ServerReflectionRequest`. */
const ASKED = {
  host: 1,
  fileByName: 3,
  fileOfSymbol: 4,
  fileOfExtension: 5,
  extensionsOfType: 6,
  services: 7,
} as const;
/** Field numbers of `ServerReflectionResponse`. */
const TOLD = { host: 1, request: 2, files: 4, services: 6, error: 7 } as const;

interface Question {
  readonly bytes: Uint8Array;
  readonly host: string;
  readonly asked: number;
  readonly name: string;
}

export function reflectionHandlers(services: readonly string[]): readonly Handler[] {
  return PATHS.map((path) =>
    bidi({ path, kind: "bidi", request: QUESTION, response: ANSWER }, (stream) => new Conversation(stream, services)),
  );
}

class Conversation {
  readonly #stream: MessageStream<Uint8Array, Question>;
  readonly #services: readonly string[];
  readonly #waiting: Question[] = [];
  #index: DescriptorIndex | null = null;
  #isBlocked = false;
  #isEnding = false;

  constructor(stream: MessageStream<Uint8Array, Question>, services: readonly string[]) {
    this.#stream = stream;
    this.#services = services;
    stream.listen({
      message: (question) => this.#ask(question),
      closed: () => {
        this.#isEnding = true;
        this.#answer();
      },
      drained: () => {
        this.#isBlocked = false;
        this.#answer();
      },
    });
    descriptorIndex().then(
      (index) => {
        this.#index = index;
        this.#answer();
      },
      // The import fails if an upgrade has replaced the files of this process, which still runs the old build.
      () =>
        stream.end(new AnantaError("UNAVAILABLE", "the descriptors cannot be read until this process is restarted")),
    );
  }

  #ask(question: Question): void {
    if (this.#waiting.push(question) > WAITING_MAX)
      this.#stream.end(new AnantaError("STAGE_OVERLOADED", "the answers to earlier questions have not been read"));
    else this.#answer();
  }

  #answer(): void {
    if (this.#index === null) return;
    // No `drained` follows after `closed`: the last answers, at most `WAITING_MAX`, are written at once.
    while (this.#waiting.length > 0 && (this.#isEnding || !this.#isBlocked))
      // the queue is not empty
      this.#isBlocked = !this.#stream.send(answerOf(this.#waiting.shift()!, this.#services, this.#index));
    if (this.#isEnding && this.#waiting.length === 0) this.#stream.end();
  }
}

interface DescriptorIndex {
  readonly byName: ReadonlyMap<string, DescriptorFile>;
  readonly bySymbol: ReadonlyMap<string, DescriptorFile>;
}

async function descriptorIndex(): Promise<DescriptorIndex> {
  const { FILES } = await import("../../proto/gen/descriptors.js");
  return {
    byName: new Map(FILES.map((file) => [file.name, file])),
    bySymbol: new Map(FILES.flatMap((file) => file.symbols.map((symbol) => [symbol, file]))),
  };
}

function answerOf({ bytes, host, asked, name }: Question, services: readonly string[], index: DescriptorIndex) {
  const writer = protobuf.Writer.create();
  if (host !== "") writer.uint32(tag(TOLD.host)).string(host);
  writer.uint32(tag(TOLD.request)).bytes(bytes);
  const refuse = (code: status, message: string): void => {
    writer.uint32(tag(TOLD.error)).fork().uint32(8).int32(code).uint32(tag(2)).string(message).ldelim();
  };
  const files = (file: DescriptorFile | undefined, what: string): void => {
    if (file === undefined) {
      refuse(status.NOT_FOUND, `${what} not found: ${name}`);
      return;
    }
    writer.uint32(tag(TOLD.files)).fork();
    const needed = file.needs.flatMap((one) => index.byName.get(one) ?? []);
    for (const one of [file, ...needed]) writer.uint32(tag(1)).bytes(Buffer.from(one.bytes, "base64"));
    writer.ldelim();
  };
  switch (asked) {
    case ASKED.services:
      writer.uint32(tag(TOLD.services)).fork();
      for (const service of services) writer.uint32(tag(1)).fork().uint32(tag(1)).string(service).ldelim();
      writer.ldelim();
      break;
    case ASKED.fileByName:
      files(index.byName.get(name), "file");
      break;
    case ASKED.fileOfSymbol:
      files(index.bySymbol.get(name), "symbol");
      break;
    case ASKED.fileOfExtension:
    case ASKED.extensionsOfType:
      refuse(status.NOT_FOUND, "there are no extensions");
      break;
    default:
      refuse(status.UNIMPLEMENTED, "a question that this server does not know");
  }
  return writer.finish();
}

/** Tag of a length-delimited field. */
const tag = (field: number): number => (field << 3) | 2;

const ANSWER: Codec<Uint8Array> = { encode: (bytes) => bytes, decode: (bytes) => bytes };

const QUESTION: Codec<Question> = {
  encode: ({ bytes }) => bytes,
  decode: (bytes) => {
    const reader = protobuf.Reader.create(bytes);
    let [host, asked, name] = ["", 0, ""];
    while (reader.pos < reader.len) {
      const key = reader.uint32();
      const field = key >>> 3;
      if (field === ASKED.host && key === tag(field)) host = reader.string();
      else if (field >= ASKED.fileByName && field <= ASKED.services) {
        asked = field;
        if (field === ASKED.fileOfExtension) reader.skipType(key & 7);
        else name = reader.string();
      } else reader.skipType(key & 7);
    }
    return { bytes: bytes.slice(), host, asked, name };
  },
};
