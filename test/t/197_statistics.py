#!/usr/bin/env python3
"""Every node gets the statistics of remote shards and of their parents without a command.

Each of the two nodes holds one of the two groups, and so half of the tenants.
"""
from harness import equal, long_test, main, poll, setup, test
import replicas

setup(nodes=2, factor=1, init_options="data_groups => 3",
      conf=["fsync = off", "autovacuum_naptime = 1"])

DISTINCT = ("SELECT attname, n_distinct FROM pg_stats WHERE tablename = $1 AND attname <> 'id'"
            " ORDER BY 1")


def create(c, table, database=None):
    replicas.place(c, 2, [1])
    replicas.place(c, 3, [2])
    c.execute(1, f"""CREATE TYPE {table}_mood AS ENUM ('sad', 'glad');
        CREATE TABLE {table} (gone int, tenant int, id int, m {table}_mood, s text)""",
              database=database)
    c.execute(1, f"SELECT nodedb.create_distributed_table('{table}', 'tenant', 2)",
              database=database)
    c.execute(1, f"ALTER TABLE {table} DROP COLUMN gone", database=database)


def load(c, table, tenants, rows, database=None):
    c.execute(1, f"""INSERT INTO {table} SELECT i % {tenants}, i,
        CASE WHEN i % 7 = 0 THEN 'sad' ELSE 'glad' END::{table}_mood, 's' || i % 11
        FROM generate_series(1, {rows}) i""", database=database)


def expected(tenants):
    return [("m", "2"), ("s", "11"), ("tenant", str(tenants))]


def remote_shard(c, node, table, database=None):
    return c.value(node, "SELECT shard_name FROM nodedb.shards WHERE NOT is_local"
                   " AND pg_partition_root(shard_name::text::regclass) = $1::regclass", table,
                   database=database)


def await_statistics(c, table, tenants, rows, database=None):
    def query(node, sql, *params):
        return [tuple(row) for row in c.execute(node, sql, *params, database=database)]

    for node in c:
        shard = remote_shard(c, node, table, database)
        (count, own_tenants), = query(node, f"SELECT count(*), count(DISTINCT tenant) FROM {shard}")
        for name, distinct, size in (shard, own_tenants, int(count)), (table, tenants, rows):
            poll(f"the statistics of {name} on node {node}",
                 lambda: query(node, DISTINCT, name) == expected(distinct))
            poll(f"the size of {name} on node {node}", lambda: query(
                node, "SELECT 1 FROM pg_class WHERE relname = $1 AND abs(reltuples / $2 - 1) < 0.2",
                name, size))


@test
def statistics_arrive_and_follow_the_rows(c):
    create(c, "t")
    load(c, "t", 10, 600)
    await_statistics(c, "t", 10, 600)
    load(c, "t", 20, 900)
    await_statistics(c, "t", 20, 1500)


@test
def analyze_samples_all_shards_and_reaches_the_replica(c):
    create(c, "u")
    load(c, "u", 10, 600)
    await_statistics(c, "u", 10, 600)
    c.execute(1, "CREATE STATISTICS pairs (ndistinct) ON m, s FROM u")
    c.execute(1, "ALTER TABLE u ALTER s SET STATISTICS 3")
    c.execute(1, "ANALYZE u")
    equal([tuple(row) for row in c.execute(1, DISTINCT, "u")], expected(10))
    equal(c.value(1, "SELECT n_distinct::text LIKE '%: 22}' FROM pg_stats_ext"
                  " WHERE statistics_name = 'pairs' AND inherited"), "t")
    shard = remote_shard(c, 1, "u")
    poll("autovacuum has repeated the ANALYZE on the replica", lambda: c.execute(
        2, "SELECT 1 FROM pg_stats WHERE tablename = $1 AND attname = 's'"
        " AND cardinality(most_common_freqs) = 3", shard))


@long_test
def other_databases_get_statistics(c):
    c.execute(1, "CREATE DATABASE shop")
    create(c, "v", "shop")
    load(c, "v", 10, 600, "shop")
    await_statistics(c, "v", 10, 600, "shop")


@long_test
def unchanged_statistics_are_not_written_again(c):
    create(c, "w")
    create(c, "marker")
    c.execute(1, "INSERT INTO w SELECT i % 10, i, 'sad', repeat(md5(i::text), 9000)"
              " FROM generate_series(1, 300) i")
    versions = ("SELECT array_agg(xmin::text ORDER BY starelid, staattnum) FROM pg_statistic"
                " WHERE pg_partition_root(starelid) = 'w'::regclass")
    seen = []
    for step in range(1, 5):  # each step takes at least one round
        load(c, "marker", 10 * step, 600 * 2 ** step)
        await_statistics(c, "marker", 10 * step, 600 * (2 ** (step + 1) - 2))
        seen.append(c.value(1, versions))
    equal(len(seen[-1].split(",")), 12)
    equal(seen[-1], seen[-2])


@long_test
def parents_are_analyzed_without_a_factor(c):
    create(c, "x")
    replicas.set_factor(c, None)
    load(c, "x", 10, 600)
    for node in c:
        poll(f"the statistics on node {node}",
             lambda: [tuple(row) for row in c.execute(node, DISTINCT, "x")] == expected(10))


main()
