"""Read the kernel's counters of server processes. A process may exit at any time."""
import contextlib
import os
import re
import signal
import threading
from typing import Callable, Iterator

import cluster

PAGE_BYTES = os.sysconf("SC_PAGE_SIZE")


def _read(pid: int, name: str) -> str:
    try:
        with open(f"/proc/{pid}/{name}", encoding="utf-8", errors="replace") as file:
            return file.read()
    except OSError:
        return ""


def title(pid: int) -> str:
    return _read(pid, "cmdline").replace("\0", " ").strip().removeprefix("postgres: ")


def of_server(server: cluster.Server, title_pattern: str = "") -> list[int]:
    """Like Server.processes(), but cheap enough to call during a measurement."""
    postmaster = server.pid()
    if not postmaster:
        return []
    pids = [postmaster, *map(int, _read(postmaster, f"task/{postmaster}/children").split())]
    return [pid for pid in pids if not title_pattern or re.search(title_pattern, title(pid))]


def cpu_us(pid: int) -> float:
    """Return the CPU time of the main thread, or 0 if the process has exited."""
    return int((_read(pid, "schedstat") or "0").split()[0]) / 1000


def private_mb(pid: int) -> float:
    """Return the resident memory that is neither shared nor a mapped file (RssAnon)."""
    pages = _read(pid, "statm").split()
    return (int(pages[1]) - int(pages[2])) * PAGE_BYTES / 2**20 if pages else 0


def tcp_bytes_sent(pids: list[int]) -> int:
    return sum(int(count) for line in cluster.run("ss", "-tnpiOH").splitlines()
               if any(f"pid={pid}," in line for pid in pids)
               for count in re.findall(r"bytes_sent:(\d+)", line))


@contextlib.contextmanager
def stopped(pids: list[int]) -> Iterator[None]:
    def send(number: int) -> None:
        for pid in pids:
            with contextlib.suppress(ProcessLookupError):
                os.kill(pid, number)
    if not pids:
        raise RuntimeError("found no process to stop")
    send(signal.SIGSTOP)
    try:
        yield
    finally:
        send(signal.SIGCONT)


@contextlib.contextmanager
def sampling(sample: Callable[[], None], interval_s: float) -> Iterator[None]:
    """Call sample() periodically in another thread, and once more at the end."""
    done = threading.Event()

    def repeat() -> None:
        while not done.wait(interval_s):
            sample()
    thread = threading.Thread(target=repeat)
    thread.start()
    try:
        yield
    finally:
        done.set()
        thread.join()
    sample()


@contextlib.contextmanager
def cpu_times(server: cluster.Server, title_pattern: str,
              interval_s: float) -> Iterator[dict[int, float]]:
    """Collect the microseconds of CPU time that each matching process uses within the block.

    Workers start and exit on demand, so the counters are sampled instead of read twice.
    """
    before = {pid: cpu_us(pid) for pid in of_server(server, title_pattern)}
    used: dict[int, float] = {}

    def sample() -> None:
        for pid in of_server(server, title_pattern):
            used[pid] = max(used.get(pid, 0), cpu_us(pid) - before.get(pid, 0))
    with sampling(sample, interval_s):
        yield used
