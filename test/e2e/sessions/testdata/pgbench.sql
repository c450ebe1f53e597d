-- The script for pgbench; see drivers_test.go. After a wrong answer, the shell command aborts the client.
\set n :n + 1
\set rest CASE WHEN :client_id = 0 OR :n <= 6 THEN 10 ELSE random(0, 1500) END
\set seconds 0.2
\set key :n % 100
\sleep :rest ms
BEGIN;
INSERT INTO commits (program, client, n) VALUES (:program, :client_id, :n) RETURNING id \gset
SELECT pg_sleep(:seconds);
COMMIT;
SELECT program, client, n FROM commits WHERE id = :id \gset read_
SELECT code FROM authors WHERE id = :key \gset author_
SELECT code FROM books WHERE id = :key \gset book_
\if :read_program != :program OR :read_client != :client_id OR :read_n != :n OR :author_code != 1000 + :key OR :book_code != 2000 + :key
\shell false
\endif
