"""The chart's pods under a real kubelet and containerd, in a guest that is the only node.

The sidecars do not run. The test calls the controller as the provisioner would, and creates the
PersistentVolume itself.
"""

import json
import os
import shutil
from pathlib import Path

import control_plane
import guest
from cairn_rig import eventually
from control_plane import CHART, CREATE_SECRETS, KUBECONFIG, NAMESPACE, create, get
from rig import attempt, build_image, check, isolated, run

TIMEOUT = "--timeout=25m"
SMALL = {"resources": {"requests": {"cpu": "100m", "memory": "100Mi"}}}
# An emulated processor misses the default deadlines.
RAFT = {"heartbeat_interval": "2s", "election_timeout_min": "8s", "election_timeout_max": "12s"}
VALUES = {
    "image": {"repository": "cairn", "pullPolicy": "Never"},
    "antiAffinity": False,
    "namenode": SMALL | {"settings": {"raft": RAFT, "cluster": {"session_ttl": "2m"}}},
    "datanode": SMALL | {"settings": {"heartbeat_interval": "3s"}},
    "csi": {"sidecars": {"provisioner": "", "resizer": ""}},
}
# Keeps one descriptor open, prints what it has synced, and ends at the first error.
WRITER = """
exec 3>/volume/numbers
n=0
until [ -e /volume/stop ]; do
  n=$((n + 1)); echo $n >&3; sync /volume/numbers; echo $n; sleep 1
done
"""


def prepare() -> None:
    guest.prepare()
    build_image().rename("cairn.tar")
    os.makedirs("busybox/bin")
    shutil.copy("guest/root/bin/busybox", "busybox/bin")
    run("chroot", "busybox", "/bin/busybox", "--install", "-s", "/bin")
    image = "--image=oci:docker.io/library/busybox:test"
    run("umoci", "init", "--layout=oci")
    run("umoci", "new", image)
    run("tar", "-C", "busybox", "-cf", "layer.tar", ".")
    run("umoci", "raw", "add-layer", image, "layer.tar")
    run("umoci", "config", image, "--config.env=PATH=/bin", "--config.cmd=sleep", "--config.cmd=999999")
    run("tar", "-C", "oci", "-cf", "busybox.tar", ".")


def start_kubernetes() -> None:
    control_plane.start_api_server()
    control_plane.start_controller("kube-controller-manager")
    control_plane.start_controller("kube-scheduler")
    control_plane.start_dns()
    files = {"/usr/bin/kubelet": run("which", "kubelet"), "/etc/kubernetes/config": KUBECONFIG}
    guest.boot(files | {"/cairn.tar": "cairn.tar", "/busybox.tar": "busybox.tar"})
    run("ip", "route", "add", "10.98.0.0/24", "via", guest.ADDRESS)
    guest.shell(f"""
        systemctl start containerd
        for image in /*.tar; do ctr -n k8s.io images import $image; done
        ctr -n k8s.io images tag docker.io/library/cairn:{{{run("dfs", "--version").split()[1]},next}}
        mkdir -p /disks/{{0..5}}
        systemd-run --unit=kubelet kubelet --config=/etc/kubernetes/kubelet.yaml \
            --kubeconfig=/etc/kubernetes/config --node-ip={guest.ADDRESS} --housekeeping-interval=1m
    """)
    on_guest = {"matchExpressions": [{"key": "kubernetes.io/hostname", "operator": "Exists"}]}
    for number in range(6):
        disk = {
            "capacity": {"storage": "100Gi"},
            "accessModes": ["ReadWriteOnce"],
            "local": {"path": f"/disks/{number}"},
            "nodeAffinity": {"required": {"nodeSelectorTerms": [on_guest]}},
        }
        create("PersistentVolume", f"disk-{number}", disk)
    run("kubectl", "wait", "--for=create", "node/guest", TIMEOUT)


def dfs(*arguments: str) -> str:
    return run("kubectl", "exec", "cairn-namenode-0", "--", "dfs", *arguments)


def pods(component: str) -> set[str]:
    found = get("pods", f"--selector=app.kubernetes.io/component={component}")["items"]
    return {pod["metadata"]["uid"] for pod in found}


def start_pod(name: str, script: str) -> None:
    container = {
        "name": name,
        "image": "busybox:test",
        "command": ["sh", "-ec", script],
        "volumeMounts": [{"name": "volume", "mountPath": "/volume"}],
    }
    pod = {
        "restartPolicy": "Never",
        "terminationGracePeriodSeconds": 1,
        "securityContext": {"runAsUser": 1234, "fsGroup": 5678},
        "containers": [container],
        "volumes": [{"name": "volume", "persistentVolumeClaim": {"claimName": "shared"}}],
    }
    create("Pod", name, pod)
    run("kubectl", "wait", "--for=condition=Ready", f"pod/{name}", TIMEOUT)


def in_reader(script: str) -> tuple[str, ...]:
    return "kubectl", "exec", "reader", "--", "sh", "-ec", script


def await_writes() -> None:
    def count() -> int:
        log = run("kubectl", "logs", "writer")
        assert get("pod/writer")["status"]["phase"] == "Running", log
        return len(log.splitlines())

    before = count()
    eventually(lambda: count() >= before + 3, "the writer goes on", seconds=900)


