"""How the comparison turns samples into its table, and that a test runs each benchmark."""

import re
from random import Random

import pytest

from benchmarks.peers.stores import take_turns
from benchmarks.peers.table import BEGIN, END, ETCD, OURS, SYSTEMS, ZOOKEEPER, Row, line, with_table
from benchmarks.peers.unary import latencies_ms
from tests.benchmarks.tiny_runs import RUN_BY, TINY_RUNS
from tests.manual import ROOT

PAGE = ROOT / "benchmarks" / "README.md"


def check_ratio(printed):
    """Computes the ratio of a line as a reader does."""
    title, *cells, verdict = printed.strip("| ").split(" | ")
    ours, *peers = (float(cell.split()[0].replace(",", "")) for cell in cells if cell != "–")
    is_rate = title.endswith("/s")
    ratio = ours / (max(peers) if is_rate else min(peers))
    is_worse = ratio < 1 if is_rate else ratio > 1
    assert verdict == f"{ratio:.2f}" + ", worse" * is_worse, printed


def test_a_line_has_medians_with_their_spread_and_compares_with_the_best_peer():
    samples = {OURS: [9.996, 30, 2], ETCD: [1234, 4321, 20], ZOOKEEPER: [0.5, 5, 6]}
    cells = "10.0 (2.00–30.0) | 1,230 (20.0–4,320) | 5.00 (0.500–6.00)"
    assert line(Row("ms", samples)) == f"| ms | {cells} | 2.00, worse |"
    assert line(Row("puts/s", samples, higher_is_better=True)) == f"| puts/s | {cells} | 0.01, worse |"


def test_each_ratio_follows_from_the_printed_figures():
    random = Random(1)
    for _ in range(500):
        systems, scale = SYSTEMS[: random.choice((2, 3))], 10 ** random.uniform(-2, 5)
        samples = {system: [scale * random.uniform(0.3, 3) for _ in range(4)] for system in systems}
        check_ratio(line(Row("ms", samples)))
        check_ratio(line(Row("puts/s", samples, higher_is_better=True)))


def test_each_ratio_of_the_manual_follows_from_its_row():
    table = PAGE.read_text(encoding="utf-8").partition(BEGIN)[2].partition(END)[0]
    _head, _rule, *rows = (each for each in table.splitlines() if each.startswith("|"))
    assert rows
    for row in rows:
        check_ratio(row)


@pytest.mark.parametrize(
    ("page", "heading"),
    [("README.md", "## Performance"), ("docs/start/comparison.md", "### Compared with etcd")],
)
def test_a_summary_quotes_medians_of_the_full_table(page, heading):
    section = (ROOT / page).read_text(encoding="utf-8").partition(heading)[2]
    quoted = re.findall(r"\| ([\d.,]+) ", section.partition("\n#")[0])
    assert quoted
    assert [each for each in quoted if f"| {each} (" not in PAGE.read_text(encoding="utf-8")] == []


def test_only_the_table_of_a_page_is_replaced():
    assert with_table(f"a\n{BEGIN}\nold\n{END}\nz", r"\1") == f"a\n{BEGIN}\n\n\\1\n\n{END}\nz"
    with pytest.raises(ValueError, match="lacks"):
        with_table("a page without markers", "table")


def test_each_round_begins_with_another_system():
    clock = iter(range(9))
    samples = take_turns(3, dict.fromkeys("abc", lambda: {"time": next(clock)}))
    assert samples == {"time": {"a": [0, 5, 7], "b": [1, 3, 8], "c": [2, 4, 6]}}


def test_latencies_of_failed_calls_are_refused():
    assert latencies_ms("1000000\t200\t2500\n1600000\t200\t700\n") == [0.7, 2.5]
    with pytest.raises(RuntimeError, match="1 of 2 calls failed"):
        latencies_ms("1000000\t200\t900\n1600000\t-1\t100\n")


def test_another_checkout_gets_a_column_but_is_not_a_peer():
    row = Row("puts/s", {"earlier": [900], OURS: [300], ETCD: [200]}, higher_is_better=True)
    assert line(row, ["earlier", OURS]) == "| puts/s | 900 (900–900) | 300 (300–300) | 1.50 |"


def test_every_script_is_run_by_a_test():
    assert {script.stem for script in ROOT.glob("benchmarks/*.py")} == {*TINY_RUNS, *RUN_BY}
    for name, file in RUN_BY.items():
        assert re.search(rf"benchmarks[./]{name}\b", (ROOT / file).read_text(encoding="utf-8")), name
