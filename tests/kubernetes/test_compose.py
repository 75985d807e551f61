"""The image and the Compose file, without a container engine.

Compose parses the file. Each service then runs as the image's user in a read-only chroot of the image, with
its volumes, its host name and a network namespace of its own.
"""

import json
import os
import shlex
import subprocess
from graphlib import TopologicalSorter
from pathlib import Path

from cairn_rig import REPOSITORY, eventually, start
from rig import attempt, build_image, check, isolated, refused, run

ROOT = "bundle/rootfs"
CURL = ("curl", "--silent", "--show-error", "--cacert", "volumes/operator-tls/ca.pem")


class Project:
    def __init__(self) -> None:
        file = REPOSITORY / "deploy/compose/compose.yaml"
        model = json.loads(run("docker-compose", "-f", file, "--profile=*", "config", "--format=json"))
        self.services, self.configs = model["services"], model["configs"]
        self.running: dict[str, subprocess.Popen[str]] = {}
        [manifest] = json.loads(Path("oci/manifest.json").read_text())
        [tag] = manifest["RepoTags"]
        assert {it["image"] for it in self.services.values()} == {tag}, "update compose.yaml"
        self.image = json.loads(Path("oci", manifest["Config"]).read_text())["config"]
        run("umoci", "unpack", "--image", f"oci:docker.io/library/{tag}", "bundle")
        for directory in "volumes", f"{ROOT}/proc":
            os.mkdir(directory)
        for name in self.configs:
            Path(ROOT, name).touch()
        self.connect()

    def connect(self) -> None:
        run("mount", "-t", "tmpfs", "tmpfs", "/run")
        commands = ["link add lan up type bridge", "address add 10.99.0.1/24 dev lan"]
        hosts = "127.0.0.1 localhost\n"
        for number, name in enumerate(self.services, 2):
            commands += [
                f"netns add {name}",
                f"link add port{number} up master lan type veth peer eth0 netns {name}",
                f"-n {name} address add 10.99.0.{number}/24 dev eth0",
                f"-n {name} link set eth0 up",
                f"-n {name} link set lo up",
            ]
            hosts += f"10.99.0.{number} {name}\n"
        for command in commands:
            run("ip", *command.split())
        Path(ROOT, "etc/hosts").write_text(hosts)
        run("mount", "--bind", f"{ROOT}/etc/hosts", "/etc/hosts")

    def command(self, name: str, *arguments: str) -> list[str]:
        service = self.services[name]
        steps = [
            ["hostname", service.get("hostname", "anonymous")],
            ["mount", "-o", "bind,ro", ROOT, ROOT],
            ["mount", "-t", "proc", "proc", f"{ROOT}/proc"],
        ]
        for volume in service["volumes"]:
            source, target = f"volumes/{volume['source']}", ROOT + volume["target"]
            if not os.path.exists(source):
                run("cp", "-a", target, source)
            steps.append(["mount", "-o", "bind,ro" if volume.get("read_only") else "bind", source, target])
        for config in (it["source"] for it in service.get("configs", [])):
            steps.append(["mount", "-o", "bind,ro", self.configs[config]["file"], f"{ROOT}/{config}"])
        variables = [f"{key}={value}" for key, value in service.get("environment", {}).items()]
        program = [*self.image["Entrypoint"], *(arguments or service["command"])]
        steps.append(["exec", "env", *variables, "chroot", "--userspec", self.image["User"], ROOT, *program])
        script = "\n".join(map(shlex.join, steps))
        return ["nsenter", f"--net=/run/netns/{name}", "unshare", "--mount", "--uts", "sh", "-ec", script]

    def up(self) -> None:
        graph = {name: it.get("depends_on", {}) for name, it in self.services.items() if "profiles" not in it}
        for name in TopologicalSorter(graph).static_order():
            if "restart" not in self.services[name]:
                run(*self.command(name))
            elif name not in self.running:
                self.running[name] = start(*self.command(name), log=f"{name}.log")

    def stop(self, name: str) -> None:
        process = self.running.pop(name)
        process.terminate()
        assert process.wait() == 0, name

    def dfs(self, *arguments: str, stdin: str = "") -> str:
        return run(*self.command("dfs", *arguments), stdin=stdin)


