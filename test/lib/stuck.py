"""Helpers for tests of nodes that cannot apply a committed transaction."""
import re

from cluster import poll

SECONDS = 60


def alone(c, node, *commands, database=None):
    """Run commands on this node only."""
    with c.connect(node, consistency="local", database=database) as session:
        session.execute("SET nodedb.replicate_ddl = off")
        for command in commands:
            session.execute(command)


def rename_in_catalog(c, node, old, new, database=None):
    alone(c, node, "SET allow_system_table_mods = on",
          "UPDATE pg_type SET typname = '%s' WHERE typrelid = '%s'::regclass" % (new, old),
          "UPDATE pg_class SET relname = '%s' WHERE oid = '%s'::regclass" % (new, old),
          database=database)


def mislay(c, table, *nodes, database=None):
    """Rename a table on these nodes only, so that they cannot apply changes to it."""
    c.wait_caught_up()
    for node in nodes:
        rename_in_catalog(c, node, table, table + "_mislaid", database)


def put_back(c, table, node, database=None):
    """Undo mislay() with an ordinary command, which only a stuck node accepts."""
    alone(c, node, "ALTER TABLE %s_mislaid RENAME TO %s" % (table, table), database=database)


def status(c, node):
    return c.value(node, "SELECT nodedb.status()", consistency="local")


def wait_stuck(c, *nodes):
    for node in nodes:
        poll("node %d to be stuck" % node,
             lambda node=node: "APPLIES NOTHING" in status(c, node), SECONDS)


def wait_quarantined(c, node):
    poll("the quarantine of node %d" % node, lambda: "QUARANTINED" in status(c, node), SECONDS)


def of_clients(listed):
    """Leave out the transactions in which workers update nodedb's own tables, at any moment."""
    def is_internal(changes):
        return all(re.match(r"\w+ nodedb\.", line) for line in (changes or "").split("\n"))
    return [row for row in listed if not is_internal(row[5])]


def discard(c, node):
    """Discard the transaction at which the node is stuck, and return the clients' transactions."""
    wait_stuck(c, node)
    with c.connect(node, consistency="local") as session:
        name = session.value("SELECT transaction FROM nodedb.preview_discard() WHERE NOT dependent")
        return of_clients(session.execute("SELECT * FROM nodedb.discard_transaction($1)", name))


def saved_changes(c, node, file):
    return c.value(node, "SELECT pg_read_file($1)", file, consistency="local")
