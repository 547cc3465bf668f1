#!/usr/bin/env python3
"""Transfers through cached shard plans, and reads of all shards through bundles, while replicas
move and nodes fail: nothing is torn, stale or lost.

HISTORY_SEED and HISTORY_SECONDS set the seed and the length of the run.
"""
import os
import random
import sys

from harness import equal, long_test, main, setup
import replicas

sys.path.insert(0, os.path.join(os.path.dirname(os.path.realpath(__file__)), "../history"))
import transfers  # noqa: E402

SEED = int(os.environ.get("HISTORY_SEED", random.randrange(1 << 30)))
SECONDS = int(os.environ.get("HISTORY_SECONDS", 30))
GROUPS = (2, 3, 4)
setup(nodes=4, factor=3, init_options="data_groups => 4")


def make(c):
    """The workload's UPDATE reaches the shards through a trigger, whose plans are cached."""
    with c.connect(1) as session:
        session.execute("""
            CREATE TABLE stored (id int PRIMARY KEY, balance int NOT NULL) PARTITION BY HASH (id);
            CREATE TABLE entry (transfer int, account int, amount int NOT NULL,
                                PRIMARY KEY (transfer, account)) PARTITION BY HASH (account);
            CREATE VIEW account AS TABLE stored;
            CREATE FUNCTION pay() RETURNS trigger LANGUAGE plpgsql
            SET plan_cache_mode = force_generic_plan AS $$
            BEGIN
                PERFORM set_config('app.account', OLD.id::text, true);
                UPDATE stored SET balance = balance + NEW.balance WHERE id = OLD.id;
                UPDATE stored SET balance = balance - OLD.balance
                WHERE id = current_setting('app.account')::int;
                RETURN NEW;
            END $$;
            CREATE TRIGGER pay INSTEAD OF UPDATE ON account FOR EACH ROW EXECUTE FUNCTION pay()""")
        for remainder, group in enumerate(GROUPS):
            for table, shard in ("stored", f"account_{group}"), ("entry", f"entry_{group}"):
                session.execute(f"CREATE TABLE {shard} PARTITION OF {table}"
                                f" FOR VALUES WITH (MODULUS {len(GROUPS)}, REMAINDER {remainder})")
                session.execute("SELECT nodedb.place_table($1, $2)", shard, group)
        for group in GROUPS:
            session.execute("INSERT INTO stored SELECT generate_series($1::int, $2), 0",
                            100 * group, 100 * group + transfers.ACCOUNTS_PER_GROUP - 1)


@long_test
def while_replicas_move_and_nodes_fail(c):
    print(f"HISTORY_SEED={SEED}", flush=True)
    for group in GROUPS:
        replicas.place(c, group, [1, 2, 3])
    make(c)
    workload = transfers.Transfers(c, GROUPS, SEED)
    threads = [transfers.ScaleFaults(c, SEED + i, kinds, gap=(1, 3)).start()
               for i, kinds in enumerate((["kill", "pause", "terminate"], ["move"]))]
    try:
        workload.run(SECONDS)
    finally:
        for thread in threads:
            thread.over.set()
        for thread in threads:
            thread.stop()
    print(workload.summary(), [thread.done for thread in threads], flush=True)
    replicas.wait_settled(c)
    equal(workload.check()[:10], [])
    assert threads[0].done, "no node has failed"


main()
