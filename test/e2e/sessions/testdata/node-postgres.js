// The client program for node-postgres; see drivers_test.go. With the argument "named", it names its statements.

const timers = require('node:timers/promises');
const { Pool } = require('pg');

const program = Number(process.argv[2]);
const named = process.argv[3] === 'named';
const pool = new Pool();

// Without these listeners, the process exits when a connection is closed between two queries.
const logError = (error) => console.error(error.message);
pool.on('error', logError);
pool.on('connect', (connection) => connection.on('error', logError));

const statement = (name, text, ...values) => (named ? { name, text, values } : { text, values });

async function write(client, n) {
  const connection = await pool.connect();
  try {
    await connection.query('BEGIN');
    const { rows } = await connection.query(
      statement('insert', 'INSERT INTO commits (program, client, n) VALUES ($1, $2, $3) RETURNING id', program, client, n));
    await connection.query(statement('sleep', 'SELECT pg_sleep($1)', 0.2));
    await connection.query('COMMIT');
    connection.release();
    return rows[0].id;
  } catch (error) {
    connection.release(error);
    throw error;
  }
}

async function read(table, columns, id) {
  const { rows } = await pool.query(statement(table, `SELECT ${columns} FROM ${table} WHERE id = $1`, id));
  return rows.flatMap(Object.values);
}

async function run(client) {
  for (let n = 1; ; n++) {
    await timers.setTimeout(client === 0 || n <= 6 ? 10 : Math.random() * 1500);
    const began = Date.now();
    let committed = false;
    let result;
    try {
      const id = await write(client, n);
      committed = true;
      const key = n % 100;
      const got = [await read('commits', 'program, client, n', id), await read('authors', 'code', key), await read('books', 'code', key)];
      const want = [program, client, n, 1000 + key, 2000 + key];
      result = String(got) === String(want) ? 'ok' : `wrong answer: ${got} instead of ${want}`;
    } catch (error) {
      result = `error: ${error}`.replaceAll('\n', ' ');
    }
    console.log(`${client} ${n} ${began} ${Date.now()} ${committed} ${result}`);
  }
}

for (let client = 0; client < 4; client++) {
  run(client);
}
