/** All checks, in an order in which most of them begin where the one before has ended. */
import { recovery, replaceKeys, troubleshooting } from "../guides/faults.js";
import type { PageCheck } from "../guides/kit.js";
import { bgp, outboundAddress, severalNetworks } from "../guides/networks.js";
import { coldStandby, deploy, dnsServers, kubernetesApi, threeServers } from "../guides/services.js";
import { monitoring, openTofu } from "../guides/tools.js";
import { guardsWithoutAgent, lossesWithoutAgent, withoutAgent } from "./agentless.js";
import { changedAddresses, cutOffManagers, lostVoter, openMetrics } from "./bad-days.js";
import { disturbedJoins, impostor, refusedJoins, secondInit, takenAddress } from "./bad-input.js";
import { longAbsences, renewalUnderLoad } from "./certificates.js";
import { bareSystems, installation, readmeCommands } from "./first-steps.js";
import { leave, removeDead } from "./leaving.js";
import { lintian } from "./lintian.js";
import { fromKeepalived } from "./moves.js";
import { fromArchive, purge, removal, upgrade, upgradeOfRelease, upgradeOfSharedKeys } from "./package-life.js";
import { powerOfAll, powerOfThree, powerOfTwo } from "./power.js";
import { rolesApart, serverWithoutManager } from "./roles.js";
import { rotationUnderLoad, routineRotation, stolenServer } from "./rotation.js";

export const SHORT_CHECKS: readonly PageCheck[] = [
  bareSystems,
  installation,
  readmeCommands,
  rolesApart,
  ...powerOfThree.slice(0, 1),
  threeServers,
  withoutAgent,
  rotationUnderLoad,
  upgradeOfRelease,
];

export const LONG_CHECKS: readonly PageCheck[] = [
  lintian,
  removal,
  secondInit,
  upgrade,
  ...powerOfThree.slice(1),
  powerOfAll,
  leave,
  removeDead,
  ...powerOfTwo,
  ...lossesWithoutAgent,
  guardsWithoutAgent,
  kubernetesApi,
  lostVoter,
  cutOffManagers,
  changedAddresses,
  openMetrics,
  routineRotation,
  stolenServer,
  serverWithoutManager,
  ...refusedJoins,
  takenAddress,
  impostor,
  ...disturbedJoins,
  purge,
  fromArchive,
  troubleshooting,
  outboundAddress,
  deploy,
  dnsServers,
  severalNetworks,
  openTofu,
  monitoring,
  recovery,
  replaceKeys,
  bgp,
  coldStandby,
  fromKeepalived,
  upgradeOfSharedKeys,
  renewalUnderLoad,
  ...longAbsences,
];
