#!/usr/bin/env python3
"""A table is spread over shards, spread anew and gathered while all nodes write to it: each node prepares the rows beside its writers, only the exchange of files takes the table. Contents
are compared between nodes and with a model; nodes, builders and sessions that end in the middle leave nothing."""
import itertools
import random
import threading

from harness import *
from scenario import *
from stuck import wait_stuck

ROWS = 30000

setup(nodes=3, conf=["nodedb.shard_online_size = 0", "nodedb.commit_timeout = 20000", "nodedb.statement_retries = 0", "autovacuum_naptime = 1"], init_options="data_groups => 3")


def builds(c, i=1):
	with c.connect(i, consistency="local") as connection:
		return connection.execute("SELECT node_id, state, rows_copied, passes FROM nodedb.shard_builds WHERE node_id > 0 ORDER BY node_id")


def nothing_is_left(c):
	poll("no rows are left", lambda: local(c, 1, "SELECT count(*) FROM nodedb.shard_builds") == "0", SECONDS)
	for i in c.running():
		poll("no builder is left on node %d" % i, lambda: local(c, i, "SELECT count(*) FROM pg_stat_activity WHERE backend_type = 'nodedb shard builder'") == "0", SECONDS)
		poll("no table is left on node %d" % i, lambda: local(c, i, "SELECT count(*) FROM pg_class WHERE relnamespace = 'nodedb'::regnamespace AND starts_with(relname, 'shard_build_')") == "0", SECONDS)


def lost_files(c, i):
	"""Files with something in them that belong to no relation of the database."""
	return int(local(c, i, "SELECT count(*) FROM (SELECT f, 'base/' || d.oid || '/' || f AS path FROM pg_database d, pg_ls_dir('base/' || d.oid) f"
						   " WHERE datname = current_database() AND f ~ '^[0-9]+$') x WHERE (pg_stat_file(path)).size > 0"
						   " AND NOT EXISTS (SELECT FROM pg_class WHERE pg_relation_filenode(oid) = f::oid)"))


def ways(c, i, table):
	"""How often node i has exchanged files, and how often copied rows under the lock, for this table: its log says so."""
	log = c.log(i)
	return log.count('table "%s" switched to the prepared files' % table), log.count('table "%s" was copied under its lock' % table)


@test
def smoke(c):
	make(c, "CREATE TABLE t (id int PRIMARY KEY, gone int, a int, b text)", "INSERT INTO t SELECT g, g, g, repeat(md5(g::text), CASE WHEN g % 100 = 0 THEN 300 ELSE 1 END) FROM generate_series(1, 20000) g",
		 "ALTER TABLE t DROP COLUMN gone, ADD COLUMN late int DEFAULT 5, ALTER b SET STATISTICS 50", "CREATE INDEX t_a ON t (a)", "CREATE UNIQUE INDEX t_u ON t (a, id) WHERE a > 5", "CREATE INDEX t_e ON t (lower(b))")
	rows = c.digest(1, "t")
	for n_ways, command in enumerate(("create_distributed_table('t', 'id', 4)", "change_shard_count('t', 3)", "undistribute_table('t')"), 1):
		c.execute(2, "SELECT nodedb." + command)
		c.wait_caught_up()
		for i in c:
			equal(c.digest(i, "t"), rows, command)
		nothing_is_left(c)
		same_schema(c)
		equal(c.execute(3, "SELECT DISTINCT attstattarget FROM pg_attribute WHERE attname = 'b' AND attrelid::regclass::text ~ '^t(_[0-9])?$'"), [("50",)], command)
		poll("autovacuum knows of the rows", lambda: int(local(c, 2, "SELECT sum(n_live_tup) FROM pg_stat_user_tables WHERE relname LIKE CASE WHEN %d < 3 THEN 't\\__' ELSE 't' END"
															   % n_ways)) > 15000, SECONDS)
		for i in c:
			equal(ways(c, i, "t"), (n_ways, 0), command)
			with c.connect(i) as connection:
				connection.execute("SET enable_seqscan = off")
				for n in (1, 100, 20000):
					equal(connection.value("SELECT count(*) FROM t WHERE a = %d AND id = a AND late = 5 AND length(b) > 10" % n), "1")
					equal(connection.value("SELECT id FROM t WHERE lower(b) = (SELECT lower(b) FROM t WHERE id = %d)" % n), str(n))
		c.execute(1, "UPDATE t SET b = b || 'x' WHERE id % 50 = 0")
		c.execute(3, "INSERT INTO t SELECT max(id) + 1, 1, 'new' FROM t")
		c.wait_caught_up()
		rows = c.digest(1, "t")


@test
def the_last_pass_on_another_node_delays_no_other_table(c):
	make(c, "CREATE TABLE switched (id int PRIMARY KEY)", "INSERT INTO switched SELECT generate_series(1, 100)", "CREATE TABLE unswitched (id int PRIMARY KEY)")
	stop_applier(c, 2, "shards-locked")
	with Session(c, 1) as session:
		session.start("SELECT nodedb.create_distributed_table('switched', 'id', 2)")
		stopped(c, 2, "shards-locked")
		stop_applier(c, 2, "")
		for i in c:
			c.execute(i, "INSERT INTO unswitched VALUES ($1)", i)
		equal(c.value(2, "SELECT count(*) FROM unswitched"), "3")
		release(c, 2, "shards-locked")
		equal(session.end(), "ok")
	same_everywhere(c, "switched")
	equal(ways(c, 2, "switched"), (1, 0))
	nothing_is_left(c)


