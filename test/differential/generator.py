"""Generate the tables and the statements of a scenario from a seed.

Invariants:
1. A statement on several rows visits them in key order. It finds them through one index, because
   the servers have the other scan types disabled, so the physical row order never matters.
2. No statement uses a sequence, a clock or a system column.
3. RELEASE names only the outermost savepoint. A session that waits for a released subtransaction
   continues to wait for the whole transaction, even if ROLLBACK TO then undoes the change.
4. The intended differences identical-rows, deferred-unique and keyless-key-share (README.md) cannot
   arise. The comments below name them.
"""
import random

from script import SESSIONS, SETUP, Step

PLANNER_CONF = ["enable_seqscan = off", "enable_bitmapscan = off", "enable_hashjoin = off",
                "enable_mergejoin = off", "jit = off"]
ROW_MODES = ("UPDATE", "NO KEY UPDATE", "SHARE", "KEY SHARE")
TABLE_MODES = ("ACCESS SHARE", "ROW SHARE", "ROW EXCLUSIVE", "SHARE UPDATE EXCLUSIVE", "SHARE",
               "SHARE ROW EXCLUSIVE", "EXCLUSIVE", "ACCESS EXCLUSIVE")
FK_ACTIONS = ("ON DELETE CASCADE ON UPDATE CASCADE", "ON DELETE CASCADE ON UPDATE CASCADE",
              "ON DELETE SET NULL ON UPDATE SET NULL", "ON DELETE RESTRICT", "",
              "DEFERRABLE INITIALLY DEFERRED")
ROWS = "(1, 10), (2, 20), (4, 40)"

# For each family: its setup statements, and the tables that the sessions use.
# deferred-unique: no unique constraint is deferrable.
FAMILIES = {
    "item": (["CREATE TABLE item (id int PRIMARY KEY, v int)",
              "INSERT INTO item VALUES " + ROWS], ["item"]),
    "uniq": (["CREATE TABLE uniq (id int PRIMARY KEY, v int, u int UNIQUE)",
              "INSERT INTO uniq VALUES (1, 10, 1), (2, 20, 2), (4, 40, 4)"], ["uniq"]),
    "nopk": (["CREATE TABLE nopk (id int {not_null}UNIQUE, v int)",
              "INSERT INTO nopk VALUES " + ROWS], ["nopk"]),
    "keyless": (["CREATE TABLE keyless (id int, v int); CREATE INDEX ON keyless (id)",
                 "INSERT INTO keyless VALUES (2, 20), " + ROWS], ["keyless"]),
    "part": (["CREATE TABLE part (id int PRIMARY KEY, v int) PARTITION BY RANGE (id); "
              "CREATE TABLE part_low PARTITION OF part FOR VALUES FROM (MINVALUE) TO (3); "
              "CREATE TABLE part_high PARTITION OF part FOR VALUES FROM (3) TO (MAXVALUE)",
              "INSERT INTO part VALUES " + ROWS], ["part"]),
    "fk": (["CREATE TABLE fk_parent (id int {parent_key}, v int)",
            "CREATE TABLE fk_child (id int PRIMARY KEY, v int, "
            "parent int REFERENCES fk_parent (id) {action}); CREATE INDEX ON fk_child (parent, id)",
            "INSERT INTO fk_parent VALUES " + ROWS,
            "INSERT INTO fk_child VALUES (1, 10, 1), (2, 20, 1), (4, 40, 2)"],
           ["fk_parent", "fk_child"]),
    "trig": (["CREATE TABLE trig (id int PRIMARY KEY, v int)",
              "INSERT INTO trig VALUES " + ROWS,
              "CREATE FUNCTION trig_before() RETURNS trigger LANGUAGE plpgsql AS "
              "'BEGIN NEW.v := NEW.v + OLD.v % 7; RETURN NEW; END'; "
              "CREATE TRIGGER b BEFORE UPDATE ON trig FOR EACH ROW EXECUTE FUNCTION trig_before()",
              "CREATE TABLE trig_count (id int PRIMARY KEY, v int); "
              "INSERT INTO trig_count VALUES (0, 0), (1, 0); "
              "CREATE FUNCTION trig_after() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN "
              "UPDATE trig_count SET v = v + 1 WHERE id = coalesce(NEW.id, OLD.id) % 2; "
              "RETURN NULL; END'; CREATE TRIGGER a AFTER INSERT OR UPDATE OR DELETE ON trig "
              "FOR EACH ROW EXECUTE FUNCTION trig_after()"], ["trig"]),
}
THIRD_COLUMN = {"uniq": "u", "fk_child": "parent"}

