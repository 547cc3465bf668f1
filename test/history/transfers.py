"""transfers: money moves between data groups that may share no node, and every read is checked.

A transfer changes two accounts in different groups, and adds an entry for each account. No table
is in group 1, which all nodes hold. A reader fetches all balances and entries, and its result is

- torn, if it has only one entry of a transfer, or a balance that its entries do not explain;
- stale, if it lacks a transfer that was acknowledged or read before the reader began;
- dirty, if it has a transfer whose client was told that it failed.
"""
import collections
import random
import threading
import time

import pq
from faults import Client, Faults, run_clients

ACCOUNTS_PER_GROUP = 8
LEVELS = ("READ COMMITTED", "REPEATABLE READ", "SERIALIZABLE", "SERIALIZABLE READ ONLY")
# Lost connections, conflicts, unknown outcomes, a lack of branches, and unavailable groups.
EXPECTED_ERRORS = ("08", "40", "53300", "57P")
ROWS = ("SELECT 0, id, balance FROM account{0}"
        " UNION ALL SELECT transfer, account, amount FROM entry{0}")


def make(c, groups):
    """Create one partition of each table in each group. Account n is in group n // 100."""
    with c.connect(1) as session:
        session.execute("CREATE TABLE account (id int PRIMARY KEY, balance int NOT NULL)"
                        " PARTITION BY RANGE (id);"
                        "CREATE TABLE entry (transfer int, account int, amount int NOT NULL,"
                        " PRIMARY KEY (transfer, account)) PARTITION BY RANGE (account)")
        for group in groups:
            for table in ("account", "entry"):
                session.execute("CREATE TABLE %s_%d PARTITION OF %s FOR VALUES FROM (%d) TO (%d)"
                                % (table, group, table, 100 * group, 100 * group + 100))
                session.execute("SELECT nodedb.place_table('%s_%d', $1)" % (table, group), group)
        for group in groups:
            session.execute("INSERT INTO account SELECT generate_series($1::int, $2), 0",
                            100 * group, 100 * group + ACCOUNTS_PER_GROUP - 1)


def anomalies(rows, n_accounts, required):
    """Check the rows of one read. Return its transfers, and a list of what is wrong."""
    balances, sums, entries = [], collections.Counter(), collections.Counter()
    for transfer, account, amount in (map(int, row) for row in rows):
        if transfer == 0:
            balances.append((account, amount))
        else:
            sums[account] += amount
            entries[transfer] += 1
    wrong = ["torn: transfer %d has %d entries" % item for item in entries.items() if item[1] != 2]
    wrong += ["torn: account %d has %d, but its entries make %d" % (account, balance, sums[account])
              for account, balance in balances if balance != sums[account]]
    if len(balances) != n_accounts:
        wrong.append("torn: there are %d accounts" % len(balances))
    wrong += ["stale: transfer %d is missing" % number for number in required - set(entries)]
    return set(entries), wrong


