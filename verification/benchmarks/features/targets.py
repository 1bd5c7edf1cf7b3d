"""The lowest ratio that --check accepts for each row, for CPU time at the default scale.

To check a change, run the groups that it affects. The command fails if a ratio is below its target:

    PATH=$PWD/peers/bin:$PATH python3 verification/benchmarks/features target/release/trellis --only trees --check
"""

import fnmatch

# The first pattern that matches the name of a row applies.
TARGETS = {
    # Rows that have goals of their own.
    "CopyObject 32 MiB": 0.2,
    "growth: * of an object with many parts": 0.4,
    "CompleteMultipartUpload, 200 parts": 1.0,
    "LIST 10 directories of 300 keys": 1.0,
    "LIST with max-keys=1": 0.7,
    "mirror of small objects: unchanged": 1.5,
    # Rows in which the lead is less than 3. Their targets only detect regressions, and allow for a noisy machine.
    "coded PUT *": 0.05,
    "coded GET 16 MiB*": 0.3,
    "coded GET 4 KiB ranges, one node down": 0.9,
    "growth: LIST *": 0.08,
    "growth: *": 0.45,
    "CopyObject *": 0.2,
    "CompleteMultipartUpload, 10 parts": 0.2,
    "ListObjectVersions, 10 directories *": 0.15,
    "status, *": 0.3,
    "bucket list, *": 0.3,
    "idle memory, MiB": 0.6,
    "SSE-C: PUT 8 MiB": 0.25,
    "LIST after *": 0.3,
    "*PUT 8 MiB*": 0.5,
    "mirror of large objects: first": 0.4,
    "HEAD 60 KiB": 0.5,
    "HTTP/2: GET 32 MiB": 0.6,
    "backup of small objects: first": 0.45,
    "DeleteBucket": 0.45,
    "website: *": 0.6,
    "PUT 256 KiB*": 0.45,
    "PUT 1 KiB and its event": 2.0,
    "PUT 1 KiB*": 0.7,
    "POST form *": 0.6,
    "GET 1 KiB*": 0.7,
    "GET of a missing key": 0.7,
    "UploadPartCopy *": 0.5,
    "DELETE": 0.8,
    "backup of small objects: 1 % changed": 0.8,
    "backup of small objects: restore to files": 0.8,
    "*GET * MiB*": 0.7,
    "HTTPS: GET 1 KiB, new connection": 0.8,
    "ListObjectVersions, 300 versions": 1.0,
    "ListBuckets, *": 0.7,
    "LIST 500 directories *": 0.8,
    "LIST 1,000 keys": 1.3,
    "multipart upload, *": 1.2,
    "HTTPS: part of 8 MiB, *": 0.5,
    "start, *": 1.2,
    "backup of large objects: *": 1.2,
    "backup of small objects: ls": 1.3,
    "mirror of large objects: unchanged": 1.3,
    "DeleteObjects, per key": 1.5,
    "CreateBucket": 1.5,
    "PutObjectTagging": 0.9,
    "SSE-*: * 1 KiB": 1.5,
    "PUT If-None-Match, *": 1.5,
    "compression: GET 64 KiB ranges of text": 0.7,
    "*": 2.0,
}


def target_of(row: str) -> float:
    return next(target for pattern, target in TARGETS.items() if fnmatch.fnmatchcase(row, pattern))
