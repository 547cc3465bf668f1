# INSERT ... ON CONFLICT waits for an open transaction of another node that has the same unique
# value. Without cluster locks the second to commit gets 40001. There is never a duplicate, a lost
# update, or 23505 for the arbiter index. REPEATABLE READ refuses to skip or update a row that its
# snapshot does not show, as PostgreSQL does.
setup { CREATE TABLE kv (k text PRIMARY KEY, n int NOT NULL, code int UNIQUE); INSERT INTO kv VALUES ('there', 1, 1); }
teardown { DROP TABLE kv; }

session s1 on 1
step b1 { BEGIN; }
step no1 { INSERT INTO kv VALUES ('x', 1) ON CONFLICT DO NOTHING RETURNING *; }
step up1 { INSERT INTO kv VALUES ('x', 1) ON CONFLICT (k) DO UPDATE SET n = kv.n + 1 RETURNING *; }
step upthere1 { INSERT INTO kv VALUES ('there', 1) ON CONFLICT (k) DO UPDATE SET n = kv.n + 1 RETURNING *; }
step ins1 { INSERT INTO kv VALUES ('x', 100, 7); }
step del1 { DELETE FROM kv WHERE k = 'there'; }
step c1 { COMMIT; }
step a1 { ROLLBACK; }

session s2 on 2
step b2 { BEGIN; }
step rr2 { BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT count(*) FROM kv; }
step no2 { INSERT INTO kv VALUES ('x', 2) ON CONFLICT DO NOTHING RETURNING *; }
step up2 { INSERT INTO kv VALUES ('x', 10) ON CONFLICT (k) DO UPDATE SET n = kv.n + 10 RETURNING *; }
step upthere2 { INSERT INTO kv VALUES ('there', 10) ON CONFLICT (k) DO UPDATE SET n = kv.n + 10 RETURNING *; }
step code2 { INSERT INTO kv VALUES ('y', 10, 7) ON CONFLICT (k) DO UPDATE SET n = kv.n + 10 RETURNING *; }
step nothere2 { INSERT INTO kv VALUES ('there', 10) ON CONFLICT DO NOTHING RETURNING *; }
step c2 { COMMIT; }

session s3 on 3
step look { SELECT * FROM kv ORDER BY k; }

permutation b1 b2 no1 no2 c1 c2 look
lockless b1 b2 no1 no2 c1 c2 look
permutation b1 b2 no1 no2 a1 c2 look
lockless b1 b2 no1 no2 a1 c2 look
permutation no1 no2 look
permutation b1 b2 up1 up2 c1 c2 look
lockless b1 b2 up1 up2 c2 c1 look
permutation up1 up2 up1 look
permutation b1 b2 upthere1 upthere2 c1 c2 look
lockless b1 b2 upthere1 upthere2 c1 c2 look
permutation b1 b2 del1 upthere2 c1 c2 look
lockless b1 b2 del1 upthere2 c2 c1 look
permutation del1 upthere2 look
# DO NOTHING waits for the deletion; without locks it changes nothing, so it conflicts with nothing
permutation b1 b2 del1 nothere2 c1 c2 look
lockless b1 b2 del1 nothere2 c1 c2 look
permutation b1 ins1 code2 c1 look
lockless b1 ins1 code2 c1 look
permutation ins1 code2 look
permutation rr2 ins1 no2 c2 look
permutation rr2 ins1 up2 c2 look
