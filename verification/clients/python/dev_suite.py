"""Runs the examples of docs/use/tests.md, as the page has them, with pytest and the SDK for JavaScript.

The services run without a container engine: in private namespaces, with the entry point, the variables and the health
check of the image. TRELLIS is the binary, and PYTEST_PACKAGES and NODE_PACKAGES are the directories of the test runners'
packages.
"""

import os
import re
import shlex
import subprocess
import sys
from collections.abc import Mapping, Sequence
from pathlib import Path

import yaml

sys.path.insert(0, str(Path(__file__).resolve().parents[3]))

from verification.harness import Process, until

REPOSITORY = Path(__file__).resolve().parents[3]
PAGE = (REPOSITORY / "docs/use/tests.md").read_text()
IMAGE = REPOSITORY / "deploy/container"
VOLUME = "/var/lib/trellis"
ENVIRONMENT = {
    "PATH": f"{Path('bin').resolve()}:{os.environ['PYTEST_PACKAGES']}/bin:{os.environ['PATH']}",
    "PYTHONPATH": os.environ["PYTEST_PACKAGES"],
    "HOME": str(Path.cwd()),
    "AWS_EC2_METADATA_DISABLED": "true",
}


def blocks(heading: str, language: str) -> list[str]:
    """The code blocks of the section with this heading."""
    (section,) = [part for part in re.split(r"(?m)^##? (?=\w)", PAGE) if part.startswith(f"{heading}\n")]
    return re.findall(rf"(?ms)^```{language}\n(.*?)^```", section)


def check(name: str, command: Sequence[str], variables: Mapping[str, str], expected: str, status: int = 0) -> None:
    """Runs a test runner, whose output must match `expected`, because it also succeeds without any test."""
    result = subprocess.run(command, env={**ENVIRONMENT, **variables}, capture_output=True, text=True, check=False)
    output = result.stdout + result.stderr
    if result.returncode == status and re.search(expected, output):
        print(f"PASS dev: {name}", flush=True)
    else:
        print(f"FAIL dev: {name}: exit status {result.returncode}\n{output}", flush=True)


def check_commands() -> None:
    Path("bin").mkdir()
    Path("bin/trellis").symlink_to(os.environ["TRELLIS"])
    Path("node_modules").symlink_to(Path(os.environ["NODE_PACKAGES"], "node_modules"))
    Path("conftest.py").write_text(*blocks("pytest", "python"))
    Path("test_failure.py").write_text(*blocks("Test a failure", "python"))
    Path("s3.test.mjs").write_text(*blocks("Node.js", "js"))
    # Each of these would make the SDKs fail if it reached them.
    caller = {"AWS_PROFILE": "missing", "AWS_SESSION_TOKEN": "stale", "AWS_ENDPOINT_URL_S3": "invalid"}
    with_pytest, with_node = blocks("Use in tests", "sh")[0].splitlines()
    check(with_pytest, ["sh", "-c", with_pytest], caller, r"\b1 passed")
    check(with_node, ["sh", "-c", with_node], caller, r"\bpass 1\b")
    check("the fixture needs a store", ["pytest"], {}, "KeyError: 'AWS_ENDPOINT_URL'", status=1)
    (with_short_days,) = blocks("Test a lifecycle rule", "sh")
    Path("test_lifecycle.py").write_text(*blocks("Test a lifecycle rule", "python"))
    check(with_short_days.strip(), ["sh", "-c", with_short_days], caller, r"\b2 passed")


def check_service(name: str, command: str, server: Mapping[str, str], client: Mapping[str, str]) -> None:
    """Runs a service as its container would. This process must have private network and mount namespaces."""
    Path("hosts").write_text("127.0.0.1 localhost s3\n")
    setup = f"""ip link set lo up; mount --bind hosts /etc/hosts; mount -t tmpfs -o size=64m shm /dev/shm
        mount -t tmpfs volume /var/lib; mkdir {VOLUME}"""
    subprocess.run(["sh", "-ec", setup], check=True)
    variables = {"PATH": ENVIRONMENT["PATH"], "HOME": VOLUME, "TRELLIS_CONFIG": f"{VOLUME}/trellis.toml", **server}
    (probe,) = re.findall(r"(?m)^  CMD (.*)$", (IMAGE / "Containerfile").read_text())

    def is_healthy() -> bool:
        return subprocess.run(["sh", "-c", probe], env=variables, capture_output=True, check=False).returncode == 0

    with Process(["sh", IMAGE / "start", *shlex.split(command)], Path(f"{name}.log"), env=variables) as service:
        until("the service is healthy", is_healthy, service, timeout_s=60)
        check(f"{name} with boto3", ["pytest", "test_failure.py"], client, r"\b1 passed")
        check(f"{name} with JavaScript", ["node", "--test"], client, r"\bpass 1\b")


def main() -> None:
    match sys.argv[1:]:
        case ["compose"]:
            services = yaml.safe_load(*blocks("Compose", "yaml"))["services"]
            store = services["s3"]
            check_service("Compose", store["command"], store["environment"], services["tests"]["environment"])
        case ["ci"]:
            job = yaml.safe_load(*blocks("CI service container", "yaml"))["jobs"]["test"]
            check_service("CI service", "", job["services"]["s3"]["env"], job["env"])
        case _:
            check_commands()
            for service in ("compose", "ci"):
                isolated = ["unshare", "--map-root-user", "--mount", "--net"]
                subprocess.run([*isolated, sys.executable, __file__, service], check=True)


if __name__ == "__main__":
    main()