def the_pods_form_a_cluster() -> None:
    run(CREATE_SECRETS, "cairn", NAMESPACE, "ca")
    Path("values.json").write_text(json.dumps(VALUES))
    run("helm", "install", "cairn", CHART, "--values=values.json", "--set=found=true", "--wait", TIMEOUT)
    status = json.loads(dfs("status", "--json"))
    assert (len(status["namenodes"]), len(status["datanodes"])) == (3, 3), status


def the_controller_creates_a_volume() -> None:
    def field(number: int, content: bytes) -> bytes:
        return bytes([number << 3 | 2, len(content)]) + content

    [pod] = pods("csi-controller")
    guest.shell(f"""
        ln -s /var/lib/kubelet/pods/{pod}/volumes/*empty-dir/socket/csi.sock /run/controller.sock
        systemd-run --socket-property=ListenStream=2324 /lib/systemd/systemd-socket-proxyd /run/controller.sock
    """)
    gibibyte, many_writers = b"\x08\x80\x80\x80\x80\x04", field(2, b"") + field(3, b"\x08\x05")
    request = field(1, b"shared") + field(2, gibibyte) + field(3, many_writers)
    Path("request").write_bytes(len(request).to_bytes(5, "big") + request)
    curl = "curl -sS --http2-prior-knowledge -Hcontent-type:application/grpc -Hte:trailers -D- -oreply"
    url = f"http://{guest.ADDRESS}:2324/csi.v1.Controller/CreateVolume"
    headers = run(*curl.split(), "--data-binary", "@request", url)
    assert "grpc-status: 0" in headers, headers
    common, size = {"accessModes": ["ReadWriteMany"], "storageClassName": "cairn"}, {"storage": "1Gi"}
    source = {"driver": "cairn.csi", "volumeHandle": "shared"}
    create("PersistentVolume", "shared", common | {"capacity": size, "csi": source})
    create("PersistentVolumeClaim", "shared", common | {"resources": {"requests": size}})


def two_pods_share_the_volume() -> None:
    start_pod("writer", WRITER)
    start_pod("reader", "exec sleep 999999")
    await_writes()
    seen = run(*in_reader("cd /volume; ls; head -1 numbers; stat -c %u numbers; df -k . | tail -1")).split()
    assert seen[:3] == ["numbers", "1", "1234"] and str(1 << 20) in seen, seen


def upgrade(value: str, *components: str) -> None:
    before = {component: pods(component) for component in components}
    run("helm", "upgrade", "cairn", CHART, "--reuse-values", f"--set={value}", "--wait", TIMEOUT)
    eventually(lambda: not any(pods(it) & before[it] for it in before), "the old pods are gone", seconds=900)
    await_writes()


def a_pod_writes_through_an_upgrade_of_the_mount() -> None:
    upgrade("csi.mount.tag=next", "mount")


def a_pod_writes_through_an_upgrade_of_everything() -> None:
    value = "image.tag=next,csi.mount.options={hard,cache_size=128M}"
    upgrade(value, "mount", "csi-node", "namenode", "datanode")
    status = dfs("status")
    assert status.startswith("All data is safe") and "does not answer" not in status, status


def the_cluster_has_all_that_was_written() -> None:
    run(*in_reader("touch /volume/stop"))
    run("kubectl", "wait", "--for=jsonpath={.status.phase}=Succeeded", "pod/writer", TIMEOUT)
    assert dfs("cat", "/volumes/shared/data/numbers") == run("kubectl", "logs", "writer")


def the_volume_works_again_after_the_mount_is_killed_or_deleted() -> None:
    def is_writable() -> bool:
        return attempt(*in_reader("date >/volume/after; sync /volume/after")).returncode == 0

    [status] = get("pods", "-lapp.kubernetes.io/component=mount")["items"][0]["status"]["containerStatuses"]
    guest.shell(f"ctr -n k8s.io tasks kill --signal SIGKILL {status['containerID'].split('/')[-1]}")
    eventually(is_writable, "the volume works after a kill", seconds=600)
    run("kubectl", "delete", "pods", "-lapp.kubernetes.io/component=mount")
    eventually(is_writable, "the volume works after a deletion", seconds=600)
    assert run(*in_reader("cat /volume/after")) == dfs("cat", "/volumes/shared/data/after")


def deleted_pods_leave_their_data_and_no_bind_mount() -> None:
    written = run("kubectl", "logs", "writer")
    run("kubectl", "delete", "pod", "writer", "reader", TIMEOUT)
    eventually(
        lambda: guest.shell("grep -c fuse.cairn /proc/mounts") == "1", "one mount is left", seconds=300
    )
    assert dfs("cat", "/volumes/shared/data/numbers") == written


def main() -> None:
    start_kubernetes()
    check(the_pods_form_a_cluster)
    check(the_controller_creates_a_volume)
    check(two_pods_share_the_volume)
    check(a_pod_writes_through_an_upgrade_of_the_mount)
    check(a_pod_writes_through_an_upgrade_of_everything)
    check(the_cluster_has_all_that_was_written)
    check(the_volume_works_again_after_the_mount_is_killed_or_deleted)
    check(deleted_pods_leave_their_data_and_no_bind_mount)


if __name__ == "__main__":
    isolated(main, prepare)
