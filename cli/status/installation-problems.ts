/** Adds problems that Managers cannot see, such as a rejected pod. The keeper writes them to a file. */
import { z } from "zod";
import type { Shell } from "../terminal/shell.js";
import type { ClusterView } from "./cluster-view.js";
import { withProblems } from "./server-problems.js";

export async function withInstallationProblems({ variables, files }: Shell, view: ClusterView): Promise<ClusterView> {
  const path = variables["ANANTA_PROBLEMS_FILE"];
  if (!path) return view;
  const problems = await files
    .read(path)
    .then((text) => z.array(z.string()).parse(JSON.parse(text)))
    .catch(() => ["the keeper has not looked at Ananta's pods yet"]);
  return withProblems(view, problems);
}
