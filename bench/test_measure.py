"""Tests of the rules that protect the published results. They start no system and time nothing."""

import unittest

from measure import all_sections, plan, publishable
from results import FAILED, Origin, Results, Row
from settings import PUBLISHED, Settings
from suites import GOALS, compare, goals
from systems import SYSTEMS
from workloads import SUITES, Sizes


def settings(**variables: str) -> Settings:
    return Settings.parse({"DFS": "dfs", "CAIRN_CACHE": "cache", **variables})


class Publishing(unittest.TestCase):
    everything = plan(list(SUITES), list(SYSTEMS), all_sections())

    def test_a_complete_run_is_published(self) -> None:
        self.assertEqual(publishable(settings(), self.everything), ["mount", "batch", "s3"])

    def test_a_scaled_or_redirected_run_is_not(self) -> None:
        self.assertFalse(publishable(settings(SCALE="0.5"), self.everything))
        self.assertFalse(publishable(settings(OUT="elsewhere"), self.everything))

    def test_a_suite_without_a_system_or_a_section_is_not(self) -> None:
        self.assertEqual(publishable(settings(), self.everything[:-1]), ["mount", "batch"])
        partial = plan(list(SUITES), list(SYSTEMS), all_sections()[1:])
        self.assertEqual(publishable(settings(), partial), ["batch", "s3"])

    def test_invalid_settings_are_refused(self) -> None:
        for name, value in [("OUT", str(PUBLISHED)), ("SCALE", "0"), ("SCALE", "nan"), ("TIMEOUT", "long")]:
            with self.assertRaisesRegex(ValueError, name):
                settings(**{name: value})


class Workloads(unittest.TestCase):
    def test_no_row_overwrites_another(self) -> None:
        for sections in SUITES.values():
            for section in sections.values():
                titles = [workload.title for workload in section(Sizes(settings())) if workload.title]
                self.assertEqual(len(titles), len(set(titles)))


class Goals(unittest.TestCase):
    def test_each_goal_selects_its_rows_and_a_failed_row_misses_it(self) -> None:
        counts = []
        for name in GOALS:
            section, results = goals.SECTIONS[name], Results(Origin("", "", ""))
            for part, workloads in section.work(Sizes(settings())).items():
                for it in workloads:
                    for suffix, unit in it.probe.figures if it.title else ():
                        results.row("", part, it.title + suffix, unit).values = dict.fromkeys(
                            section.systems(), FAILED
                        )
            counts.append(sum("MISSED" in line[-1] for line in goals.verdicts(section, results)))
        self.assertEqual(counts, [2, 8, 5, 2, 10, 7, 9, 3, 26 + 15])

    def test_a_lower_rate_or_a_longer_time_is_behind(self) -> None:
        cases = [("ops/s", 89), ("s", 112), ("ops/s", 91), ("s", 50)]
        rows = [Row("", "", "", unit, {"baseline": 100, "new": new}) for unit, new in cases]
        self.assertEqual(compare.behind(rows), rows[:2])

    def test_a_repeated_row_runs_after_those_that_it_needs(self) -> None:
        names = list(SUITES["mount"]["names"](Sizes(settings())))
        self.assertEqual(compare.needed(names, {names[1].title}), names[:2])
