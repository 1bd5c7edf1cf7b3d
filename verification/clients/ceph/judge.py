"""A plugin of pytest: which of Ceph's S3 tests run, and whether exactly those fail that failing.txt lists.

A test that needs what only Ceph has, or AWS's other services, says nothing about S3 and is left out. identity.py selects the
tests of STS and IAM.
"""

import collections
import os
import pathlib
from collections.abc import Iterator

import identity
import public_acls
import pytest
from s3tests import functional

FAILING = pathlib.Path(__file__).with_name("failing.txt")
UNSORTED = "Not looked at yet"

# Marks of what only Ceph has, and of services beside S3.
ELSEWHERE = {
    "appendobject",
    "bucket_logging",
    "bucket_logging_cleanup",
    "cloud_restore",
    "cloud_transition",
    "iam_account",
    "iam_cross_account",
    "iam_role",
    "iam_tenant",
    "iam_user",
    "target_by_bucket",
}
NO_KIND = {"fails_on_aws", "fails_on_dbstore", "fails_on_rgw", "parametrize"}

# What needs a key without other buckets: tests run side by side.
LONELY = {"test_list_buckets_paginated"}

outcomes: dict[str, str] = {}  # By the name of the test: the worst of its setup, itself and its teardown.
reasons: dict[str, str] = {}
marks: dict[str, list[str]] = {}


def pytest_addoption(parser):
    parser.addoption("--keep", action="store_true", help="write what fails now to failing.txt")


def is_left_out(item):
    if item.path.name in identity.FILES:
        return not identity.is_selected(item)
    return bool({mark.name for mark in item.iter_markers()} & ELSEWHERE) or "iam_root" in item.fixturenames


@pytest.hookimpl(tryfirst=True)
def pytest_collection_modifyitems(config, items):
    left_out = [item for item in items if is_left_out(item)]
    items[:] = [item for item in items if not is_left_out(item)]
    config.hook.pytest_deselected(items=left_out)
    for item in items:
        names = {mark.name for mark in item.iter_markers()} - NO_KIND
        item.user_properties.append(("marks", sorted(names) or ["(none)"]))
        if item.path.name in identity.FILES:
            identity.schedule(item)


@pytest.fixture(scope="session")
def web_identity_token(tmp_path_factory: pytest.TempPathFactory) -> Iterator[str]:
    with identity.issuer(tmp_path_factory.mktemp("issuer")) as token:
        yield token


@pytest.fixture(autouse=True)
def identity_environment(request: pytest.FixtureRequest, monkeypatch: pytest.MonkeyPatch) -> Iterator[None]:
    if request.path.name not in identity.FILES:
        yield
        return
    request.getfixturevalue("configfile")
    uses_token = request.node.get_closest_marker("webidentity_test")
    identity.prepare(monkeypatch, request.getfixturevalue("web_identity_token") if uses_token else None)
    yield
    # The slow test runs concurrently with the others, and leaves nothing behind.
    if request.node.name != identity.SLOW:
        identity.clean_up()


@pytest.fixture(autouse=True)
def buckets_without_a_block(request: pytest.FixtureRequest, monkeypatch: pytest.MonkeyPatch) -> None:
    # The tests of STS and IAM set no public ACL, and their policies may not allow removing the block.
    if request.path.name not in identity.FILES:
        public_acls.allow(monkeypatch)


@pytest.hookimpl(wrapper=True)
def pytest_runtest_call(item):
    if item.name not in LONELY:
        return (yield)
    config = functional.config
    shared = config.main_access_key, config.main_secret_key
    config.main_access_key = os.environ["LONELY_ACCESS_KEY_ID"]
    config.main_secret_key = os.environ["LONELY_SECRET_ACCESS_KEY"]
    try:
        return (yield)
    finally:
        functional.nuke_prefixed_buckets(prefix=functional.prefix)
        config.main_access_key, config.main_secret_key = shared


@pytest.hookimpl(trylast=True)
def pytest_runtest_logfinish():
    """Each test removes all buckets with its prefix, before and after: one that cannot be removed must not fail the next test."""
    functional.prefix = functional.choose_bucket_prefix("ceph-{random}-")


def pytest_runtest_logreport(report):
    name = report.nodeid.rsplit("/", 1)[-1].removesuffix("@identity")
    if report.outcome != "passed" or name not in outcomes:
        outcomes[name] = report.outcome
    marks[name] = dict(report.user_properties).get("marks", [])
    if report.failed:
        crash = getattr(report.longrepr, "reprcrash", None)
        reasons[name] = crash.message if crash else str(report.longrepr)


@pytest.hookimpl(trylast=True)
def pytest_sessionfinish(session):
    if hasattr(session.config, "workerinput"):
        return
    session.exitstatus = 1 if lost() or mended() or not outcomes else 0
    if session.config.getoption("keep"):
        write_failing()
    with open(os.environ["CEPH_FAILURES"], "w") as file:
        file.writelines(f"{name}: {' '.join(reason.split())[:300]}\n" for name, reason in sorted(reasons.items()))


def pytest_terminal_summary(terminalreporter):
    """Counts by mark, then what is not as failing.txt says."""
    failed = collections.Counter(mark for name in reasons for mark in marks[name])
    total = collections.Counter(mark for names in marks.values() for mark in names)
    line = terminalreporter.write_line
    line(f"{'mark':<28}{'fail':>6}{'of':>6}")
    for mark, count in failed.most_common():
        line(f"{mark:<28}{count:>6}{total[mark]:>6}")
    for name in lost():
        line(f"FAIL {name}: {' '.join(reasons[name].split())[:300]}")
    for name in mended():
        line(f"PASS {name}, which failing.txt lists")
    passed = sum(outcome == "passed" for outcome in outcomes.values())
    line(f"{passed} passed, {len(reasons)} failed, {len(lost())} of them not in failing.txt")


def lost():
    """What fails and is not listed."""
    return sorted(set(reasons) - set(listed()))


def mended():
    """What passes and is listed."""
    return sorted(name for name in listed() if outcomes.get(name) == "passed")


def listed():
    """The tests in failing.txt, with the reason above each."""
    found, reason = {}, UNSORTED
    for line in FAILING.read_text().splitlines() if FAILING.exists() else []:
        if line.startswith("# "):
            reason = line.removeprefix("# ")
        elif line:
            found[line] = reason
    return found


def write_failing():
    """Keeps the reasons, and the tests that did not run."""
    groups = collections.defaultdict(list)
    known = {name: reason for name, reason in listed().items() if outcomes.get(name) != "passed"}
    for name, reason in ({name: UNSORTED for name in reasons} | known).items():
        groups[reason].append(name)
    texts = [f"# {reason}\n" + "".join(f"{name}\n" for name in sorted(names)) for reason, names in groups.items()]
    FAILING.write_text("\n".join(texts))
