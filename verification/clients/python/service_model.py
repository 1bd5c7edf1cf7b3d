"""What S3 knows, in a few lines for each operation: made from the service model that botocore ships.

`python service_model.py` prints `s3api/src/routing/service-model.txt`, from which the front door learns which headers and
parameters it must not ignore. It is made again when botocore is updated; `boto3_suite.py` says when that is due.
"""

import gzip
import json
import textwrap
from importlib import metadata, resources
from typing import Any

HEAD = """\
# The names that Amazon S3 gives to operations, headers, parameters and errors. `verification/clients/python/service_model.py`
# made this file of the service model in botocore {version} (https://github.com/boto/botocore); don't edit it.
# Botocore is Copyright 2012-2022 Amazon.com, Inc. or its affiliates, all rights reserved, and licensed under the Apache
# License, Version 2.0 (see LICENSE-APACHE). Only names were taken over, and put into another form.
"""
LINE_MAX_CHARACTERS = 120


def line(*words: str) -> str:
    """The words on one line, or on several of which the later ones are indented by two spaces."""
    wrap = textwrap.TextWrapper(
        LINE_MAX_CHARACTERS, subsequent_indent="  ", break_long_words=False, break_on_hyphens=False
    )
    return wrap.fill(" ".join(words)) + "\n"


def described(name: str, operation: dict[str, Any], shapes: dict[str, Any]) -> str:
    """One operation: how it is asked for, and the names of what it understands and of the errors that are its own."""
    http = operation["http"]
    text = line("operation", name, http["method"], http["requestUri"], str(http.get("responseCode", 200)))
    members = shapes[operation["input"]["shape"]]["members"].values() if "input" in operation else ()
    for title, location in (("headers", "header"), ("parameters", "querystring")):
        names = sorted(
            member["locationName"].lower() if title == "headers" else member["locationName"]
            for member in members
            if member.get("location") == location
        )
        if names:
            text += line(title, *names)
    errors = sorted(error["shape"] for error in operation.get("errors", ()))
    return text + (line("errors", *errors) if errors else "")


def values(operations: dict[str, Any], shapes: dict[str, Any]) -> dict[str, list[str]]:
    """The values of the headers that have few; those of all operations together."""
    found: dict[str, list[str]] = {}
    for operation in operations.values():
        for member in shapes[operation["input"]["shape"]]["members"].values() if "input" in operation else ():
            if member.get("location") == "header" and "enum" in shapes[member["shape"]]:
                known = found.setdefault(member["locationName"].lower(), [])
                known += [value for value in shapes[member["shape"]]["enum"] if value not in known]
    return found


def service_model() -> str:
    """The whole file, as the botocore that is installed has it."""
    file = resources.files("botocore").joinpath("data", "s3", "2006-03-01", "service-2.json.gz")
    model = json.loads(gzip.decompress(file.read_bytes()))
    shapes = model["shapes"]
    # What has a host of its own is no request to a bucket: functions answer there for objects.
    operations = {name: found for name, found in sorted(model["operations"].items()) if "endpoint" not in found}
    text = HEAD.format(version=metadata.version("botocore"))
    for name, operation in operations.items():
        text += "\n" + described(name, operation, shapes)
    text += "\n"
    for name, allowed in sorted(values(operations, shapes).items()):
        text += line("values", name, *allowed)
    text += "\n"
    for name, shape in sorted(shapes.items()):
        if shape.get("exception"):
            text += line("error", name, str(shape["error"]["httpStatusCode"]))
    return text


if __name__ == "__main__":
    print(service_model(), end="")
