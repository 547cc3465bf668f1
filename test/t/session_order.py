"""Checks that a snapshot with a session's commit has that session's earlier commits."""
import os
import signal
import threading

from harness import equal
from scenario import make

ROWS = 400
ROWS_PER_PAUSE = 10
PAUSE_SECONDS_MAX = 0.2  # shorter than the time for which a snapshot waits for a node


def check_no_gaps(c, groups, writer_node, late_node, reader_node, level="strong"):
    """One session inserts 1, 2, 3 ... into the groups in turn, while one node keeps lagging."""
    tables = [f"event_{group}" for group in groups]
    make(c, *[f"CREATE TABLE {table} (id int); SELECT nodedb.place_table('{table}', {group})"
              for table, group in zip(tables, groups)])
    query = "SELECT count(*), coalesce(max(id), 0) FROM (%s) t" % " UNION ALL ".join(
        "TABLE " + table for table in tables)
    late = int(c.value(late_node, "SELECT pid FROM pg_stat_activity"
                       " WHERE backend_type = 'nodedb raft worker'"))
    errors = []

    def write():
        try:
            with c.connect(writer_node) as writer:
                for first in range(1, ROWS, ROWS_PER_PAUSE):
                    paused = first // ROWS_PER_PAUSE % 2 == 0
                    os.kill(late, signal.SIGSTOP if paused else signal.SIGCONT)
                    timer = threading.Timer(PAUSE_SECONDS_MAX, os.kill, (late, signal.SIGCONT))
                    timer.start()
                    for row in range(first, first + ROWS_PER_PAUSE):
                        writer.execute(f"INSERT INTO {tables[row % len(tables)]} VALUES ({row})")
                    timer.cancel()
        except Exception as error:
            errors.append(error)
        finally:
            os.kill(late, signal.SIGCONT)

    seen = set()
    thread = threading.Thread(target=write)
    with c.connect(reader_node) as reader:
        reader.execute(f"SET nodedb.read_consistency = {level}")
        thread.start()
        try:
            while thread.is_alive():
                seen.update(reader.execute(query))
        finally:
            thread.join()
    equal(errors, [])
    equal([(count, last) for count, last in seen if count != last], [], "snapshots with gaps")
    assert len(seen) > 5, "the reader saw too few states"
    make(c, "DROP TABLE " + ", ".join(tables))
