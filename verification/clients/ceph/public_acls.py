"""Removes the public access block of each bucket that a test creates, as the tests would need on AWS."""

import os
from typing import Any

import botocore.session
import pytest
from botocore.client import BaseClient
from botocore.exceptions import ClientError
from s3tests import functional

SESSION = botocore.session.Session()


def remove_block(creator: Any, bucket: str) -> None:
    """Uses another client with the same key, because tests spoil the requests of their own."""
    credentials = creator._get_credentials()
    client = SESSION.create_client(
        "s3",
        endpoint_url=functional.config.default_endpoint,
        region_name=os.environ["AWS_REGION"],
        verify=False,
        aws_access_key_id=credentials.access_key,
        aws_secret_access_key=credentials.secret_key,
    )
    client.delete_public_access_block(Bucket=bucket)


def allow(patch: pytest.MonkeyPatch) -> None:
    """Wraps CreateBucket in every client and resource."""
    call = BaseClient._make_api_call

    def call_and_unblock(client: Any, operation: str, parameters: dict[str, Any]) -> Any:
        if operation != "CreateBucket":
            return call(client, operation, parameters)
        bucket = parameters["Bucket"]
        try:
            response = call(client, operation, dict(parameters))
        except ClientError as error:
            if error.response["Error"]["Code"] != "InvalidBucketAclWithBlockPublicAccessError":
                raise
            response = call(client, operation, {name: value for name, value in parameters.items() if name != "ACL"})
            remove_block(client, bucket)
            client.put_bucket_acl(Bucket=bucket, ACL=parameters["ACL"])
        else:
            remove_block(client, bucket)
        return response

    patch.setattr(BaseClient, "_make_api_call", call_and_unblock)