@test
def the_builder_starts_after_its_settings_are_committed(c):
	def is_announcing():
		waiting = c.execute(1, "SELECT backend_type = 'nodedb leases' AND pid IN (SELECT pid FROM pg_locks WHERE relation = 'nodedb.shard_builds'::regclass)"
							   " FROM nodedb.stop_events JOIN pg_stat_activity USING (pid)")
		if waiting and ("t",) not in waiting:
			release(c, 1, "before-propose")
		return ("t",) in waiting

	make(c, "CREATE TABLE announced (id int PRIMARY KEY)", "INSERT INTO announced VALUES (1)")
	with Session(c, 1) as session:
		stop_applier(c, 1, "before-propose")
		try:
			session.start("SELECT nodedb.create_distributed_table('announced', 'id', 2)")
			poll("the lease worker announces the work", is_announcing)
			stop_applier(c, 1, "")
			equal(local(c, 1, "SELECT count(*) FROM pg_stat_activity WHERE backend_type = 'nodedb shard builder'"), "0")
		finally:
			stop_applier(c, 1, "")
			poll("the command ends", lambda: release(c, 1, "before-propose") == 0 and not session.busy())
		equal(session.end(), "ok")
	nothing_is_left(c)


# ---- transactions that strengthen their locks ----

def sharding_commands(table):
	return ["SELECT nodedb." + command % table for command in ("create_distributed_table('%s', 'id', 2)", "change_shard_count('%s', 3, false)", "undistribute_table('%s')")]


def make_related(c, table):
	make(c, "CREATE TABLE {0}_parent (id int PRIMARY KEY, n int); CREATE TABLE {0} (id int PRIMARY KEY, n int, parent int REFERENCES {0}_parent);"
		 " INSERT INTO {0}_parent SELECT g, 0 FROM generate_series(1, 9) g; INSERT INTO {0} SELECT g, 0, g FROM generate_series(1, 9) g".format(table))


def await_lock(c, node, condition):
	poll("a lock on node %d with %s" % (node, condition), lambda: local(c, node, "SELECT count(*) FROM pg_locks WHERE " + condition) != "0", SECONDS, 0.02)


# The command's attempts to lock several tables last for a part of this time.
PATIENT = "SET deadlock_timeout = '1h'"


@test
def update_of_a_locked_row_passes_the_command(c):
	"""At the origin and on another node. The command must not hold a lock that blocks the UPDATE while it waits for the transaction."""
	make_related(c, "locked")
	for node, command in zip((1, 2, 1), sharding_commands("locked")):
		with c.connect(node) as writer, Session(c, 1, PATIENT) as session:
			writer.execute("BEGIN; SELECT FROM locked WHERE id = 1 FOR UPDATE")
			session.start(command)
			await_lock(c, node, "relation = 'locked'::regclass AND NOT granted")
			writer.execute("UPDATE locked SET n = n + 1 WHERE id = 1; COMMIT")
			equal(session.end(), "ok", command)
	same_everywhere(c, "locked")
	equal(c.value(3, "SELECT n FROM locked WHERE id = 1"), "3")
	equal([ways(c, i, "locked") for i in c], [(3, 0)] * 3)


def reader_passes(c, node, command, table, written):
	"""A transaction reads the table, and writes while the command waits for it."""
	with c.connect(node) as reader, Session(c, 1, PATIENT) as session:
		before = int(reader.value("SELECT n FROM %s WHERE id = 1" % written))
		reader.execute("BEGIN; SELECT FROM %s" % table)
		session.start(command)
		await_lock(c, node, "NOT granted AND (mode = 'AccessExclusiveLock' OR locktype = 'virtualxid')")
		reader.execute("UPDATE %s SET n = n + 1 WHERE id = 1; COMMIT" % written)
		equal(session.end(), "ok", "%s, reader on node %d" % (command, node))
	for i in c:
		equal(int(c.value(i, "SELECT n FROM %s WHERE id = 1" % written)), before + 1)


@test
def reader_that_writes_passes_the_command(c):
	"""It would pass ALTER TABLE too. No node loses its prepared copy."""
	make(c, "CREATE TABLE passed (id int PRIMARY KEY, n int); INSERT INTO passed VALUES (1, 0), (2, 0)")
	for command, node in zip(sharding_commands("passed") * 2, (1, 2) * 3):
		reader_passes(c, node, command, "passed", "passed")
	c.wait_caught_up()
	equal([ways(c, i, "passed") for i in c], [(6, 0)] * 3)


@test
def the_command_gives_way_to_a_reader_that_writes_a_related_table(c):
	make_related(c, "yields")
	cases = itertools.product((1, 2), ("yields", "yields_parent"))
	for command, (node, written) in zip(sharding_commands("yields") * 2, cases):
		reader_passes(c, node, command, "yields", written)
	c.wait_caught_up()
	equal([ways(c, i, "yields") for i in c], [(4, 0)] * 3)


