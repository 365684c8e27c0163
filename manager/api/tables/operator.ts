/** Methods for operators and their tools (proto/ananta/v1/operator.proto). */
import { specField } from "../../../lib/documents/wire.js";
import { isKind, KINDS } from "../../../lib/objects/kinds.js";
import { ananta } from "../../../proto/gen/wire.js";
import {
  anyRequest,
  checkKind,
  checkNotOfSite,
  checkTenant,
  checkVip,
  isOfSite,
  ofTenant,
} from "../access/own-requests.js";
import { type Caller, OPERATORS, READERS, READERS_AND_TENANTS } from "../access/rights.js";
import * as actions from "../actions.js";
import { listCaptures, readCapture, startCapture, stopCapture } from "../captures/capture-service.js";
import { readHistory } from "../change-reports.js";
import { clusterStatus } from "../cluster-status.js";
import { dnsZone } from "../dns-zones.js";
import { checkMembers } from "../flows/check-members.js";
import { dipSockets } from "../flows/dip-sockets.js";
import { explainFlow } from "../flows/explain-flow.js";
import { findFlows } from "../flows/find-flows.js";
import { hostConnections } from "../flows/host-connections.js";
import { resetFlows } from "../flows/reset-flows.js";
import { getGeneration, rollback } from "../generation-service.js";
import { listDips } from "../list-dips.js";
import { applyObjects, checkDelete, deleteObjects, getObject, listObjects } from "../operator-service.js";
import { onceVipIsKnown, onNewestState } from "../read-state.js";
import { getTraffic } from "../traffic/get-traffic.js";
import { rowsOf } from "./table.js";

