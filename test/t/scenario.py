"""scenario: what the tests of named interleavings share beside the harness: tables, sessions in threads, stop events."""
import os
import re
import signal
import subprocess
import threading

from harness import Error, equal, poll
from cluster import BIN

SECONDS = 120			# within which another session's commit must pass, whatever was done to a first one
# The session's transactions behave as if their cluster locks were lost, so the certifier and the guard resolve their conflicts.
# What the log says when the raft worker has ended: its successor restarts the server to get fresh shared memory.
RAFT_WORKER_RESTARTS_SERVER = r"raft worker\" \(PID \d+\) exited with exit code 2"
SKIP_LOCKS = "SET nodedb.debug_skip_locks = 100"


def make(c, *commands):
	"""Run schema commands once, and wait until every node has them."""
	for command in commands:
		c.execute(1, command)
	c.wait_caught_up()


def dump(c, i):
	"""The schema of a node and its roles, as pg_dump writes them."""
	command = [BIN + "/pg_dump", "--schema-only", c.dsn(i)]
	if c.value(i, "SELECT current_setting('nodedb.show_shards', true)", consistency="local"):	# since 0.7
		command[-1] += " options=-cnodedb.show_shards=on"
	roles = [BIN + "/pg_dumpall", "--roles-only", "-d", c.dsn(i)]
	text = "".join(subprocess.run(x, check=True, stdout=subprocess.PIPE, text=True, env=dict(os.environ, PGTZ="UTC")).stdout for x in (command, roles))
	return "\n".join(line for line in text.splitlines() if not re.match(r"\\(un)?restrict ", line))	# a random word against injection


def same_schema(c):
	c.wait_caught_up()
	dumps = {i: dump(c, i) for i in c.running()}
	first = min(dumps)
	for i in dumps:
		if dumps[i] != dumps[first]:
			a, b = dumps[first].splitlines(), dumps[i].splitlines()
			raise AssertionError("schemas of nodes %d and %d differ: %r, %r" % (first, i, [x for x in a if x not in b][:5],
																			[x for x in b if x not in a][:5]))


class Session:
	"""A connection whose commands run one at a time in a thread of their own: start() returns at once, end() gives what came of it."""

	def __init__(self, c, node, *settings):
		self.cluster, self.node = c, node
		self.connection = c.connect(node)
		self.pid = self.connection.pid
		for setting in settings:
			self.connection.execute(setting)
		self.thread = None

	def __enter__(self):
		return self

	def __exit__(self, *_):
		if self.thread and self.thread.is_alive():
			self.thread.join(1)
			if self.thread.is_alive():		# the test failed: do not let the session stand in the next one's way
				try:
					os.kill(self.pid, signal.SIGTERM)
				except ProcessLookupError:
					pass
				self.thread.join(SECONDS)
		self.connection.close()

	def execute(self, sql, *params):
		return self.connection.execute(sql, *params)

	def value(self, sql, *params):
		return self.connection.value(sql, *params)

	def start(self, sql):
		self.outcome = None
		self.thread = threading.Thread(target=self._run, args=(sql,), daemon=True)
		self.thread.start()
		return self

	def _run(self, sql):
		try:
			self.rows = self.connection.execute(sql)
			self.outcome = "ok"
		except Error as error:
			self.outcome = error.sqlstate
			self.error = error

	def end(self, seconds=SECONDS):
		"""'ok' or the SQLSTATE of what was started."""
		self.thread.join(seconds)
		if self.thread.is_alive():
			raise AssertionError("session %d of node %d has got no answer within %g s" % (self.pid, self.node, seconds))
		return self.outcome

	def busy(self):
		return self.thread.is_alive()


def at_event(c, node, event, pid=None):
	"""The processes (or this one) that stand at the event."""
	pids = [int(row[0]) for row in c.execute(node, "SELECT pid FROM nodedb.stop_events WHERE event = $1", event, consistency="local")]
	return [i for i in pids if pid in (None, i)]