class Transfers:
    """One writer and one reader on each node. A reader takes the isolation levels in turn."""

    def __init__(self, cluster, groups, seed):
        self.cluster, self.groups, self.random = cluster, list(groups), random.Random(seed)
        self.lock = threading.Lock()
        self.outcomes = {}
        self.known = set()  # acknowledged, or read
        self.reads = collections.Counter()  # by node and level
        self.wrong = []
        self.clients = []

    def _client(self, node):
        self.clients.append(Client(self.cluster, node, "SET nodedb.commit_timeout = 5000"))
        return self.clients[-1]

    def _writer(self, node):
        client, chance = self._client(node), random.Random(self.random.random())

        def transfer():
            accounts = sorted(100 * group + chance.randrange(ACCOUNTS_PER_GROUP)
                              for group in chance.sample(self.groups, 2))
            amount = chance.randint(1, 9)
            with self.lock:
                number = len(self.outcomes) + 1
                self.outcomes[number] = "unknown"

            def work(session):
                for account, change in zip(accounts, (amount, -amount)):
                    session.execute("UPDATE account SET balance = balance + %d WHERE id = %d"
                                    % (change, account))
                    session.execute("SAVEPOINT entry; INSERT INTO entry VALUES (%d, %d, %d)"
                                    % (number, account, change))
            outcome = client.transaction(work, "BEGIN ISOLATION LEVEL " + chance.choice(LEVELS[:3]))
            with self.lock:
                self.outcomes[number] = outcome
                if outcome == "ok":
                    self.known.add(number)
        return transfer

    def _reader(self, node):
        client, chance = self._client(node), random.Random(self.random.random())

        def read():
            level = min(LEVELS, key=lambda one: (self.reads[node, one], chance.random()))
            if chance.random() < 0.5:
                level = chance.choice(LEVELS)
            # One statement for all groups, or one for each if the level keeps its snapshot.
            parts = [""] if level == LEVELS[0] else ["_%d" % group for group in self.groups]
            chance.shuffle(parts)
            with self.lock:
                required = set(self.known)
            rows = []

            def work(session):
                rows.extend([row for part in parts for row in session.execute(ROWS.format(part))])
            client.transaction(work, "BEGIN ISOLATION LEVEL " + level)
            if rows:
                self._check(rows, required, "node %d, %s" % (node, level))
                self.reads[node, level] += 1
        return read

    def _check(self, rows, required, reader):
        seen, wrong = anomalies(rows, ACCOUNTS_PER_GROUP * len(self.groups), required)
        with self.lock:
            self.known |= seen
            self.wrong += ["%s: %s" % (reader, line) for line in wrong]

    def run(self, seconds):
        """Run for so long, and until each node has read at each level and enough has committed."""
        def enough():
            return bool(self.wrong) or (len(self.known) >= 20 and all(
                self.reads[node, level] for node in self.cluster for level in LEVELS))
        try:
            run_clients([make_one(node) for node in self.cluster
                         for make_one in (self._writer, self._reader)], seconds, enough)
        finally:
            for client in self.clients:
                client.close()
        if not enough():
            raise AssertionError("too little progress: " + self.summary())

    def errors(self):
        return sum((collections.Counter(client.heard) for client in self.clients),
                   collections.Counter())

    def check(self):
        """Read once more on each node, and return everything that was wrong during the run."""
        for node in self.cluster:
            self._check(self.cluster.execute(node, ROWS.format("")), set(self.known),
                        "node %d, at the end" % node)
        return (self.wrong
                + ["dirty: transfer %d failed, but was read" % number
                   for number in self.known if self.outcomes[number] == "failed"]
                + ["a client got SQLSTATE " + code
                   for code in self.errors() if not code.startswith(EXPECTED_ERRORS)])

    def summary(self):
        return "%d reads, transfers %r, errors %r" % (
            sum(self.reads.values()), dict(collections.Counter(self.outcomes.values())),
            dict(self.errors()))


class ScaleFaults(Faults):
    """Adds two kinds of faults: "isolate" needs network namespaces, and "move" moves a replica."""

    def _isolate(self, node):
        self.cluster.isolate(node)
        try:
            self.over.wait(self.random.uniform(0.5, 3))
        finally:
            self.cluster.heal()

    def _move(self, node):
        """Move some replica to this node. Only the moves that finish are counted."""
        try:
            with self._connect(node) as session:
                choices = session.execute(
                    "SELECT group_id, node_id FROM nodedb.show_replicas() WHERE group_id NOT IN"
                    " (SELECT group_id FROM nodedb.show_replicas()"
                    "  WHERE node_id = nodedb.node_id($1) OR state <> 'ready') ORDER BY 1, 2",
                    "node%d" % node)
                if choices:
                    session.execute("SET statement_timeout = '30 s'")
                    session.execute("SELECT nodedb.move_replica($1, $2, nodedb.node_id($3))",
                                    *self.random.choice(choices), "node%d" % node)
                    self.done.append(("moved", node))
        except pq.Error:
            time.sleep(0.1)  # the node may be down

    def count(self, kind):
        return sum(one == kind for one, _ in self.done)
