"""A QEMU guest in software emulation, for what would change the cgroups and sysctls of this machine."""

import os
import shutil
import socket
import subprocess
from pathlib import Path

from cairn_rig import REPOSITORY, await_port, eventually, start
from rig import Word, run

ADDRESS = "10.99.0.2"
SHELL_PORT = 2323


def prepare() -> None:
    os.symlink(
        subprocess.check_output(REPOSITORY / "tests/kubernetes/build-guest", text=True).strip(), "guest"
    )


def boot(files: dict[str, Word]) -> None:
    """Boots a new disk with guest-files/, and with `files` by their paths in the guest."""
    run("cp", "-a", "guest/root", "root")
    run("cp", "-r", f"{REPOSITORY}/tests/kubernetes/guest-files/.", "root/etc")
    for target, source in files.items():
        Path("root" + target).parent.mkdir(parents=True, exist_ok=True)
        shutil.copy(source, "root" + target)
    Path("root/etc/resolv.conf").write_text("")
    run("chroot", "root", "systemctl", "enable", "shell.socket", "systemd-networkd")
    run("mke2fs", "-q", "-t", "ext4", "-d", "root", "disk", "30G")
    shutil.rmtree("root")
    for command in "tuntap add tap mode tap", "address add 10.99.0.1/24 dev tap", "link set tap up":
        run("ip", *command.split())
    qemu = "guest/qemu"
    machine = f"""
        env LD_LIBRARY_PATH={qemu}/usr/lib/x86_64-linux-gnu:{qemu}/lib/x86_64-linux-gnu
        QEMU_MODULE_DIR={qemu}/usr/lib/x86_64-linux-gnu/qemu
        {qemu}/usr/bin/qemu-system-x86_64 -L {qemu}/usr/share/qemu -L {qemu}/usr/share/seabios
        -accel tcg -cpu Westmere -smp 2 -m 5G -nodefaults -display none -serial stdio
        -drive file=disk,format=raw,if=none,id=disk,cache=unsafe -device nvme,drive=disk,serial=disk
        -netdev tap,id=net,ifname=tap,script=no,downscript=no -device virtio-net-pci,netdev=net,romfile=
        -device virtio-rng-pci -kernel guest/kernel -append
    """
    kernel = "root=/dev/nvme0n1 rootwait rw console=ttyS0 net.ifnames=0 mitigations=off apparmor=0 quiet"
    process = start(*machine.split(), kernel, log="guest.log")
    await_port(SHELL_PORT, process, "guest.log", host=ADDRESS, seconds=900)


def reboot() -> None:
    """Shuts the guest down in order, and waits until it has started again."""
    read_id = "cat /proc/sys/kernel/random/boot_id"
    before = shell(f"{read_id}; systemd-run --quiet --on-active=1 systemctl reboot")

    def has_restarted() -> bool:
        try:
            return shell(read_id, seconds=10) != before
        except OSError, AssertionError:
            return False

    eventually(has_restarted, "the guest has restarted", seconds=900)


def shell(script: str, seconds: int = 900) -> str:
    """Runs a script as the guest's root, and fails if any of its commands does."""
    with socket.create_connection((ADDRESS, SHELL_PORT), timeout=seconds) as connection:
        connection.sendall(f"(set -e\n{script}\n) </dev/null; echo; echo -n $?\n".encode())
        connection.shutdown(socket.SHUT_WR)
        output, _, status = connection.makefile().read().rpartition("\n")
    assert status == "0", f"{script}:\n{output}"
    return output.strip()
