/** Checks of a site that concern several of its parts, and the settings of its processes. */
import { nearest } from "../../lib/core/nearest.js";
import { formatPath, type PathKey, type Problem } from "../../lib/objects/problems.js";
import { problemsOf } from "../../lib/documents/schema-problems.js";
import { findTwins, isMapping } from "../../lib/objects/unchecked.js";
import { ROLE_FACTS, routersOf, serversWith, settingsOf } from "./process-settings.js";
import { ROLES, type Role, type Server, type Site } from "./site-schema.js";

/** Maximum number of voters of a Raft group, and of addresses in the setting `managers`. */
const MANAGERS_MAX = 9;

type Complain = (keys: readonly PathKey[], message: string) => void;

/** Returns all problems, at most one per field. */
export function checkSite(site: Site): readonly Problem[] {
  const found = new Map<string, Problem>();
  const complain: Complain = (keys, message) => {
    const path = formatPath(keys);
    if (!found.has(path)) found.set(path, { path, message });
  };
  checkTwins(site, complain);
  checkManagers(site, complain);
  checkRouters(site, complain);
  site.servers.forEach((server, at) => checkServer(site, server, ["servers", at], complain));
  if (found.size > 0) return [...found.values()];
  // Process settings can be derived only from a site that has passed the checks above.
  site.servers.forEach((server, at) => {
    for (const role of server.roles) {
      for (const problem of settingProblems(site, server, at, role)) {
        if (!found.has(problem.path)) found.set(problem.path, problem);
      }
    }
  });
  return [...found.values()];
}

function checkTwins({ servers, routers }: Site, complain: Complain): void {
  for (const [group, items] of Object.entries({ servers, routers })) {
    findTwins(
      items,
      (item) => (item as Server).name,
      ({ at, first, identity }) =>
        complain(
          [group, at, "name"],
          `"${identity}" is the name of ${group}[${first}] already; each has a name of its own`,
        ),
    );
  }
  const all = [...servers, ...routers];
  findTwins(
    all,
    (item) => (item as Server).address,
    ({ at, first, identity }) => {
      const place = at < servers.length ? ["servers", at] : ["routers", at - servers.length];
      const owner = all[first]?.name ?? ""; // findTwins returns existing positions
      complain(
        [...place, "address"],
        `${identity} is the address of ${owner} already; list a server once, with all its roles`,
      );
    },
  );
}

function checkManagers(site: Site, complain: Complain): void {
  const managers = serversWith(site, "manager");
  const last = managers.at(-1);
  if (last === undefined) {
    complain(["servers"], "no server is a manager; give one, three or five of them the role manager");
    return;
  }
  const count = managers.length;
  const place = ["servers", site.servers.indexOf(last), "roles"];
  if (count > MANAGERS_MAX) complain(place, `${count} Managers; use at most ${MANAGERS_MAX}`);
  else if (count % 2 === 0)
    complain(
      place,
      `${count} Managers are no safer than ${count - 1}: a majority of them must run; use ${count - 1} or ${count + 1}`,
    );
  findTwins(
    site.servers,
    (item) => (item as Server).nodeId ?? null,
    ({ at, first, identity }) =>
      complain(
        ["servers", at, "nodeId"],
        `${identity} is the node id of ${site.servers[first]?.name ?? ""} already; use a number that no Manager ever had`,
      ),
  );
}

function checkRouters(site: Site, complain: Complain): void {
  const muxes = serversWith(site, "mux").map(({ name }) => name);
  site.routers.forEach((router, at) =>
    router.muxes?.forEach((name, position) => {
      if (muxes.includes(name)) return;
      const meant = nearest(name, muxes);
      const isServer = site.servers.some((server) => server.name === name);
      const hint = meant === null ? `the MUXes are ${muxes.join(", ") || "none"}` : `did you mean "${meant}"?`;
      complain(
        ["routers", at, "muxes", position],
        isServer
          ? `"${name}" is no mux; add mux to its roles, or remove it here`
          : `there is no server "${name}"; ${hint}`,
      );
    }),
  );
}

function checkServer(site: Site, server: Server, place: readonly PathKey[], complain: Complain): void {
  const { name, roles, nodeId } = server;
  const isManager = roles.includes("manager");
  if (isManager && nodeId === undefined)
    complain([...place, "nodeId"], "missing; give each Manager a number that no Manager ever had, from 1");
  if (!isManager && nodeId !== undefined)
    complain([...place, "nodeId"], `${name} is no manager; leave nodeId out, or add manager to its roles`);
  for (const role of ROLES) {
    const { derived, group } = ROLE_FACTS[role];
    if (!roles.includes(role) && server[role] !== undefined)
      complain([...place, role], `${name} has no such role; add ${role} to its roles, or leave the settings out`);
    for (const key of derived) {
      const message = "the site file says this elsewhere; leave it out here";
      if (site[group]?.[key] !== undefined) complain([group, key], message);
      if (server[role]?.[key] !== undefined) complain([...place, role, key], message);
    }
  }
  const usesInterface = roles.includes("mux") || roles.includes("host");
  if (usesInterface && (server.interface ?? site.interface) === undefined)
    complain([...place, "interface"], "missing; name the interface towards the router, here or once for the site");
  if (roles.includes("mux")) checkRoutes(site, server, place, complain);
}

/** Checks the BGP routers of a MUX. Without a router it would get no packets. */
function checkRoutes(site: Site, server: Server, place: readonly PathKey[], complain: Complain): void {
  const routes = settingsOf(site, server, "mux")["routes"];
  if (!isMapping(routes) || routes["kind"] !== "bgp") return;
  const isGiven = (settings: unknown): boolean => isMapping(settings) && settings["routers"] !== undefined;
  if (isGiven(site.muxes?.["routes"]) || isGiven(server.mux?.["routes"]))
    complain(["muxes", "routes", "routers"], "list the routers once for the site, under routers");
  if (routersOf(site, server).length > 0) return;
  const others = site.routers.map(({ name }) => name).join(", ");
  complain(
    [...place, "roles"],
    others === ""
      ? `no router knows the MUX ${server.name}; list the site's routers, or set muxes.routes.kind to kernel, layer2 or static`
      : `no router knows the MUX ${server.name}; add it to the muxes of ${others}`,
  );
}

/** Problems that the process itself would report. */
function settingProblems(site: Site, server: Server, at: number, role: Role): readonly Problem[] {
  const { schema, group } = ROLE_FACTS[role];
  const settings = settingsOf(site, server, role);
  const checked = schema.strict().safeParse(settings);
  if (checked.success) return [];
  return problemsOf(checked.error.issues, schema, settings).map((problem) => {
    const path = (place: readonly PathKey[]): string => `${formatPath(place)}.${problem.path}`;
    const [first = ""] = problem.path.split(/[.[]/, 1);
    const isOwn = server[role]?.[first] !== undefined;
    return {
      ...problem,
      message: problem.message.replace(/^Invalid input: expected (\w+), received undefined$/, "missing; write a $1"),
      path: isOwn ? path(["servers", at, role]) : path([group]),
    };
  });
}
