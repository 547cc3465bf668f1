-- Savepoints, outcomes, idempotency keys, submit().
SET search_path = installcheck;
CREATE TABLE account (id int PRIMARY KEY, balance int NOT NULL) USING nodedb;
INSERT INTO account VALUES (1, 100), (2, 0);
BEGIN;
UPDATE account SET balance = balance - 10 WHERE id = 1;
SAVEPOINT s;
UPDATE account SET balance = balance - 1000 WHERE id = 1;
ROLLBACK TO s;
UPDATE account SET balance = balance + 10 WHERE id = 2;
SELECT nodedb.transaction_id() AS id \gset
COMMIT;
SELECT nodedb.transaction_status(:'id');
SELECT * FROM account ORDER BY id;
BEGIN;
SET LOCAL nodedb.idempotency_key = 'installcheck';
UPDATE account SET balance = 0 WHERE id = 1;
ROLLBACK;
CREATE FUNCTION transfer(source int, target int, amount int) RETURNS int LANGUAGE sql AS $$
	UPDATE installcheck.account SET balance = balance - amount WHERE id = source;
	UPDATE installcheck.account SET balance = balance + amount WHERE id = target RETURNING balance;
$$;
SELECT nodedb.submit('installcheck.transfer', 1, 2, 5);
BEGIN;
SELECT nodedb.submit('installcheck.transfer', 1, 2, 5);
ROLLBACK;
BEGIN;
INSERT INTO account VALUES (3, 0);
PREPARE TRANSACTION 'installcheck';
SET nodedb.read_consistency = fenced;
SELECT sum(balance) FROM account;
RESET nodedb.read_consistency;
