"""Requests that are built and signed by hand, where no SDK sends them."""

import hashlib
import hmac
import http.client
import os
import re
import ssl
import time
from urllib.parse import urlsplit

from support import ENDPOINT

HOST = urlsplit(ENDPOINT).netloc


def sha256(data):
    return hashlib.sha256(data).hexdigest()


def start(method, target, headers=None, body=b""):
    """Sends a request, and returns its connection."""
    if ENDPOINT.startswith("https"):
        trust = ssl.create_default_context(cafile=os.environ["AWS_CA_BUNDLE"])
        connection = http.client.HTTPSConnection(HOST, context=trust)
    else:
        connection = http.client.HTTPConnection(HOST)
    connection.request(method, target.removeprefix(ENDPOINT), body, headers or {})
    return connection


def send(method, target, headers=None, body=b""):
    """Returns the error code, or the body of a success."""
    response = start(method, target, headers, body).getresponse()
    answer = response.read()
    return answer if response.status < 400 else re.search(b"<Code>(.*)</Code>", answer)[1].decode()


class Signer:
    """Signature Version 4 for one request and its chunks."""

    def __init__(self, method, target, payload, headers):
        self.time = time.strftime("%Y%m%dT%H%M%SZ", time.gmtime())
        self.scope = f"{self.time[:8]}/us-east-1/s3/aws4_request"
        self.key = f"AWS4{os.environ['AWS_SECRET_ACCESS_KEY']}".encode()
        for part in self.scope.split("/"):
            self.key = hmac.digest(self.key, part.encode(), "sha256")
        self.headers = {"host": HOST, "x-amz-date": self.time, "x-amz-content-sha256": payload} | headers
        names, (path, _, query) = sorted(self.headers), target.partition("?")
        lines = [f"{name}:{' '.join(str(self.headers[name]).split())}" for name in names]
        canonical = "\n".join([method, path, query, *lines, "", ";".join(names), payload])
        self.sign("", sha256(canonical.encode()))
        self.headers["authorization"] = (
            f"AWS4-HMAC-SHA256 Credential={os.environ['AWS_ACCESS_KEY_ID']}/{self.scope}, "
            f"SignedHeaders={';'.join(names)}, Signature={self.last}"
        )

    def sign(self, kind, *lines):
        text = "\n".join([f"AWS4-HMAC-SHA256{kind}", self.time, self.scope, *lines])
        self.last = hmac.digest(self.key, text.encode(), "sha256").hex()
        return self.last.encode()


def signed(method, target, body=b"", payload=None, **headers):
    """The arguments for `start` and `send`."""
    headers = {name.replace("_", "-"): value for name, value in headers.items()}
    return method, target, Signer(method, target, payload or sha256(body), headers).headers, body


def request(*arguments, **headers):
    return send(*signed(*arguments, **headers))
