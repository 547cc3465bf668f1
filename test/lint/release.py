"""One version in everything that names it, PGXN's files, and scripts that are released."""
import glob
import hashlib
import json
import os
import re

# Scripts of released versions, by SHA-256. Databases were made with them.
RELEASED = {
    "sql/nodedb--0.1.sql": "774246fd48313ee957425783335b6d0c9cf36ba53e6f3e0b8aab29819fc6d9f2",
    "sql/nodedb--0.1--0.2.sql": "a94a9f64fafc202c8cb7bb9ff917755e1ba8d0b250098548e4678015a2f7ecff",
    "sql/nodedb--0.2--0.3.sql": "c93192b06e1d6bbcd2fc02228a9e9cc1af3fc5ca333bc44434ab0eb3467d53f0",
    "sql/nodedb--0.3--0.4.sql": "fda5b1309633d8d9c08d2faaa6af5751c6ce145a0e11bb5df68cc4285f67579a",
    "sql/nodedb--0.4--0.5.sql": "5d0d41fe48a6485f46ddfcfa66dd9af1cadbb012e162f034f347edfc409d2737",
    "sql/nodedb--0.5--0.6.sql": "c3d5809c60722dcd7a62a926580ef90c6d66af61530452e683bc40ebff457c40",
}


def _found(pattern, path):
    with open(path, encoding="utf-8") as file:
        return re.search(pattern, file.read()).group(1)


def versions_agree():
    with open("META.json", encoding="utf-8") as file:
        meta = json.load(file)
    extension = meta["provides"]["nodedb"]
    version = _found(r"default_version = '(.*?)'", "nodedb.control") + ".0"
    for place, said in (("META.json", meta["version"]),
                        ("META.json, provides", extension["version"]),
                        ("debian/changelog", _found(r"nodedb \((.*?)\)", "debian/changelog"))):
        if said != version:
            yield "%s says version %s, nodedb.control %s" % (place, said, version)
    for name in (extension["file"], extension["docfile"]):
        if not os.path.isfile(name):
            yield "META.json names %s, which is not there" % name


def released_scripts_stay():
    for name, digest in RELEASED.items():
        with open(name, "rb") as file:
            if hashlib.sha256(file.read()).hexdigest() != digest:
                yield "%s is released and never changes: write the next script" % name


def own_tables_keep_their_columns():
    """A node that joins has the newest script, and replays rows that older ones have seen."""
    for name in glob.glob("sql/nodedb--*.sql"):
        with open(name, encoding="utf-8") as file:
            for found in re.findall(r"ALTER TABLE \S+ (?:ADD|DROP|ALTER|RENAME)\b", file.read()):
                yield "%s: %s: make another table instead" % (name, found)