def reader_writes(c, node, command, table, written, early):
	"""A transaction reads the table. It writes before (early) or after the command has begun to wait for the readers.

	In a transaction block, the command blocks the writers before the readers."""
	command = "BEGIN; %s; COMMIT" % command
	with Session(c, node) as reader, c.connect(1) as holder, Session(c, 1, PATIENT) as session:
		update = "UPDATE %s SET n = n + 1 WHERE id = 1" % written
		reader.execute("BEGIN; SELECT FROM %s" % table)
		if early:
			holder.execute("BEGIN; UPDATE %s SET n = n WHERE id = 2" % table)
			session.start(command)
			await_lock(c, node, "relation = '%s'::regclass AND mode = 'ExclusiveLock'" % written)
			reader.start(update)
			await_lock(c, node, "pid = %d AND NOT granted" % reader.pid)
			holder.execute("COMMIT")
		else:
			session.start(command)
			await_lock(c, node, "NOT granted AND (mode = 'AccessExclusiveLock' OR locktype = 'virtualxid')")
			reader.start(update)
		what = "%s, reader on node %d, %s" % (command, node, "early" if early else "late")
		equal(reader.end(), "40001", what)
		reader.execute("ROLLBACK")
		equal(session.end(), "ok", what)
	c.wait_caught_up()


@test
def reader_that_writes_gets_a_serialization_failure(c):
	"""It is in a cycle with the command, and PostgreSQL would give 40P01 to the one that comes second."""
	make(c, "CREATE TABLE seen (id int PRIMARY KEY, n int); INSERT INTO seen VALUES (1, 0), (2, 0)")
	for command, (node, early) in zip(sharding_commands("seen") * 2, itertools.product((1, 2), (False, True))):
		reader_writes(c, node, command, "seen", "seen", early)
	equal([ways(c, i, "seen") for i in c], [(0, 4)] * 3)


@test
def reader_that_outlasts_all_attempts_cannot_starve_the_command(c):
	"""The command then blocks only the writers, and fails the reader if it writes."""
	make_related(c, "outlasts")
	for node, command in zip((1, 2), sharding_commands("outlasts")):
		with c.connect(node) as reader, Session(c, 1, "SET deadlock_timeout = '100ms'", "SET nodedb.stop_at = 'shards-ready,shards-cluster-locked'") as session:
			session.start(command)
			stopped(c, 1, "shards-ready", session.pid)
			reader.execute("BEGIN; SELECT FROM outlasts")
			release(c, 1, "shards-ready")
			stopped(c, 1, "shards-cluster-locked", session.pid)
			reader.send("UPDATE outlasts SET n = n + 1 WHERE id = 1")
			await_lock(c, node, "relation = 'outlasts'::regclass AND mode = 'RowExclusiveLock' AND NOT granted")
			release(c, 1, "shards-cluster-locked")
			fails("40001", reader.result)
			reader.execute("ROLLBACK")
			equal(session.end(), "ok", command)
		c.wait_caught_up()
	equal([ways(c, i, "outlasts") for i in c], [(2, 0)] * 3)


@test
def deadlock_on_other_tables_keeps_its_sqlstate(c):
	"""The command waits for a reader meanwhile, but it is not in the cycle."""
	make(c, "CREATE TABLE awaited (id int PRIMARY KEY); CREATE TABLE apart (id int PRIMARY KEY); INSERT INTO apart VALUES (1), (2)")
	lock = "SELECT FROM apart WHERE id = %d FOR UPDATE"
	with c.connect(1) as reader, Session(c, 1, PATIENT) as session, Session(c, 1, PATIENT) as winner, Session(c, 1, "SET deadlock_timeout = 50") as victim:
		reader.execute("BEGIN; SELECT FROM awaited")
		session.start(sharding_commands("awaited")[0])
		await_lock(c, 1, "NOT granted AND (mode = 'AccessExclusiveLock' OR locktype = 'virtualxid')")
		winner.execute("BEGIN; " + lock % 1)
		victim.execute("BEGIN; " + lock % 2)
		winner.start(lock % 2)
		await_lock(c, 1, "pid = %d AND NOT granted" % winner.pid)
		victim.start(lock % 1)
		equal((victim.end(), winner.end()), ("40P01", "ok"))
		winner.execute("COMMIT")
		reader.execute("COMMIT")
		equal(session.end(), "ok")


@long_test
def reader_that_writes_a_related_table_gets_a_serialization_failure(c):
	make_related(c, "related")
	cases = itertools.product((1, 2), ("related", "related_parent"), (False, True))
	for command, (node, written, early) in zip(sharding_commands("related") * 3, cases):
		reader_writes(c, node, command, "related", written, early)
	equal([ways(c, i, "related") for i in c], [(0, 8)] * 3)


