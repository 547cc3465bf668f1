"""Helpers for tests that damage tables on one node and have the nodes compare them."""
from cluster import poll


def a_round(c, meanwhile=lambda: None):
    """Compare everything once; how many rounds there were."""
    before = int(c.value(1, "SELECT coalesce(max(round), 0) FROM nodedb.comparison"))
    c.execute(1 + before % 3, "SELECT nodedb.compare_tables()")
    meanwhile()
    return poll("a round", lambda: c.value(1, """
        SELECT round FROM nodedb.comparison
        WHERE schema IS NULL AND round > $1::bigint""", before), 120)


def behind_its_back(c, node, table, change):
    """A change that nodedb does not see, on one node."""
    with c.connect(node) as session:
        session.execute("SET nodedb.replicate_ddl = off")
        session.execute("SET allow_system_table_mods = on")
        for method in ("heap", "nodedb"):
            session.execute("UPDATE pg_class SET relam = (SELECT oid FROM pg_am WHERE amname = $1)"
                            " WHERE oid = $2::regclass", method, table)
            if method == "heap":
                session.execute(change)


def wait_repaired(c, node, *tables):
    """Wait until the node has repaired what the comparison found in these tables."""
    for table in tables:
        poll("the repair of " + table, lambda table=table: c.value(node, """
            SELECT count(repaired_at) FROM nodedb.differing_tables
            WHERE node_id = $1 AND table_name = $2""", node, table) == "1", 120)


def rebuild(c, node):
    """Replace the node's server with a node copy."""
    timeline = "SELECT timeline_id FROM pg_control_checkpoint()"
    before = c.value(node, timeline)
    c.drop_other_database(node)
    c.execute(node, "SELECT nodedb.rebuild()")
    poll("the copy", lambda: c.value(node, timeline) != before, 180)
