"""Sessions that wait for each other's locks, for the tests of locks across nodes."""
import threading

from harness import Error, equal, poll

SECONDS = 30


class Sessions:
    """Opens sessions on the nodes, and closes them all at the end of a `with` block."""

    def __init__(self, cluster):
        self.cluster = cluster
        self.opened = []

    def __enter__(self):
        return self

    def __exit__(self, *_):
        for session in self.opened:
            session.connection.close()

    def on(self, node, sql=None):
        session = Session(self.cluster, node)
        self.opened.append(session)
        if sql:
            session.run(sql)
        return session


class Session:
    def __init__(self, cluster, node):
        self.cluster, self.node = cluster, node
        self.connection = cluster.connect(node)
        self.pid = self.connection.value("SELECT pg_backend_pid()")
        self.connection.execute("SET nodedb.statement_retries = 0")

    def run(self, sql):
        self.connection.send(sql)
        return self.result()

    def result(self):
        return [tuple(row) for row in self.connection.result(SECONDS)]

    def outcome(self):
        """The SQLSTATE of the statement that was sent, or "ok"."""
        try:
            self.result()
        except Error as error:
            return error.sqlstate
        return "ok"

    def waits_shown(self):
        """Its rows of nodedb.locks, as (locktype, relation, mode, blocker_node, blocker_pid)."""
        return [tuple(row) for row in self.cluster.execute(self.node, """
            SELECT locktype, relation, mode, blocker_node, blocker_pid FROM nodedb.locks
            WHERE node = $1 AND pid = $2""", self.node, self.pid)]

    def is_waiting_for(self, blocker):
        equal(self.connection.waiting(), True, "the statement is still running")
        return any(row[3:] == (str(blocker.node), blocker.pid) for row in self.waits_shown())

    def wait_for(self, blocker, sql):
        """Sends the statement, and returns once nodedb.locks shows that it waits for `blocker`."""
        self.connection.send(sql)
        poll("a wait for the other session", lambda: self.is_waiting_for(blocker), SECONDS)


def check_bulk_removal(c, table, remover_node, inserter_node):
    """The table has a unique `id` and a column `n`. Only the first rows get value locks."""
    few_locks = "SET nodedb.bulk_keys = 100; "
    first = f"DELETE FROM {table} WHERE id <= 200; "
    delete = f"DELETE FROM {table} WHERE id > 200"
    insert = f"INSERT INTO {table} SELECT i, 7 FROM generate_series(%d, 201, -1) i "
    some, many, skip = insert % 220, insert % 500, "ON CONFLICT DO NOTHING"
    for removal, insertion, end, expected in (
            (first + delete, some + skip, "COMMIT", ("ok", "20")),
            (first + delete, some + skip, "ROLLBACK", ("ok", "0")),
            (first + delete, some, "COMMIT", ("ok", "20")),
            (first + delete, f"INSERT INTO {table} VALUES (201, 0)", "ROLLBACK", ("23505", "0")),
            (first + delete, some + "ON CONFLICT (id) DO UPDATE SET n = 8", "COMMIT", ("ok", "20")),
            (first + f"UPDATE {table} SET id = -id", some + skip, "COMMIT", ("ok", "20")),
            (delete, few_locks + many + skip, "COMMIT", ("ok", "300"))):
        c.execute(1, f"DELETE FROM {table}; INSERT INTO {table} SELECT generate_series(1, 220), 0")
        with Sessions(c) as s:
            inserter = s.on(inserter_node, f"TABLE {table}")
            remover = s.on(remover_node, "BEGIN; " + few_locks + removal)
            inserter.run(f"INSERT INTO {table} VALUES (0, 0)")  # A new key does not wait.
            inserter.wait_for(remover, insertion)
            remover.run(end)
            equal((inserter.outcome(), c.value(1, f"SELECT count(*) FROM {table} WHERE n = 7")),
                  expected, f"{removal}, {insertion}, {end}")


def check_deferred_removal(c, table, remover_node, inserter_node, placement=None):
    """Only the check of a deferred constraint waits for the removal of a duplicate."""
    c.execute(1, f"CREATE TABLE {table} (id int PRIMARY KEY, n int UNIQUE INITIALLY DEFERRED)")
    if placement:
        c.execute(1, placement % table)
    insert = f"INSERT INTO {table} VALUES (2, 5)"
    for removal in f"DELETE FROM {table} WHERE id = 1", f"UPDATE {table} SET n = 6 WHERE id = 1":
        for first, end, expected in (("insert", None, "ok"), ("insert", "COMMIT", "ok"),
                                     ("insert", "ROLLBACK", "23505"), ("remove", "COMMIT", "ok")):
            c.execute(1, f"DELETE FROM {table}; INSERT INTO {table} VALUES (1, 5)")
            with Sessions(c) as s:
                inserter, remover = (s.on(node, "SET lock_timeout = '10s'; BEGIN")
                                     for node in (inserter_node, remover_node))
                steps = [(inserter, insert), (remover, removal)]
                for session, sql in steps if first == "insert" else reversed(steps):
                    session.run(sql)
                if end:
                    inserter.wait_for(remover, "COMMIT")
                    remover.run(end)
                else:
                    remover.run("COMMIT")
                    inserter.connection.send("COMMIT")
                equal(inserter.outcome(), expected, f"{removal}, {first} first, {end}")
            equal(c.execute(3, f"SELECT id FROM {table} WHERE n = 5"),
                  [("2" if expected == "ok" else "1",)])