@long_test
def transactions_that_strengthen_their_locks_do_not_starve_the_command(c):
	"""On every node some transaction is between its SELECT and its UPDATE at almost any time."""
	make_related(c, "busy")
	ended, commits, errors = threading.Event(), [0] * 9, []

	def work(node, row, clause):
		with c.connect(node) as connection:
			while not ended.is_set():
				try:
					connection.execute("BEGIN; SELECT FROM busy WHERE id = {0} {1}; SELECT pg_sleep(0.03); UPDATE busy SET n = n + 1 WHERE id = {0}; COMMIT".format(row + 1, clause))
					commits[row] += 1
				except Error as error:
					errors.append(error)
					connection.execute("ROLLBACK")

	threads = [threading.Thread(target=work, args=(row % 3 + 1, row, "FOR UPDATE" if row < 6 else ""), daemon=True) for row in range(9)]
	for thread in threads:
		thread.start()
	try:
		for node, command in zip(c, sharding_commands("busy")):
			before = list(commits)
			poll("commits of all clients", lambda: all(now > then for now, then in zip(commits, before)), SECONDS)
			with Session(c, node) as session:
				equal(session.start(command).end(), "ok", command)
	finally:
		ended.set()
		for thread in threads:
			thread.join(SECONDS)
	equal([str(error) for error in errors], [])
	same_everywhere(c, "busy")
	equal([int(n) for n, in c.execute(1, "SELECT n FROM busy ORDER BY id")], commits)
	equal([ways(c, i, "busy") for i in c], [(3, 0)] * 3)


# ---- writers on all nodes ----

