/** The pages about other programs that use a site. They run in the client's namespace. */
import { copyFileSync, writeFileSync } from "node:fs";
import { defer } from "../../checks/check.js";
import { Program, shell } from "../../site/commands.js";
import { inFolder } from "../../site/plan.js";
import { Guide } from "../guide.js";
import { SYSTEMS, typeOnLan, WEB1 } from "../lan.js";
import { given } from "../sites.js";
import type { PageCheck } from "./kit.js";

export const monitoring: PageCheck = {
  title: "docs/how-to/monitoring.md lets Prometheus scrape all processes",
  needs: ["prometheus", "promtool"],
  async run() {
    await given("three servers");
    for (const system of SYSTEMS)
      defer(() => system.run("sed -i '/opsAddress/s/0.0.0.0/127.0.0.1/' /etc/ananta/*.json; ananta restart"));
    const guide = new Guide("how-to/monitoring", (place, command) =>
      typeOnLan(place === "monitor" ? "client" : place, command),
    );
    return guide.followAll({
      async "Add the alerts"(type) {
        await WEB1.run("cp /usr/share/doc/ananta/examples/monitoring/alerts.yaml .");
        for (const file of ["prometheus.yml", "alerts.yaml"]) copyFileSync(WEB1.pathOf(file), inFolder(file));
        await type();
      },
      async "Check the targets"(type) {
        const data = inFolder("prometheus");
        await shell(`rm -rf '${data}'`);
        const options = `--config.file='${inFolder("prometheus.yml")}' --storage.tsdb.path='${data}'`;
        const prometheus = new Program("client", `prometheus ${options}`);
        await type();
        await prometheus.stop();
      },
    });
  },
};

export const openTofu: PageCheck = {
  title: "docs/how-to/opentofu.md creates, changes and destroys a VIP, with an empty plan in between",
  needs: ["tofu"],
  async run() {
    await given("three servers");
    const folder = inFolder("tofu");
    // The lab has no registry. conda-forge's terraform-provider-restapi installs the provider beside tofu.
    const mirror = `${folder}/mirror/registry.opentofu.org/mastercard`;
    await shell(`rm -rf '${folder}'; mkdir -p '${mirror}'
      cp -r "$(dirname "$(command -v tofu)")"/../plugins/*/*/restapi '${mirror}'`);
    const setting = `cd '${folder}'; export TF_CLI_ARGS=-no-color TF_CLI_ARGS_init=-plugin-dir=mirror`;
    const guide = new Guide("how-to/opentofu", (place, command) =>
      typeOnLan(place, place === "client" ? `${setting}; ${command}` : command),
    );
    defer(() => WEB1.run("rm tofu.pem; ananta credential revoke operator/tofu"));
    return guide.followAll({
      async Apply(type) {
        copyFileSync(WEB1.pathOf("tofu.pem"), `${folder}/tofu.pem`);
        writeFileSync(`${folder}/main.tf`, guide.file("main.tf"));
        await type();
      },
    });
  },
};
