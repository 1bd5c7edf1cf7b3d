"""Units, commands and polling."""

import math
import subprocess
import time
from collections.abc import Callable

from boto3.exceptions import Boto3Error
from botocore.exceptions import BotoCoreError, ClientError
from s3transfer.exceptions import RetriesExceededError

KIB, MIB = 1 << 10, 1 << 20
# The ways in which an S3 request or a command fails.
FAILURES = (BotoCoreError, ClientError, Boto3Error, RetriesExceededError, RuntimeError)

Action = Callable[[], object]
now = time.monotonic


def run(*command: object) -> str:
    """Returns the output of a command, or raises RuntimeError if it fails."""
    words = [str(word) for word in command]
    done = subprocess.run(words, capture_output=True, text=True, timeout=120, check=False)
    if done.returncode:
        raise RuntimeError(f"{' '.join(words)} failed: {done.stdout}{done.stderr}")
    return done.stdout.strip()


def succeeds(action: Action) -> bool:
    try:
        action()
    except FAILURES:
        return False
    return True


def seconds_until(condition: Action, timeout_s: float, interval_s: float = 0.25) -> float:
    """Returns infinity if the condition does not become true in time."""
    start = now()
    while now() - start < timeout_s:
        if condition():
            return now() - start
        time.sleep(interval_s)
    return math.inf