def stopped(c, node, event, pid=None):
	"""Wait until a process (this one) stands at the event; its pid."""
	return poll("a process of node %d at event %s" % (node, event), lambda: at_event(c, node, event, pid), SECONDS, 0.02)[0]


def release(c, node, event):
	with c.connect(node, consistency="local") as connection:
		return int(connection.value("SELECT nodedb.continue_from($1)", event))


def stop_applier(c, node, events):
	"""Let the node's applier stop at these events, or whatever else has no session; '' ends that for batches to come."""
	with c.connect(node) as connection:
		connection.execute("ALTER SYSTEM SET nodedb.stop_at = '%s'" % events if events else "ALTER SYSTEM RESET nodedb.stop_at")
		connection.execute("SELECT pg_reload_conf()")
		# The applier reads its configuration when the latch wakes it: what a new session sees, it was told as well.
		poll("the setting on node %d" % node, lambda: c.value(node, "SHOW nodedb.stop_at") == events, SECONDS)


def metric(c, node, name):
	return int(local(c, node, "SELECT value FROM nodedb.metrics WHERE name = $1", name))


def local(c, node, sql, *params):
	"""A value as this node's tables hold it, without waiting for anybody."""
	return c.value(node, sql, *params, consistency="local")


def wait_until_blocked(c, waiter, blocker):
	"""Wait until nodedb.locks shows that the first Session waits for the second."""
	query = "SELECT 1 FROM nodedb.locks WHERE pid = $1 AND blocker_pid = $2"
	poll("process %d to wait for process %d" % (waiter.pid, blocker.pid), lambda: local(c, waiter.node, query, waiter.pid, blocker.pid), SECONDS, 0.02)


def overtake(c, node, sql):
	"""Commit a change without waiting for the transactions of other nodes that have locked its rows."""
	with c.connect(node) as connection:
		connection.execute(SKIP_LOCKS)
		connection.execute(sql)


def goes_on(c, table, *nodes):
	"""Each of the nodes commits a row of its own, and all of them see it."""
	for i in nodes:
		key = int(poll("a read on node %d" % i,
					   lambda: c.value(i, "SELECT coalesce(max(id), 1000000) + 1 FROM %s WHERE id > 1000000" % table), SECONDS))
		poll("a commit on node %d" % i,
			 lambda: c.execute(i, "INSERT INTO %s (id) VALUES ($1) ON CONFLICT DO NOTHING" % table, key) or True, SECONDS)
		for j in nodes:
			poll("row %d on node %d" % (key, j), lambda: c.value(j, "SELECT count(*) FROM %s WHERE id = $1" % table, key) == "1", SECONDS)


def effect(c, table, key, told, nodes=None):
	"""
	Compare what a client was told with what all nodes hold: "ok" means there, 40003 and a lost connection either, any other error not.
	Returns whether the row is there.
	"""
	c.wait_caught_up()
	seen = {i: c.value(i, "SELECT count(*) FROM %s WHERE id = $1" % table, key) for i in nodes or c.running()}
	equal(len(set(seen.values())), 1, "all nodes agree on row %s, whose client heard %s: %r" % (key, told, seen))
	there = set(seen.values()) == {"1"}
	if told == "ok":
		equal(there, True, "acknowledged row %s is there" % key)
	elif told not in ("40003", "08006", "57P02"):
		equal(there, False, "row %s, whose client heard %s, is there" % (key, told))
	return there


def rebuild_from_copy(c, node):
	"""Replace the node's server with a node copy, and wait until the cluster is ready."""
	before = c.log(node).count("the copy is in place")		# a node may have joined with one
	try:
		c.execute(node, "SELECT nodedb.rebuild(discard_own => true)", consistency="local")
	except Error as error:		# the server restarts to use the copy
		equal(error.sqlstate in ("08006", "57P01", "57P02"), True, str(error))
	poll("a new copy", lambda: c.log(node).count("the copy is in place") > before, 300)
	poll("the copy", lambda: c.value(node, "SELECT timeline_id > 1 FROM pg_control_checkpoint()") == "t", 300)
	c.wait_ready()
