"""checked: the cluster that tests use. The demo and the benchmarks use cluster.Cluster instead.

Invariants:
1. The servers are untidy (untidy.py), unless the test states why they must be tidy.
2. down() raises AssertionError if a server log has a fault that the test did not declare
   (server_log.py). It removes the cluster in any case.
3. In a cluster that is created with several data groups, replicas stay where the test puts them. A
   test of automatic moves turns them on in its `conf`.
4. The cluster is what users get: it has scope `server`, and as many appliers as on eight cores.
   A cluster of an earlier release has that release's defaults.
"""
import glob
import os

import agreement
import cluster
import replicas
import saved
import server_log
import skips
import untidy

FIXED_PLACEMENT = ["nodedb.auto_rebalance = off", "nodedb.replace_after = 0"]
LARGE_MACHINE = ["nodedb.debug_cores = 8"]

_reported = set()


class Cluster(cluster.Cluster):
    """tidy: the reason why this test cannot run on untidy servers.
    fresh: the reason why it needs a cluster that has never restarted (see saved.py)."""

    def __init__(self, *arguments, tidy=None, fresh=None, **options):
        if tidy is not None and not (isinstance(tidy, str) and tidy):
            raise ValueError("tidy takes the reason why the test needs tidy servers")
        is_current = options.get("programs", cluster.BIN) == cluster.BIN
        if is_current:
            options.setdefault("scope", "server")
        super().__init__(*arguments, untidy=not tidy, **options)
        # Older releases do not know these settings.
        self._common_conf = is_current * (
            LARGE_MACHINE + FIXED_PLACEMENT * ("data_groups" in self.init_options))
        self.conf[:0] = self._common_conf
        self._fresh, self._saved_lock = fresh, None
        self._checker, self._left_broken = agreement.Checker(self), False
        self._watcher = server_log.Watcher()
        if self.untidy and not untidy.has_pgaudit(self.programs) and not _reported:
            _reported.add("pgaudit")
            skips.report("pgaudit", "it is not installed, so the servers run without it")

    def up(self):
        if self._fresh or not saved.is_possible(self):
            return super().up()
        try:
            self._saved_lock = saved.start(self, self._common_conf)
            if self.factor:
                replicas.set_factor(self, self.factor)
        except BaseException:
            self.stop_all()
            raise
        return self

    def expect_difference(self, pattern):
        """Declare that, from now on, the tables and catalog entries whose names match this regular
        expression differ between the nodes."""
        self._checker.expected.append(pattern)

    def leave_broken(self, reason):
        """Declare that the running test ends with nodes that are not ready or not equal."""
        if not reason:
            raise ValueError("leave_broken() takes the reason")
        self._left_broken = True

    def start_stopped(self):
        for i in self:
            if not self.servers[i].running():
                self.start(i)

    def check_nodes(self, complete=True):
        """Start the stopped nodes, and require that all are ready and equal (agreement.py)."""
        left_broken, self._left_broken = self._left_broken, False
        if self.token and not left_broken:
            self.start_stopped()
            self._checker.check(complete)

    def expect_log(self, pattern):
        """Declare that the test causes log lines that match this regular expression."""
        self._watcher.expect(pattern)

    def check_logs(self):
        """Raise AssertionError if a server has logged an undeclared fault since the last call."""
        for server in self.servers.values():
            server.log_crash()
        # A test may have removed a server from self.servers.
        self._watcher.check(sorted({server.log for server in self.servers.values()}
                                   | set(glob.glob(self.dir + "/node*/log"))))

    def show_logs(self):
        for i in self:
            if os.path.exists(self.servers[i].log):
                print("---- log of node %d, its end ----" % i, *self.log(i).splitlines()[-60:],
                      sep="\n")

    def __exit__(self, failure, *_):
        if failure:
            self.show_logs()
        self.down()

    def down(self):
        try:
            self.check_logs()
        finally:
            super().down()
            if self._saved_lock:
                self._saved_lock.close()
