"""Random histories of a mirror, with a fault after each message that a command sends."""

import os
import random
import signal

from pair import Pair
from rig import assert_same, dfs, finish, resume, until_step
from trees import describe, mutate


class Model(Pair):
    """SEED picks another history."""

    def setUp(self):
        super().setUp()
        self.rng = random.Random(os.environ.get("SEED", "1"))
        self.pair(mounted=True)
        self.change(25)
        self.known = {self.round()["snapshot"]: describe(self.source.top)}

    def change(self, count=4):
        for _ in range(count):
            mutate(self.rng, self.source.top, self.source.outside)
        self.source.flush()
        return describe(self.source.top)

    def check(self, *states):
        """Each new snapshot of the target equals a state that the source had. Returns the newest."""
        names = [it for it in self.target.snapshots() if it.startswith("mirror-")]
        for name in names:
            if name not in self.known:
                self.known[name] = describe(self.target.top / ".snapshot" / name)
                if self.known[name] not in states:
                    assert_same(states[0], self.target.top / ".snapshot" / name)
        self.assertLessEqual(len(self.source.snapshots()), 3)
        return self.known[names[-1]]

    def steps(self, stride):
        """Counts up until the command has three times ended before the step."""
        self.completed, step = 0, self.rng.randrange(stride) + 1
        while self.completed < 3:
            yield step
            step += stride
        self.assertGreater(step, 30)

    def interrupt(self, step, sent):
        process, is_interrupted = until_step(step, sent, *self.command())
        if not is_interrupted:
            self.completed += 1
            self.assertEqual((done := finish(process)).returncode, 0, done)
        return process if is_interrupted else None

    def test_a_kill_at_each_step(self):
        for step in self.steps(1):
            state = self.change()
            self.interrupt(step, signal.SIGKILL)
            self.check(state)
            if self.rng.random() < 0.5:
                dfs(*self.command())
                self.assertEqual(self.check(state), state)
        self.round()

    def test_two_runs_at_once(self):
        for step in self.steps(3):
            first = self.change()
            older = self.interrupt(step, signal.SIGSTOP)
            second = self.change()
            newer, _ = until_step(self.rng.randrange(1, 150), signal.SIGSTOP, *self.command())
            for process in filter(None, [older, newer]):
                resume(process)
                self.check(second, first)
        self.round()

    def test_a_promotion_in_mid_round_and_the_way_back(self):
        for step in self.steps(4):
            state = self.change()
            process = self.interrupt(step, signal.SIGSTOP)
            until_step(self.rng.randrange(1, 60), signal.SIGKILL, "mirror", "promote", self.target.url)
            dfs("mirror", "promote", self.target.url)
            if process:
                resume(process)
            assert_same(self.check(state), self.target.top)
            self.swap()
            state = self.change()
            dfs("mirror", "demote", self.target.url)
            until_step(self.rng.randrange(1, 150), signal.SIGKILL, *self.command(), "--discard")
            self.known[self.round("--discard")["snapshot"]] = state
            diverged = [it for it in self.target.snapshots() if it.startswith("diverged-")]
            if diverged:
                self.target.cluster.dfs("snapshot", "rm", "/data", *diverged)
