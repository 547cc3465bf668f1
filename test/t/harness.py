"""harness: the frame of the cluster tests.

Each test is a function marked with @test; main() runs them in the order in which they stand, or those named on the command line, and
ends with `N passed, M failed`. A test fails by raising. All tests of one file share one running cluster (test/lib/checked.py).

	from harness import *
	setup(nodes=3, conf=["nodedb.commit_timeout = 5000"])

	@fixture
	def tables(c):
		...

	@test
	def insert_is_seen_everywhere(c):
		...
	main()

Each test must be able to run alone. A @fixture runs once, before the first chosen test that stands below it. A test that continues the work of earlier
tests names them with @needs(...). Fixtures, and tests that run only because another one needs them, do not count as passes. To check
this, --alone runs each chosen test on a cluster of its own, and --reverse, which is faster, runs them backward on one cluster.

With --remote, only the last node stores the tables.

After each test, the stopped nodes are started, and all nodes must become ready and hold the same data (test/lib/agreement.py). A test
declares an intended exception with c.expect_difference(pattern) or c.leave_broken(reason).

skip(reason) reports a missing prerequisite: inside a test it skips that test, and elsewhere the whole program. Only `make test-long`
runs a test marked with @long_test, unless the command line names it, and a program that calls long_program().

The cluster is untidy (test/lib/untidy.py); setup(tidy="the reason") opts out. A test also fails if a server logs a crash, a PANIC or an
XX000 while it runs, unless it has declared the line with c.expect_log(pattern).

The cluster has scope `server`, and the second database of an untidy server stays node-local. setup(scope="database") is for tests of that scope.

No sleeps and no timed assertions: poll(), or a session that waits.
"""
import os
import re
import signal
import subprocess
import sys
import time
import traceback

sys.dont_write_bytecode = True
sys.path.insert(0, os.path.join(os.path.dirname(os.path.realpath(__file__)), "..", "lib"))
from checked import Cluster  # noqa: E402
from cluster import poll  # noqa: E402
from pq import Error  # noqa: E402
import replicas  # noqa: E402
import skips  # noqa: E402
from skips import LONG, long_program  # noqa: E402

# Clients in the background rest so long after each transaction, seconds: they show that others go on, and the processors are for the rest.
PACE = 0.004

__all__ = ["LONG", "PACE", "Cluster", "Error", "poll", "test", "setup", "main", "equal", "fails", "same_everywhere",
		   "fixture", "needs", "long_test", "long_program", "skip", "need_mounts"]

_REMOTE = {"factor": 1, "init_options": "data_groups => 2"}

_tests = []
_prerequisites = {}		# for each test, the fixtures and tests that must have run before it
_fixtures = []
_long_tests = set()
_options = {}
_current = None


class _Skipped(BaseException):
	"""Not an Exception, so that a test's own handlers do not catch it."""


def setup(**options):
	"""Arguments of Cluster, for the cluster that the tests of this file share."""
	_options.update(options)


def test(function):
	_tests.append(function)
	_prerequisites.setdefault(function, []).extend(_fixtures)
	return function


def fixture(function):
	"""A setup step for all tests below it."""
	_prerequisites[function] = list(_fixtures)
	_fixtures.append(function)
	return function


def needs(*earlier):
	"""Mark a test that continues from the state that these tests leave."""
	def mark(function):
		_prerequisites.setdefault(function, []).extend(earlier)
		return function
	return mark


def long_test(function):
	"""A test that is slow and rarely fails. The tests after it must not depend on it."""
	_long_tests.add(function)
	return test(function)


def skip(reason):
	"""End the running test, or the program if no test is running, and report it as skipped."""
	if _current:
		raise _Skipped(reason)
	skips.skip_program(reason)


def need_mounts():
	"""Skip unless this process may mount a file system."""
	if os.geteuid() != 0:
		skip("mounting a file system needs root")
	probe = subprocess.run(["unshare", "-m", "mount", "-t", "tmpfs", "nodedb-test", "/mnt"], stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True)
	if probe.returncode != 0:
		skip("could not mount a file system: " + probe.stdout)


def equal(got, wanted, what=""):
	if got != wanted:
		raise AssertionError("%sgot %r, wanted %r" % (what + ": " if what else "", got, wanted))


def fails(sqlstate, call, *arguments):
	"""The call must raise this SQLSTATE (or one of several); the error is returned."""
	wanted = (sqlstate,) if isinstance(sqlstate, str) else sqlstate
	try:
		call(*arguments)
	except Error as error:
		if error.sqlstate not in wanted:
			raise AssertionError("wanted SQLSTATE %s, got: %s" % (" or ".join(wanted), error)) from error
		return error
	raise AssertionError("no error, wanted SQLSTATE %s" % " or ".join(wanted))


