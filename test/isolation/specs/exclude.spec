# An exclusion constraint. The second of two transactions whose rows overlap waits for the first,
# and gets 23P01 if that commits. Updates of other columns do not conflict.
#
# Without cluster locks the second gets 40001. The certifier judges by the table, so a transaction
# that has not seen the first one's change (its node is held) gets 40001 even if its rows overlap
# nothing.
setup {
	CREATE TABLE booking (id int PRIMARY KEY, during int4range NOT NULL, note text, EXCLUDE USING gist (during WITH &&));
	INSERT INTO booking VALUES (1, '[0,10)'), (2, '[10,20)');
}
teardown { DROP TABLE booking; }

session s1 on 1
step b1 { BEGIN; }
step ins1 { INSERT INTO booking VALUES (3, '[20,30)'); }
step free1 { UPDATE booking SET during = '[0,5)' WHERE id = 1; }
step note1 { UPDATE booking SET note = 'one' WHERE id = 1; }
step c1 { COMMIT; }

session s2 on 2
step b2 { BEGIN; }
step over2 { INSERT INTO booking VALUES (4, '[25,35)'); }
step apart2 { INSERT INTO booking VALUES (5, '[90,99)'); }
step use2 { INSERT INTO booking VALUES (6, '[5,10)'); }
step note2 { UPDATE booking SET note = 'two' WHERE id = 2; }
step c2 { COMMIT; }

session s3 on 3
step look { SELECT * FROM booking ORDER BY id; }

permutation b1 b2 ins1 over2 c1 c2 look
lockless b1 b2 ins1 over2 c2 c1 look
permutation b1 b2 ins1 apart2 c1 c2 look
lockless b1 b2 ins1 apart2 hold(2) c1 c2 release(2) look
lockless b1 b2 ins1 over2 hold(2) c1 c2 release(2) look
permutation ins1 over2 look
permutation ins1 apart2 look
permutation b1 free1 use2 c1 use2 look
lockless b1 free1 use2 c1 use2 look
permutation free1 use2 look
permutation b1 b2 note1 note2 c1 c2 look
