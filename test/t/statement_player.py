"""Runs generated cases (statement_generator.py) on a cluster and on a plain server.

Invariants:
1. The plain server commits a transaction only if the cluster has acknowledged it. A difference in
   their dumps is therefore a lost commit, a changed result or a trace of a refused transaction.
2. Every node must equal the plain server. If a case has values that no two servers share, such as
   the time, the nodes must equal each other, and have the plain server's objects and row counts.
3. Only an index that its node has reported as set aside or unverified may differ.
4. A fault is recorded under its case. If a node stops, the next case gets a new cluster.
"""
import collections
import concurrent.futures
import contextlib
import os
import re
import time

from harness import Cluster, Error
import cluster
import plain
import pq
import replicas
import statement_generator as generator
import statement_grammar as grammar

CONF = ["fsync = off", "jit = off", "max_locks_per_transaction = 256"]
CLUSTER_CONF = ["nodedb.schema_wait = 60000", "nodedb.commit_timeout = 60000"]
ANSWER_SECONDS = 90
SET_ASIDE = re.compile(r'nodedb: index "?(c\d+)"?\."?(\w+).* is set aside')
UNVERIFIED = re.compile(r'nodedb: index "?(c\d+)"?\."?(\w+).* may have other keys')
DUMP_HEADER = re.compile(
    r"^--\n-- (?:Data for )?Name: (.*); Type: (.*); Schema: (.*); Owner.*\n--$", re.M)
DUMP_NOISE = re.compile(r"$|--|SET default_table|\\(un)?restrict|SECURITY LABEL FOR nodedb")
ORACLE = 0      # in place of a node's number


class Stopped(Exception):
    """A node no longer applies the log or answers."""


def dump(dsn):
    """Return {schema: {(name, type): lines}} for the objects of all cases."""
    text = cluster.run(os.path.join(cluster.BIN, "pg_dump"), dsn, env=dict(os.environ, PGTZ="UTC"))
    parts, found = DUMP_HEADER.split(text), collections.defaultdict(dict)
    for name, kind, schema, body in zip(*(parts[i::4] for i in (1, 2, 3, 4))):
        owner = re.search(r"\bc\d+\b", schema + " " + name)
        lines = [line for line in body.splitlines() if not DUMP_NOISE.match(line)]
        # Nodes take ranges of a sequence's values, and store rows in different places.
        if owner and lines and kind != "SEQUENCE SET":
            found[owner.group()][name, kind] = sorted(lines) if kind == "TABLE DATA" else lines
    return found


def outline(objects):
    """Reduce a dump to what does not depend on the values."""
    rows = sum(len(lines) for (_, kind), lines in objects.items() if kind == "TABLE DATA")
    return {**dict.fromkeys(objects, "present"), ("all tables", "lines of data"): rows}


def first_difference(got, wanted):
    for key in sorted(set(got) | set(wanted)):
        one, other = got.get(key), wanted.get(key)
        if isinstance(one, list) and isinstance(other, list) and one != other:
            one, other = ([line for line in a if line not in b] or a
                          for a, b in ((one, other), (other, one)))
        if one != other:
            return "%s: %.400r instead of %.400r" % (" ".join(key), one, other)
    return None


def describe(error):
    """Return an error's SQLSTATE and message, without the names in it."""
    message = str(error).splitlines()[0].removeprefix("ERROR:  ").removesuffix(
        " (%s)" % error.sqlstate)
    return "%s %s" % (error.sqlstate, re.sub(r'"[^"]*"|\bc\d+\.\w+|\b\d+\b', "_", message))


