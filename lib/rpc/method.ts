/**
 * Converts generated service classes (proto/gen/wire.js) into `Method`s: path, kind and codecs of every call.
 *
 * protobufjs 8 has read-only properties on the prototype of a service class: `path`, the names of request and response
 * types within their package, and the stream flags (see scripts/gen-proto.mjs).
 */
import { assert } from "../core/assert.js";
import type { Codec, Method } from "../runtime/env.js";

interface GeneratedMethod extends GeneratedCall {
  readonly requestStream?: boolean;
  readonly responseStream?: boolean;
}

interface GeneratedMessage<T> {
  encode(message: T): { finish(): Uint8Array };
  decode(bytes: Uint8Array): T;
}

/** Codec of a message class. Decoded `bytes` fields are views of the input: copy them to keep them. */
export function codecOf<T>(message: GeneratedMessage<T>): Codec<T> {
  return { encode: (value) => message.encode(value).finish(), decode: (bytes) => message.decode(bytes) };
}

/** A generated method, which maps a request to a promise of the decoded response. It names both message classes. */
interface GeneratedCall {
  readonly path: string;
  readonly requestType: string;
  readonly responseType: string;
}

type Call<Generated> = Generated extends (request: infer Request) => Promise<infer Response>
  ? Method<Request, Response>
  : never;

/** A message as its receiver sees it: scalars and lists are present at every depth. */
type Decoded<Types, Name> = Name extends keyof Types
  ? Types[Name] extends new () => infer Message
    ? Message
    : never
  : never;

/** A message as its sender writes it: every field is optional. */
type Properties<Types, Name> = Name extends keyof Types
  ? Types[Name] extends new (properties?: infer Fields) => unknown
    ? NonNullable<Fields>
    : never
  : never;

type Served<Generated, Types> = Generated extends GeneratedCall & ((request: infer Request) => Promise<unknown>)
  ? Method<Request, Properties<Types, Generated["responseType"]>>
  : never;

type CallNames<Service> = {
  [Name in keyof Service]: Service[Name] extends GeneratedCall ? Name : never;
}[keyof Service];

/** All methods of a generated service as a client uses them: it writes requests and receives decoded responses. */
export type CallsOf<Service> = { readonly [Name in CallNames<Service>]: Call<Service[Name]> };

/** All methods of a generated service as a server implements them: fields of a response may be absent. */
export type ServedCallsOf<Service, Types> = { readonly [Name in CallNames<Service>]: Served<Service[Name], Types> };

/** The request of each method of a generated service, as its handler receives it. */
export type RequestsOf<Service, Types> = {
  readonly [Name in CallNames<Service>]: Service[Name] extends GeneratedCall
    ? Decoded<Types, Service[Name]["requestType"]>
    : never;
};

/** Returns all methods of a generated service. `types` is the package's namespace, which has the message classes. */
export function callsOf<Service extends object>(
  service: { readonly prototype: Service },
  types: object,
): CallsOf<Service> {
  const names = Object.entries(service.prototype).flatMap(([name, value]) => (isGenerated(value) ? [name] : []));
  return Object.fromEntries(names.map((name) => [name, methodOf(service, name, types)])) as CallsOf<Service>;
}

export function servedCallsOf<Service extends object, Types extends object>(
  service: { readonly prototype: Service },
  types: Types,
): ServedCallsOf<Service, Types> {
  return callsOf(service, types) as unknown as ServedCallsOf<Service, Types>; // same codecs, other types
}

const isGenerated = (value: unknown): boolean => typeof value === "function" && "path" in value;

/**
 * Returns the method `name` (lower camel case) of a generated service. `types` is the package's namespace, which has
 * the message classes. The caller gives the message types, because generated services do not carry them in a usable
 * form.
 */
export function methodOf<Request, Response>(
  service: { readonly prototype: object },
  name: string,
  types: object,
): Method<Request, Response> {
  const method = (service.prototype as Record<string, GeneratedMethod | undefined>)[name];
  assert(method !== undefined, `the service has a method ${name}`);
  const message = <T>(type: string): GeneratedMessage<T> => {
    const found = (types as Record<string, GeneratedMessage<T> | undefined>)[type];
    assert(found !== undefined, `the package has a message ${type}`);
    return found;
  };
  const kind = method.requestStream === true ? "bidi" : method.responseStream === true ? "server-stream" : "unary";
  return {
    path: method.path,
    kind,
    request: codecOf(message<Request>(method.requestType)),
    response: codecOf(message<Response>(method.responseType)),
  };
}
