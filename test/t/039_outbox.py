#!/usr/bin/env python3
"""The outbox reader of docs/change-stream.md gets every event once, whichever node wrote it."""
from harness import equal, main, setup, test
import manual

CREATE, TAKE = map("\n".join, manual.blocks("docs/change-stream.md", "Outbox tables"))

setup(nodes=2)


@test
def readers_on_different_nodes_get_each_event_once(c):
    def take(session):
        return sorted(int(event) for _, event in session.execute(TAKE))

    c.execute(1, CREATE)
    with c.connect(1) as slow_writer, c.connect(1) as first, c.connect(2) as second:
        slow_writer.execute("BEGIN; INSERT INTO outbox (event) VALUES ('1')")
        c.execute(2, "INSERT INTO outbox (event) VALUES ('2')")
        first.execute("BEGIN")
        equal(take(first), [2])
        c.execute(1, "INSERT INTO outbox (event) VALUES ('3')")
        equal(take(second), [3], "while the first reader holds event 2")
        first.execute("ROLLBACK")
        slow_writer.execute("COMMIT")
        equal(take(second), [1, 2])
        equal(take(first), [])


main()
