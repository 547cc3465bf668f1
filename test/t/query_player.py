"""Runs generated scripts (query_generator.py) on a cluster and on a plain server."""
import collections
import re

import postgres
import pq
import query_generator
import query_schema

PUSHED = "Custom Scan (Pushdown)"
RESET = ("RESET session_authorization; RESET ALL; DEALLOCATE ALL; CLOSE ALL;"
         " SET timezone = 'UTC'; SET jit = off; SET app.tenant = 3; SET app.calls = 0")


def create_schema(session, distributed):
    objects = query_schema.OBJECTS
    if not postgres.has_icu():
        objects = re.sub(r"\(provider = icu.*\)", "(locale = 'C')", objects)
    session.execute(objects)
    if distributed:
        session.execute(query_schema.DISTRIBUTION)
    session.execute(query_schema.CONTENTS)


def play(session, script, first="", explains=False):
    """Return the outcome of each step up to the first error, and the plan if it is wanted."""
    outcomes, plan = [], ""
    session.execute(RESET + first)
    try:
        for step in script.steps:
            rows = session.execute(step.sql)
            outcomes.append(rows if step.sorted else sorted(rows, key=repr))
        if explains:
            plan = "\n".join(line for line, in session.execute(script.explain))
    except pq.Error as error:
        if error.sqlstate == "08006":
            raise AssertionError("the connection was lost in:\n" + text(script)) from error
        outcomes.append(Failure(error))
    if session.in_transaction:
        session.execute("ROLLBACK")
    return outcomes, plan


class Failure:
    """Equal if the SQLSTATEs are."""

    def __init__(self, error):
        self.sqlstate, self.message = error.sqlstate, str(error)

    def __eq__(self, other):
        return isinstance(other, Failure) and self.sqlstate == other.sqlstate

    def __repr__(self):
        return self.message


def text(script):
    return "".join("    %s;\n" % step.sql for step in script.steps)


class Comparison:
    """`nodes` maps a node's number to its session. `counts` describes the scripts so far."""

    def __init__(self, plain, nodes):
        self.plain, self.nodes = plain, nodes
        self.counts = collections.Counter()
        for session in (plain, *nodes.values()):
            session.execute(query_schema.SESSION)

    def run(self, script, node, pushdown, explains=False):
        return play(self.nodes[node], script, "; SET nodedb.pushdown = " + pushdown, explains)

    def check(self, seed):
        """Return a report with a reduced script if the answers differ, and otherwise None."""
        script = query_generator.generate(seed)
        node = sorted(self.nodes)[seed % len(self.nodes)]
        wanted, _ = play(self.plain, script)
        self.counts["scripts"] += 1
        self.counts["errors" if isinstance(wanted[-1], Failure) else
                    "with rows" if any(wanted) else "empty"] += 1
        for pushdown in "off", "on":
            got, plan = self.run(script, node, pushdown, pushdown == "on")
            self.counts["pushed down"] += PUSHED in plan
            if got != wanted:
                return self.report(seed, node, pushdown, got[-1])
        return None

    def report(self, seed, node, pushdown, last):
        def fails_alike(script):
            got, _ = self.run(script, node, pushdown, pushdown == "on")
            alike = got[-1] == last if isinstance(last, Failure) else True
            return alike and got != play(self.plain, script)[0]
        script = query_generator.reduce(seed, fails_alike)
        got, plan = self.run(script, node, pushdown, pushdown == "on")
        wanted, _ = play(self.plain, script)
        step = next((i for i, pair in enumerate(zip(got, wanted)) if pair[0] != pair[1]), -1)
        return "seed %d, node %d, pushdown %s:\n%s  cluster: %.600r\n  plain:   %.600r\n%s" % (
            seed, node, pushdown, text(script), got[step], wanted[step], plan)