def check_range_removal(c, table, remover_node, inserter_node):
    """The table has the columns `id` and `n`, and gets a constraint that has no value locks."""
    insert = f"INSERT INTO {table} VALUES (0, 220) ON CONFLICT DO NOTHING"
    for constraint, undo in (
            (f"ALTER TABLE {table} ADD CONSTRAINT apart EXCLUDE USING gist"
             " (int4range(n, n + 1) WITH &&)", f"ALTER TABLE {table} DROP CONSTRAINT apart"),
            (f"CREATE UNIQUE INDEX apart ON {table} ((n::bit(9)))", "DROP INDEX apart")):
        c.execute(1, f"TRUNCATE {table}; {constraint}")
        with Sessions(c) as s:
            winner, loser = s.on(remover_node, "BEGIN; " + insert), s.on(inserter_node)
            loser.wait_for(winner, "BEGIN; " + insert.replace("(0,", "(1,") + "; COMMIT")
            winner.run("COMMIT")
            equal((loser.outcome(), c.execute(1, f"SELECT id FROM {table}")), ("ok", [("0",)]))
        for first, end, count in (220, "COMMIT", "1"), (220, "ROLLBACK", "0"), (1, "COMMIT", "1"):
            c.execute(1, f"DELETE FROM {table};"
                      f" INSERT INTO {table} SELECT i, i FROM generate_series({first}, 220) i")
            with Sessions(c) as s:
                inserter = s.on(inserter_node, f"TABLE {table}")
                remover = s.on(remover_node,
                               f"BEGIN; SET nodedb.bulk_keys = 100; DELETE FROM {table}")
                inserter.wait_for(remover, insert)
                remover.run(end)
                equal(inserter.outcome(), "ok", constraint)
                equal(c.value(1, f"SELECT count(*) FROM {table} WHERE id = 0"), count, constraint)
        c.execute(1, undo)


class Load:
    """Runs a transaction in a loop on each of the nodes, without retries, inside a `with` block."""

    def __init__(self, cluster, nodes, sql):
        self.commits, self.errors = [0] * len(nodes), []
        self.stopping = threading.Event()
        self.threads = [threading.Thread(target=self._work, args=(i, Session(cluster, node), sql))
                        for i, node in enumerate(nodes)]

    def _work(self, i, session, sql):
        with session.connection:
            while not self.stopping.is_set() and not self.errors:
                try:
                    session.run(sql)
                    self.commits[i] += 1
                except (Error, TimeoutError) as error:
                    self.errors.append(error)

    def advance(self, commits=3):
        """Waits until each client has committed so many more transactions."""
        goals = [count + commits for count in self.commits]
        poll("progress of all clients", lambda: self.errors or all(
            count >= goal for count, goal in zip(self.commits, goals)), SECONDS)
        equal(self.errors, [])

    def __enter__(self):
        for thread in self.threads:
            thread.start()
        return self

    def __exit__(self, failure, *_):
        self.stopping.set()
        for thread in self.threads:
            thread.join()
        if failure is None:
            equal(self.errors, [])


def check_order_of_searched_values(c, table, nodes, placement=None):
    """ON CONFLICT searches `u` first, whereas an INSERT locks the primary key first."""
    c.execute(1, f"CREATE TABLE {table} (id int, u int UNIQUE);"
                 f" ALTER TABLE {table} ADD PRIMARY KEY (id)")
    if placement:
        c.execute(1, placement % table)
    insert = f"INSERT INTO {table} VALUES (1, 1)"
    for action, outcome in ("DO NOTHING", "ok"), ("(u) DO UPDATE SET id = 2", "23505"):
        c.execute(1, f"DELETE FROM {table}")
        with Sessions(c) as s:
            holder, upserter, inserter = (s.on(node) for node in nodes)
            holder.run(f"BEGIN; INSERT INTO {table} VALUES (9, 1)")
            upserter.wait_for(holder, f"{insert} ON CONFLICT {action}")
            inserter.wait_for(holder, insert)
            holder.run("ROLLBACK")
            equal((inserter.outcome(), upserter.outcome()), ("ok", outcome), action)


def check_upsert_of_replaced_row(c, table, nodes, placement=None):
    """The upsert has waited for the old row, whose lock the new row's owner then needs."""
    c.execute(1, f"CREATE TABLE {table} (id int PRIMARY KEY, n int)")
    if placement:
        c.execute(1, placement % table)
    insert, update = f"INSERT INTO {table} AS t VALUES (1, 0)", f"UPDATE {table} SET n = n + 1"
    c.execute(1, insert)
    with Sessions(c) as s:
        remover, upserter, inserter = (s.on(node) for node in nodes)
        remover.run(f"BEGIN; {update}")
        upserter.wait_for(remover, f"{insert} ON CONFLICT (id) DO UPDATE SET n = t.n + 10")
        remover.run(f"DELETE FROM {table}")
        inserter.wait_for(remover, f"BEGIN; {insert}")
        remover.run("COMMIT")
        inserter.result()
        poll("the upsert's second wait", lambda: upserter.is_waiting_for(inserter), SECONDS)
        inserter.run(f"{update}; COMMIT")
        equal((upserter.outcome(), c.value(1, f"SELECT n FROM {table}")), ("ok", "11"))
