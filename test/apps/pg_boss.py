"""pg-boss: six senders add jobs while three instances with three workers each run them.

Workers claim batches from a partitioned table with FOR UPDATE SKIP LOCKED.
"""
import job_queue
import prerequisites

EXPECTED = job_queue.EXPECTED


def install():
    return prerequisites.node_modules()


def run(site, node_modules):
    job_queue.run_script(site, node_modules, "pg_boss.js")
