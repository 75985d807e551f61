"""Sends S3 requests to $S3_ENDPOINT (host:port), and prints one figure. Any error fails the run.

    put|get PREFIX FIRST COUNT BYTES [TIMES]    requests per second, on 32 connections
    upload KEY FILE, download KEY       seconds
    bucket                              creates the bucket
    versioning                          enables the bucket's versioning
    sign KEY BYTES                      prints the head of an upload, and sends nothing
    verify KEY FILE                     fails unless the object equals the file
    copy KEY TARGET                     seconds
    list PREFIX COUNT                   seconds for all pages
    page PREFIX FIRST                   milliseconds for 1,000 keys from that number on: the median of 21
    top                                 the same for the bucket's first keys
    streams FILE PID_FILE               MiB by which that process grows under 64 uploads, then 64 downloads

With $S3_CA, the connections use TLS, and trust that certificate.
Requests are signed before the clock starts, and payloads are not signed, so the client costs little.
"""

import asyncio
import hashlib
import hmac
import html
import http.client
import os
import random
import re
import socket
import ssl
import statistics
import sys
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor, wait
from pathlib import Path
from urllib.parse import quote

ENDPOINT = os.environ["S3_ENDPOINT"]
TLS = ssl.create_default_context(cafile=os.environ["S3_CA"]) if "S3_CA" in os.environ else None
BUCKET = f"/{os.environ.get('S3_BUCKET', 'bench')}"
MIB = 1 << 20


def signed(method: str, path: str, query: str = "", more: dict[str, str] | None = None) -> dict[str, str]:
    """The headers of a request with Signature Version 4. The query is in canonical form."""
    now = time.strftime("%Y%m%dT%H%M%SZ", time.gmtime())
    scope, payload = f"{now[:8]}/us-east-1/s3/aws4_request", "UNSIGNED-PAYLOAD"
    headers = {"host": ENDPOINT, "x-amz-content-sha256": payload, "x-amz-date": now, **(more or {})}
    names = sorted(headers)
    lines = [
        method,
        path,
        query,
        *(f"{name}:{headers[name]}" for name in names),
        "",
        ";".join(names),
        payload,
    ]
    digest = hashlib.sha256("\n".join(lines).encode()).hexdigest()
    key = f"AWS4{os.environ['AWS_SECRET_ACCESS_KEY']}".encode()
    for part in [*scope.split("/"), f"AWS4-HMAC-SHA256\n{now}\n{scope}\n{digest}"]:
        key = hmac.digest(key, part.encode(), "sha256")
    credential = f"Credential={os.environ['AWS_ACCESS_KEY_ID']}/{scope}"
    signature = f"SignedHeaders={';'.join(names)}, Signature={key.hex()}"
    return {**headers, "authorization": f"AWS4-HMAC-SHA256 {credential}, {signature}"}


def head(method: str, path: str, length: int, query: str = "", more: dict[str, str] | None = None) -> bytes:
    headers = {**signed(method, path, query, more), "content-length": str(length)}
    lines = [f"{method} {path}{'?' if query else ''}{query} HTTP/1.1"]
    return "\r\n".join([*lines, *(f"{name}: {value}" for name, value in headers.items()), "", ""]).encode()


def connect() -> socket.socket:
    host, port = ENDPOINT.split(":")
    connection = socket.create_connection((host, int(port)))
    return TLS.wrap_socket(connection, server_hostname=host) if TLS else connection


def send_file(connection: socket.socket, file: str, length: int) -> None:
    with Path(file).open("rb") as source:
        if not TLS:
            connection.sendfile(source, count=length)
            return
        # With TLS, `sendfile` would send pieces of 8 KiB.
        for offset in range(0, length, MIB):
            connection.sendall(source.read(min(MIB, length - offset)))


def exchange(request: bytes, file: str | None = None, length: int = 0) -> Iterator[bytes]:
    """Sends a request on a new connection, and yields the body of the response."""
    with connect() as connection:
        connection.sendall(request)
        if file:
            send_file(connection, file, length)
        response = http.client.HTTPResponse(connection)
        response.begin()
        if response.status != 200:
            sys.exit(f"status {response.status}: {response.read(500)!r}")
        while piece := response.read(MIB):
            yield piece
        if response.length:
            sys.exit("the response broke off")


def timed(action: Callable[[], object]) -> float:
    start = time.perf_counter()
    action()
    return time.perf_counter() - start


def key(prefix: str, number: int) -> str:
    """A thousand keys share a directory."""
    return f"{prefix}/{number // 1000:04}/{number % 1000:03}"


