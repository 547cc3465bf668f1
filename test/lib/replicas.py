"""replicas: choose which nodes of a test cluster hold each data group, and check what they store.

Each function takes a cluster.Cluster. Nodes are the cluster's numbers, not node IDs.
"""
import time

SETTLE_SECONDS = 120
# True. The transaction's later reads of sizes and files do not affect loops over pages.
UNTRACKED = ("(SELECT count(set_config(name, 'off', true)) FROM pg_settings"
             " WHERE name = 'nodedb.check_page_ranges') >= 0")
# The bytes of a table's heap on the session's node, where pg_relation_size() would ask a replica.
# The first call takes a lock, and so waits for a transaction that is dropping the rows.
STORED_BYTES = """(SELECT coalesce(sum(size), 0) FROM generate_series(0, 99) segment,
    pg_stat_file(CASE WHEN pg_relation_is_updatable({0}, false) >= 0 AND %s
        THEN pg_relation_filepath({0})
        END || coalesce('.' || nullif(segment, 0), ''), true))""" % UNTRACKED


def _call(c, sql, *params):
    """Run a function that waits for moves."""
    with c.connect(c.data_nodes()[0]) as session:
        session.execute("SET statement_timeout = '%d s'" % SETTLE_SECONDS)
        session.execute(sql, *params)


def states(c, node=None):
    """Return {(group, node): state} as one node sees it."""
    rows = c.execute(node or c.data_nodes()[0], "SELECT group_id, name, state"
                     " FROM nodedb.show_replicas() JOIN nodedb.nodes USING (node_id)",
                     consistency="local")
    return {(int(group), int(name[len("node"):])): state for group, name, state in rows}


def wait_settled(c, seconds=SETTLE_SECONDS):
    """Wait until all running nodes agree that every replica on a running node is ready."""
    deadline = time.monotonic() + seconds
    while True:
        nodes = c.data_nodes()
        seen = [{key: state for key, state in states(c, i).items() if key[1] in nodes}
                for i in nodes]
        if all(one == seen[0] for one in seen) and set(seen[0].values()) == {"ready"}:
            return
        if time.monotonic() > deadline:
            raise TimeoutError("the replicas did not settle within %g s: %r" % (seconds, seen))
        time.sleep(0.1)


def set_factor(c, factor):
    """Set the replication factor, or None for every node, and wait until all nodes see it."""
    _call(c, "SELECT nodedb.set_replication_factor(%s)" % ("NULL" if factor is None else factor))
    wait_settled(c)


def holders(c, group):
    """Return the sorted nodes that have all rows of the group."""
    return sorted(node for (of, node), state in states(c).items()
                  if of == group and state in ("ready", "leaving"))


def node_without(c, *groups):
    """Return a running data node that holds none of the groups."""
    taken = {node for group, node in states(c) if group in groups}
    for node in c.data_nodes():
        if node not in taken:
            return node
    raise AssertionError("every running node holds one of the groups %r" % (groups,))


def move(c, group, source, target):
    _call(c, "SELECT nodedb.move_replica($1, nodedb.node_id($2), nodedb.node_id($3))",
          group, "node%d" % source, "node%d" % target)
    wait_settled(c)


def place(c, group, nodes):
    """Move replicas until exactly these nodes hold the group. Their number must be the factor."""
    now = set(holders(c, group))
    if len(now) != len(set(nodes)):
        raise ValueError("group %d has %d replicas, not %d" % (group, len(now), len(set(nodes))))
    for source, target in zip(sorted(now - set(nodes)), sorted(set(nodes) - now)):
        move(c, group, source, target)


def stored_bytes(c, node, table, database=None):
    """Return the size of the heap files that the node has for a table and its shards."""
    return int(c.value(node, "SELECT coalesce(sum(%s), 0) FROM pg_class WHERE relkind = 'r'"
                       " AND $1::regclass IN (oid, pg_partition_root(oid))"
                       % STORED_BYTES.format("oid"),
                       table, consistency="local", database=database))


def check_stored(c, database=None):
    """Fail if a node keeps rows of a shard that it does not hold.

    A local read of a shard that the node holds shows its own rows, so cluster.difference() and
    content.same_everywhere() compare those.
    """
    for node in c.data_nodes():
        left = c.execute(node, "SELECT shard_name FROM nodedb.shards"
                         " WHERE NOT is_local AND %s > 0" % STORED_BYTES.format("shard_name"),
                         consistency="local", database=database)
        if left:
            raise AssertionError("node %d still stores rows of %r" % (node, left))
