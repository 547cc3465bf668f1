"""keys: clients race a few equal keys into different shards, and refer to them by foreign keys.

Every read must be free of duplicates and orphans, and a lookup by key must agree with a scan of all
shards under the same snapshot. In a second table, each key must belong to the one client that was
told that it has inserted it. A fifth of the transactions lack their cluster locks (faults.Client).
"""
import collections
import random

from faults import Client, run_clients
from transfers import EXPECTED_ERRORS, LEVELS

KEYS = 6
CHANGES = (
    "INSERT INTO owner VALUES ({key}, {tenant}, 'N{other}')",
    "INSERT INTO owner VALUES ({key}, {tenant}) ON CONFLICT (id) DO UPDATE SET name = 'n{other}'",
    "INSERT INTO owner VALUES ({key}, {tenant}, 'n{other}') ON CONFLICT DO NOTHING",
    "UPDATE owner SET tenant = {tenant} WHERE id = {key}",
    "UPDATE owner SET id = {other} WHERE id = {key}",
    "DELETE FROM owner WHERE id = {key}",
    "INSERT INTO pet (owner, tenant) VALUES ({key}, {tenant})",
    "INSERT INTO pet (owner, tenant) SELECT id, tenant FROM owner WHERE id = {key}")
ANOMALIES = """
    SELECT 'duplicate key ' || id FROM owner GROUP BY 1 HAVING count(*) > 1 UNION ALL
    SELECT 'duplicate name ' || lower(name) FROM owner GROUP BY 1 HAVING count(name) > 1 UNION ALL
    SELECT 'orphan of ' || owner FROM pet WHERE owner NOT IN (SELECT id FROM owner) UNION ALL
    SELECT 'wrong lookup' WHERE ARRAY(SELECT tenant FROM owner WHERE id = {0})
        <> ARRAY(SELECT tenant FROM owner WHERE id + 0 = {0})"""


def make(c):
    c.execute(1, """
        DROP TABLE IF EXISTS owner, pet, prize;
        CREATE TABLE owner (id int PRIMARY KEY, tenant int, name text);
        CREATE UNIQUE INDEX ON owner (lower(name));
        CREATE TABLE pet (id uuid PRIMARY KEY DEFAULT gen_random_uuid(), tenant int,
            owner int REFERENCES owner ON DELETE CASCADE);
        CREATE TABLE prize (id int PRIMARY KEY, tenant int)""")


def shard(c):
    for table in ("owner", "pet", "prize"):
        c.execute(1, "SELECT nodedb.create_distributed_table($1, 'tenant', 3)", table)


class Races:
    """Each node has a client that changes and reads owners and pets, and one that wants prizes."""

    def __init__(self, cluster, seed):
        self.cluster, self.random = cluster, random.Random(seed)
        self.clients, self.wrong, self.won = [], [], []
        self.counts = collections.Counter()
        self.prize = 0
        self.settings = ["SET nodedb.commit_timeout = 5000"]

    def _client(self, node):
        self.clients.append(Client(self.cluster, node, *self.settings))
        return self.clients[-1], random.Random(self.random.random())

    def _changer(self, node):
        client, chance = self._client(node)

        def change(session):
            session.execute(chance.choice(CHANGES).format(
                key=chance.randrange(KEYS), other=chance.randrange(KEYS),
                tenant=chance.randrange(20)))

        def read(session):
            self.wrong.extend(session.execute(ANOMALIES.format(chance.randrange(KEYS))))

        def step():
            work = chance.choice((change, change, read))
            begin = "BEGIN ISOLATION LEVEL " + chance.choice(LEVELS[:1] + LEVELS[:3])
            self.counts[work.__name__, client.transaction(work, begin)] += 1
        return step

    def _racer(self, node):
        client, chance = self._client(node)

        def step():
            row, refusals = (self.prize, chance.randrange(1 << 30)), client.heard.get("23505")
            outcome = client.transaction(
                lambda session: session.execute("INSERT INTO prize VALUES ($1, $2)", *row))
            if outcome == "ok":
                self.won.append(row)
            if outcome == "ok" or client.heard.get("23505") != refusals:
                self.prize = max(self.prize, row[0] + 1)
        return step

    def run(self, seconds, is_done=lambda: True):
        def enough():
            return bool(self.wrong) or is_done() and min(
                len(self.won), self.counts["change", "ok"], self.counts["read", "ok"]) >= 20
        try:
            run_clients([make_one(node) for node in self.cluster
                         for make_one in (self._changer, self._racer)], seconds, enough)
        finally:
            for client in self.clients:
                client.close()
        assert enough(), "too little progress: " + self.summary()

    def errors(self):
        return sum((collections.Counter(client.heard) for client in self.clients),
                   collections.Counter())

    def check(self):
        """Read once more on each node, and return everything that was wrong during the run."""
        for node in self.cluster:
            self.wrong += self.cluster.execute(node, ANOMALIES.format(0))
            rows = [tuple(map(int, row)) for row in self.cluster.execute(node, "TABLE prize")]
            winners = collections.Counter(row[0] for row in rows)
            self.wrong += [f"prize {row} is lost" for row in set(self.won) - set(rows)]
            self.wrong += [f"prize {key} has {winners[key]} winners"
                           for key in {*winners, *range(self.prize)} if winners[key] != 1]
        return self.wrong + ["a client got SQLSTATE " + code for code in self.errors()
                             if not code.startswith(EXPECTED_ERRORS + ("23505", "23503"))]

    def summary(self):
        return f"{len(self.won)} prizes, {dict(self.counts)}, errors {dict(self.errors())}"