async def send_all(requests: Iterator[tuple[bytes, bytes]], expected: int | None) -> None:
    reader, writer = await asyncio.open_connection(*ENDPOINT.split(":"), ssl=TLS)
    for request, body in requests:
        writer.write(request + body)
        answer = await reader.readuntil(b"\r\n\r\n")
        length = re.search(rb"(?i)content-length: *(\d+)", answer)
        if not answer.startswith(b"HTTP/1.1 200") or not length or expected not in (None, int(length[1])):
            sys.exit(f"unexpected response: {answer!r}")
        await reader.readexactly(int(length[1]))
    writer.close()


def small(method: str, prefix: str, first: str, count: str, size: str, times: str = "1") -> float:
    # Every object is different, or a store that deduplicates would write only one.
    length, generator = int(size) if method == "PUT" else 0, random.Random(1)
    numbers = [*range(int(first), int(first) + int(count))] * int(times)
    paths = (f"{BUCKET}/{key(prefix, number)}" for number in numbers)
    requests = iter([(head(method, path, length), generator.randbytes(length)) for path in paths])

    async def run() -> None:
        await asyncio.gather(*(send_all(requests, int(size) if method == "GET" else None) for _ in range(32)))

    return len(numbers) / timed(lambda: asyncio.run(run()))


def upload(name: str, file: str, length: int | None = None) -> float:
    length = length or Path(file).stat().st_size
    return timed(lambda: list(exchange(head("PUT", f"{BUCKET}/{name}", length), file, length)))


def download(name: str) -> float:
    return timed(lambda: sum(map(len, exchange(head("GET", f"{BUCKET}/{name}", 0)))))


def verify(name: str, file: str) -> float:
    with Path(file).open("rb") as source:
        pieces = exchange(head("GET", f"{BUCKET}/{name}", 0))
        if any(piece != source.read(len(piece)) for piece in pieces) or source.read(1):
            sys.exit(f"{name} differs from {file}")
    return 0


def copy(name: str, target: str) -> float:
    request = head("PUT", f"{BUCKET}/{target}", 0, more={"x-amz-copy-source": f"{BUCKET}/{name}"})
    return timed(lambda: list(exchange(request)))


def page(parameters: dict[str, str]) -> str:
    pairs = sorted({**parameters, "list-type": "2"}.items())
    query = "&".join(f"{name}={quote(value, safe='')}" for name, value in pairs)
    return b"".join(exchange(head("GET", BUCKET, 0, query))).decode()


def list_all(prefix: str, count: str) -> float:
    start, found, parameters = time.perf_counter(), 0, {"prefix": f"{prefix}/"}
    while True:
        text = page(parameters)
        found += text.count("<Key>")
        if not (token := re.search("<NextContinuationToken>([^<]+)<", text)):
            break
        parameters["continuation-token"] = html.unescape(token[1])
    if found != int(count):
        sys.exit(f"listed {found} keys, not {count}")
    return time.perf_counter() - start


def one_page(prefix: str, first: str) -> float:
    parameters = {"prefix": f"{prefix}/", "start-after": key(prefix, int(first))}
    return 1000 * statistics.median(timed(lambda: page(parameters)) for _ in range(21))


def enable_versioning() -> int:
    body = b"<VersioningConfiguration><Status>Enabled</Status></VersioningConfiguration>"
    return len(list(exchange(head("PUT", BUCKET, len(body), "versioning=") + body)))


def streams(file: str, pid_file: str) -> float:
    statm = Path(f"/proc/{int(Path(pid_file).read_text())}/statm")

    def resident() -> int:
        return int(statm.read_text().split()[1]) * os.sysconf("SC_PAGE_SIZE")

    idle = peak = resident()
    length = min(16 * MIB, Path(file).stat().st_size)
    actions: list[Callable[[str], float]] = [lambda name: upload(name, file, length), download]
    with ThreadPoolExecutor(64) as pool:
        for action in actions:
            running = [pool.submit(action, f"streams/{number}") for number in range(64)]
            while wait(running, timeout=0.02).not_done:
                peak = max(peak, resident())
            for stream in running:
                stream.result()
    return (peak - idle) / MIB


COMMANDS: dict[str, Callable[..., object]] = {
    "bucket": lambda: len(list(exchange(head("PUT", BUCKET, 0)))),
    "put": lambda *arguments: small("PUT", *arguments),
    "get": lambda *arguments: small("GET", *arguments),
    "sign": lambda name, length: head("PUT", f"{BUCKET}/{name}", int(length)).decode(),
    "upload": upload,
    "download": download,
    "verify": verify,
    "copy": copy,
    "list": list_all,
    "page": one_page,
    "top": lambda: 1000 * statistics.median(timed(lambda: page({})) for _ in range(21)),
    "versioning": enable_versioning,
    "streams": streams,
}

if __name__ == "__main__":
    print(COMMANDS[sys.argv[1]](*sys.argv[2:]))
