-- The script for pgbench; see drivers_test.go.
\set n :n + 1
\set rest CASE WHEN :n <= 6 THEN 0 ELSE random(0, 1500) END
\set seconds 0.05
\sleep :rest ms
BEGIN;
INSERT INTO commits VALUES (:program, :client_id, :n);
SELECT pg_sleep(:seconds);
COMMIT;
