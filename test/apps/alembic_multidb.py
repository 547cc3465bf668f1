"""Alembic's template for several databases, which migrates all of them before it commits any."""
import checks
import deployment
import prerequisites

DATABASES = ["engine1", "engine2"]      # the template's names
REVISION = """
import sqlalchemy as sa
from alembic import op

revision, down_revision = {revision!r}, {previous!r}


def upgrade(engine_name):
    op.create_table({revision!r}, sa.Column("id", sa.Integer, primary_key=True))
    op.execute("INSERT INTO {revision} SELECT generate_series(1, 100)")
    op.add_column({revision!r}, sa.Column("name", sa.Text, index=True))


def downgrade(engine_name):
    op.drop_table({revision!r})
"""
STATE = """
SELECT (SELECT count(*) FROM first), to_regclass('second'), version_num FROM alembic_version"""
EXPECTED = {"databases at the first revision": len(DATABASES)}


def install():
    prerequisites.require("Python module alembic", checks.PYTHON, "-I", "-c",
                          "import alembic, psycopg2")


def alembic(site, *arguments):
    site.outcome.operations += 1
    site.run("alembic", [checks.PYTHON, "-B", "-m", "alembic", *arguments])


def url(site, database):
    return "%s/%s" % (site.url.replace("postgres:", "postgresql:").rsplit("/", 1)[0], database)


def run(site, _):
    alembic(site, "init", "--template", "multidb", "migrations")
    conf = site.read("alembic.ini")
    for database, example in zip(DATABASES, ("dbname\n", "dbname2\n")):
        site.query("CREATE DATABASE %s OWNER %s" % (database, deployment.ROLE))
        conf = conf.replace("driver://user:pass@localhost/" + example, url(site, database) + "\n")
    site.write("alembic.ini", conf)
    for revision, previous in ("first", None), ("second", "first"):
        site.write("migrations/versions/%s.py" % revision,
                   REVISION.format(revision=revision, previous=previous))
    alembic(site, "upgrade", "head")
    alembic(site, "downgrade", "first")
    count = 0
    for database in DATABASES:
        with site.connect(database) as connection:
            count += connection.execute(STATE) == [("100", None, "first")]
    site.outcome.invariants["databases at the first revision"] = count
