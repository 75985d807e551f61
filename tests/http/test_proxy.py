"""The guides' nginx configuration and retries, against gateways that are killed.

The cluster and nginx share a second network namespace, in which the cluster has only loopback. This process is the
client, so it can reach nothing but nginx.
"""

import io
import json
import os
import random
import re
import socket
import threading
import unittest
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import fsspec
import hdfs
import pyhdfs
import requests
from cairn_rig import REPOSITORY, eventually, run, start, stop

DFS, WORK, SEED = os.environ["DFS"], Path(os.environ["WORK"]), int(os.environ["SEED"])
SITE = ["nsenter", f"--net={WORK}/site"]
PROXY, CLIENT = "10.8.0.1", "10.8.0.2"
BASE = "https://files.example.com/cairn"
FILES = f"{BASE}/webhdfs/v1"
SECRET = "0123456789abcdef0123456789abcdef01234567"
gateways = {}


def from_guide(page, language):
    blocks = re.findall(f"```{language}\n(.*?)```", (REPOSITORY / "docs/guide" / page).read_text(), re.DOTALL)
    return blocks[-1].replace("10.0.0.9", "127.0.0.1").replace("10.0.0.", "127.0.1.")


def recipes():
    """The guide's functions, with a session of their own."""
    names = {}
    exec(from_guide("webhdfs.md", "python"), names)  # noqa: S102
    return names


def dfs(*arguments, **options):
    return run(*SITE, DFS, "--cluster=127.0.0.1:9000", *arguments, **options)


def start_gateway(number):
    config, ready = WORK / f"datanode{number}.toml", f"http://127.0.1.{number}:9870/readyz"
    gateways[number] = start(*SITE, DFS, "datanode", "--config", config, log=config.with_suffix(".log"))
    eventually(lambda: run(*SITE, "curl", "-sf", ready, check=False).returncode == 0)


def start_nginx():
    names = "subjectAltName=DNS:files.example.com,DNS:s3.example.com"
    request = "req -x509 -newkey rsa:2048 -nodes -subj /CN=example -keyout cairn.key -out cairn.pem -addext"
    run("openssl", *request.split(), names, cwd=WORK)
    os.environ.update(REQUESTS_CA_BUNDLE=str(WORK / "cairn.pem"), CURL_CA_BUNDLE=str(WORK / "cairn.pem"))
    kinds = ["client_body", "proxy", "fastcgi", "uwsgi", "scgi"]
    paths = "".join(f"{it}_temp_path {WORK}/{it};" for it in kinds)
    guide = (
        from_guide("proxy.md", "nginx")
        .replace("/etc/nginx", str(WORK))
        .replace("/etc/cairn/ca", f"{WORK}/cairn")
    )
    config, settings = WORK / "nginx.conf", "access_log off; gzip on; gzip_types *; gzip_min_length 1;"
    config.write_text(f"daemon off; pid {WORK}/pid; events {{}} http {{ {settings} {paths}\n{guide} }}")
    start(*SITE, os.environ["TOOL_NGINX"], "-e", "stderr", "-c", config, log=WORK / "nginx.log")
    eventually(lambda: run("curl", "-sf", f"{BASE}/readyz", check=False).returncode == 0)


def setUpModule():
    (WORK / "site").touch()
    run("unshare", f"--net={WORK}/site", "true")
    run(*SITE, "ip", "link", "add", "eth0", "type", "veth", "peer", "eth0", "netns", os.getpid())
    for prefix, address in ((SITE, PROXY), ([], CLIENT)):
        commands = f"link set lo up\nlink set eth0 up\naddress add {address}/24 dev eth0\n"
        run(*prefix, "ip", "-batch", "-", input=commands)
    (WORK / "hosts").write_text(f"127.0.0.1 localhost\n{PROXY} files.example.com s3.example.com\n")
    run("mount", "--bind", WORK / "hosts", "/etc/hosts")
    (WORK / "secret").touch(0o600)
    (WORK / "secret").write_text(SECRET)
    common = 'namenodes = ["127.0.0.1:9000"]\n'
    (WORK / "namenode.toml").write_text(
        f'{common}listen = "127.0.0.1:9000"\nadvertise = "127.0.0.1:9000"\nhttp = "127.0.0.1:9871"\n'
        f'directory = "{WORK}/namenode"\n[security]\nauth = "simple"\n'
    )
    start(*SITE, DFS, "namenode", "--config", WORK / "namenode.toml", log=WORK / "namenode.log")
    eventually(lambda: dfs("namenode", "found", "127.0.0.1:9000", check=False).returncode == 0)
    for number in (1, 2, 3):
        host = f"127.0.1.{number}"
        (WORK / f"datanode{number}.toml").write_text(
            f'{common}listen = "{host}:9866"\nadvertise = "{host}:9866"\nhttp = "{host}:9870"\n'
            f'host = "node{number}"\nvolumes = ["{WORK}/volume{number}"]\n{from_guide("proxy.md", "toml")}'
            f'auth = "simple"\ns3 = "{host}:9878"\ns3_secret_file = "{WORK}/secret"\n'
            f'audit_log = "{WORK}/audit{number}"\n[security]\nauth = "simple"\n'
        )
        start_gateway(number)
    dfs("mkdir", "/buckets")
    start_nginx()


