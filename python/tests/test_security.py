"""Credentials on a secured cluster."""

import base64
import json
import os
import pickle
import subprocess
import sys
import time

import pytest
from cairn_rig import eventually, running
from cairnfs import CairnFileSystem
from clusters import DFS, started


@pytest.fixture(scope="module")
def secured(tmp_path_factory):
    with started(tmp_path_factory.mktemp("secured"), "--secure") as cluster:
        yield cluster


def connect(cluster, user, token_file):
    cluster.dfs("token", "issue", user, "--out", token_file)
    return CairnFileSystem(cluster.address, ca=cluster.variables["CAIRN_CA"], token_file=token_file)


def python(script, variables):
    return subprocess.run(
        [sys.executable, "-c", script], env=variables, capture_output=True, text=True, check=False
    )


def test_a_url_finds_credentials_as_dfs_does(secured, tmp_path):
    token, ca = tmp_path / "token", secured.variables["CAIRN_CA"]
    fs = connect(secured, "4001", token)
    fs.pipe("/found", b"yes")
    assert token.read_bytes().strip() not in pickle.dumps(fs)
    (tmp_path / "cairn").mkdir()
    (tmp_path / "cairn/cluster.toml").write_text(
        f"namenodes = ['{secured.address}']\ntoken_file = '{token}'\n[security]\nauth = 'tokens'\nca = '{ca}'"
    )
    script = "import fsspec; print(fsspec.open('cairn:///found', 'r').open().read())"
    anonymous = {"CAIRN_CLUSTER": secured.address, "CAIRN_CA": ca}
    for variables in (
        secured.variables,
        anonymous | {"CAIRN_TOKEN": token.read_text()},
        anonymous | {"CAIRN_TOKEN_FILE": token},
        {"XDG_CONFIG_HOME": tmp_path},
    ):
        done = python(script, variables)
        assert done.stdout == "yes\n", done.stderr
    assert "PermissionError" in python(script, anonymous).stderr


def test_a_batch_denies_what_an_open_denies(secured, tmp_path):
    owner, other = connect(secured, "4002", tmp_path / "a"), connect(secured, "4003", tmp_path / "b")
    paths = ["/batch/secret", "/batch/open", "/batch/private/f"]
    owner.pipe(dict.fromkeys(paths, b"x"))
    owner.chmod("/batch/secret", 0o600)
    owner.chmod("/batch/private", 0o700)
    assert owner.read_files(paths) == [b"x"] * 3
    assert list(map(type, other.cat_ranges(paths, None, None))) == [PermissionError, bytes, PermissionError]
    pytest.raises(PermissionError, other.find, "/batch")


def test_a_replaced_token_is_picked_up(secured, tmp_path):
    fs = connect(secured, "4004", tmp_path / "token")
    fs.pipe("/rotated", b"before")
    reader, client = fs.open("/rotated"), fs._client
    secured.dfs("token", "revoke", "--user", "4004")
    secured.dfs("token", "issue", "4004", "--out", tmp_path / "next")
    os.replace(tmp_path / "next", tmp_path / "token")
    eventually(lambda: fs._client is not client)
    assert reader.read() == b"before"
    fs.pipe("/rotated", b"after")
    assert fs.cat("/rotated") == b"after"


def make_issuer(directory):
    """Writes a JWT to `directory/jwt`, and returns the settings with which a namenode accepts it."""

    def openssl(*arguments, data=None):
        return subprocess.check_output(["openssl", *arguments], input=data, cwd=directory)

    def encode(data):
        return base64.urlsafe_b64encode(data).decode().rstrip("=")

    openssl("genrsa", "-out", "key", "2048")
    modulus = bytes.fromhex(openssl("rsa", "-in", "key", "-noout", "-modulus").decode().split("=")[1])
    (directory / "jwks").write_text(
        json.dumps({"keys": [{"kty": "RSA", "kid": "1", "e": "AQAB", "n": encode(modulus)}]})
    )
    claims = {"iss": "https://localhost", "aud": "cairn", "sub": "job", "exp": int(time.time()) + 3600}
    signed = ".".join(encode(json.dumps(part).encode()) for part in ({"alg": "RS256", "kid": "1"}, claims))
    signature = openssl("dgst", "-sha256", "-sign", "key", data=signed.encode())
    (directory / "jwt").write_text(f"{signed}.{encode(signature)}")
    return f"[[security.oidc]]\nissuer = 'https://localhost'\naudience = 'cairn'\nuser_claim = 'sub'\njwks_file = '{directory}/jwks'\n"


def test_a_job_outlasts_the_lifetime_of_its_login(tmp_path):
    with started(tmp_path / "cluster", "--secure", "--datanodes", "1") as cluster:
        config = tmp_path / "cluster/config/namenode-1.toml"
    settings = config.read_text().replace("[security]", "[security]\nlogin_lifetime = '8s'")
    config.write_text(settings + make_issuer(tmp_path))
    variables = {
        "HOME": tmp_path,
        "CAIRN_CLUSTER": cluster.address,
        "CAIRN_CA": cluster.variables["CAIRN_CA"],
    }
    with running(DFS, "namenode", "--config", config):
        subprocess.run([DFS, "login", "--jwt-file", tmp_path / "jwt"], env=variables, check=True)
        script = "import cairnfs, time; fs = cairnfs.CairnFileSystem(); fs.mkdir('/a'); time.sleep(10); fs.rmdir('/a')"
        done = python(script, variables)
        assert (done.returncode, done.stderr) == (0, "")
