/** [pure] Events about a Service besides changes of its condition: settings without effect, and a changed address. */
import { familyOf, parseIpAddress } from "../../lib/core/address.js";
import type { BackendChoice } from "./backends.js";
import { type Notice, withoutEffect } from "./ignored-fields.js";
import { formerAddress } from "./placement.js";
import { ANNOTATIONS, type Service, unknownText } from "./resources.js";
import type { Report } from "./status.js";

export function noticesOf(
  service: Service,
  { because }: BackendChoice,
  report: Report,
  site: { readonly hasStickyClients: boolean },
): Notice[] {
  const { affinitySeconds, balancing, ports, staleRequest: stale, unknownAnnotations } = service;
  const unused = (name: keyof typeof balancing, why: string): readonly Notice[] =>
    balancing[name] === "" ? [] : [withoutEffect(ANNOTATIONS[name], why)];
  const hasTcp = ports.some(({ protocol }) => protocol === "TCP");
  const names = Object.keys(balancing) as readonly (keyof typeof balancing)[];
  const oldLevel = "clients may move when the backends change, until you run: ananta cluster upgrade";
  return [
    ...unknownAnnotations.map((key): Notice => ({
      reason: "UnknownAnnotation",
      message: unknownText(key),
      isWarning: true,
    })),
    ...service.ignoredFields,
    ...(stale === null
      ? []
      : [withoutEffect(stale.annotation, `request ${stale.address} in ${ANNOTATIONS.addresses}`)]),
    ...(because === null || service.backends === null ? [] : [withoutEffect(ANNOTATIONS.backends, because)]),
    ...(affinitySeconds === null || site.hasStickyClients ? [] : [withoutEffect("timeoutSeconds", oldLevel)]),
    ...(hasTcp ? [] : names.flatMap((name) => unused(name, "the Service has no TCP port"))),
    ...(hasTcp && affinitySeconds !== null ? unused("balance", "sessionAffinity decides") : []),
    ...report.ingress.flatMap(({ ip = "" }) => changeTo(service, ip)),
  ];
}

function changeTo(service: Service, text: string): readonly Notice[] {
  const address = parseIpAddress(text);
  const former = address && formerAddress(service, familyOf(address));
  if (!former || service.ingress.some(({ ip = "" }) => parseIpAddress(ip) === address)) return [];
  const who = service.sharingKey === null ? "the Service" : "the Service or the oldest one with its sharing key";
  return [{ reason: "AddressChanged", message: `${text} replaces ${former}, as ${who} asks`, isWarning: true }];
}
