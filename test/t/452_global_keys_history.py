#!/usr/bin/env python3
"""Clients race equal keys into different shards, and produce no duplicate and no orphan.

They do so while the tables are sharded and resharded, and while nodes fail and replicas move.
HISTORY_SEED and HISTORY_SECONDS set the seed and the length of the run.
"""
from concurrent.futures import ThreadPoolExecutor
import contextlib
import os
import random
import sys

from harness import Error, equal, long_test, main, poll, setup, test
import replicas

sys.path.insert(0, os.path.join(os.path.dirname(os.path.realpath(__file__)), "../history"))
import keys  # noqa: E402
import transfers  # noqa: E402

SEED = int(os.environ.get("HISTORY_SEED", random.randrange(1 << 30)))
SECONDS = int(os.environ.get("HISTORY_SECONDS", 10))
setup(nodes=4, factor=3, init_options="data_groups => 4")


def prepare(c):
    print(f"HISTORY_SEED={SEED}", flush=True)
    for group, nodes in ((2, (1, 2, 3)), (3, (1, 2, 4)), (4, (2, 3, 4))):
        replicas.place(c, group, nodes)
    keys.make(c)
    return keys.Races(c, SEED)


@long_test
def while_the_tables_are_sharded_and_resharded(c):
    def change_layout():
        keys.shard(c)
        c.execute(2, "SELECT nodedb.change_shard_count('owner', 6)")
    races = prepare(c)
    with ThreadPoolExecutor() as pool:
        change = pool.submit(change_layout)
        races.run(0, change.done)
        change.result()
    print(races.summary(), flush=True)
    equal(races.check()[:10], [])


@long_test
def the_checks_notice_if_searches_are_not_certified(c):
    def finds_duplicate():
        races.run(2)
        return any("2 winners" in line or "duplicate" in line for line in map(str, races.check()))
    races = prepare(c)
    keys.shard(c)
    races.settings += ["SET nodedb.debug_remote_bug = stale_probe",
                       "SET nodedb.debug_skip_locks = 100"]
    poll("a duplicate", finds_duplicate)


def run_with_faults(c, races):
    keys.shard(c)
    threads = [transfers.ScaleFaults(c, SEED + i, kinds, gap=(1, 3)).start() for i, kinds in
               enumerate((["kill", "kill", "pause", "transfer", "terminate"], ["move"]))]
    try:
        races.run(SECONDS, lambda: threads[0].count("kill") > 0)
    finally:
        for thread in threads:
            thread.over.set()
        for thread in threads:
            thread.stop()
    print(races.summary(), [thread.done for thread in threads], flush=True)
    replicas.wait_settled(c)
    equal(races.check()[:10], [])


@test
def while_nodes_fail_and_replicas_move(c):
    run_with_faults(c, prepare(c))


@long_test
def while_nodes_fail_without_a_replication_factor(c):
    races = prepare(c)
    replicas.set_factor(c, None)
    run_with_faults(c, races)


@long_test
def a_key_is_built_while_clients_add_duplicates_and_a_node_fails(c):
    def churn(node):
        """Tries to add duplicates, and moves rows between shards."""
        with c.connect(node) as s:
            while not build.done():
                for sql in (f"INSERT INTO ticket VALUES (-{node}, random() * 9, 1 + random() * 2)",
                            f"DELETE FROM ticket WHERE id = -{node}",
                            f"UPDATE ticket SET t = t + 1 WHERE id = {node * 10}"):
                    with contextlib.suppress(Error):
                        s.execute(sql)

    def create():
        with c.connect(4) as s:
            s.execute("SET nodedb.stop_at = 'key-validating'")
            s.execute("CREATE UNIQUE INDEX CONCURRENTLY single ON ticket (n)")

    replicas.set_factor(c, 3)
    prepare(c)
    c.execute(1, "CREATE TABLE ticket AS SELECT i AS id, i AS t, i AS n"
              " FROM generate_series(3, 999) i")
    c.execute(1, "SELECT nodedb.create_distributed_table('ticket', 't', 6)")
    with ThreadPoolExecutor() as pool:
        build = pool.submit(create)
        poll("the validation", lambda: c.execute(4, "TABLE nodedb.stop_events"))
        clients = [pool.submit(churn, node) for node in (1, 3, 4)]
        c.kill(2)
        poll("moves", lambda: c.execute(1, "SELECT 1 FROM ticket WHERE t > id + 10"))
        poll("the build", lambda: c.execute(
            4, "SELECT nodedb.continue_from('key-validating')") and build.done())
        for task in (build, *clients):
            task.result()
    c.start(2)
    c.wait_ready()
    for node in c:
        equal(c.execute(node, "SELECT n FROM ticket GROUP BY n HAVING count(*) > 1"), [])
        equal(c.value(node, """SELECT count(*) FROM pg_partition_tree('single'), pg_index
            WHERE indexrelid = relid AND indisunique AND indisvalid"""), "7")


main()
