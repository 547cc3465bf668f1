"""Start and fill the systems whose capacity is compared. Each yields its servers."""
import collections
import contextlib
import os
from typing import Iterator, Sequence

import cluster
import pq
from suite.hardware import Hardware
from suite.systems import Postgres

SHARDS = 18  # each in its own group; the number divides evenly among 6 and 9 nodes
TENANTS, ACCOUNTS = 1800, 50
FACTOR = 3
# Periodic work would fall into only some of the short samples.
CONF = ["autovacuum = off", "checkpoint_timeout = 1h", "max_wal_size = 8GB"]
# With hundreds of busy processes on two cores, a node can seem to have failed.
NODEDB_CONF = ["nodedb.election_timeout = 5000", "nodedb.commit_timeout = 60000",
               "nodedb.compare_rate = 0", "nodedb.scrub_rate = 0"]
TABLES = ["CREATE TABLE account (tenant int, id int, balance bigint, PRIMARY KEY (tenant, id))",
          "CREATE TABLE event (tenant int, id bigserial, amount int, PRIMARY KEY (tenant, id))"]
SHARDING = [f"SELECT nodedb.create_distributed_table('account', 'tenant', {SHARDS})",
            "SELECT nodedb.create_distributed_table('event', 'tenant', colocate_with => 'account')"]
FILL = (f"INSERT INTO account SELECT t, a, 0 FROM generate_series(1, {TENANTS}) t,"
        f" generate_series(1, {ACCOUNTS}) a")
VACUUM = "VACUUM ANALYZE account"
PICK = f"\\set t random(1, {TENANTS})\n\\set a random(1, {ACCOUNTS})\n"
READ = "SELECT balance FROM account WHERE tenant = :t AND id = :a;\n"
WRITE = f"""BEGIN;
UPDATE account SET balance = balance + 1 WHERE tenant = :t AND id = :a;
{READ}INSERT INTO event (tenant, amount) VALUES (:t, 1);
COMMIT;
"""
SCRIPTS = {"read": PICK + READ, "write": PICK + WRITE}


def execute(server: cluster.Server, statements: Sequence[str]) -> None:
    with pq.Connection(server.dsn(), 300) as session:
        for sql in statements:
            session.execute(sql)


@contextlib.contextmanager
def nodedb(count: int) -> Iterator[list[cluster.Server]]:
    """Up to FACTOR nodes are not sharded, and the first of them is the leader."""
    is_sharded = count > FACTOR
    with cluster.Cluster(count, conf=CONF + NODEDB_CONF, scope="server",
                         factor=FACTOR if is_sharded else None,
                         init_options=f"data_groups => {SHARDS + 1}" * is_sharded) as c:
        execute(c.servers[1], [*TABLES, *SHARDING * is_sharded, FILL])
        if is_sharded:  # instead of waiting until the cluster does it
            cluster.poll("balanced leaders",
                         lambda: c.execute(1, "SELECT nodedb.balance_leadership()") or True)
        else:  # a leadership that was moved by hand stays
            c.lead(1, count)
            c.lead(1, 1)
        for server in c.servers.values():
            execute(server, [VACUUM])
        yield list(c.servers.values())


def count_requests(servers: list[cluster.Server]) -> collections.Counter[str]:
    """Return how many requests a cluster has sent to branches, and how many it has relayed."""
    counts: collections.Counter[str] = collections.Counter()
    for server in servers:
        with pq.Connection(server.dsn(), 300) as session:
            for name, value in session.execute(
                    "SELECT name, value FROM nodedb.metrics WHERE name LIKE '%requests_total'"):
                counts[name.split("_")[1]] += int(float(value))
    return counts


def real_hardware(directory: str) -> Hardware:
    hardware = Hardware(directory)
    del os.environ["LD_PRELOAD"]
    return hardware


@contextlib.contextmanager
def postgresql(system: Postgres) -> Iterator[list[cluster.Server]]:
    try:
        system.use(CONF)
        execute(system.servers[0], [*TABLES, FILL, VACUUM])
        yield system.servers
    finally:
        system.stop(kill=True)
