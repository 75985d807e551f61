"""cairn-mount@.service under a real systemd, in the guest."""

import guest
from cairn_rig import REPOSITORY, eventually
from rig import check, isolated

UNIT = "cairn-mount@mnt-cairn"
MAIN_PID = f"$(systemctl show --property=MainPID --value {UNIT})"


def a_reload_keeps_open_files() -> None:
    written = guest.shell(f"""
        exec 3>/bound/reloaded
        for round in 1 2 3; do
          echo $round >&3
          before={MAIN_PID}
          systemctl reload {UNIT} 3>&-
          test {MAIN_PID} != $before
        done
        echo 4 >&3
        sync /bound/reloaded
        dfs cat /shared/reloaded
    """)
    assert written.split() == ["1", "2", "3", "4"], written
    assert guest.shell(f"systemctl show --property=NRestarts --value {UNIT}") == "0"


def after_a_kill_old_descriptors_fail_and_bind_mounts_work() -> None:
    output = guest.shell(f"""
        exec 3>/bound/killed
        echo synced >&3
        sync /bound/killed
        kill -KILL {MAIN_PID}
        until touch /bound/new; do sleep 1; done
        echo stale >&3 || true
    """)
    assert "write error: Input/output error" in output, output
    assert guest.shell("cat /bound/killed") == "synced"


def a_stop_flushes_and_unmounts() -> None:
    guest.shell(f"umount /bound; echo last >/mnt/cairn/last; systemctl stop {UNIT}")
    assert "fuse.cairn" not in guest.shell("cat /proc/mounts")
    assert guest.shell("dfs cat /last") == "last"
    assert guest.shell(f"systemctl show --property=Result --value {UNIT}") == "success"


def main() -> None:
    unit = REPOSITORY / "deploy/systemd/cairn-mount@.service"
    guest.boot({"/usr/local/bin/dfs": "bin/dfs", f"/etc/systemd/system/{unit.name}": unit})
    guest.shell("systemd-run dfs up --dir /cluster")
    eventually(
        lambda: not guest.shell("dfs put -f /etc/hostname / || true"), "the cluster stores data", seconds=300
    )
    guest.shell(f"systemctl start {UNIT}; cd /mnt/cairn; mkdir shared /bound; mount --bind shared /bound")
    check(a_reload_keeps_open_files)
    check(after_a_kill_old_descriptors_fail_and_bind_mounts_work)
    check(a_stop_flushes_and_unmounts)


if __name__ == "__main__":
    isolated(main, guest.prepare)
