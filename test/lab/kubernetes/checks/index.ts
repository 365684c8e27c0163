/** All checks, and the few of the short form. Those that use up the cluster come last, which saves time. */
import type { Check } from "../../checks/check.js";
import { ALL_SERVICES, checkWith, type ServiceCheck } from "../workloads.js";
import { CHANGE_CHECKS, ROLLOUTS } from "./changes.js";
import { EGRESS_CHECK, EGRESS_CHECKS } from "./egress.js";
import { GUEST_CHECK } from "./guest.js";
import { START_CHECK } from "./guides.js";
import { INGRESS_CHECK } from "./ingress.js";
import { INSTALLATION_CHECKS, MANIFESTS_CHECK, REMOVAL_CHECK } from "./installation.js";
import { LIFECYCLE_CHECKS, MEMORY_CHECK } from "./lifecycle.js";
import { MOVE_CHECKS } from "./moves.js";
import { POD_CHECKS } from "./pods.js";
import { RIGHTS_CHECKS } from "./rights.js";
import { ROTATION_CHECK } from "./rotation.js";
import { DUAL_STACK, EVEN_SPREAD, NODE_CHECKS, SERVICE_CHECKS } from "./services.js";
import { UPSTREAM_CHECKS } from "./upstream.js";
import { RENDER_CHECK, VALUE_CHECKS } from "./values.js";

const withEachKind = (...checks: readonly ServiceCheck[]): readonly Check[] =>
  ALL_SERVICES.flatMap((services) => checks.map((check) => checkWith(services, check)));

export const ALL_CHECKS: readonly Check[] = [
  MEMORY_CHECK,
  ...withEachKind(...UPSTREAM_CHECKS, ...SERVICE_CHECKS, ROLLOUTS),
  ...NODE_CHECKS,
  ...POD_CHECKS,
  ...EGRESS_CHECKS,
  ...CHANGE_CHECKS,
  ROTATION_CHECK,
  ...VALUE_CHECKS,
  ...LIFECYCLE_CHECKS,
  ...RIGHTS_CHECKS,
  INGRESS_CHECK,
  START_CHECK,
  ...MOVE_CHECKS,
  GUEST_CHECK,
  ...INSTALLATION_CHECKS,
];

/** The start page needs a cluster without Ananta, which the removal leaves. That saves building another one. */
const REMOVAL_AND_START: Check = {
  title: `${REMOVAL_CHECK.title}; then ${START_CHECK.title}`,
  usesUpSite: true,
  run: async () => `${await REMOVAL_CHECK.run()}; ${await START_CHECK.run()}`,
};

export const SHORT_CHECKS: readonly Check[] = [
  ...withEachKind(EVEN_SPREAD, DUAL_STACK),
  EGRESS_CHECK,
  RENDER_CHECK,
  MANIFESTS_CHECK,
  REMOVAL_AND_START,
];
