"""harness: the frame of the cluster tests.

Each test is a function marked with @test; main() runs them in the order in which they stand, or those named on the command line, and
ends with `N passed, M failed`. A test fails by raising. All tests of one file share the cluster that the file made; a test that breaks a
node starts it again.

	from harness import *
	setup(nodes=3, conf=["nodedb.commit_timeout = 5000"])

	@test
	def insert_is_seen_everywhere(c):
		...
	main()

skip(reason) reports a missing prerequisite: inside a test it skips that test, and elsewhere the whole program. Only `make test-long`
runs a test marked with @long_test, unless the command line names it, and a program that calls long_program().

The cluster is untidy (test/lib/untidy.py); setup(tidy="the reason") opts out. A test also fails if a server logs a crash, a PANIC or an
XX000 while it runs, unless it has declared the line with c.expect_log(pattern).

setup(scope="server") creates the cluster with init_cluster(scope => 'server'). The second database of an untidy server stays node-local.

No sleeps and no timed assertions: poll(), or a session that waits.
"""
import os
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
import skips  # noqa: E402
from skips import LONG, long_program  # noqa: E402

# Clients in the background rest so long after each transaction, seconds: they show that others go on, and the processors are for the rest.
PACE = 0.004

__all__ = ["LONG", "PACE", "Cluster", "Error", "poll", "test", "setup", "main", "equal", "fails", "same_everywhere",
		   "long_test", "long_program", "skip", "need_mounts"]

_tests = []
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
	return function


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


def main():
	chosen = _choose(sys.argv[1:])
	if _options.get("netns") and os.geteuid() != 0:
		skip("network namespaces need root")
	if _tests and not chosen:
		print("0 passed, 0 failed")
		return
	outcomes = []
	signal.signal(signal.SIGTERM, _terminated)
	cluster = None
	try:
		cluster = Cluster(**_options)
		cluster.up()
		for function in chosen:
			outcomes.append(_run(function, cluster))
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


def _run(function, cluster):
	global _current
	began, _current, errors = time.monotonic(), function, []
	try:
		for i in cluster:
			if i not in cluster.running():
				cluster.start(i)
		function(cluster)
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
	sys.stdout.flush()
	if len(errors) == 2 and isinstance(errors[0], TimeoutError):
		raise RuntimeError("a server seems to crash in a loop, so the remaining tests count as failed without running")
	return "failed" if errors else "passed"


def _show_logs(cluster):
	for i in cluster or ():
		try:
			print("---- log of node %d, its end ----\n%s" % (i, "\n".join(cluster.log(i).splitlines()[-60:])))
		except OSError:
			pass
