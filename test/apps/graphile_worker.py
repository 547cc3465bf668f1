"""graphile-worker: six senders add jobs while three runners with four workers each run them.

Senders call a function that writes, and workers claim jobs with FOR UPDATE SKIP LOCKED.
"""
import job_queue
import prerequisites

EXPECTED = job_queue.EXPECTED


def install():
    return prerequisites.node_modules()


def run(site, node_modules):
    job_queue.run_script(site, node_modules, "graphile_worker.js")
