// The console of a real cluster through an outage, the failure of its own node, and the replacement of nodes.

import assert from "node:assert/strict";
import { execFileSync, spawn } from "node:child_process";
import { appendFileSync, mkdtempSync, readFileSync, rmSync } from "node:fs";
import { createServer } from "node:net";
import { tmpdir } from "node:os";
import { join } from "node:path";

import { portray, signedIn } from "./browser.mjs";
import { checkCoding } from "./coding.mjs";
import {
  checkBandwidth,
  checkFullDisk,
  checkHealing,
  checkOutageAdvice,
  checkTrafficAndMap,
  checkWebsiteUrl,
} from "./overview.mjs";
import { tools } from "./tools.mjs";

const WAIT = { timeout: 60_000 };

/** A node that runs as `trellis server` does, or as the command `trellis join --replace`. */
class Node {
  constructor(program, folder, zone, [s3, links, admin, website], args) {
    this.data = join(folder, zone, "data");
    this.console = `http://127.0.0.1:${admin}/console/`;
    this.health = `http://127.0.0.1:${s3}/health`;
    this.s3 = `http://127.0.0.1:${s3}`;
    this.program = program;
    this.config = join(folder, zone, "trellis.toml");
    const config = this.config;
    const places = [
      "--data",
      this.data,
      "--config",
      config,
      "--s3",
      `127.0.0.1:${s3}`,
      "--links",
      `127.0.0.1:${links}`,
    ];
    if (args.includes("--replace")) {
      this.process = spawn(program, [...args, ...places, "--foreground"], { stdio: "ignore" });
      return;
    }
    const machine = ["--zone", zone, "--capacity", "1GiB", "--address", "127.0.0.1", ...places, "--prepare"];
    execFileSync(program, [...args, ...machine]);
    appendFileSync(config, `\n[admin]\nlisten = "127.0.0.1:${admin}"\n[website]\nlisten = "127.0.0.1:${website}"\n`);
    this.start();
  }

  start() {
    this.process = spawn(this.program, ["server", "--config", this.config], { stdio: "ignore" });
  }

  run(...args) {
    return execFileSync(this.program, [...args, "--data", this.data], { encoding: "utf8" });
  }

  async serves() {
    for (;;) {
      const answer = await fetch(this.health).catch(() => null);
      if (answer) return;
      assert.equal(this.process.exitCode, null, "the node stopped");
      await new Promise((wake) => setTimeout(wake, 100));
    }
  }

  async kill() {
    if (this.process.exitCode !== null || this.process.signalCode !== null) return;
    const ended = new Promise((done) => this.process.once("exit", done));
    this.process.kill("SIGKILL");
    await ended;
  }
}

async function freePorts(count) {
  const servers = Array.from({ length: count }, () => createServer().listen(0, "127.0.0.1"));
  await Promise.all(servers.map((server) => new Promise((done) => server.once("listening", done))));
  const ports = servers.map((server) => server.address().port);
  await Promise.all(servers.map((server) => new Promise((done) => server.close(done))));
  return ports;
}

/** Stages the role of a new node on that node, as `trellis join` does without a terminal, and discards it again. */
async function checkJoinStagedElsewhere(page, node) {
  const assign = page.getByRole("button", { name: "Assign role…" });
  await assign.waitFor();
  const { id } = JSON.parse(node.run("status", "--json"));
  node.run("layout", "assign", id, "--zone", "cellar", "--capacity", "2GiB");
  await page.getByText(/The join of .* is staged on node/).waitFor();
  assert.equal(await assign.count(), 0);
  node.run("layout", "revert");
}

