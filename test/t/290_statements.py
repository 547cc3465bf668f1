#!/usr/bin/env python3
"""Generated schema changes lose no commit, stop no node, and leave what a plain server has.

The cases put expressions that depend on their context wherever DDL accepts one, on nodes with
different histories (statement_generator.py). Each test prints how many transactions only nodedb
refuses, and how many indexes the nodes set aside.

NODEDB_SEED chooses the seed. NODEDB_CASES is a number of cases, or a list such as "7," or
"7,100-199". NODEDB_VERBOSE=1 prints each refusal, and the statements of a case that runs alone:

    NODEDB_SEED=3 NODEDB_CASES=20000 test/t/290_statements.py with_one_group
    NODEDB_SEED=3 NODEDB_CASES=517, NODEDB_VERBOSE=1 test/t/290_statements.py with_one_group
"""
import os

from harness import LONG, long_test, main, setup, test
import statement_player

# The player creates its own clusters, because it replaces one whose node has stopped.
setup(nodes=0, initialize=False)
SPREAD = ["nodedb.default_data_group = 0"]
REFUSED_SHARE_MAX = 0.05


def case_numbers(default):
    text = os.environ.get("NODEDB_CASES", str(default))
    if text.isdigit():
        return range(int(text))
    ranges = [part.split("-") for part in text.split(",") if part]
    return [number for ends in ranges for number in range(int(ends[0]), int(ends[-1]) + 1)]


def play(cases, **options):
    player = statement_player.Player(int(os.environ.get("NODEDB_SEED", "1")), **options)
    try:
        player.play(case_numbers(cases))
    finally:
        print(player.report(), flush=True)
    assert not player.faults, "faults in the cases %s" % ", ".join(map(str, player.faults))
    counts = player.counts
    if counts["cases"] >= 100:
        total = counts["transactions"]
        assert counts["transactions that both servers reject"] < total / 4, "too many are invalid"
        assert counts["transactions that only nodedb refuses"] < total * REFUSED_SHARE_MAX, \
            "nodedb refuses too many transactions"
        assert counts["index scans"] > counts["cases"] / 10, "too few probes use an index"


@test
def with_one_group(_):
    play(2000 if LONG else 100, nodes=3, init_options="")


@long_test
def with_several_groups(_):
    play(1000, nodes=3, init_options="data_groups => 3", conf=SPREAD)


@long_test
def with_a_replication_factor(_):
    play(1000, nodes=4, factor=3, init_options="data_groups => 5", conf=SPREAD)


main()
