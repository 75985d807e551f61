"""A cluster of `dfs up`, and clients that use it with a given token."""

import json
import os
import ssl
import urllib.error
import urllib.request
from pathlib import Path
from subprocess import DEVNULL, PIPE

import boto3
import cairn_rig
from botocore.config import Config
from cairn_rig import await_cluster, run, start

DFS = os.environ["DFS"]
WEB = "https://127.0.0.1:9870"
REFUSAL = "the token's scope is"


def up(*flags):
    process = start(DFS, "up", "--dir=cluster", "--datanodes=1", *flags, stdout=PIPE, stderr=DEVNULL)
    os.environ.update(await_cluster(process)[1])
    os.environ.update(AWS_EC2_METADATA_DISABLED="true", AWS_REGION="us-east-1")
    return process


def up_with_hdfs(*flags):
    """`dfs up --secure` opens no port for hdfs://, so its nodes are started again from their settings."""
    process = up(*flags)
    process.terminate()
    process.wait(120)
    for role, port in ("namenode", 9865), ("datanode", 9866):
        lines = f'[gateway]\nhdfs_data = "127.0.0.1:{port}"'
        lines += '\nhdfs_rpc = "127.0.0.1:8020"' * (role == "namenode")
        config = Path(f"cluster/config/{role}-1.toml")
        config.write_text(config.read_text().replace("[gateway]", lines))
        cairn_rig.await_port(port, start(DFS, role, "--config", config, log=f"{role}.log"), f"{role}.log")
    cairn_rig.eventually(lambda: attempt("put -f - /ready", input="1").returncode == 0)
    dfs("hadoop-config conf")
    os.environ["HADOOP_CONF_DIR"] = str(Path("conf").absolute())


def environment(token):
    """The superuser's without a token."""
    own = ("CAIRN_TOKEN_FILE", "CAIRN_CERTIFICATE", "CAIRN_KEY")
    if token is None:
        return dict(os.environ)
    return {key: value for key, value in os.environ.items() if key not in own} | {"CAIRN_TOKEN": token}


def attempt(line, token=None, **options):
    return run(DFS, *line.split(), env=environment(token), check=False, errors="replace", **options)


def dfs(line, token=None, **options):
    done = attempt(line, token, **options)
    assert done.returncode == 0, done
    return done.stdout.strip()


def refused(line, token, cause=REFUSAL, **options):
    done = attempt(line, token, **options)
    assert done.returncode != 0 and cause in done.stderr, done


def http(method, target, token, body=None):
    """The status and the text of the reply, after one redirect."""
    headers = {"Authorization": f"Bearer {token}"} if token else {}
    headers["Content-Type"] = "application/json" if isinstance(body, dict) else "application/octet-stream"
    data = json.dumps(body).encode() if isinstance(body, dict) else body
    context = ssl.create_default_context(cafile=os.environ["CAIRN_CA"])
    request = urllib.request.Request(
        target if "://" in target else WEB + target, data, headers, method=method
    )
    try:
        reply = urllib.request.urlopen(request, timeout=120, context=context)
    except urllib.error.HTTPError as error:
        reply = error
    if reply.status == 307:
        return http(method, reply.headers["Location"], None, body)
    return reply.status, reply.read().decode(errors="replace")


def s3_key(arguments, token=None):
    return dict(word.split("=") for word in dfs(f"token issue --s3 {arguments}", token).split()[1:])


def s3_client(key):
    return boto3.client(
        "s3",
        verify=os.environ["CAIRN_CA"],
        aws_access_key_id=key["AWS_ACCESS_KEY_ID"],
        aws_secret_access_key=key["AWS_SECRET_ACCESS_KEY"],
        config=Config(retries={"total_max_attempts": 1}),
    )


def mount(name, source, token, *flags, **variables):
    """The mount's path and its process."""
    path, process = try_mount(name, source, token, *flags, **variables)
    assert process, Path(f"{name}.log").read_text()
    return path, process


def try_mount(name, source, token, *flags, **variables):
    """The process is None if the mount is refused."""
    path = Path(name).absolute()
    path.mkdir(exist_ok=True)
    command = [DFS, "mount", "-f", source, path, "-o", f"journal={Path.cwd()}/journal", *flags]
    process = start(*command, env=environment(token) | variables, log=f"{name}.log")
    cairn_rig.eventually(lambda: process.poll() is not None or cairn_rig.is_mounted(path), "it is mounted")
    return path, process if process.poll() is None else None