def await_probe(name: str, status: int, text: str) -> None:
    url = f"https://{name}:{9870 if name == 'namenode' else 9864}/readyz/node"

    def matches() -> bool:
        reply = attempt(*CURL, "--write-out", "%{http_code}", url).stdout
        return text in reply and reply.endswith(str(status))

    eventually(matches, f"{url} answers {status} {text}", seconds=120)


def the_image_has_kerberos_and_ca_roots_but_no_shell() -> None:
    [loader, *_], [library] = Path(ROOT).rglob("ld-linux*"), Path(ROOT).rglob("libgssapi_krb5.so.2")
    listed = run("chroot", ROOT, f"/{loader.relative_to(ROOT)}", "--list", f"/{library.relative_to(ROOT)}")
    assert "libkrb5.so" in listed and "not found" not in listed, listed
    assert "BEGIN CERTIFICATE" in Path(ROOT, "etc/ssl/certs/ca-certificates.crt").read_text()
    assert [program.name for program in Path(ROOT).rglob("*bin/*")] == ["dfs"]


def nodes_are_ready_only_after_founding(project: Project) -> None:
    project.up()
    await_probe("namenode", 503, "no cluster")
    await_probe("datanode1", 503, "has not reported")
    project.dfs("namenode", "found")
    for name in project.running:
        await_probe(name, 200, "ready")


def files_need_a_token_and_ports_stay_on_loopback(project: Project) -> None:
    project.dfs("mkdir", "-p", "/buckets/demo")
    project.dfs("put", "-", "/buckets/demo/greeting", stdin="hello")
    url = "https://namenode:9878/demo/greeting"
    refused("403", *CURL, "--fail", url)
    refused("401", *CURL, "--fail", "https://namenode:9870/webhdfs/v1/?op=LISTSTATUS&user.name=root")
    key = [word.split("=", 1)[1] for word in project.dfs("token", "issue", "root", "--s3").split()[1:]]
    signed = ["--aws-sigv4", "aws:amz:us-east-1:s3", "-H", "x-amz-content-sha256: UNSIGNED-PAYLOAD"]
    reply = run(*CURL, *signed, "--user", ":".join(key), url)
    assert reply == "hello", reply
    ports = [port for service in project.services.values() for port in service.get("ports", [])]
    assert {port["host_ip"] for port in ports} == {"127.0.0.1"}
    assert list(Path("volumes").rglob("ca.key")) == [Path("volumes/ca/ca.key")]


def a_datanode_without_a_leader_is_not_ready(project: Project) -> None:
    project.stop("namenode")
    await_probe("datanode1", 503, "no leader")


def a_restart_keeps_the_ca_and_the_data(project: Project) -> None:
    authority = Path("volumes/ca/ca.pem").read_text()
    for name in list(project.running):
        project.stop(name)
    project.up()
    for name in project.running:
        await_probe(name, 200, "ready")
    assert Path("volumes/ca/ca.pem").read_text() == authority
    assert project.dfs("cat", "/buckets/demo/greeting") == "hello"


def main() -> None:
    project = Project()
    check(the_image_has_kerberos_and_ca_roots_but_no_shell)
    check(nodes_are_ready_only_after_founding, project)
    check(files_need_a_token_and_ports_stay_on_loopback, project)
    check(a_datanode_without_a_leader_is_not_ready, project)
    check(a_restart_keeps_the_ca_and_the_data, project)


if __name__ == "__main__":
    isolated(main, prepare=lambda: run("tar", "--one-top-level=oci", "-xf", build_image()))
