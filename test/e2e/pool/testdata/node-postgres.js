// The client program for node-postgres; see drivers_test.go.

const timers = require('node:timers/promises');
const { Pool } = require('pg');

const clients = 20;
const [program, connectionString] = process.argv.slice(2);
const pool = new Pool({ connectionString, max: clients });

// Without these listeners, the process exits when a connection is closed between two queries.
const logError = (error) => console.error(error.message);
pool.on('error', logError);
pool.on('connect', (connection) => connection.on('error', logError));

async function run(client) {
  for (let n = 1; ; n++) {
    await timers.setTimeout(n <= 6 ? 0 : Math.random() * 1500);
    const began = Date.now();
    let opened = 0;
    let connection, failure;
    try {
      connection = await pool.connect();
      await connection.query('BEGIN');
      await connection.query('INSERT INTO commits VALUES ($1, $2, $3)', [program, client, n]);
      opened = Date.now();
      await connection.query('SELECT pg_sleep($1)', [0.05]);
      await connection.query('COMMIT');
    } catch (error) {
      failure = error;
    }
    connection?.release(failure);
    console.log(`${client} ${n} ${began} ${opened} ${Date.now()} ${failure ? String(failure).replaceAll('\n', ' ') : 'committed'}`);
  }
}

for (let client = 0; client < clients; client++) {
  run(client);
}
