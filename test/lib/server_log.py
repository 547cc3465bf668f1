"""server_log: find crashes, PANICs, failed assertions, sanitizer reports and XX000 in server logs.

A test that provokes one of them declares it with Watcher.expect(). A process that the test program
itself ends with os.kill(pid, SIGKILL) needs no declaration.
"""
import os
import re
import signal
import sys

# The SQLSTATE is there because of %e in the log_line_prefix of cluster.py.
_FAULT = re.compile(
    r"\(PID \d+\) (was terminated by signal|exited with exit code (?!1$))"
    r"|postmaster was terminated by signal"
    r"|\bPANIC:  |^TRAP: |ERROR: AddressSanitizer|: runtime error: "
    r"| XX000 ([^:]* )?(ERROR|FATAL):  "
    r"|WARNING:  (problem in alloc set|detected write past chunk end|missing lock (for|on))")
# After it has received a copy, the raft worker restarts the server on purpose by exiting with 2.
# Earlier releases use the second wording.
_COPY_RECEIVED = re.compile(
    r"\[(\d+)\] .*nodedb: (?:restarting the server|the server begins \w+) with the tables of node")
_RESTARTED = re.compile(r"\(PID (\d+)\) exited with exit code 2$")
_KILLED = re.compile(r"\(PID (\d+)\) was terminated by signal 9:")
_VARIABLE = re.compile(r"^.*?\[\d+\]|==\d+==|PID:? \d+|(?<!pc )0x[0-9a-f]+")
_CONTEXT_LINES = 14
_SHOWN_MAX = 20

_killed_by_test = set()


def _note_kill(event, arguments):
    if event == "os.kill" and arguments[1] == signal.SIGKILL:
        _killed_by_test.add(str(arguments[0]))


sys.addaudithook(_note_kill)


class Watcher:
    """Reads each line of a set of logs once."""

    def __init__(self):
        self._offsets = {}
        self._expected = []
        self._copy_receivers = set()

    def expect(self, pattern):
        """From now on, a line that matches this regular expression is not a fault."""
        self._expected.append(re.compile(pattern))

    def _is_fault(self, line):
        self._copy_receivers.update(_COPY_RECEIVED.findall(line))
        if not _FAULT.search(line) or any(pattern.search(line) for pattern in self._expected):
            return False
        return not (self._copy_receivers.intersection(_RESTARTED.findall(line))
                    or _killed_by_test.intersection(_KILLED.findall(line)))

    def _new_lines(self, path):
        try:
            with open(path, "rb") as file:
                offset = self._offsets.get(path, 0)
                if offset > os.fstat(file.fileno()).st_size:        # the log was replaced
                    offset = 0
                file.seek(offset)
                data = file.read()
        except FileNotFoundError:
            return []
        complete = data[:data.rfind(b"\n") + 1]
        self._offsets[path] = offset + len(complete)
        return complete.decode(errors="replace").splitlines()

    def faults(self, paths):
        """Return the faults logged since the last call, each with the lines that follow it.

        Faults that differ only in times, process IDs and addresses are returned once.
        """
        found = {}
        for path in paths:
            lines = self._new_lines(path)
            for i, line in enumerate(lines):
                if self._is_fault(line):
                    context = "\n    ".join(text[:300] for text in lines[i:i + _CONTEXT_LINES])
                    found.setdefault(_VARIABLE.sub("", line), "%s: %s" % (path, context))
        return list(found.values())

    def check(self, paths):
        """Raise AssertionError if a fault was logged since the last call."""
        found = self.faults(paths)
        if found:
            raise AssertionError("unexpected in a server log: " + "\n".join(found[:_SHOWN_MAX]))
