"""Tests of the tables, the ratios and the page: `python3 -B -m unittest discover -s bench`."""

import tempfile
import unittest
from pathlib import Path

import cairn_only
import highlights
import page
from results import FAILED, TIMED_OUT, Origin, Results, Row, Value
from tables import cell, comparison, figures, parse, ratio, ratio_cell

ORIGIN = Origin("make bench-peers", "abc1234", "2 CPUs")


def row(unit: str, **values: Value) -> Row:
    return Row("mount", "stream", "Write", unit, values)


class Ratios(unittest.TestCase):
    def test_a_rate_is_compared_with_the_fastest_peer_and_not_the_local_disk(self) -> None:
        self.assertEqual(ratio(row("MiB/s", local=900, cairn=100, a=50, b=200)), 0.5)

    def test_a_cost_is_compared_with_the_lowest(self) -> None:
        for unit in ("s", "ms", "s/GiB"):
            self.assertEqual(ratio(row(unit, local=0.1, cairn=2, a=6, b=20)), 3)

    def test_a_peer_without_a_figure_does_not_count(self) -> None:
        self.assertEqual(ratio(row("s", cairn=2, a=TIMED_OUT, b=4)), 2)
        self.assertIsNone(ratio(row("s", cairn=2, a=TIMED_OUT)))

    def test_there_is_no_ratio_without_a_positive_figure_for_cairn(self) -> None:
        for values in (row("s", cairn=FAILED, a=1), row("s", cairn=0, a=1), row("s", a=1)):
            self.assertIsNone(ratio(values))

    def test_losses_are_bold(self) -> None:
        cells = [ratio_cell(value) for value in (0.0042, 0.5, 0.999, 2.345, 35.2)]
        self.assertEqual(cells, ["**0.0042**", "**0.50**", "1.00", "2.35", "35"])


class Tables(unittest.TestCase):
    def test_a_figure_has_three_significant_digits(self) -> None:
        cells = [cell(value) for value in (123456, 999.7, 12.34, 0.012345, 0, None)]
        self.assertEqual(cells, ["123,000", "1,000", "12.3", "0.0123", "0", "–"])

    def test_a_failure_is_shown_and_a_system_of_another_suite_is_not(self) -> None:
        systems = {"cairn": "Cairn", "a": "A 1.0", "hdfs": "HDFS"}
        lines = comparison(Results(ORIGIN, systems, [row("s", cairn=2, a=TIMED_OUT)]), "mount").splitlines()
        self.assertEqual(lines[0], "| Section | Workload | Unit | Cairn | A 1.0 | × best peer |")
        self.assertEqual(lines[2], "| `stream` | Write | s | 2.00 | timed out | – |")

    def test_every_figure_of_make_bench_appears_once(self) -> None:
        names = ["one caller: create, p50", "one caller: create+4 KiB write+flush, p50", "new"]
        tables = cairn_only.group([cairn_only.Figure(name, 1, "us") for name in names], cairn_only.CORE)
        titles = [title for rows in tables.values() for title, _ in rows]
        self.assertEqual(titles, ["new", "Create a file of 4 KiB, p50", "Create an empty file, p50"])


class Page(unittest.TestCase):
    def setUp(self) -> None:
        directory = tempfile.TemporaryDirectory()
        self.addCleanup(directory.cleanup)
        self.directory = Path(directory.name)

    def test_only_the_text_between_markers_changes(self) -> None:
        filled = page.fill("a\n<!-- begin x -->old<!-- end x -->\nb", {"x": r"\1"})
        self.assertEqual(filled, "a\n<!-- begin x -->\n\n\\1\n\n<!-- end x -->\nb")
        self.assertEqual(page.fill(filled, {"x": r"\1"}), filled)

    def test_a_missing_marker_is_an_error(self) -> None:
        with self.assertRaises(ValueError):
            page.fill("<!-- begin x -->", {"x": ""})

    def test_missing_results_are_named(self) -> None:
        Results(ORIGIN, {"cairn": "Cairn"}, [row("s", cairn=2)]).write(self.directory / "mount.json")
        blocks = page.blocks(self.directory)
        self.assertIn("| 2.00 |", blocks["mount"])
        self.assertIn("Not measured", blocks["batch"])
        self.assertIn("Not measured", blocks["cairn-http"])

    def test_a_stamp_does_not_describe_a_later_run(self) -> None:
        path = self.directory / "core.json"
        path.write_text("[]")
        cairn_only.stamp(path, ORIGIN)
        self.assertEqual(cairn_only.origin(path), ORIGIN)
        path.write_text("[ ]")
        self.assertIsNone(cairn_only.origin(path))

    def test_runs_of_different_builds_are_marked(self) -> None:
        self.assertNotIn("Do not compare", page.describe({"a": ORIGIN, "b": ORIGIN}))
        self.assertIn(
            "Do not compare", page.describe({"a": ORIGIN, "b": Origin("make bench", "other", "2 CPUs")})
        )

    def test_the_summary_counts_wins_ties_and_losses_against_peers_only(self) -> None:
        rows = [row("s", cairn=2, a=peer, **{"cairn@baseline": 0.1}) for peer in (8, 4, 2.1, 1)]
        text = page.summary({"mount": Results(ORIGIN, {}, rows)})
        self.assertRegex(text, r"2/1/1 .* \*\*0.50\*\* to 4.00 \| Write")

    def test_a_highlight_rates_the_secured_cluster_where_it_ran(self):
        rows = [
            Row("batch", "java", "Read 1 GiB, cold", "MiB/s", {"cairn": 90, "hdfs": 100}),
            Row("batch", "http", "Download", "MiB/s", {"cairn-secured": 200, "cairn": 300, "hdfs": 100}),
        ]
        text = highlights.table({"batch": Results(ORIGIN, {"hdfs": "HDFS"}, rows)})
        self.assertIn("| HDFS | MiB/s | – | 90.0 | 100 | **0.90** |", text)
        self.assertIn("| HDFS | MiB/s | 200 | 300 | 100 | 2.00 |", text)

    def test_a_reduced_scale_is_stated(self) -> None:
        self.assertIn("(modes, scale 0.25)", page.describe({"modes": Origin("make", "a", "b", 0.25)}))

    def test_the_table_of_bench_scale_is_kept_without_its_goals(self) -> None:
        rows = parse("scale", "text\n| Figure | Size 1 | Goal |\n|---|---:|---|\n| Memory | 550 | met |\n")
        self.assertEqual(figures(Results(ORIGIN, {}, rows)).splitlines()[2:], ["| Memory | 550 |"])