class Writer(threading.Thread):
	"""Keeps a model of the rows that it owns: what a commit was acknowledged for is there, what failed is not."""

	def __init__(self, c, node, number):
		super().__init__(daemon=True)
		self.c, self.node, self.number = c, node, number
		self.random = random.Random(number)
		self.rows = {}			# id: (value, number of children)
		self.next = 10000000 * (number + 1)
		self.commits = self.lost = 0
		self.ended = threading.Event()
		self.odd = None

	def run(self):
		try:
			with self.c.connect(self.node) as connection:
				while not self.ended.wait(PACE):
					self.step(connection)
		except Exception as error:		# shown by the test
			self.odd = error

	def new_id(self):
		self.next += 1
		return self.next

	def step(self, connection):
		rows, what = dict(self.rows), self.random.randrange(8)
		mine = self.random.choice(list(rows)) if rows else None
		commands = []

		def insert(id):
			size = 3000 if self.random.randrange(10) == 0 else 1
			rows[id] = ("v%d" % self.random.randrange(1000), 0)
			commands.append("INSERT INTO main (id, n, p, writer, v, big) VALUES (%d, %d, %d, %d, '%s', (SELECT string_agg(md5(g::text), '') FROM generate_series(1, %d) g))"
							% (id, id, self.random.randrange(1, 100), self.number, rows[id][0], size // 30 + 1))
		if mine is None or what < 3:
			insert(self.new_id())
			insert(self.new_id())
		elif what == 3:
			id = self.new_id()		# moves between shards, and the children with it
			commands.append("UPDATE main SET id = %d, n = %d WHERE id = %d" % (id, id, mine))
			rows[id] = rows.pop(mine)
		elif what == 4:
			commands.append("DELETE FROM main WHERE id = %d" % mine)
			del rows[mine]
		elif what == 5:
			value = "u%d" % self.random.randrange(1000)
			commands += ["SELECT * FROM main WHERE id = %d FOR UPDATE" % mine, "SAVEPOINT a", "UPDATE main SET v = 'never' WHERE id = %d" % mine, "ROLLBACK TO a",
						 "UPDATE main SET v = '%s' WHERE id = %d" % (value, mine), "SAVEPOINT b", "DELETE FROM main WHERE id = %d" % mine, "ROLLBACK TO b"]
			rows[mine] = (value, rows[mine][1])
		elif what == 6:
			commands.append("INSERT INTO child (main, what) VALUES (%d, 'c')" % mine)
			rows[mine] = (rows[mine][0], rows[mine][1] + 1)
		else:
			commands += ["UPDATE main SET v = v WHERE id = %d" % mine, "UPDATE main SET n = -id WHERE id = %d" % mine, "UPDATE main SET n = id WHERE id = %d" % mine]
		try:
			connection.execute("BEGIN; " + "; ".join(commands) + "; COMMIT")
			self.rows = rows
			self.commits += 1
		except Error as error:
			connection.execute("ROLLBACK")
			if error.sqlstate != "40001":
				raise
			self.lost += 1

	def check(self, c):
		for i in c:
			with c.connect(i) as connection:
				got = {int(id): (v, int(n)) for id, v, n in connection.execute(
					"SELECT id, v, (SELECT count(*) FROM child WHERE main = id) FROM main WHERE writer = $1", self.number)}
				if got != self.rows:
					raise AssertionError("node %d, writer %d: %r" % (i, self.number, [(id, got.get(id), self.rows.get(id)) for id in set(got) | set(self.rows)
																					  if got.get(id) != self.rows.get(id)][:5]))


numbers = itertools.count(1)


class Writers:
	def __init__(self, c):
		self.c = c
		self.all = [Writer(c, i, next(numbers)) for i in c for n in range(2)]

	def __enter__(self):
		for writer in self.all:
			writer.start()
		self.progress(5)
		return self

	def commits(self):
		odd = [writer.odd for writer in self.all if writer.odd]
		if odd:
			raise odd[0]
		return [writer.commits for writer in self.all]

	def progress(self, n):
		"""Each of them commits so many more."""
		before = self.commits()
		poll("commits of all writers", lambda: all(now >= then + n for now, then in zip(self.commits(), before)), SECONDS * 2)

	def __exit__(self, *_):
		for writer in self.all:
			writer.ended.set()
		for writer in self.all:
			writer.join(SECONDS)

	def check(self):
		self.commits()
		same_everywhere(self.c, "main", "child", "parent")
		for writer in self.all:
			writer.check(self.c)


@fixture
def big_tables(c):
	make(c, "CREATE TABLE parent (k int PRIMARY KEY)", "INSERT INTO parent SELECT generate_series(0, 100)",
		 "CREATE TABLE main (id bigint PRIMARY KEY, gone text, n bigint, p int REFERENCES parent, writer int, v text, big text, UNIQUE (n, id))", "ALTER TABLE main DROP COLUMN gone",
		 "CREATE INDEX main_writer ON main (writer)", "CREATE INDEX main_v ON main (lower(v)) WHERE n > 0", "CREATE TABLE child (main bigint REFERENCES main ON UPDATE CASCADE ON DELETE CASCADE, what text)",
		 "CREATE INDEX ON child (main)")
	c.execute(1, "INSERT INTO main (id, n, p, writer, v, big) SELECT g, g, g % 100, 0, 'v' || g % 1000, CASE WHEN g % 1000 = 0 THEN (SELECT string_agg(md5(i::text), '') FROM generate_series(1, 100) i) END"
			  " FROM generate_series(1, {}) g".format(ROWS))
	c.execute(2, "INSERT INTO child SELECT g, 'old' FROM generate_series(1, {}, 100) g".format(ROWS))
	same_everywhere(c, "main", "child")


def start_with(c, shards=0):
	"""Give table main this many shards, and remove the stop events that a failed test has left."""
	for i in c:
		if c.value(i, "SHOW nodedb.stop_at"):
			go_on(c, (i,))
	now = int(c.value(1, "SELECT count(*) FROM pg_inherits WHERE inhparent = 'main'::regclass"))
	if now and now != shards:
		c.execute(1, "SELECT nodedb.undistribute_table('main')")
	if shards and now != shards:
		c.execute(1, "SELECT nodedb.create_distributed_table('main', 'id', $1)", shards)
	c.wait_caught_up()
	nothing_is_left(c)


COMMANDS = ("create_distributed_table('main', 'id', 4)", "change_shard_count('main', 3)", "undistribute_table('main')")


@test
def all_nodes_write_meanwhile(c):
	"""Commits of all of them fall between the beginning and the end of the copy, nobody hears anything but 40001, and all rows are where they belong."""
	start_with(c)
	before = {i: ways(c, i, "main") for i in c}
	for n, command in enumerate(COMMANDS, 1):
		with Writers(c) as writers, Session(c, n % 3 + 1) as session:
			stop_applier(c, 2, "shards-copied")
			try:
				session.start("SELECT nodedb." + command)
				stopped(c, 2, "shards-copied")
				writers.progress(10)
			finally:
				stop_applier(c, 2, "")
			release(c, 2, "shards-copied")
			equal(session.end(SECONDS * 4), "ok", command)
			writers.progress(5)
		writers.check()
		nothing_is_left(c)
		for i in c:
			equal(ways(c, i, "main"), (before[i][0] + n, before[i][1]), "%s on node %d" % (command, i))
		same_schema(c)
		for i in c:
			with c.connect(i) as connection:
				by_index = "SET enable_seqscan = off; SET enable_bitmapscan = off"
				connection.execute(by_index)
				one = connection.execute("SELECT count(*), sum(id) FROM main WHERE writer >= 0")
				connection.execute("RESET enable_seqscan; SET enable_indexscan = off; SET enable_indexonlyscan = off")
				equal(connection.execute("SELECT count(*), sum(id) FROM main WHERE writer >= 0"), one)
				fails("23505", connection.execute, "INSERT INTO main (id, n) VALUES (1, 1)")
				fails("23503", connection.execute, "INSERT INTO child VALUES (-1)")
				fails("23503", connection.execute, "INSERT INTO main (id, p) VALUES (-1, 1000)")


@long_test
def what_is_open_during_the_copy(c):
	"""Transactions that have changed pages before the copy begins, and end behind it, without touching the pages again: committed, rolled back, in part."""
	start_with(c)
	make(c, "CREATE TABLE slow (id int PRIMARY KEY, v text)", "INSERT INTO slow SELECT g, 'v' FROM generate_series(1, 30000) g")
	for n, command in enumerate(("create_distributed_table('slow', 'id', 4)", "change_shard_count('slow', 2, false)", "undistribute_table('slow')"), 1):
		with c.connect(1) as one, c.connect(1) as undone, c.connect(3) as three, Session(c, 2, PATIENT, "SET nodedb.stop_at = 'shards-ready'") as session:
			one.execute("BEGIN; UPDATE slow SET v = 'one' WHERE id % 1000 = {0}; DELETE FROM slow WHERE id % 1000 = {0} + 10; SAVEPOINT a; DELETE FROM slow WHERE id % 1000 = {0} + 20;"
						" ROLLBACK TO a; SAVEPOINT b; INSERT INTO slow SELECT g * 10 + {0}, 'new' FROM generate_series(10000, 10100) g; RELEASE b;"
						" SELECT * FROM slow WHERE id % 1000 = {0} + 30 FOR UPDATE".format(n))
			undone.execute("BEGIN; UPDATE slow SET v = 'undone', id = id + 500000 WHERE id % 1000 = {0} + 40; DELETE FROM slow WHERE id % 1000 = {0} + 50;"
						   " INSERT INTO slow SELECT g * 10 + {0}, 'undone' FROM generate_series(20000, 20100) g".format(n))
			three.execute("BEGIN; SELECT * FROM slow WHERE id % 1000 = {0} + 60 FOR SHARE; UPDATE slow SET v = 'three' WHERE id % 1000 = {0} + 70".format(n))
			session.start("SELECT nodedb." + command)
			stopped(c, 2, "shards-ready", session.pid)
			one.execute("COMMIT")
			undone.execute("ROLLBACK")
			three.execute("COMMIT")
			c.wait_caught_up()
			rows = c.digest(1, "slow")
			release(c, 2, "shards-ready")
			equal(session.end(), "ok")
		c.wait_caught_up()
		for i in c:
			equal(c.digest(i, "slow"), rows, "%s on node %d" % (command, i))
			equal(ways(c, i, "slow"), (n, 0), "%s on node %d" % (command, i))
		nothing_is_left(c)


# ---- what ends in the middle ----

@test
def a_cancel_after_its_commit_does_not_stop_the_builder(c):
	make(c, "CREATE TABLE late AS SELECT generate_series(1, 100) AS id")
	builder = "FROM pg_stat_activity WHERE backend_type = 'nodedb shard builder' AND wait_event = 'transactionid'"
	with Session(c, 1, "SET nodedb.stop_at = 'shards-taken'") as session:
		session.start("SELECT nodedb.create_distributed_table('late', 'id', 2)")
		stopped(c, 1, "shards-taken", session.pid)
		poll("the builder", lambda: local(c, 1, "SELECT bool_or(pg_cancel_backend(pid)) " + builder) == "t", SECONDS)
		release(c, 1, "shards-taken")
		equal(session.end(), "ok")
	equal(c.value(2, "SELECT count(*) FROM late"), "100")
	nothing_is_left(c)


def in_the_middle(c, node, sql, stops, settings=()):
	"""A session of this node, whose command stands where the builders of these nodes have copied the rows."""
	for i in stops:
		stop_applier(c, i, "shards-copied")
	session = Session(c, node, *settings)
	session.start(sql)
	for i in stops:
		stopped(c, i, "shards-copied")
	return session


def go_on(c, stops):
	for i in stops:
		stop_applier(c, i, "")
		release(c, i, "shards-copied")


@test
def cancelled_one_leaves_nothing(c):
	start_with(c)
	rows = c.digest(1, "main")
	session = in_the_middle(c, 1, "SELECT nodedb.create_distributed_table('main', 'id', 4)", (1, 2))
	c.execute(1, "SELECT pg_cancel_backend($1)", session.pid)
	equal(session.end(), "57014")
	for i in (1, 2):
		stop_applier(c, i, "")
	nothing_is_left(c)
	equal([c.value(i, "SELECT relkind FROM pg_class WHERE oid = 'main'::regclass") for i in c], ["r"] * 3)
	session = in_the_middle(c, 1, "SELECT nodedb.create_distributed_table('main', 'id', 4)", (2,))
	c.execute(1, "SELECT pg_terminate_backend($1)", session.pid)
	session.end()
	stop_applier(c, 2, "")
	nothing_is_left(c)
	equal(c.digest(2, "main"), rows)


@long_test
def builder_that_is_ended_begins_anew(c):
	start_with(c)
	before = [ways(c, i, "main") for i in c]
	with in_the_middle(c, 1, "SELECT nodedb.create_distributed_table('main', 'id', 4)", (1, 2)) as session:
		for i in (1, 2):
			stop_applier(c, i, "")
			local(c, i, "SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE backend_type = 'nodedb shard builder'")
		equal(session.end(SECONDS * 2), "ok")
	c.wait_caught_up()
	equal([ways(c, i, "main") for i in c], [(a + 1, b) for a, b in before])
	nothing_is_left(c)
	same_everywhere(c, "main", *["main_%d" % i for i in range(4)])
	c.execute(3, "SELECT nodedb.undistribute_table('main')")
	same_everywhere(c, "main", "child")


@long_test
def node_that_dies_copies_when_it_is_back(c):
	start_with(c)
	before = ways(c, 3, "main")
	with in_the_middle(c, 1, "SELECT nodedb.create_distributed_table('main', 'id', 4)", (3,)) as session:
		c.kill(3)
		equal(session.end(SECONDS * 2), "ok")
	c.execute(2, "UPDATE main SET v = 'while 3 was away' WHERE id % 5000 = 0")
	c.start(3)
	c.wait_ready()
	stop_applier(c, 3, "")
	same_everywhere(c, "main", *["main_%d" % i for i in range(4)])
	equal(ways(c, 3, "main"), (before[0], before[1] + 1))
	nothing_is_left(c)
	poll("the files of the copy are gone", lambda: lost_files(c, 3) == 0, SECONDS)
	same_schema(c)


@long_test
def node_that_applies_nothing_is_not_waited_for(c):
	"""Stuck, and connected: the session is warned of it, and it follows when it is mended."""
	start_with(c)
	make(c, "CREATE TABLE damaged (id int PRIMARY KEY)", "CREATE TABLE goes (id int PRIMARY KEY)", "INSERT INTO goes SELECT generate_series(1, 1000)")
	rename = "SET nodedb.replicate_ddl = off; UPDATE pg_class SET relname = '%s' WHERE relname = '%s'"
	c.execute(3, rename % ("mislaid", "damaged"))
	c.execute(1, "INSERT INTO damaged VALUES (1)")
	wait_stuck(c, 3)
	with c.connect(1) as connection:
		connection.execute("SET nodedb.commit_timeout = 8000")
		connection.execute("SELECT nodedb.create_distributed_table('goes', 'id', 3)")
		equal(["node3" in notice for notice in connection.notices if notice.startswith("WARNING")], [True], str(connection.notices))
	c.execute(3, rename % ("damaged", "mislaid"))
	c.restart(3)
	c.wait_ready()
	same_everywhere(c, "goes", "goes_0", "goes_1", "goes_2")
	equal([ways(c, i, "goes") for i in (1, 2)], [(1, 0)] * 2)
	equal(sum(ways(c, 3, "goes")), 1)		# of a small table its builder may be as fast as its applier
	nothing_is_left(c)


@long_test
def work_of_a_session_whose_server_dies_is_finished(c):
	"""Also when its builder has committed what it was about to take."""
	for event in ("shards-ready", "shards-taken"):
		start_with(c, shards=4)
		with Session(c, 1, "SET nodedb.stop_at = '%s'" % event) as session:
			session.start("SELECT nodedb.change_shard_count('main', 2)")
			stopped(c, 1, event, session.pid)
			if event == "shards-taken":
				equal(local(c, 1, "SELECT count(*) FROM pg_class WHERE relnamespace = 'nodedb'::regnamespace AND starts_with(relname, 'shard_build_') AND relkind = 'r'"), "2")
			c.kill(1)
			session.end()
		c.start(1)
		c.wait_ready()
		nothing_is_left(c)
		equal(c.value(1, "SELECT count(*) FROM nodedb.shards WHERE table_name = 'main'::regclass"), "2")
		same_everywhere(c, "main", "main_0", "main_1")


@long_test
def switch_that_fails_leaves_nothing(c):
	"""The session is cancelled when its builder has committed: the prepared tables are dropped, and the next one goes through."""
	start_with(c, shards=4)
	with Session(c, 1, "SET nodedb.stop_at = 'shards-taken'") as session:
		session.start("SELECT nodedb.change_shard_count('main', 2)")
		stopped(c, 1, "shards-taken", session.pid)
		c.execute(1, "SELECT pg_cancel_backend($1)", session.pid)
		equal(session.end(), "57014")
	nothing_is_left(c)
	c.execute(1, "SELECT nodedb.change_shard_count('main', 2)")
	same_everywhere(c, "main", "main_0", "main_1")
	c.execute(1, "SELECT nodedb.undistribute_table('main')")
	same_everywhere(c, "main", "child")


@long_test
def schema_change_in_the_middle(c):
	"""It has its way, whichever node it comes from; what was prepared begins anew, or the rows are copied under the lock. An index that is made in between is built at the switch."""
	start_with(c)
	rows = c.digest(1, "main")[0]
	with Session(c, 1, "SET nodedb.stop_at = 'shards-ready'") as session:
		session.start("SELECT nodedb.create_distributed_table('main', 'id', 4)")
		stopped(c, 1, "shards-ready", session.pid)
		c.execute(1, "ALTER TABLE main ADD COLUMN later int DEFAULT 7")
		release(c, 1, "shards-ready")
		equal(session.end(SECONDS * 2), "ok")
	equal(c.value(2, "SELECT DISTINCT later FROM main"), "7")
	same_everywhere(c, "main", "main_0")
	with Session(c, 1, "SET nodedb.stop_at = 'shards-ready'") as session:
		session.start("SELECT nodedb.undistribute_table('main')")
		stopped(c, 1, "shards-ready", session.pid)
		c.execute(3, "ALTER TABLE main DROP COLUMN later")
		release(c, 1, "shards-ready")
		equal(session.end(SECONDS * 2), "ok")
	nothing_is_left(c)
	same_schema(c)
	before = ways(c, 3, "main")
	for command in ("create_distributed_table('main', 'id', 4)", "undistribute_table('main')"):
		with Session(c, 1, "SET nodedb.stop_at = 'shards-ready'") as session:
			session.start("SELECT nodedb." + command)
			stopped(c, 1, "shards-ready", session.pid)
			c.execute(2, "CREATE INDEX main_p ON main (p)")
			release(c, 1, "shards-ready")
			equal(session.end(SECONDS * 2), "ok")
		c.wait_caught_up()
		for i in c:
			with c.connect(i) as connection:
				rows_by_scan = connection.execute("SELECT count(*), sum(id) FROM main WHERE p + 0 = 7")
				connection.execute("SET enable_seqscan = off; SET enable_bitmapscan = off")
				equal(connection.execute("SELECT count(*), sum(id) FROM main WHERE p = 7"), rows_by_scan, "node %d" % i)
		same_schema(c)
		c.execute(3, "DROP INDEX main_p")
	equal(ways(c, 3, "main"), (before[0] + 2, before[1]))
	same_everywhere(c, "main", "child")
	equal(c.digest(2, "main")[0], rows)
	make(c, "CREATE TABLE vanishes (id int PRIMARY KEY)")
	with Session(c, 1, "SET nodedb.stop_at = 'shards-ready'") as session:
		session.start("SELECT nodedb.create_distributed_table('vanishes', 'id', 2)")
		stopped(c, 1, "shards-ready", session.pid)
		c.execute(3, "DROP TABLE vanishes")
		release(c, 1, "shards-ready")
		equal(session.end(), "42P01")
	nothing_is_left(c)


@test
def a_ready_builder_notices_a_change_that_has_not_waited_for_it(c):
	"""The builders have released their locks for the command. Without the cluster's locks, nothing tells them of the change that passes it."""
	make(c, "CREATE TABLE unlocked (id int PRIMARY KEY, n int)", "INSERT INTO unlocked SELECT g, g FROM generate_series(1, 1000) g")
	changes = ("ALTER TABLE unlocked ADD later int DEFAULT 7", "ALTER TABLE unlocked DROP n, ADD n int DEFAULT 8", "ALTER TABLE unlocked ALTER later TYPE bigint")
	for command, change in zip(sharding_commands("unlocked"), changes):
		with Session(c, 1, "SET nodedb.stop_at = 'shards-ready'") as session, Session(c, 1, "SET nodedb.debug_skip_locks = 100") as other:
			session.start(command)
			stopped(c, 1, "shards-ready", session.pid)
			other.execute("BEGIN; SELECT FROM unlocked")
			release(c, 1, "shards-ready")
			for i in 2, 3:
				await_lock(c, i, "relation = 'unlocked'::regclass AND mode = 'AccessExclusiveLock' AND granted")
			other.execute(change)
			other.execute("INSERT INTO unlocked (id) SELECT max(id) + 1 FROM unlocked")
			rows = other.execute("TABLE unlocked ORDER BY id")
			other.execute("COMMIT")
			equal(session.end(), "ok", command)
		for i in c:
			equal(c.execute(i, "TABLE unlocked ORDER BY id"), rows, change)
		nothing_is_left(c)


@long_test
def who_waits_for_the_table_gets_it(c):
	"""The builder gives way to LOCK TABLE, and to VACUUM FULL, which has no record in the log, and begins anew."""
	start_with(c)
	make(c, "CREATE TABLE wanted (id int PRIMARY KEY)", "INSERT INTO wanted SELECT generate_series(1, 1000)")
	with Session(c, 1, "SET nodedb.stop_at = 'shards-ready'") as session:
		session.start("SELECT nodedb.create_distributed_table('wanted', 'id', 2)")
		stopped(c, 1, "shards-ready", session.pid)
		c.execute(2, "VACUUM FULL wanted")
		c.execute(3, "BEGIN; LOCK TABLE wanted; COMMIT")
		poll("node 2 is ready again", lambda: [row[1] for row in builds(c)] == ["ready"] * 3, SECONDS)
		release(c, 1, "shards-ready")
		equal(session.end(), "ok")
	same_everywhere(c, "wanted", "wanted_0", "wanted_1")
	equal([sum(ways(c, i, "wanted")) for i in c], [1] * 3)
	nothing_is_left(c)


@long_test
def node_that_cannot_is_named(c):
	"""Here: there is no room for the map. Nothing has changed anywhere."""
	start_with(c)
	c.execute(3, "ALTER SYSTEM SET temp_file_limit = '100kB'")
	c.execute(3, "SELECT pg_reload_conf()")
	try:
		error = fails("53400", c.execute, 1, "SELECT nodedb.create_distributed_table('main', 'id', 4)")
		equal("node3" in error.detail and "temp_file_limit" in error.detail, True, str(error))
	finally:
		c.execute(3, "ALTER SYSTEM RESET temp_file_limit")
		c.execute(3, "SELECT pg_reload_conf()")
	nothing_is_left(c)
	equal([c.value(i, "SELECT relkind FROM pg_class WHERE oid = 'main'::regclass") for i in c], ["r"] * 3)


@test
def where_the_rows_are_copied_under_the_lock(c):
	"""In a transaction block, above READ COMMITTED, and small tables; sessions that want it at once stand in line."""
	start_with(c)
	make(c, "CREATE TABLE few (id int PRIMARY KEY)", "INSERT INTO few SELECT generate_series(1, 1000)")
	with c.connect(1) as one:
		one.execute("BEGIN; SELECT nodedb.create_distributed_table('few', 'id', 2); COMMIT")
		one.execute("SET default_transaction_isolation = 'repeatable read'; SELECT nodedb.change_shard_count('few', 3)")
		one.execute("RESET default_transaction_isolation; SET nodedb.shard_online_size = '1MB'; SELECT nodedb.undistribute_table('few')")
	c.wait_caught_up()
	for i in c:
		equal(ways(c, i, "few"), (0, 3), "node %d" % i)
	make(c, "CREATE TABLE line_1 (id int PRIMARY KEY)", "CREATE TABLE line_2 (id int PRIMARY KEY)", "CREATE TABLE line_3 (id int PRIMARY KEY)")
	sessions = [Session(c, n % 2 + 1).start("SELECT nodedb.create_distributed_table('line_%d', 'id', 2)" % n) for n in (1, 2, 3)]
	equal([session.end(SECONDS * 2) for session in sessions], ["ok"] * 3)
	c.wait_caught_up()
	for i in c:
		equal([ways(c, i, "line_%d" % n) for n in (1, 2, 3)], [(1, 0)] * 3, "node %d" % i)
	nothing_is_left(c)
	same_schema(c)


main()
