"""Failures and polling."""

import math
import time
from collections.abc import Callable

from boto3.exceptions import Boto3Error
from botocore.exceptions import BotoCoreError, ClientError
from s3transfer.exceptions import RetriesExceededError

# The ways in which an S3 request or a command fails.
FAILURES = (BotoCoreError, ClientError, Boto3Error, RetriesExceededError, RuntimeError)

Action = Callable[[], object]
now = time.monotonic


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
