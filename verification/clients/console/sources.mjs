// The source of the console: its types, its style, and its form.

import { execFileSync } from "node:child_process";
import { cpSync, rmSync } from "node:fs";
import { dirname, join } from "node:path";
import { fileURLToPath } from "node:url";

/** Where the packages are, for they are looked for from where a file lies. */
const HERE = dirname(fileURLToPath(import.meta.url));

/** Checks it with all that is in the folder `clients`. */
export function checkSources(clients) {
  const files = join(HERE, "files");
  rmSync(files, { recursive: true, force: true });
  cpSync(join(clients, "../../node/admin/src/console/files"), files, { recursive: true });
  cpSync(join(clients, "console/types"), join(files, "vendor"), { recursive: true });
  for (const name of ["tsconfig.json", "biome.json"]) cpSync(join(clients, "console", name), join(HERE, name));
  for (const command of [
    ["tsc", "--project", "."],
    ["biome", "check", "--error-on-warnings"],
  ]) {
    const [program, ...args] = command;
    try {
      execFileSync(join(HERE, "node_modules/.bin", program), args, { cwd: HERE, encoding: "utf8", stdio: "pipe" });
    } catch (error) {
      throw new Error(`${program}: ${error.stdout}${error.stderr}`);
    }
  }
}
