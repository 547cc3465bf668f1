# Values that are equal without being the same bytes: numerics of two scales, citext, a collation that knows no case, the two zeros of float8, padded char, one moment in two
# zones; and of several columns all must be equal, NULL is not. The keys of the log follow the type's own equality: of two open transactions on two nodes, neither of which has seen the other
# one's change, the second gets 40001, and one that begins later PostgreSQL's own 23505.
setup {
	CREATE EXTENSION citext;
	CREATE COLLATION nocase (provider = icu, locale = 'und-u-ks-level2', deterministic = false);
	CREATE TABLE same (id int PRIMARY KEY, num numeric UNIQUE, ci citext UNIQUE, co text COLLATE nocase UNIQUE, f float8 UNIQUE, ch char(5) UNIQUE, ts timestamptz UNIQUE, a int, b text,
		UNIQUE (a, b));
}
teardown { DROP TABLE same; DROP COLLATION nocase; DROP EXTENSION citext; }

session s1 on 1
step b1 { BEGIN; }
step num1 { INSERT INTO same (id, num) VALUES (1, 1.0); }
step ci1 { INSERT INTO same (id, ci) VALUES (1, 'Straße'); }
step co1 { INSERT INTO same (id, co) VALUES (1, 'Name'); }
step f1 { INSERT INTO same (id, f) VALUES (1, '0'); }
step ch1 { INSERT INTO same (id, ch) VALUES (1, 'x'); }
step ts1 { INSERT INTO same (id, ts) VALUES (1, '2024-03-01 12:00+00'); }
step two1 { INSERT INTO same (id, a, b) VALUES (1, 1, 'x'); }
step null1 { INSERT INTO same (id, a, b) VALUES (1, 1, NULL); }
step c1 { COMMIT; }

session s2 on 2
step b2 { BEGIN; }
step num2 { INSERT INTO same (id, num) VALUES (2, 1.000); }
step ci2 { INSERT INTO same (id, ci) VALUES (2, 'STRAßE'); }
step co2 { INSERT INTO same (id, co) VALUES (2, 'nAME'); }
step f2 { INSERT INTO same (id, f) VALUES (2, '-0'); }
step ch2 { INSERT INTO same (id, ch) VALUES (2, 'x   '); }
step ts2 { INSERT INTO same (id, ts) VALUES (2, '2024-03-01 14:00+02'); }
step two2 { INSERT INTO same (id, a, b) VALUES (2, 1, 'x'); }
step half2 { INSERT INTO same (id, a, b) VALUES (2, 1, 'y'); }
step null2 { INSERT INTO same (id, a, b) VALUES (2, 1, NULL); }
step c2 { COMMIT; }

session s3 on 3
step look { SELECT id FROM same ORDER BY id; }

lockless b1 b2 num1 num2 hold(2) c1 c2 release(2) look
lockless b1 b2 ci1 ci2 hold(2) c1 c2 release(2) look
lockless b1 b2 co1 co2 hold(2) c1 c2 release(2) look
lockless b1 b2 f1 f2 hold(2) c1 c2 release(2) look
lockless b1 b2 ch1 ch2 hold(2) c1 c2 release(2) look
lockless b1 b2 ts1 ts2 hold(2) c1 c2 release(2) look
lockless b1 b2 two1 two2 hold(2) c1 c2 release(2) look
# one after the other
permutation num1 num2 look
permutation ci1 ci2 look
permutation co1 co2 look
# not equal: both commit
permutation b1 b2 two1 half2 c1 c2 look
permutation b1 b2 null1 null2 c1 c2 look
