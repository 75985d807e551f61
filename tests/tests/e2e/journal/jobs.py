"""The drill's programs. Each runs in a directory of its own, and returns the files that it was promised."""

import subprocess

from cairn_rig import run

GIT = "git -c safe.directory='*' -c user.name=drill -c user.email=drill@example.com -c gc.auto=0"


class Job:
    def __init__(self, random, local, target):
        self.local, self.target = local, target
        sizes = [0, 1, 300, 5000, random.randrange(300_000)]
        self.files = {f"f{index}": random.randbytes(size) for index, size in enumerate(sizes)}
        local.mkdir(parents=True)
        for name, content in self.files.items():
            (local / name).write_bytes(content)

    def succeeds(self, script):
        command = ["bash", "-ec", f'mkdir "$0"; {script}', self.target]
        return run(*command, cwd=self.local, stdin=subprocess.DEVNULL, check=False).returncode == 0

    def all_if(self, script):
        return self.files if self.succeeds(script) else {}

    def mv(self):
        self.succeeds('for file in *; do mv $file "$0/"; done')
        return {name: content for name, content in self.files.items() if not (self.local / name).exists()}

    def tar(self):
        return self.all_if('tar c * | tar x --no-same-owner -C "$0"; touch "$0/_SUCCESS"')

    def rsync(self):
        return self.all_if('rsync -rtp ./ "$0"')

    def git(self):
        return self.all_if(f'cp * "$0"; cd "$0"; {GIT} init --template=; {GIT} add .; {GIT} commit -m all')

    def save(self):
        saved = self.succeeds('for file in *; do cp $file "$0/tmp"; mv "$0/tmp" "$0/saved"; done')
        return {"saved": self.files["f4"]} if saved else {}
