"""Pauses one background worker of a node, to hold a test at a chosen step.

A worker is paused only while it waits for events. Anywhere else it could hold a spinlock or an
LWLock, which would block the sessions that the test observes.
"""
import contextlib
import os
import signal

from harness import poll


def _read(pid, name):
    with open(f"/proc/{pid}/{name}") as file:
        return file.read()


def _is_in_event_loop(pid):
    """Whether the stopped process was in a system call on an epoll descriptor."""
    number, first_argument = _read(pid, "syscall").split()[:2]
    descriptor = f"/proc/{pid}/fd/{int(first_argument, 16)}"
    try:
        return number != "-1" and "eventpoll" in os.readlink(descriptor)
    except OSError:
        return False


def _stop_if_idle(pid):
    os.kill(pid, signal.SIGSTOP)
    poll("the process to stop", lambda: _read(pid, "stat").rpartition(")")[2].split()[0] == "T"
         and not _read(pid, "syscall").startswith("running"), interval=0.001)
    if _is_in_event_loop(pid):
        return True
    os.kill(pid, signal.SIGCONT)
    return False


def stop_when_idle(pid):
    """Stop a server process. The caller resumes it with SIGCONT."""
    poll("process %d to be idle" % pid, lambda: _stop_if_idle(pid), interval=0.002)


@contextlib.contextmanager
def paused(c, node, worker):
    """Stop the node's "raft worker" or "applier". Yields a function that resumes it early."""
    pid = int(c.value(node, "SELECT pid FROM pg_stat_activity WHERE backend_type = $1 "
                      "AND coalesce(datname = current_database(), true)",
                      "nodedb " + worker, consistency="local"))
    try:
        stop_when_idle(pid)
        yield lambda: os.kill(pid, signal.SIGCONT)
    finally:
        os.kill(pid, signal.SIGCONT)