class Player:
    """The options are those of Cluster."""

    def __init__(self, seed, conf=(), **options):
        self.seed = seed
        self.options = dict(options, scope="server", conf=CONF + CLUSTER_CONF + list(conf))
        self.shards = "data_groups" in options.get("init_options", "")
        self.counts, self.refusals = collections.Counter(), collections.Counter()
        self.faults, self.examples = {}, {}
        self.resources, self.extensions = None, []

    def is_sharded(self, case):
        return self.shards and case.may_shard

    # ---- servers and sessions ----

    def start(self):
        self.resources = contextlib.ExitStack()
        self.c = Cluster(**self.options)
        # This is PostgreSQL's own error for an index's support function, and refuses the change.
        self.c.expect_log(r"schema change failed on node .*: function \d+ returned NULL")
        self.resources.callback(self.c.down)
        self.c.up()
        # With autovacuum off, CREATE INDEX would not update the statistics on PostgreSQL 18.
        self.plain = self.resources.enter_context(
            plain.server(self.c, CONF + ["autovacuum_naptime = 1d"]))
        self.sessions, self.in_use, self.log_offsets = {}, set(), collections.Counter()
        available = self.c.execute(1, "SELECT name FROM pg_available_extensions")
        self.extensions = [name for name in grammar.EXTENSION_INDEX_METHODS if (name,) in available]
        for node in (1, ORACLE):
            admin = self.connection(node, "admin")
            self.run(admin, generator.COMMON)
            for name in self.extensions:
                # PostGIS refuses to install while pgaudit logs.
                self.run(admin, "SET LOCAL pgaudit.log = none; CREATE EXTENSION " + name)
        # The nodes are copies of one server, so give each its own OID counter.
        for node in self.c:
            self.c.execute(node, "SELECT count(pg_nextoid('pg_am', 'oid', 'pg_am_oid_index'))"
                                 " FROM generate_series(1, %d)" % (node * 1000))

    def close(self):
        if self.resources:
            for session in getattr(self, "sessions", {}).values():
                session.close()
            resources, self.resources = self.resources, None
            resources.close()

    def dsn(self, node):
        return self.plain.dsn() if node == ORACLE else self.c.dsn(node)

    def connection(self, node, name):
        if (node, name) not in self.sessions:
            self.sessions[node, name] = pq.Connection(self.dsn(node), 60)
        return self.sessions[node, name]

    def session(self, case, node, name):
        """Return a session that is prepared for the case."""
        session = self.connection(node, name)
        if (node, name) not in self.in_use:
            self.in_use.add((node, name))
            self.run(session, case.session + (";" + case.settings) * (name != "maintenance"))
        return session

    def reset_sessions(self):
        for key in self.in_use:
            self.roll_back(self.sessions[key])
            self.run(self.sessions[key], "DISCARD ALL")
            self.sessions[key].notices.clear()
        self.in_use.clear()

    def stop_node(self, node):
        for key in [key for key in self.sessions if key[0] == node]:
            self.sessions.pop(key).close()
        self.c.stop(node)
        self.c.wait_ready()

    def check_appliers(self):
        for node in self.c.running():
            with contextlib.suppress(Error):        # a node that is starting refuses connections
                status = self.c.value(node, "SELECT nodedb.status()", consistency="local")
                found = re.search(r"(APPLIES NOTHING|QUARANTINED).*", status)
                if found:
                    raise Stopped("node %d: %s" % (node, found.group()))

    def wait(self, session):
        for _ in range(ANSWER_SECONDS // 3):
            try:
                return session.result(3)
            except TimeoutError:
                self.check_appliers()
            except Error as error:
                if error.sqlstate == "40003" and self.has_committed(error):
                    return []
                if error.sqlstate in ("08006", "40003", "57P01", "57P02", "57P03"):
                    raise Stopped(str(error)) from error
                raise
        raise Stopped("no answer within %d s" % ANSWER_SECONDS)

    def has_committed(self, error):
        """An applier can interrupt a COMMIT. The hint then has the query for the outcome."""
        query = re.search(r"SELECT nodedb.transaction_status\(.*?\)", error.hint or "")
        if not query:
            return False
        self.counts["commits whose outcome the client had to look up"] += 1
        self.wait_for_nodes()
        return self.c.value(self.c.running()[0], query.group()) == "committed"

    def run(self, session, sql):
        session.send(sql)
        return self.wait(session)

    def roll_back(self, session):
        if session.in_transaction:
            self.run(session, "ROLLBACK")

    def attempt(self, session, statements):
        """Return the first error, after a rollback, or None."""
        try:
            for sql in statements:
                self.run(session, sql)
        except Error as error:
            self.roll_back(session)
            return error
        return None

    def wait_for_nodes(self):
        """A strong read returns once its node has applied all acknowledged commits."""
        for node in self.c.running():
            self.run(self.connection(node, "admin"), "TABLE public.heartbeat")

    def wait_for_rebuilds(self):
        """A rebuild that calls a writing function must not commit between the nodes' dumps."""
        self.wait_for_nodes()
        for node in self.c:
            cluster.poll("the rebuilds of node %d" % node, lambda: not self.run(
                self.connection(node, "admin"),
                "SELECT 1 FROM nodedb.set_aside_indexes WHERE state <> 'failed'"))
        self.wait_for_nodes()

    # ---- steps ----

    @staticmethod
    def commands(step, commits=True):
        end = ["COMMIT"] if commits and step.form != "rollback" else ["ROLLBACK"]
        if step.form == "alone" or step.form == "string" and commits:
            return [";\n".join(step.statements)]
        if step.form == "open":
            return ["BEGIN", *step.statements]
        if not commits:
            end.insert(0, "SET CONSTRAINTS ALL IMMEDIATE")
        return ["BEGIN", *step.statements, *end]

    def wait_until_done_or_blocked(self, node, session):
        query = ("SELECT 1 FROM pg_stat_get_activity(%d) WHERE wait_event_type = 'Lock'"
                 % session.pid)
        if node != ORACLE:
            query += " UNION ALL SELECT 1 FROM nodedb.locks WHERE pid = %d" % session.pid
        deadline = time.monotonic() + 2
        cluster.poll("a concurrent schema change", lambda: (
            not session.waiting() or self.run(self.connection(node, "admin"), query)
            or time.monotonic() > deadline), interval=0.01)

    def play_on(self, case, step, is_oracle, commits=(True, True)):
        """Return the errors of the step and of the step during it."""
        def session_of(one):
            node = ORACLE if is_oracle else one.node
            return node, self.session(case, node, one.session)

        _, session = session_of(step)
        commands = self.commands(step, commits[0])
        if not step.during:
            return [self.attempt(session, commands)]
        node, other = session_of(step.during)
        error = self.attempt(session, commands[:-1])
        other.send(";\n".join(self.commands(step.during, commits[1])))
        self.wait_until_done_or_blocked(node, other)
        error = error or self.attempt(session, commands[-1:])
        try:
            self.wait(other)
        except Error as other_error:
            self.roll_back(other)
            return [error, other_error]
        return [error, None]

    def play_step(self, case, step):
        errors = self.play_on(case, step, False)
        # The plain server keeps its keys, like the nodes that have not rebuilt the index.
        if step.is_history and step.node != case.origin or step.session == "maintenance":
            return
        expected = self.play_on(case, step, True, [error is None for error in errors])
        for one, error, wanted in zip((step, step.during), errors, expected):
            self.counts["transactions"] += 1
            if error and wanted:
                self.counts["transactions that both servers reject"] += 1
            elif error and error.sqlstate == "40001" and step.during:
                self.counts["transactions that conflict with a concurrent schema change"] += 1
            elif error:
                self.counts["transactions that only nodedb refuses"] += 1
                kind = case.kind.split(":")[0] + " of a sharded table" * self.is_sharded(case)
                self.refusals[kind, describe(error)] += 1
                self.examples.setdefault((kind, describe(error)), case.number)
                self.trace("case %d (%s; %s) is refused: %s"
                           % (case.number, case.kind, case.expression, error))
            elif wanted:
                self.fault(case, "the cluster accepts what PostgreSQL rejects with %s\n%s"
                           % (wanted, one))
        if step.form == "alone" and errors[0] and "CREATE" in step.statements[0]:
            # nodedb drops the index of a failed concurrent build, which PostgreSQL keeps.
            self.run(self.session(case, ORACLE, step.session), """DO $$DECLARE i regclass; BEGIN
                FOR i IN SELECT indexrelid FROM pg_index WHERE indrelid = 't'::regclass
                AND NOT indisprimary LOOP EXECUTE 'DROP INDEX ' || i; END LOOP; END$$""")

    # ---- checks ----

    def trace(self, text):
        if os.environ.get("NODEDB_VERBOSE"):
            print(text, flush=True)

    def fault(self, case, text):
        if case.number not in self.faults:
            self.faults[case.number] = text
            print("FAULT in case %d of seed %d (%s; %s): %s"
                  % (case.number, self.seed, case.kind, case.expression, text), flush=True)

    def check_logs(self, case):
        try:
            self.c.check_logs()
        except AssertionError as error:
            self.fault(case, str(error))

    def reported_indexes(self):
        """Return the indexes that were set aside since the last call, and the unverified ones.

        Both are {(node, schema): index names}.
        """
        found = [collections.defaultdict(set), collections.defaultdict(set)]
        for node in self.c:
            with open(self.c.servers[node].log, errors="replace") as log:
                log.seek(self.log_offsets[node])
                text = log.read()
                self.log_offsets[node] = log.tell()
            for indexes, pattern in zip(found, (SET_ASIDE, UNVERIFIED)):
                for schema, index in pattern.findall(text):
                    indexes[node, schema].add(index)
        for indexes, state in zip(found, ("set aside", "unverified")):
            self.counts["indexes %s, on all nodes" % state] += sum(map(len, indexes.values()))
        return found

    def answers(self, case, node):
        session, found = self.session(case, node, "main"), {}
        self.run(session, "SET enable_seqscan = off; SET enable_bitmapscan = %s" % case.exact)
        for sql in case.probes:
            try:
                found["probe", sql] = self.run(session, sql)
                if node == ORACLE and case.searches_index and sql == case.probes[0]:
                    plan = self.run(session, "EXPLAIN " + sql)
                    self.counts["index scans"] += bool(re.search(r" t_(?!pkey)", str(plan)))
            except Error as error:
                found["probe", sql] = error.sqlstate
        return found

    def answers_without_indexes(self, case):
        session = self.session(case, ORACLE, "main")
        self.run(session, "SET enable_seqscan = on; SET enable_bitmapscan = off;"
                          " SET enable_indexscan = off")
        with contextlib.suppress(Error):
            return {("probe", sql): self.run(session, sql) for sql in case.probes}
        return None

    def compare(self, case, dumps, set_aside, unverified):
        servers = [ORACLE, *self.c]
        held = {node: dict(dumps[node][case.schema]) for node in servers}
        answers = {node: self.answers(case, node) if case.probes else {} for node in servers}
        # An index with outdated keys misses rows. A node may find them, because it builds an index
        # later if the function reads a remote table, and does not search a remote GIN index.
        if self.c.factor and case.searches_index and case.outdates_keys:
            scanned = self.answers_without_indexes(case)
            answers.update({node: answers[ORACLE] for node in self.c if answers[node] == scanned})
        # BRIN finds such a row only if its page's other rows span the new key.
        depends_on_pages = case.outdates_keys and "brin" in case.kind and self.is_sharded(case)
        self.reset_sessions()
        for node in self.c:
            # A node without the table reads another node's index.
            sources = self.c if self.c.factor else [node] + [case.origin] * (not case.exact)
            reported = any(set_aside[other, case.schema] for other in (node, case.origin)) or any(
                unverified[other, case.schema] for other in sources)
            pairs = [(held[node], held[case.origin], "the origin")]
            # The plain server has no shards, so only the probes can be compared with it.
            if not self.is_sharded(case):
                view = dict if case.exact else outline
                both = [held[node], held[ORACLE]]
                # A rebuild calls the index's functions again, as REINDEX would.
                if any(set_aside[other, case.schema] for other in self.c):
                    both = [{key: lines for key, lines in one.items()
                             if key != ("calls", "TABLE DATA")} for one in both]
                pairs.append((*map(view, both), "PostgreSQL"))
            # A remote or sharded table need not be read with an index-only scan.
            # Nor can a table whose index was refused.
            has_index = any("INDEX" in str(name) for name in held[case.origin])
            recomputes = not case.exact and (self.c.factor or self.is_sharded(case)
                                             or not has_index)
            if not (case.searches_index and (reported or recomputes or depends_on_pages)):
                pairs.append((answers[node], answers[ORACLE], "PostgreSQL") if case.exact
                             else (answers[node], answers[case.origin], "the origin"))
            for got, wanted, other in pairs:
                difference = first_difference(got, wanted)
                if difference:
                    self.fault(case, "node %d differs from %s in %s" % (node, other, difference))

    # ---- batches ----

    def create_objects(self, cases):
        sql = ";\n".join(["SET LOCAL check_function_bodies = off"]
                         + [case.objects for case in cases] + ["RESET search_path"])
        sharding = "".join(";\nSELECT nodedb.create_distributed_table('%s.t', 'id', 2)"
                           % case.schema for case in cases if self.is_sharded(case))
        self.run(self.connection(ORACLE, "admin"), sql)
        self.run(self.connection(cases[0].origin, "admin"), sql + sharding)

    def drop_objects(self, cases):
        names = ", ".join(case.schema for case in cases)
        for node in (ORACLE, cases[-1].origin):
            self.run(self.connection(node, "admin"), "SET LOCAL client_min_messages = warning;"
                     " DROP PUBLICATION IF EXISTS %s; DROP SCHEMA %s CASCADE" % (names, names))

    def play_batch(self, cases):
        """Return the cases that still have to run, because a node stopped."""
        absent = generator.absent_node(self.seed, cases[0].number, self.c.count)
        current = None
        try:
            self.create_objects(cases)
            if absent:
                self.stop_node(absent)
            for current in cases:
                if len(cases) == 1:
                    self.trace("-- case %d\n%s" % (current.number, current))
                for step in current.steps:
                    self.play_step(current, step)
                self.reset_sessions()
                self.wait_for_nodes()
                self.check_logs(current)
            current = None
            if absent:
                self.c.start(absent)
                self.wait_for_replay(absent)
            if any(case.expression.endswith("writing") for case in cases):
                self.wait_for_rebuilds()
            with concurrent.futures.ThreadPoolExecutor() as pool:
                servers = [ORACLE, *self.c]
                dumps = dict(zip(servers, pool.map(dump, map(self.dsn, servers))))
            reports = self.reported_indexes()
            for case in cases:
                self.compare(case, dumps, *reports)
            self.drop_objects(cases)
            self.wait_for_nodes()
            self.c.check_logs()
        except (Stopped, Error, AssertionError, RuntimeError, TimeoutError) as error:
            return self.recover(cases, current, error)
        self.counts["cases"] += len(cases)
        return []

    def wait_for_replay(self, node):
        def serves():
            self.check_appliers()
            with self.c.connect(node, consistency="local") as session:
                return session.execute("SET statement_timeout = '2s';"
                                       " SET nodedb.read_consistency = strong;"
                                       " TABLE public.heartbeat") == []
        cluster.poll("node %d to replay the batch" % node, serves)
        self.c.wait_ready()
        if self.c.factor:
            replicas.wait_settled(self.c)

    def recover(self, cases, current, error):
        """Record the fault, and return the other cases as the batches in which to repeat them."""
        text = "%s: %s" % (type(error).__name__, error)
        try:
            self.check_appliers()
        except Stopped as stopped:
            text += "\n%s" % stopped if str(stopped) not in text else ""
        named = [case for case in cases if re.search(r"\b%s\b" % case.schema, text)]
        culprit = current or (named or cases if len(named or cases) == 1 else [None])[0]
        for node in self.c:
            self.trace("---- log of node %d ----\n%s"
                       % (node, "\n".join(self.c.log(node).splitlines()[-25:])))
        if culprit:
            self.fault(culprit, text)
            self.counts["cases"] += 1
        else:
            # The fault counts even if neither half of the batch repeats it.
            numbers = ",".join(str(case.number) for case in cases)
            self.faults[numbers] = text
            print("FAULT in the batch %s of seed %d: %s" % (numbers, self.seed, text), flush=True)
        try:
            self.close()
        except AssertionError as logged:
            print(logged, flush=True)
        if culprit:
            # The cases that have not run yet come first, because one of them may stop a node too.
            index = cases.index(culprit)
            return [cases[index + 1:] + cases[:index]]
        return [cases[:len(cases) // 2], cases[len(cases) // 2:]]

    def batches(self, numbers):
        """Yield lists of cases that leave out the same node."""
        nodes, waiting = self.options["nodes"], collections.defaultdict(list)
        for number in numbers:
            absent = generator.absent_node(self.seed, number, nodes)
            waiting[absent].append(generator.generate(self.seed, number, nodes, self.extensions))
            if len(waiting[absent]) == generator.BATCH:
                yield waiting.pop(absent)
        yield from waiting.values()

    def play(self, numbers):
        try:
            self.start()
            for batch in self.batches(numbers):
                pending = [batch]
                while pending:
                    cases = pending.pop()
                    if cases:
                        if not self.resources:
                            self.start()
                        pending += self.play_batch(cases)
        finally:
            self.close()

    def report(self):
        lines = ["%6d %s" % (count, name) for name, count in sorted(self.counts.items())]
        lines += ["%6d refused (%s): %s, as in case %d" % (count, *key, self.examples[key])
                  for key, count in self.refusals.most_common()]
        lines.append("%6d optional extensions %s" % (len(self.extensions), self.extensions))
        return "\n".join(lines + ["%6d faults" % len(self.faults)])