export const OPERATOR_ROWS = rowsOf(ananta.v1.OperatorService, {
  apply: {
    does: "change objects",
    rights: { ...OPERATORS, viewer: "dry run", tenant: "own" },
    own: ({ objects }, caller) => {
      for (const object of objects) {
        const { metadata } = object;
        for (const kind of KINDS) if (object[specField(kind)]) checkKind(caller, kind, metadata?.name);
        checkTenant(caller, metadata?.tenant, "change objects of");
      }
    },
    handle: applyObjects,
  },
  delete: { does: "delete objects", rights: { ...OPERATORS, tenant: "own" }, own: ownDeletion, handle: deleteObjects },
  checkDelete: { does: "check deletions", rights: READERS_AND_TENANTS, own: ownDeletion, handle: checkDelete },
  get: { does: "read objects", rights: READERS_AND_TENANTS, own: ownReading, handle: getObject },
  getGeneration: {
    does: "read objects",
    rights: READERS_AND_TENANTS,
    own: (request, caller) => {
      checkNotOfSite(caller, request.ref?.kind, "read generations of");
      ownReading(request, caller);
    },
    handle: getGeneration,
  },
  rollback: {
    does: "change objects",
    rights: { ...OPERATORS, viewer: "dry run", tenant: "own" },
    own: ({ ref }, caller) => {
      if (isKind(ref?.kind)) checkKind(caller, ref.kind, ref.name);
      checkTenant(caller, ref?.tenant, "change objects of");
    },
    handle: rollback,
  },
  list: { does: "list objects", rights: READERS_AND_TENANTS, own: ofTenant, handle: listObjects },
  watch: {
    does: "watch objects",
    rights: READERS_AND_TENANTS,
    own: (request, caller) => {
      checkNotOfSite(caller, request.kind, "watch");
      return ofTenant(request, caller);
    },
    handle: ({ watches }, request, stream) => watches.open(request, stream),
  },
  history: {
    does: "read the history of changes",
    rights: READERS_AND_TENANTS,
    own: (request, caller) => {
      checkNotOfSite(caller, request.kind, "read the history of");
      return ofTenant(request, caller);
    },
    ownAnswer: (answer) => ({ ...answer, changes: (answer.changes ?? []).filter(({ kind }) => !isOfSite(kind)) }),
    handle: readHistory,
  },
  clusterStatus: { does: "read the status", rights: READERS_AND_TENANTS, own: anyRequest, handle: clusterStatus },
  dnsZone: { does: "export DNS zones", rights: READERS, handle: dnsZone },

  explainFlow: {
    does: "explain flows",
    rights: READERS_AND_TENANTS,
    own: ({ flow }, caller) => checkVip(caller, flow?.destination ?? "", "explain flows to"),
    read: onceVipIsKnown,
    handle: explainFlow,
  },
  checkMembers: {
    does: "check members of a VIP",
    rights: READERS_AND_TENANTS,
    own: ({ flow }, caller) => checkVip(caller, flow?.destination ?? "", "check members of"),
    read: onceVipIsKnown,
    handle: checkMembers,
  },
  dipSockets: {
    does: "list sockets of backends",
    rights: READERS_AND_TENANTS,
    own: ({ tenant }, caller) => checkTenant(caller, tenant, "list sockets of"),
    read: onNewestState,
    handle: dipSockets,
  },
  listDips: { does: "list backends", rights: READERS_AND_TENANTS, own: ofTenant, handle: listDips },
  findFlows: {
    does: "find flows",
    rights: READERS_AND_TENANTS,
    own: ofTenant,
    // Tenants may not list captures.
    ownAnswer: (answer) => ({ ...answer, flows: (answer.flows ?? []).map((flow) => ({ ...flow, captures: [] })) }),
    read: onNewestState,
    handle: findFlows,
  },
  getTraffic: {
    does: "read traffic",
    rights: READERS_AND_TENANTS,
    own: ofTenant,
    read: onNewestState,
    handle: getTraffic,
  },
  resetFlows: {
    does: "end flows",
    rights: { ...OPERATORS, tenant: "own" },
    own: ({ tenant, dip, vip }, caller) => {
      if (dip) checkTenant(caller, tenant, "end flows of");
      checkVip(caller, vip, "end flows of");
    },
    read: onNewestState,
    handle: resetFlows,
  },

  startCapture: { does: "capture packets", rights: OPERATORS, read: onNewestState, handle: startCapture },
  stopCapture: { does: "capture packets", rights: OPERATORS, handle: stopCapture },
  readCapture: { does: "capture packets", rights: OPERATORS, handle: readCapture },
  listCaptures: { does: "list captures", rights: READERS, handle: listCaptures },

  withdrawVip: { does: "withdraw VIPs", rights: OPERATORS, handle: actions.withdrawVip },
  restoreVip: { does: "restore VIPs", rights: OPERATORS, handle: actions.restoreVip },
  switchPool: {
    does: "switch the active member of pools",
    rights: { ...OPERATORS, tenant: "own" },
    own: ({ tenant }, caller) => checkTenant(caller, tenant, "switch pools of"),
    handle: actions.switchPool,
  },
  fenceHost: { does: "fence hosts", rights: OPERATORS, handle: actions.fenceHost },
  removeHost: { does: "remove hosts", rights: OPERATORS, handle: actions.removeHost },
  removeMux: { does: "remove MUXes", rights: OPERATORS, handle: actions.removeMux },
  drainHost: { does: "drain hosts", rights: OPERATORS, handle: actions.drainHost },
  undrainHost: { does: "undrain hosts", rights: OPERATORS, handle: actions.undrainHost },
  hostConnections: {
    does: "count connections of hosts",
    rights: READERS,
    read: onNewestState,
    handle: hostConnections,
  },
  drainMux: { does: "drain MUXes", rights: OPERATORS, handle: actions.drainMux },
  undrainMux: { does: "undrain MUXes", rights: OPERATORS, handle: actions.undrainMux },
});

function ownReading({ ref }: ananta.v1.GetRequest, caller: Caller): void {
  checkTenant(caller, ref?.kind === "Tenant" ? ref.name : ref?.tenant, "read objects of");
}

function ownDeletion({ refs }: ananta.v1.DeleteRequest, caller: Caller): void {
  for (const { kind, tenant, name } of refs) {
    if (isKind(kind)) checkKind(caller, kind, name);
    checkTenant(caller, tenant, "delete objects of");
  }
}
