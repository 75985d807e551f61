"""The Helm chart against a real API server and controller manager. No pod runs: test_pods.py does that."""

import base64
import json
import tomllib
from pathlib import Path

from cairn_rig import eventually
from control_plane import CHART, CREATE_SECRETS, NAMESPACE, get, start_api_server, start_controller
from rig import attempt, check, isolated, refused, run

IMAGE = "--set=image.repository=cairn"


def names(*what: str) -> set[str]:
    return {item["metadata"]["name"] for item in get(*what)["items"]}


def may(verb: str, resource: str) -> bool:
    account = f"--as=system:serviceaccount:{NAMESPACE}:cairn-csi-controller"
    answer = attempt("kubectl", "auth", "can-i", account, verb, resource).stdout.strip()
    return {"yes": True, "no": False}[answer]


def bad_values_are_refused_with_their_cause() -> None:
    run("helm", "lint", "--strict", CHART, IMAGE)
    refused("image.repository", "helm", "template", CHART)
    refused("replicas", "helm", "template", CHART, IMAGE, "--set=namenode.replicas=2")
    refused("replica", "helm", "template", CHART, IMAGE, "--set=datanode.replica=4")
    refused("37 characters", "helm", "template", "n" * 38, CHART, IMAGE)


def secrets_are_renewed_only_by_their_own_ca() -> None:
    run(CREATE_SECRETS, "cairn", NAMESPACE, "ca")
    first = get("secret/cairn-namenode")["data"]
    refused("does not hold the CA", CREATE_SECRETS, "cairn", NAMESPACE, "mistyped")
    assert get("secret/cairn-namenode")["data"] == first
    run(CREATE_SECRETS, "cairn", NAMESPACE, "ca", "files.example")
    second = get("secret/cairn-namenode")["data"]
    assert second["ca.pem"] == first["ca.pem"] and second["tls.key"] != first["tls.key"]
    assert "files.example" in run("dfs", "admin", "ca", "show", "ca/cairn-namenode.pem")


def the_api_server_accepts_the_chart_and_its_pods() -> None:
    # DaemonSets create pods only for nodes.
    node = {"name": "node", "labels": {"kubernetes.io/os": "linux"}}
    run("kubectl", "create", "-f-", stdin=json.dumps({"apiVersion": "v1", "kind": "Node", "metadata": node}))
    run("helm", "install", "cairn", CHART, IMAGE, "--set=found=true")
    eventually(
        lambda: len(names("pods")) == 10, "six nodes, the Job and the driver's three pods exist", seconds=300
    )
    image, secrets = "cairn:" + run("dfs", "--version").split()[1], names("secrets")
    for pod in get("pods")["items"]:
        assert pod["spec"]["containers"][0]["image"] == image, "update Chart.yaml"
        assert {it["secret"]["secretName"] for it in pod["spec"]["volumes"] if "secret" in it} <= secrets


def dfs_knows_the_arguments_of_every_pod() -> None:
    for pod in get("pods")["items"]:
        run("dfs", *pod["spec"]["containers"][0]["args"], "--help")


def the_sidecars_manage_volumes_and_read_no_secret() -> None:
    assert may("create", "persistentvolumes")
    assert not any(may("get", resource) for resource in ("secrets", "pods", "nodes"))


def an_upgrade_never_founds() -> None:
    assert names("jobs") == {"cairn-found"}
    run("helm", "upgrade", "cairn", CHART, "--reuse-values")
    assert not names("jobs")


def dfs_accepts_the_settings_and_the_secrets() -> None:
    role = {"settings": {"connections_max": 1000000, "gateway": {"register_users": False}}, "secrets": ["a"]}
    values = json.dumps({"namenode": role, "datanode": role})
    run("helm", "upgrade", "cairn", CHART, "--reuse-values", "--values=-", stdin=values)
    for name in "namenode", "datanode":
        root = Path(name).resolve()
        for directory in "tls", "data":
            (root / directory).mkdir(parents=True)
        for key, content in get(f"secret/cairn-{name}")["data"].items():
            (root / "tls" / key).write_bytes(base64.b64decode(content))
            (root / "tls" / key).chmod(0o440)
        text = get(f"configmap/cairn-{name}")["data"][f"{name}.toml"]
        settings = tomllib.loads(text)
        assert settings["security"]["auth"] == "tokens" and settings["connections_max"] == 1000000
        assert settings["gateway"]["register_users"] is False
        (root / "settings").write_text(text.replace('"/', f'"{root}/'))
        arguments = get(f"pod/cairn-{name}-0")["spec"]["containers"][0]["args"]
        advertise = arguments[-1].replace("$(POD)", f"cairn-{name}-0")
        run("dfs", name, "--check", "--config", root / "settings", advertise)


def snapshots_add_a_class_and_a_sidecar() -> None:
    default = run("helm", "template", CHART, IMAGE)
    enabled = run("helm", "template", CHART, IMAGE, "--set=csi.snapshots=true")
    for part in "kind: VolumeSnapshotClass", "name: snapshotter", "volumesnapshotcontents/status":
        assert part in enabled and part not in default, part


def without_the_driver_a_restricted_namespace_admits_the_pods() -> None:
    run("kubectl", "create", "namespace", "strict")
    run("kubectl", "label", "namespace", "strict", "pod-security.kubernetes.io/enforce=restricted")
    run("helm", "install", "-nstrict", "other", CHART, IMAGE, "--set=csi.enabled=false,secure=false")
    eventually(lambda: len(names("-nstrict", "pods")) == 6, "six pods exist", seconds=300)
    assert not names("-nstrict", "jobs")


def uninstalling_keeps_disks_and_certificates() -> None:
    run("helm", "uninstall", "cairn")
    assert not names("statefulsets") and not names("csidrivers")
    assert (len(names("persistentvolumeclaims")), len(names("secrets"))) == (6, 4)


def main() -> None:
    check(bad_values_are_refused_with_their_cause)
    check(snapshots_add_a_class_and_a_sidecar)
    start_api_server()
    start_controller("kube-controller-manager")
    check(secrets_are_renewed_only_by_their_own_ca)
    check(the_api_server_accepts_the_chart_and_its_pods)
    check(the_sidecars_manage_volumes_and_read_no_secret)
    check(an_upgrade_never_founds)
    check(without_the_driver_a_restricted_namespace_admits_the_pods)
    check(dfs_accepts_the_settings_and_the_secrets)
    check(dfs_knows_the_arguments_of_every_pod)
    check(uninstalling_keeps_disks_and_certificates)


if __name__ == "__main__":
    isolated(main)
