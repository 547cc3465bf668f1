"""tiers: which test programs `make test` and `make test-wide` run.

The entries are patterns for the names that test/run prints.

Invariants:
1. Every program that is not in QUICK belongs to `make test-wide`, so a new one needs no entry.
2. A time limit never leaves out a program of QUICK, FAILURES or ALWAYS.
3. Every pattern matches a program. test/run checks this.
"""
import fnmatch

# These must take at most ten minutes on two cores, including the build.
QUICK = (
    "lint", "unit *", "corpus *", "trace", "explore", "sim seeds 2049*", "pg installcheck",
    "isolation", "cluster 010_*", "cluster 012_*", "cluster 015_*", "cluster 020_*",
    "cluster 030_partition.py", "cluster 040_join.py", "cluster 055_*", "cluster 090_*",
    "cluster 150_*", "cluster 165_*", "cluster 180_*", "cluster 185_*", "cluster 230_prepared.py",
)
NOT_QUICK = ("unit *_random", "unit *_nomem", "unit node_grow", "unit node_space",
             "unit node_several")

# For each feature, a program that tests it while something fails.
FAILURES = {
    "commits": "cluster 020_*",
    "partitions": "cluster 030_partition.py",
    "unknown outcomes": "cluster 055_*",
    "interrupted commits": "cluster 060_*",
    "large transactions": "cluster 066_*",
    "reads": "cluster 170_read_rounds.py",
    "locks": "cluster 124_*",
    "advisory locks": "cluster 089_advisory_locks.py",
    "notifications": "cluster 089_notify.py",
    "sequences": "cluster 050_sequences.py",
    "schema changes": "cluster 080_orphans.py",
    "indexes": "cluster 220_*",
    "stuck nodes": "cluster 072_stranger.py",
    "workers": "cluster 039_failing_workers.py",
    "disks": "cluster 044_disks.py",
    "certificates": "cluster 160_*",
    "gRPC": "cluster 240_grpc.py",
    "health checks": "cluster 163_*",
    "witnesses": "cluster 166_witness.py",
    "node copies": "cluster 047_copies_servers.py",
    "repair": "cluster 049_repair.py",
    "backups": "cluster 048_backup.py",
    "logical replication": "cluster 105_*",
    "work that runs once": "cluster 108_subscription_failover.py",
    "parallel appliers": "cluster 172_parallel_apply.py",
    "data groups": "cluster 090_*",
    "remote shards": "cluster 190_failover.py",
    "moves": "cluster 185_*",
    "self-healing": "cluster 190_healing.py",
    "lost majorities": "cluster 191_recover_group.py",
}

# The linters, the promises of compatibility, and the comparisons with a plain server.
ALWAYS = ("pg access method",
          "lint *", "upgrade from *", "newer major", "suite regress on 3", "cluster 250_*",
          "cluster 290_*")


def _matches(name: str, patterns: tuple[str, ...]) -> bool:
    return any(fnmatch.fnmatchcase(name, pattern) for pattern in patterns)


def is_quick(name: str) -> bool:
    return _matches(name, QUICK) and not _matches(name, NOT_QUICK)


def tests_failures(name: str) -> bool:
    return _matches(name, tuple(FAILURES.values()))


def is_required(name: str) -> bool:
    return is_quick(name) or tests_failures(name) or _matches(name, ALWAYS)


def obsolete_patterns(names: list[str]) -> list[str]:
    return [pattern for pattern in QUICK + NOT_QUICK + ALWAYS + tuple(FAILURES.values())
            if not fnmatch.filter(names, pattern)]