def same_everywhere(c, *tables, database=None):
	"""All running nodes hold the same rows in these tables, once they are caught up; nothing may write meanwhile."""
	c.wait_caught_up()
	for table in tables:
		equal(c.difference(table, database), "")


def _choose(names):
	unknown = set(names) - {t.__name__ for t in _tests}
	if unknown:
		sys.exit("no such test: " + " ".join(sorted(unknown)))
	if names:
		return [t for t in _tests if t.__name__ in names]
	left_out = [t for t in _tests if t in _long_tests and not LONG]
	for function in left_out:
		print("long " + function.__name__)
	return [t for t in _tests if t not in left_out]


def _steps(chosen):
	"""Return the chosen tests, each preceded by its prerequisites in the order of the file."""
	steps, position = [], list(_prerequisites).index

	def add(function):
		if function not in steps:
			for earlier in sorted(_prerequisites[function], key=position):
				add(earlier)
			steps.append(function)
	for function in chosen:
		add(function)
	return steps


def _run_each_alone(chosen):
	failed = 0
	for function in chosen:
		done = subprocess.run([sys.executable, sys.argv[0], function.__name__], stdout=subprocess.PIPE, text=True)
		print(re.sub(r"(?m)^\d+ passed, \d+ failed\n", "", done.stdout), end="", flush=True)
		failed += done.returncode != 0
	print("%d passed, %d failed" % (len(chosen) - failed, failed))
	sys.exit(1 if failed else 0)


def main():
	chosen = _choose([word for word in sys.argv[1:] if word not in ("--alone", "--reverse", "--remote")])
	if _options.get("netns") and os.geteuid() != 0:
		skip("network namespaces need root")
	if _tests and not chosen:
		print("0 passed, 0 failed")
		return
	if "--alone" in sys.argv:
		_run_each_alone(chosen)
	steps = _steps(chosen[::-1] if "--reverse" in sys.argv else chosen)
	outcomes = []
	signal.signal(signal.SIGTERM, _terminated)
	cluster = None
	try:
		cluster = Cluster(**dict(_options, **(_REMOTE if "--remote" in sys.argv else {})))
		cluster.up()
		if "--remote" in sys.argv:
			replicas.place(cluster, 2, [cluster.count])
			cluster.execute(1, "ALTER DATABASE %s SET nodedb.default_data_group = 2" % cluster.database)
			for server in cluster.servers.values():
				server.sessions.forget()
		for function in steps:
			if function in chosen:
				outcomes.append(_run(function, cluster, function is steps[-1]))
			else:
				_prepare(function, cluster)
	except (Exception, KeyboardInterrupt):
		traceback.print_exc(file=sys.stdout)
	finally:
		passed = outcomes.count("passed")
		failed = len(chosen) - passed - outcomes.count("skipped")
		if cluster:
			if failed:
				_show_logs(cluster)
			try:
				cluster.down()
			except AssertionError:		# a fault that was logged after the last test
				traceback.print_exc(file=sys.stdout)
				failed += 1
		print("%d passed, %d failed" % (passed, failed), flush=True)
	sys.exit(1 if failed else 0)


def _terminated(*_):
	raise KeyboardInterrupt("terminated")


def _prepare(function, cluster):
	"""Run a step that is no test of its own. If it fails, the remaining tests count as failed."""
	global _current
	began, _current = time.monotonic(), function
	cluster.start_stopped()
	try:
		function(cluster)
	except _Skipped:		# the tests that need it lack the same prerequisite, and report it
		return
	cluster.check_nodes(complete=False)
	print("setup %s (%.1f s)" % (function.__name__, time.monotonic() - began), flush=True)


def _run(function, cluster, is_last):
	global _current
	began, _current, errors = time.monotonic(), function, []
	try:
		cluster.start_stopped()
		function(cluster)
		cluster.check_nodes(complete=is_last)
	except _Skipped as reason:
		skips.report(function.__name__, str(reason))
		return "skipped"
	except Exception as error:
		errors.append(error)
	try:
		cluster.check_logs()
	except AssertionError as error:
		errors.append(error)
	print("%s %s (%.1f s)" % ("not ok" if errors else "ok", function.__name__, time.monotonic() - began))
	for error in errors:
		traceback.print_exception(error, file=sys.stdout)
	if errors and not is_last:		# later tests would push the cause out of the logs' ends
		_show_logs(cluster)
	sys.stdout.flush()
	if len(errors) == 2 and isinstance(errors[0], TimeoutError):
		raise RuntimeError("a server seems to crash in a loop, so the remaining tests count as failed without running")
	return "failed" if errors else "passed"


def _show_logs(cluster):
	if cluster:
		cluster.show_logs()