# The statement kinds and their weights. Generator has a method for each.
KINDS = {"select": 8, "select_for": 22, "update": 20, "update_key": 10, "delete": 8, "insert": 9,
         "upsert": 9, "merge": 6, "lock": 5, "truncate": 1, "ddl": 3}


class Generator:
    def __init__(self, seed, families=tuple(FAMILIES), kinds=tuple(KINDS)):
        self.random = random.Random(seed)
        self.sessions = SESSIONS[:self.random.choice((2, 3, 3, 3, 4, 4))]
        self.families = self.random.sample(
            families, min(len(families), self.random.choice((1, 1, 2))))
        # Leaving out some kinds in each scenario makes combinations of the others more frequent.
        self.kinds = [kind for kind in kinds if self.random.random() < 0.7] or list(kinds)
        self.savepoints = dict.fromkeys(self.sessions, 0)
        self.serial = 0
        self.keyless_ids = [1, 2, 4]

    def setup(self):
        choices = {"action": self._pick(*FK_ACTIONS), "not_null": self._pick("", "NOT NULL "),
                   "parent_key": self._pick("PRIMARY KEY", "PRIMARY KEY", "UNIQUE")}
        return [Step(SETUP, sql.format(**choices))
                for family in self.families for sql in FAMILIES[family][0]]

    def steps(self, count, state_of):
        """Yield steps. state_of(session) is "idle", "open", "failed" or "waiting" at that time."""
        for _ in range(count):
            session = self._pick(*[name for name in self.sessions if state_of(name) != "waiting"])
            yield Step(session, self._next_sql(session, state_of(session)))

    def _pick(self, *choices):
        return self.random.choice(choices)

    def _chance(self, probability):
        return self.random.random() < probability

    def _next_sql(self, session, state):
        depth = self.savepoints[session]
        if state == "idle":
            self.savepoints[session] = 0
            if self._chance(0.75):
                return "BEGIN" + " ISOLATION LEVEL REPEATABLE READ" * self._chance(0.15)
        elif depth and self._chance(0.8 if state == "failed" else 0.2):
            self.savepoints[session] = self.random.randint(1, depth)
            return "ROLLBACK TO s%d" % self.savepoints[session]
        elif state == "failed":
            return "ROLLBACK"
        elif self._chance(0.2):
            return self._pick("COMMIT", "COMMIT", "COMMIT", "ROLLBACK")
        elif depth and self._chance(0.07):
            self.savepoints[session] = 0
            return "RELEASE s1"
        elif depth < 2 and self._chance(0.12):
            self.savepoints[session] += 1
            return "SAVEPOINT s%d" % (depth + 1)
        self.serial += 1
        kind, = self.random.choices(self.kinds, [KINDS[kind] for kind in self.kinds])
        if kind == "lock" and state == "idle":
            kind = "select"
        return getattr(self, "_" + kind)(self._pick(*FAMILIES[self._pick(*self.families)][1]))

    def _key(self, table):
        return self._pick(*self.keyless_ids) if table == "keyless" else self._pick(1, 1, 2, 2, 3, 4)

    def _new_key(self, table):
        if table != "keyless":
            return self._pick(1, 2, 3, 3, 4, 5, 5)
        # identical-rows: an id is never reused. The two initial rows with id 2 are identical, but
        # every statement treats them alike.
        self.keyless_ids.append(self.keyless_ids[-1] + 1)
        return self.keyless_ids[-1]

    def _where(self, table):
        key = self._key(table)
        rows = ("id = %d" % key if self._chance(0.7)
                else "id BETWEEN %d AND %d" % (key, key + self._pick(1, 2, 4)))
        return rows + " AND v % 2 = 0" * self._chance(0.2)

    def _row(self, table):
        """Return the column list and the values of a new row."""
        columns, values = ["id", "v"], [self._new_key(table), 100 * self.serial]
        if table in THIRD_COLUMN:
            columns.append(THIRD_COLUMN[table])
            values.append(self._pick(1, 2, 3, 4, 5))
        return "(%s)" % ", ".join(columns), "(%s)" % ", ".join(map(str, values))

    def _select(self, table):
        return "SELECT * FROM " + table

    def _select_for(self, table):
        # keyless-key-share: such a table is never locked FOR KEY SHARE.
        mode = self._pick(*ROW_MODES[:3 if table == "keyless" else 4])
        wait = self._pick("", "", "", " NOWAIT", " SKIP LOCKED")
        if table != "keyless" and self._chance(0.2):
            return "SELECT * FROM %s ORDER BY id LIMIT 1 FOR %s%s" % (table, mode, wait)
        return "SELECT * FROM %s WHERE %s ORDER BY id FOR %s%s" % (
            table, self._where(table), mode, wait)

    def _update(self, table):
        return "UPDATE %s SET v = v + %d WHERE %s RETURNING *" % (
            table, self.serial, self._where(table))

    def _update_key(self, table):
        column = THIRD_COLUMN.get(table, "id") if self._chance(0.6) else "id"
        key = self._key(table)
        return "UPDATE %s SET %s = %d WHERE id = %d RETURNING *" % (
            table, column, self._new_key(table), key)

    def _delete(self, table):
        return "DELETE FROM %s WHERE %s RETURNING *" % (table, self._where(table))

    def _insert(self, table):
        return "INSERT INTO %s %s VALUES %s" % (table, *self._row(table))

    def _upsert(self, table):
        if table == "keyless":
            return self._insert(table)
        target = self._pick("id", "u") if table == "uniq" else "id"
        update = "(%s) DO UPDATE SET v = %s.v + %d" % (target, table, self.serial)
        action = self._pick("DO NOTHING", "(%s) DO NOTHING" % target, update, update,
                            "%s WHERE %s.v %% 2 = 1" % (update, table))
        return "%s ON CONFLICT %s RETURNING *" % (self._insert(table), action)

    def _merge(self, table):
        columns, values = self._row(table)
        key = self._key(table)
        if table != "keyless":
            values = "(%d,%s" % (key, values.partition(",")[2])
        update = "THEN UPDATE SET v = t.v + %d" % self.serial
        matched = self._pick(update, update, "THEN DELETE",
                             "AND t.v % 2 = 1 THEN DELETE WHEN MATCHED " + update)
        return ("MERGE INTO %s t USING (VALUES (%d)) s (id) ON (t.id = s.id) WHEN MATCHED %s "
                "WHEN NOT MATCHED THEN INSERT %s VALUES %s"
                % (table, key, matched, columns, values))

    def _lock(self, table):
        return "LOCK TABLE %s IN %s MODE%s" % (
            table, self._pick(*TABLE_MODES), " NOWAIT" * self._chance(0.2))

    def _truncate(self, table):
        return "TRUNCATE " + table + ", fk_child" * (table == "fk_parent")

    def _ddl(self, table):
        return self._pick("ALTER TABLE {0} ADD COLUMN c{1} int DEFAULT {1}",
                          "ALTER TABLE {0} ADD CONSTRAINT check{1} CHECK (v % 4 <> 3)",
                          "ALTER TABLE {0} ALTER COLUMN v TYPE bigint",
                          "ALTER TABLE {0} ALTER COLUMN v SET NOT NULL",
                          "CREATE INDEX index{1} ON {0} ((v + 1))").format(table, self.serial)