export async function loseAndReplace(browser, program) {
  const folder = mkdtempSync(join(tmpdir(), "console-"));
  const nodes = [];
  const add = async (zone, args) => {
    const node = new Node(program, folder, zone, await freePorts(4), args);
    nodes.push(node);
    await node.serves();
    return node;
  };
  try {
    const first = await add("attic", ["up"]);
    const invitation = () => /trellis join (\S+)/.exec(first.run("invite", "--machines", "1"))[1];
    const { AWS_ACCESS_KEY_ID: key, AWS_SECRET_ACCESS_KEY: secret } = Object.fromEntries(
      readFileSync(join(folder, "attic", "credentials.env"), "utf8")
        .split("\n")
        .map((line) => line.split("=")),
    );
    const { page, errors } = await signedIn(browser, first.console, { key, secret });
    page.setDefaultTimeout(WAIT.timeout);
    await page.getByRole("link", { name: "Cluster", exact: true }).click();

    const { admin, dialog, button } = tools(page, first.console);
    const verdict = (name, within = page) => within.getByRole("status").filter({ hasText: name }).waitFor();
    const overview = () => page.getByRole("link", { name: "Overview", exact: true }).click();

    // Two more nodes join and get a role.
    for (const zone of ["cellar", "office"]) {
      const node = await add(zone, ["join", invitation()]);
      if (zone === "cellar") await checkJoinStagedElsewhere(page, node);
      await button("Assign role…").click();
      await dialog.getByLabel("Zone").fill(zone);
      await dialog.getByLabel("Capacity").fill("1 GiB");
      await button("Stage", dialog).click();
      await page.getByText(`1.0 GiB in ${zone}`).waitFor();
    }
    // The proposed layout has three replicas, unless the operator chooses another number.
    await page.getByText("1 → 3", { exact: true }).waitFor();
    await page.getByText("Keeps serving after the failure of any 1 node or any 1 zone.").waitFor();
    await button("Edit replication…").click();
    await dialog.getByLabel("Replication factor").fill("1");
    await button("Stage", dialog).click();
    await page.getByText("With one replica, the data depends on all 3 nodes.").waitFor();
    await button("Edit replication…").click();
    await dialog.getByLabel("Replication factor").fill("3");
    await button("Stage", dialog).click();
    await page.getByText("Replication factor 3").waitFor();
    await portray(page, "staged");
    await button("Apply").click();
    await page.getByText("No changes are staged.").waitFor();
    await page.getByText("No data migration is in progress.").waitFor();
    await overview();
    await verdict("Healthy");
    await page.getByText("of 1.0 GiB usable capacity").waitFor();
    await checkTrafficAndMap(
      page,
      nodes.map(({ s3 }) => s3),
    );
    await checkWebsiteUrl(page, first.console);
    await checkBandwidth(page, first.console);
    await checkHealing(page, first.console);
    await checkFullDisk(page, first.console);

    // Without a quorum, both the open page and a new session name the unreachable nodes.
    const [, cellar, office] = nodes;
    await Promise.all([cellar.kill(), office.kill()]);
    const late = await signedIn(browser, first.console, { key, secret });
    for (const tab of [page, late.page]) {
      await verdict("Unavailable", tab);
      for (const zone of ["cellar", "office"]) await tab.locator(".verdict li", { hasText: zone }).first().waitFor();
    }
    await late.page.getByText(/The graphs omit the traffic of .*office \(no response\)/).waitFor();
    await page.locator(".zone", { hasText: "office" }).locator(".sign.bad").waitFor();
    await page
      .locator(".zone", { hasText: "office" })
      .getByText(/ for (at least )?\d+ (second|minute)/)
      .waitFor();
    await tools(page, "").card("Replication").getByText("Unknown", { exact: true }).waitFor();
    await portray(page, "outage");
    await checkOutageAdvice(page, first.console);
    cellar.start();
    await verdict("Degraded");
    await late.page.getByRole("link", { name: "Buckets" }).click();
    await button("New bucket", late.page).waitFor();
    assert.deepEqual(late.errors, []);
    await late.page.context().close();

    // Stale data looks stale: if the node hangs, and if its errors take longer than the polling interval.
    first.process.kill("SIGSTOP");
    await verdict("Unknown");
    await page.getByText("This page is out of date.").waitFor();
    await portray(page, "stale");
    first.process.kill("SIGCONT");
    await verdict("Degraded");
    await page.route("**/v1/status", async (route) => {
      await new Promise((wake) => setTimeout(wake, 5000));
      await route.fulfill({ status: 503, json: { message: "a slow error" } });
    });
    await page.getByText("a slow error").waitFor();
    await verdict("Unknown");
    await page.unrouteAll({ behavior: "wait" });
    await verdict("Degraded");
    await portray(page, "lost");

    // A new machine replaces the failed node with the command that the console shows.
    const finish = async () => {
      await button("Forget node").click();
      await page.getByRole("link", { name: "Go to the overview" }).click();
      await verdict("Healthy");
      await page.getByText("3 of 3 replicas in sync").waitFor();
    };
    await page.getByRole("link", { name: "Cluster", exact: true }).click();
    // A staged removal alone is no evidence of a new node.
    await button("Remove…", page.locator(".nodes tr", { hasText: "office" })).click();
    await button("Stage", dialog).click();
    await button("Replace…", page.locator(".nodes tr", { hasText: "office" })).click();
    await button("Create join command").waitFor();
    await admin("DELETE", "/v1/layout/staged");
    await button("Create join command").click();
    const command = await page.getByLabel("Command").inputValue();
    assert.ok(command.includes(`--s3 ${office.s3.replace("http://", "")}`), "the command keeps the listen addresses");
    await portray(page, "replace");
    await add("workshop", command.replace("sudo trellis ", "").split(" "));
    await finish();

    // A node that has already joined replaces a running one.
    await add("spare", ["join", invitation()]);
    await page.getByRole("link", { name: "Cluster", exact: true }).click();
    await button("Replace…", page.getByRole("row").filter({ hasText: "cellar" })).click();
    await button("Use this node").click();
    await button("Apply").click();
    await page.getByText("Stop the old node").waitFor();
    await page.getByRole("heading", { name: "Replace node cellar" }).waitFor();
    await page.getByRole("main").getByRole("link", { name: "Cluster", exact: true }).click();
    await verdict(/in zone cellar, has handed over all its data. You can stop it now/);
    assert.equal(await button("Assign role…").count(), 0);
    await cellar.kill();
    await verdict(/in zone cellar, was removed, and is offline. You can forget it/);
    await page.goBack();
    await finish();
    await checkCoding(page, first.console);
    assert.deepEqual(errors, []);
    await page.context().close();
  } finally {
    await Promise.all(nodes.map((node) => node.kill()));
    rmSync(folder, { recursive: true, force: true });
  }
}
