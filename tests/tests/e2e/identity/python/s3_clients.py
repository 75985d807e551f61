"""boto3 clients for the clusters of the rig."""

import boto3
from botocore import UNSIGNED
from botocore.config import Config
from botocore.exceptions import ClientError


def connect(cluster, session, service="s3", node=0, **config):
    """A client that does not retry, so that no failure is hidden."""
    endpoint = f"https://localhost:{cluster.nodes[node].s3}"
    config = Config(retries={"total_max_attempts": 1}, **config)
    return session.client(service, "us-east-1", endpoint_url=endpoint, verify=str(cluster.ca), config=config)


def anonymous(cluster, **options):
    return connect(cluster, boto3.Session(), signature_version=UNSIGNED, **options)


def outcome(action, **arguments):
    """The error code of a request, or "ok"."""
    try:
        action(**arguments)
    except ClientError as error:
        return error.response["Error"]["Code"]
    return "ok"