class Job:
    """Uses the guide's functions over a network that loses some replies."""

    def __init__(self, number, progress):
        self.rng, self.progress = random.Random(f"{SEED} {number}"), progress
        self.number, self.lost, self.guide = number, 0, recipes()
        session, losses = self.guide["session"], random.Random(f"{SEED} {number} losses")
        send = session.request

        def lossy(method, *arguments, **options):
            reply = send(method, *arguments, **options)
            if method != "GET" and reply.ok and losses.random() < 0.25:
                self.lost += 1
                raise requests.ConnectionError
            return reply

        session.request = lossy

    def run(self, steps):
        bodies = []
        for step in range(steps):
            line = f"{self.number}-{step}\n".encode()
            size = self.rng.choice([20, 5000, 70_000, 1_500_000])
            bodies.append(line * (size // len(line)))
            self.guide["append_once"](f"{FILES}/log", bodies[-1])
            self.guide["update"](f"{FILES}/done", lambda old, line=line: old + line * (line not in old))
            self.progress.release()
        return bodies


class Proxy(unittest.TestCase):
    def test_each_confirmed_body_is_stored_once_while_gateways_are_killed(self):
        dfs("touch", "/log", "/done")
        rng, progress, steps = random.Random(SEED), threading.Semaphore(0), 8
        jobs = [Job(number, progress) for number in range(4)]
        large = rng.randbytes(9_000_000)
        with ThreadPoolExecutor(len(jobs)) as pool:
            running = [pool.submit(job.run, steps) for job in jobs[:3]]
            upload = pool.submit(jobs[3].guide["upload"], io.BytesIO(large), f"{FILES}/large", 1_200_000)
            for _ in range(4):
                for _ in range(rng.randint(2, 5)):
                    eventually(
                        lambda: progress.acquire(timeout=1) or [it.result() for it in running if it.done()]
                    )
                victim = rng.choice([*gateways])
                stop(gateways[victim])
                start_gateway(victim)
            bodies = [body for job in running for body in job.result()]
            upload.result()
        self.assertGreater(sum(job.lost for job in jobs), 0)
        log = dfs("cat", "/log", text=False).stdout
        self.assertEqual(len(log), sum(map(len, bodies)), f"seed {SEED}")
        self.assertEqual([log.count(body) for body in bodies], [1] * len(bodies), f"seed {SEED}")
        expected = sorted(f"{job}-{step}" for job in range(3) for step in range(steps))
        self.assertEqual(sorted(dfs("cat", "/done").stdout.split()), expected)
        self.assertTrue(dfs("cat", "/large", text=False).stdout == large)

    def test_a_body_is_stored_once_if_its_reply_is_lost_and_the_log_is_rotated(self):
        for name, recreates in (("rotated", True), ("moved", False)):
            dfs("touch", f"/{name}")
            guide = recipes()
            send, rotations = guide["session"].request, [name]

            def lossy(method, *arguments, send=send, rotations=rotations, recreates=recreates, **options):
                reply = send(method, *arguments, **options)
                if method == "POST" and rotations:
                    path = f"/{rotations.pop()}"
                    dfs("mv", path, f"{path}.1")
                    if recreates:
                        dfs("touch", path)
                    raise requests.ConnectionError
                return reply

            guide["session"].request = lossy
            guide["append_once"](f"{FILES}/{name}", b"record")
            self.assertEqual(dfs("cat", f"/{name}*").stdout, "record")

    def test_an_update_keeps_the_permissions(self):
        dfs("mkdir", "/kept")
        dfs("put", "-", "/kept/a b", input="a long text")
        dfs("chown", "7:8", "/kept/a b")
        dfs("setfacl", "--set", "u::rw,u:9:r,g::-,o::-", "/kept/a b")
        before = dfs("getfacl", "-R", "/kept").stdout
        for content in ("short", ""):
            recipes()["update"](f"{FILES}/kept/a%20b", lambda _, content=content: content.encode())
            self.assertEqual(dfs("cat", "/kept/a b").stdout, content)
            self.assertEqual(dfs("getfacl", "-R", "/kept").stdout, before)

    def test_curl_stores_a_pipe_and_an_empty_file(self):
        (WORK / "empty").touch()
        for source, content in (("-", "piped"), (WORK / "empty", "")):
            url = f"{FILES}/curl{content}?user.name=root&op=CREATE"
            run("curl", "-sf", "-T", source, url, input=content)
            self.assertEqual(dfs("cat", f"/curl{content}").stdout, content)

    def test_clients_reach_only_the_proxy(self):
        for port in (9000, 9866, 9870, 9871, 9878):
            with socket.socket() as probe:
                self.assertNotEqual(probe.connect_ex((PROXY, port)), 0)

    def test_curl_needs_no_redirect_and_cannot_forge_its_address(self):
        (WORK / "body").write_text("data")
        url, forged = f"{FILES}/a%20b%25%3F+?user.name=root&op=", "X-Forwarded-For: 192.0.2.1"
        run("curl", "-sf", "-H", forged, "-T", WORK / "body", f"{url}CREATE")
        self.assertEqual(run("curl", "-sf", f"{url}OPEN").stdout, "data")
        self.assertIn("a b%?+", dfs("ls", "/").stdout)

        def entries():
            lines = [it for log in WORK.glob("audit?") for it in log.read_text().splitlines()]
            return [it for it in lines if "a b%?+" in it]

        self.assertIn(CLIENT, eventually(entries)[0])

    def test_clients_that_take_two_steps(self):
        client = hdfs.InsecureClient(BASE, user="root")
        client.write("/two", b"one")
        client.write("/two", iter([b" ", b"two"]), append=True)
        with client.read("/two") as reader:
            self.assertEqual(reader.read(), b"one two")

        class Prefixed(requests.Session):
            """These clients take a host, and no URL."""

            def request(self, method, url, **options):
                return super().request(method, re.sub("^https?://[^/]+/webhdfs/v1", FILES, url), **options)

        other = pyhdfs.HdfsClient("files.example.com:443", user_name="root", requests_session=Prefixed())
        other.append("/two", b" three")
        self.assertEqual(other.open("/two").read(), b"one two three")
        fs = fsspec.filesystem("webhdfs", host="files.example.com", user="root")
        fs.session = Prefixed()
        fs.pipe("/spec", b"data")
        self.assertEqual(fs.cat("/spec"), b"data")

    def test_s3(self):
        program = f"""
import boto3, io
s3 = boto3.client("s3", "us-east-1", endpoint_url="https://s3.example.com", verify="{WORK}/cairn.pem",
                  aws_access_key_id="root", aws_secret_access_key="{SECRET}")
s3.create_bucket(Bucket="bucket")
content, key = bytes(range(256)) * 40_000, "a b+%/c"
s3.upload_fileobj(io.BytesIO(content), "bucket", key, dict(Metadata=dict(a_b="c")))
found = s3.get_object(Bucket="bucket", Key=key)
assert found["Body"].read() == content and found["Metadata"] == dict(a_b="c")
"""
        run(os.environ["TOOL_PYTHON"], "-c", program, env=os.environ | {"AWS_EC2_METADATA_DISABLED": "true"})

    def test_the_console_in_a_browser(self):
        dfs("mkdir", "/browser", "/expiring")
        dfs("expire", "set", "--after=1d", "/expiring")
        dfs("chown", "7", "/expiring")
        settings = {
            "base": BASE,
            "chromium": os.environ["TOOL_CHROMIUM"],
            "modules": os.environ["TOOL_PLAYWRIGHT"],
            "work": str(WORK),
        }
        run("node", Path(__file__).with_name("console.mjs"), json.dumps(settings))
        self.assertEqual(dfs("cat", "/browser/note").stdout, "from the browser")
        metrics = ["curl", "-s", "http://127.0.0.1:9871/metrics"]
        eventually(lambda: "dfs_namenode_cluster_expiry_suspended 1\n" in run(*SITE, *metrics).stdout)


if __name__ == "__main__":
    unittest.main()
