-- The tables of the client programs; see drivers_test.go.
CREATE TABLE commits (
    id serial PRIMARY KEY,
    program int NOT NULL,
    client int NOT NULL,
    n int NOT NULL,
    at timestamptz NOT NULL DEFAULT now(),
    UNIQUE (program, client, n)
);

-- These tables have the same columns, so a prepared statement that is mistaken for another returns a row instead of an error.
CREATE TABLE authors (id int PRIMARY KEY, code int NOT NULL);
CREATE TABLE books (id int PRIMARY KEY, code int NOT NULL);
INSERT INTO authors SELECT id, 1000 + id FROM generate_series(0, 99) id;
INSERT INTO books SELECT id, 2000 + id FROM generate_series(0, 99) id;

-- A session that has lost its tenant reads no rows, and gets no error for that.
CREATE TABLE documents (tenant text NOT NULL, n int NOT NULL, PRIMARY KEY (tenant, n));
ALTER TABLE documents ENABLE ROW LEVEL SECURITY, FORCE ROW LEVEL SECURITY;
CREATE POLICY own ON documents USING (tenant = current_setting('app.tenant', true));
