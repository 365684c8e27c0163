/**
 * Waits until the former load balancer can be removed. `kubectl wait` is not enough: a Service without pods never
 * becomes ready, although Ananta has its address.
 */
import { z } from "zod";
import { AnantaError } from "../../lib/core/errors.js";
import type { Clock } from "../../lib/runtime/env.js";
import { isServed, type Service } from "../translate/resources.js";
import { conditionOf, conditionType, hasDetail } from "../translate/status.js";
import { checked } from "./documents.js";
import { servicesIn } from "./services.js";
import { get, type Kubectl } from "./sources.js";

export interface Progress {
  /** Number of Services that Ananta has taken over. */
  readonly done: number;
  /** One line for each Service that Ananta has yet to take over. */
  readonly waiting: readonly string[];
  /** Keys of the Services with an address that are not Ananta's. */
  readonly others: readonly string[];
}

const PAUSE_MS = 2_000;
/** A missing BGP session is expected: the former speakers still hold the sessions with the routers. */
const DONE = ["InForce", "NoEndpoints", "NoBgpSession"];
const CONTROLLERS = "--selector=app.kubernetes.io/name=ananta,app.kubernetes.io/component=controller";

const container = z.object({ env: z.array(z.object({ name: z.string(), value: z.string().optional() })) });
const deployments = z.object({
  items: z.array(
    z.object({ spec: z.object({ template: z.object({ spec: z.object({ containers: z.array(container) }) }) }) }),
  ),
});

/** The Services that a controller serves. */
interface Served {
  readonly loadBalancerClass: string;
  readonly isDefault: boolean;
}

/** Resolves when nothing is waiting, or after the time limit. */
export async function waitForMove(clock: Clock, kubectl: Kubectl, timeoutMs: number): Promise<Progress> {
  const controllers = await controllersOf(kubectl);
  if (controllers.length === 0) throw new AnantaError("NOT_FOUND", "Ananta's chart is not installed in this cluster");
  const endMs = clock.nowMs() + timeoutMs;
  for (;;) {
    const progress = progressOf(servicesIn(await get(kubectl, "services", "--all-namespaces")), controllers);
    if (progress.waiting.length === 0 || clock.nowMs() >= endMs) return progress;
    await new Promise<void>((resolve) => clock.setTimer(PAUSE_MS, resolve));
  }
}

async function controllersOf(kubectl: Kubectl): Promise<readonly Served[]> {
  const text = await kubectl("get", "deployments", "--all-namespaces", CONTROLLERS, "--output=json");
  return checked(deployments, JSON.parse(text), "Ananta's controller").items.map(({ spec }) => {
    const variables = spec.template.spec.containers.flatMap(({ env }) => env);
    const valueOf = (wanted: string): string => variables.find(({ name }) => name === wanted)?.value ?? "";
    return {
      loadBalancerClass: valueOf("ANANTA_LOAD_BALANCER_CLASS"),
      isDefault: valueOf("ANANTA_DEFAULT_CLASS") === "true",
    };
  });
}

function progressOf(services: readonly Service[], controllers: readonly Served[]): Progress {
  const states = services.map((service) => {
    const own = controllers.find(({ loadBalancerClass, isDefault }) => isServed(service, loadBalancerClass, isDefault));
    const condition = own && conditionOf(service, conditionType(own.loadBalancerClass));
    return {
      service,
      isOurs: own !== undefined,
      condition,
      isDone:
        !!condition &&
        (DONE.includes(condition.reason) ||
          (condition.reason === "CannotAnnounce" && hasDetail(service, own.loadBalancerClass, "NoBgpSession"))),
    };
  });
  return {
    done: states.filter(({ isDone }) => isDone).length,
    waiting: states
      .filter(({ isOurs, isDone }) => isOurs && !isDone)
      .map(({ service, condition }) => `${service.key}: ${condition?.message ?? "the controller has not seen it yet"}`),
    others: states.flatMap(({ service, isOurs }) => (isOurs || service.ingress.length === 0 ? [] : service.key)),
  };
}
