"""The script of one scenario, its text form, and what can be told from a statement's text.

A script has one statement per line. Lines that begin with "setup:" run first, on node 1. Every
other line begins with the name of its session. Lines that begin with "--" are comments.

Tables whose names agree up to the first underscore form a family. A statement on one table can
reach the others of its family through foreign keys, triggers or partitioning, but no other table.
"""
import collections
import re

SETUP = "setup"
SESSIONS = "ABCD"

Step = collections.namedtuple("Step", "session sql")


def parse(text):
    steps = []
    for line in map(str.strip, text.splitlines()):
        if line and not line.startswith("--"):
            session, _, sql = line.partition(":")
            if session not in (SETUP, *SESSIONS) or not sql.strip():
                raise ValueError("a line must begin with setup:, A:, B:, C: or D: (%s)" % line)
            steps.append(Step(session, sql.strip()))
    return steps


def families(sql):
    """Return the families that a statement names. COMMIT names none but can check constraints."""
    return set(re.findall(r"\b(?:FROM|INTO|UPDATE|TABLE|TRUNCATE|ON) ([a-z]+)", sql))


def may_interact(sql, other_sql):
    first, second = families(sql), families(other_sql)
    return not first or not second or bool(first & second)


def is_schema_change(sql):
    return sql.startswith(("ALTER", "CREATE", "DROP", "TRUNCATE"))


def reads_rows(sql):
    return sql.startswith(("SELECT", "INSERT", "UPDATE", "DELETE", "MERGE"))


def is_passive(sql):
    """Return whether the statement takes one table lock and then neither locks nor changes rows."""
    return bool(re.match(r"LOCK TABLE |SELECT (?!.* FOR )", sql)) and "part" not in families(sql)


def may_add_key(sql):
    return bool(re.search(r"\bINSERT\b|\bSET (id|u) =", sql))


def may_update_and_keep_key(sql):
    """Return whether the statement can update a row without changing all of its unique values."""
    return bool(re.search(r"\bSET (?!id =)|UPDATE uniq SET", sql)
                or families(sql) & {"fk", "trig"} and re.match("INSERT|UPDATE|DELETE|MERGE", sql))
